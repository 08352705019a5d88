/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/guard.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/minmax.h"

#define FAILED_CODE 1
#define SIGNAL_CODE 128
/* Carries a forwarded signal, whose number is the value, negated if the terminal sent it. An ordinary signal would be
 * merged with one that was sent to the whole process group, which the worker ignores. */
#define FORWARD_SIGNAL SIGRTMIN

/* ---- signals ---- */

/** Returns true for signals that are not forwarded: faults of this process, non-terminating signals, and those that
 *  cannot be caught. */
static bool is_unforwarded_signal(int number)
{
    static const int unforwarded[] = {SIGSEGV, SIGBUS,   SIGFPE, SIGILL,  SIGTRAP, SIGABRT, SIGSYS,
                                      SIGPIPE, SIGWINCH, SIGURG, SIGCONT, SIGKILL, SIGSTOP};
    for (size_t i = 0; i < sizeof unforwarded / sizeof *unforwarded; i++)
        if (unforwarded[i] == number)
            return true;
    return false;
}

static bool is_stop_signal(int number)
{
    return number == SIGTSTP || number == SIGTTIN || number == SIGTTOU;
}

/** Collects SIGCHLD and the signals that would terminate this process. Ignored signals, as under nohup, stay
 *  ignored. */
static void collect_forwarded_signals(sigset_t *set)
{
    struct sigaction now;
    sigemptyset(set);
    for (int i = 1; i <= SIGRTMAX; i++)
        if (!is_unforwarded_signal(i) && !is_stop_signal(i) && sigaction(i, NULL, &now) == 0 &&
            now.sa_handler != SIG_IGN)
            sigaddset(set, i);
    sigaddset(set, SIGCHLD);
    sigaddset(set, FORWARD_SIGNAL);
}

/* ---- the supervisor ---- */

static void kill_and_report(int number)
{
    guard_kill_descendants();
    fprintf(stderr, "mcomp: the process that held the lock got signal %d: the command was killed\n", number);
}

static int supervise(pid_t worker, const sigset_t *signals)
{
    for (;;) {
        siginfo_t info;
        int status, number = sigwaitinfo(signals, &info);
        if (number > 0 && number != SIGCHLD) {
            const union sigval value = {.sival_int = info.si_code == SI_KERNEL ? -number : number};
            (void)sigqueue(worker, FORWARD_SIGNAL, value);
            continue;
        }
        pid_t changed = waitpid(worker, &status, WNOHANG | WUNTRACED);
        if (changed != worker)
            continue;
        if (WIFSTOPPED(status)) {
            (void)kill(worker, SIGCONT); /* The command keeps running, so the lease must still be renewed. */
        } else if (WIFEXITED(status)) {
            return WEXITSTATUS(status);
        } else {
            kill_and_report(WTERMSIG(status));
            return FAILED_CODE;
        }
    }
}

bool guard_fork_worker(struct guard *guard, int *code)
{
    int alive[2];
    sigset_t signals;
    *guard = (struct guard){.supervisor = getpid(), .supervisor_fd = -1, .signal_fd = -1};
    collect_forwarded_signals(&signals);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1L, 0L, 0L, 0L); /* Adopt orphaned descendants. */
    fflush(NULL);
    if (pipe2(alive, O_CLOEXEC) == 0) {
        pid_t worker = fork();
        if (worker > 0) {
            close(alive[0]); /* The write end closes when this process exits. */
            *code = supervise(worker, &signals);
            return false;
        }
        close(alive[1]);
        if (worker == 0)
            guard->supervisor_fd = alive[0];
        else
            close(alive[0]);
    }
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1L, 0L, 0L, 0L);
    if (guard->supervisor_fd >= 0)
        /* Rename the worker, so that 'pkill mcomp' does not match it. */
        (void)prctl(PR_SET_NAME, "lock-keeper", 0L, 0L, 0L);
    guard->signal_fd = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    sigaddset(&signals, SIGTSTP);
    sigaddset(&signals, SIGTTIN);
    sigaddset(&signals, SIGTTOU);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    return true;
}

/* ---- the worker ---- */

int guard_read_signal(const struct guard *guard, bool *by_terminal)
{
    struct signalfd_siginfo info;
    while (read(guard->signal_fd, &info, sizeof info) == (ssize_t)sizeof info) {
        bool is_forwarded = info.ssi_code == SI_QUEUE && info.ssi_pid == (uint32_t)guard->supervisor;
        *by_terminal = is_forwarded ? info.ssi_int < 0 : info.ssi_code == SI_KERNEL;
        if (is_forwarded)
            return abs(info.ssi_int);
        /* Ignore signals sent here directly, since the supervisor gets them too and forwards them. */
        if (info.ssi_signo == SIGCHLD || guard->supervisor_fd < 0)
            return (int)info.ssi_signo;
    }
    return 0;
}

int guard_spawn(const struct guard *guard, char **line, pid_t *child)
{
    int failed[2], error = 0;
    pid_t self = getpid();
    if (pipe2(failed, O_CLOEXEC) < 0)
        return errno;
    *child = fork();
    if (*child == 0) {
        sigset_t none;
        sigemptyset(&none);
        signal(SIGPIPE, SIG_DFL);
        (void)prctl(PR_SET_PDEATHSIG, (long)SIGKILL, 0L, 0L, 0L);
        if (getppid() != self)
            _exit(FAILED_CODE);
        sigprocmask(SIG_SETMASK, &none, NULL);
        execvp(line[0], line);
        error = errno;
        (void)!write(failed[1], &error, sizeof error);
        _exit(FAILED_CODE);
    }
    error = *child < 0 ? errno : 0;
    /* Leave the command's process group, to survive a SIGKILL for all of it and kill the descendants outside it. */
    if (guard->supervisor_fd >= 0)
        (void)setpgid(0, 0);
    close(failed[1]);
    if (*child > 0 && read(failed[0], &error, sizeof error) == (ssize_t)sizeof error)
        (void)waitpid(*child, NULL, 0);
    close(failed[0]);
    return error;
}

/** Returns the parent of a process, or 0 if the process no longer exists. */
static pid_t read_parent_pid(const char *pid)
{
    char path[64], text[512];
    int parent = 0;
    snprintf(path, sizeof path, "/proc/%.20s/stat", pid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return 0;
    ssize_t count = read(fd, text, sizeof text - 1);
    close(fd);
    text[MAX(count, 0)] = 0;
    const char *name_end = strrchr(text, ')');
    return name_end && sscanf(name_end, ") %*c %d", &parent) == 1 ? (pid_t)parent : 0;
}

/** Kills only direct children in each pass. As a subreaper, this process inherits their children, so the loop
 *  eventually reaches all descendants. */
void guard_kill_descendants(void)
{
    pid_t self = getpid();
    do {
        DIR *proc = opendir("/proc");
        if (!proc)
            return;
        for (const struct dirent *entry; (entry = readdir(proc));)
            if (entry->d_name[0] >= '1' && entry->d_name[0] <= '9' && read_parent_pid(entry->d_name) == self)
                (void)kill((pid_t)strtol(entry->d_name, NULL, 10), SIGKILL);
        closedir(proc);
    } while (waitpid(-1, NULL, 0) > 0);
}

void guard_close(struct guard *guard)
{
    if (guard->signal_fd >= 0)
        close(guard->signal_fd);
    if (guard->supervisor_fd >= 0)
        close(guard->supervisor_fd);
}
