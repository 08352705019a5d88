/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/job_process.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/text.h"
#include "cli/structures/value.h"

#define VARIABLE_PREFIX "MCOMP_JOB_"
#define VARIABLES 4u
#define VARIABLE_BYTES 96u

/* ---- starting ---- */

/** Everything that the child needs between fork() and exec, where it must not allocate. */
struct launch {
    char *const *line;
    char **environment;
    int stdin_fd, stdout_fd;
    int stderr_pipe[2], errno_pipe[2];
    char variables[VARIABLES][VARIABLE_BYTES];
};

/** Stores the value in an anonymous file. Unlike a pipe, that cannot block the worker if the command does not read it.
 *  Returns 0 or an errno value. */
static int create_input(const struct mcomp_value *value, int *fd)
{
    size_t bytes, written = 0;
    char *text = value_text(value, &bytes);
    *fd = text ? memfd_create("job", MFD_CLOEXEC) : -1;
    int error = *fd < 0 ? errno : 0;
    while (!error && written < bytes) {
        ssize_t count = pwrite(*fd, text + written, bytes - written, (off_t)written);
        error = count < 0 && errno != EINTR ? errno : 0;
        written += (size_t)MAX(count, 0);
    }
    free(text);
    return error;
}

/** Builds a copy of the environment with the job's variables. setenv() is not safe while the library's threads run.
 *  Returns 0 or ENOMEM. */
static int build_environment(struct launch *launch, const char *queue, const struct mcomp_job *job)
{
    size_t count = 0;
    while (environ[count])
        count++;
    launch->environment = calloc(count + VARIABLES + 1, sizeof *launch->environment);
    if (!launch->environment)
        return ENOMEM;
    (void)snprintf(launch->variables[0], VARIABLE_BYTES, VARIABLE_PREFIX "QUEUE=%s", queue);
    (void)snprintf(launch->variables[1], VARIABLE_BYTES, VARIABLE_PREFIX "NUMBER=%" PRIu64, job->number);
    (void)snprintf(launch->variables[2], VARIABLE_BYTES, VARIABLE_PREFIX "ATTEMPT=%" PRIu32, job->attempts);
    (void)snprintf(launch->variables[3], VARIABLE_BYTES, VARIABLE_PREFIX "TYPE=%s", value_type_name(&job->value));
    char **next = launch->environment;
    for (size_t i = 0; i < VARIABLES; i++)
        *next++ = launch->variables[i];
    for (size_t i = 0; i < count; i++) {
        bool is_replaced = false;
        for (size_t j = 0; j < VARIABLES; j++)
            is_replaced |= strncmp(environ[i], launch->variables[j], strcspn(launch->variables[j], "=") + 1) == 0;
        if (!is_replaced)
            *next++ = environ[i];
    }
    return 0;
}

/** Runs in the child, with all signals blocked. Reports a failure through the errno pipe. */
static _Noreturn void exec_command(const struct launch *launch, pid_t parent)
{
    static const int changed[] = {SIGINT, SIGTERM, SIGCHLD, SIGPIPE};
    sigset_t none;
    sigemptyset(&none);
    (void)setsid();
    for (size_t i = 0; i < sizeof changed / sizeof *changed; i++) {
        (void)signal(changed[i], SIG_IGN); /* Discards a Ctrl-C that arrived before setsid(). */
        (void)signal(changed[i], SIG_DFL);
    }
    (void)prctl(PR_SET_PDEATHSIG, (long)SIGKILL, 0L, 0L, 0L);
    if (getppid() == parent && dup2(launch->stdin_fd, STDIN_FILENO) >= 0 &&
        dup2(launch->stdout_fd, STDOUT_FILENO) >= 0 && dup2(launch->stderr_pipe[1], STDERR_FILENO) >= 0 &&
        sigprocmask(SIG_SETMASK, &none, NULL) == 0)
        (void)execvpe(launch->line[0], launch->line, launch->environment);
    int error = errno;
    (void)!write(launch->errno_pipe[1], &error, sizeof error);
    _exit(EXIT_FAILURE);
}

static void close_if_open(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

/** Forks, and waits until the child has executed the command. Returns 0 or an errno value. */
static int spawn(struct launch *launch, pid_t *pid)
{
    const pid_t parent = getpid();
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before); /* The child must not run the worker's signal handlers. */
    *pid = fork();
    if (*pid == 0)
        exec_command(launch, parent);
    int error = *pid < 0 ? errno : 0;
    close_if_open(&launch->errno_pipe[1]);
    if (*pid > 0 && read(launch->errno_pipe[0], &error, sizeof error) == (ssize_t)sizeof error)
        (void)waitpid(*pid, NULL, 0);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}

int job_process_start(struct job_process *process, char *const *line, const char *queue, const struct mcomp_job *job,
                      int stdout_fd)
{
    struct launch launch = {.line = line, .stdout_fd = stdout_fd, .stderr_pipe = {-1, -1}, .errno_pipe = {-1, -1}};
    *process = (struct job_process){0};
    int error = create_input(&job->value, &launch.stdin_fd);
    if (!error)
        error = build_environment(&launch, queue, job);
    if (!error && (pipe2(launch.stderr_pipe, O_CLOEXEC) < 0 || pipe2(launch.errno_pipe, O_CLOEXEC) < 0 ||
                   fcntl(launch.stderr_pipe[0], F_SETFL, O_NONBLOCK) < 0))
        error = errno;
    if (!error)
        error = spawn(&launch, &process->pid);
    if (error)
        close_if_open(&launch.stderr_pipe[0]);
    process->stderr_fd = launch.stderr_pipe[0];
    close_if_open(&launch.stdin_fd);
    close_if_open(&launch.stderr_pipe[1]);
    close_if_open(&launch.errno_pipe[0]);
    close_if_open(&launch.errno_pipe[1]);
    free(launch.environment);
    return error;
}

/* ---- the running process ---- */

size_t job_process_read_stderr(struct job_process *process, char *data, size_t capacity)
{
    ssize_t count = process->stderr_fd < 0 ? 0 : read(process->stderr_fd, data, capacity);
    if (count == 0)
        close_if_open(&process->stderr_fd);
    if (count <= 0)
        return 0;
    size_t added = MIN((size_t)count, sizeof process->tail);
    size_t retained = MIN(process->tail_bytes, sizeof process->tail - added);
    memmove(process->tail, process->tail + process->tail_bytes - retained, retained);
    memcpy(process->tail + retained, data + (size_t)count - added, added);
    process->tail_bytes = retained + added;
    return (size_t)count;
}

bool job_process_has_exited(const struct job_process *process)
{
    for (;;) {
        siginfo_t info = {0};
        if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) < 0 || info.si_pid == process->pid)
            return true;
        if (info.si_pid == 0)
            return false;
        (void)waitpid(info.si_pid, NULL, 0); /* As the first process of a container, the worker inherits orphans. */
    }
}

void job_process_signal(const struct job_process *process, int number)
{
    (void)kill(-process->pid, number);
}

void job_process_finish(struct job_process *process)
{
    while (waitpid(process->pid, &process->status, 0) < 0)
        MC_ASSERT(errno == EINTR);
    close_if_open(&process->stderr_fd);
}

void job_process_format_error(const struct job_process *process, char text[MCOMP_JOB_ERROR_MAX + 1])
{
    const char *start = process->tail, *end = start + process->tail_bytes;
    while (start < end && (*start & 0xc0) == 0x80) /* The tail may start within a character. */
        start++;
    while (end > start && (end[-1] == '\n' || end[-1] == '\r' || end[-1] == ' '))
        end--;
    bool exited = WIFEXITED(process->status);
    size_t used =
        (size_t)snprintf(text, MCOMP_JOB_ERROR_MAX + 1, "%s %d%s", exited ? "exit status" : "killed by signal",
                         exited ? WEXITSTATUS(process->status) : WTERMSIG(process->status), start < end ? ": " : "");
    for (; start < end; start++)
        text[used++] = (char)(*start ? *start : '?');
    text[used] = 0;
    text_make_utf8(text, used);
}
