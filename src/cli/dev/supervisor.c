/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/supervisor.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "cli/dev/banner.h"
#include "cli/dev/child.h"
#include "cli/dev/journals.h"
#include "cli/dev/remedy.h"
#include "cli/output/out.h"

#define STOP_GRACE_NS UINT64_C(10000000000) /* between SIGTERM and SIGKILL */
#define STABLE_NS UINT64_C(60000000000)     /* a process that has run for this long starts with no failures */
#define FAILURES_MAX 5u                     /* in a row, after which the grid stops */
#define LOG_POLL_MS 200
#define DISK_POLL_MS 2000
#define FULL_DISK_BYTES (1u << 20) /* a disk with less free space counts as full */
#define SALVAGE_OPTION "--salvage-journal"
#define SALVAGE_ADVICE "'mcompd " SALVAGE_OPTION "'"

struct supervisor {
    struct local_grid *grid; /* borrowed */
    int signal_fd;           /* borrowed */
    int command_fd; /* borrowed; a pipe that the command closes to stop the grid, and the kernel if the command dies */
    uint32_t count; /* processes of the grid; the arrays are indexed like plan_get_process() */
    pid_t pids[PLAN_PROCESSES_MAX]; /* 0 if not running */
    uint64_t started_ns[PLAN_PROCESSES_MAX];
    unsigned failures[PLAN_PROCESSES_MAX];
    bool needs_salvage[PLAN_NODES_MAX]; /* the node's server has refused its journal */
    pid_t probe_pid;                    /* 0 if not running */
    bool is_ready, is_stopping, is_disk_full;
    enum cli_exit code;
};

/** Returns SIGCHLD and the signals that stop the grid. A SIGHUP that is ignored, as by nohup, stays ignored. */
static sigset_t get_signals(void)
{
    struct sigaction hangup;
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGCHLD);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGTERM);
    if (sigaction(SIGHUP, NULL, &hangup) != 0 || hangup.sa_handler != SIG_IGN)
        sigaddset(&set, SIGHUP);
    return set;
}

void supervisor_block_signals(void)
{
    sigset_t set = get_signals();
    sigprocmask(SIG_BLOCK, &set, NULL);
}

/** Consumes the pending signals. Returns true if one of them stops the grid. */
static bool read_signals(int signal_fd)
{
    struct signalfd_siginfo info;
    bool stop = false;
    while (read(signal_fd, &info, sizeof info) == (ssize_t)sizeof info)
        stop |= info.ssi_signo != SIGCHLD;
    return stop;
}

/* ---- the supervisor process ---- */

static void fail(struct supervisor *self, const struct err *err)
{
    (void)cli_fail_err(self->grid->cli, err);
    (void)fflush(stdout);
    self->code = CLI_FAILED;
    self->is_stopping = true;
}

static void start_process(struct supervisor *self, uint32_t index)
{
    struct err err;
    self->started_ns[index] = clock_mono_ns();
    if (child_start(self->grid, index, &self->pids[index], &err) != MCOMP_OK)
        fail(self, &err);
}

static void handle_probe_exit(struct supervisor *self, int status)
{
    struct err err;
    if (WIFEXITED(status) && WEXITSTATUS(status) == CHILD_EXIT_RECOVERY) {
        cli_message(self->grid->cli,
                    "a node has lost its data, and the grid waits for your decision. Run this in another terminal:");
        remedy_print_recover_command(self->grid);
        self->grid->has_requested_recovery = true;
        if (child_start(self->grid, CHILD_PROBE, &self->probe_pid, &err) != MCOMP_OK)
            fail(self, &err);
        return;
    }
    if (status != 0) {
        child_describe_exit(self->grid, CHILD_PROBE, status, &err);
        fail(self, &err);
        return;
    }
    if (data_dir_finish_first_start(&self->grid->data, &err) != MCOMP_OK) {
        fail(self, &err);
        return;
    }
    self->is_ready = true;
    /* the main loop notices a reader that has exited */
    if (!banner_print(self->grid, self->pids) && !out_says_gone(errno)) {
        err_sys(&err, errno, "cannot write to standard output");
        fail(self, &err);
    }
}

/** Replaces a server's advice to salvage its journal, which lacks the options for this grid. Returns true if the error
 *  has such advice. */
static bool replace_salvage_advice(struct err *err)
{
    static const char advice[] = SALVAGE_ADVICE;
    const struct err original = *err;
    const char *start = strstr(original.text, advice);
    if (start)
        err_set(err, original.code, "%.*sthe commands below%s", (int)(start - original.text), original.text,
                start + strlen(advice));
    return start != NULL;
}

/** Restarts a process, unless the grid is still starting or the process keeps failing. Being stopped or killed from
 *  outside is not a failure. */
static void handle_process_exit(struct supervisor *self, uint32_t index, int status)
{
    struct err err;
    child_describe_exit(self->grid, index, status, &err);
    if (index < self->grid->plan.nodes)
        self->needs_salvage[index] = replace_salvage_advice(&err);
    if (clock_mono_ns() - self->started_ns[index] >= STABLE_NS)
        self->failures[index] = 0;
    self->failures[index] +=
        WIFSIGNALED(status) ? WTERMSIG(status) != SIGKILL && WTERMSIG(status) != SIGTERM : WEXITSTATUS(status) != 0;
    if (!self->is_ready) {
        fail(self, &err);
    } else if (self->failures[index] >= FAILURES_MAX) {
        (void)err_wrap(&err, err.code, "stopping the grid after %u failures in a row", FAILURES_MAX);
        fail(self, &err);
    } else {
        cli_message(self->grid->cli, "%s; restarting it", err.text);
        start_process(self, index);
    }
}

/** Collects the children that have exited. Returns false if no child is left. */
static bool reap_children(struct supervisor *self)
{
    int status;
    pid_t pid;
    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
        if (pid == self->probe_pid) {
            self->probe_pid = 0;
            if (!self->is_stopping)
                handle_probe_exit(self, status);
        }
        for (uint32_t i = 0; i < self->count; i++) {
            if (self->pids[i] != pid)
                continue;
            self->pids[i] = 0;
            if (!self->is_stopping)
                handle_process_exit(self, i, status);
        }
    }
    return pid == 0;
}

static void signal_children(const struct supervisor *self, int daemon_signal, int web_signal)
{
    for (uint32_t i = 0; i < self->count; i++)
        if (self->pids[i])
            kill(self->pids[i],
                 plan_get_process(&self->grid->plan, i).program == PLAN_WEB ? web_signal : daemon_signal);
    if (self->probe_pid)
        kill(self->probe_pid, SIGKILL);
}

/** Stops all children and waits for them. Daemons whose data is about to be deleted need no orderly shutdown. The web
 *  page stops its own children. */
static void stop_children(struct supervisor *self)
{
    uint64_t deadline_ns = clock_mono_ns() + STOP_GRACE_NS;
    signal_children(self, self->grid->plan.journal ? SIGTERM : SIGKILL, SIGTERM);
    while (reap_children(self)) {
        uint64_t now_ns = clock_mono_ns();
        if (now_ns >= deadline_ns)
            signal_children(self, SIGKILL, SIGKILL);
        (void)poll(&(struct pollfd){.fd = self->signal_fd, .events = POLLIN}, 1,
                   now_ns >= deadline_ns ? -1 : (int)((deadline_ns - now_ns) / NS_PER_MS) + 1);
        (void)read_signals(self->signal_fd);
    }
}

/** With two copies, a server that refuses its journal keeps running without a role, so the grid would never become
 *  ready. Stops the grid instead. */
static void check_refused_journals(struct supervisor *self)
{
    struct err err;
    for (uint32_t i = 0; i < self->count && !self->is_stopping; i++) {
        struct plan_process process = plan_get_process(&self->grid->plan, i);
        if (process.program == PLAN_SERVER && child_has_logged(self->grid, i, SALVAGE_ADVICE, &err)) {
            (void)replace_salvage_advice(&err);
            self->needs_salvage[process.node] = true;
            fail(self, &err);
        }
    }
}

/** A server waits for disk space for ever. Stops a grid that therefore cannot become ready. */
static void check_disk_space(struct supervisor *self)
{
    struct err err;
    for (uint32_t i = 0; i < self->count && !self->is_stopping; i++) {
        if (plan_get_process(&self->grid->plan, i).program == PLAN_SERVER &&
            child_has_logged(self->grid, i, strerror(ENOSPC), &err)) {
            (void)err_wrap(&err, MCOMP_RESOURCE_EXHAUSTED, "free some disk space, and start again");
            fail(self, &err);
        }
    }
}

/** Tells the user when the disk has become full, since the calls that were in progress only time out. */
static void report_full_disk(struct supervisor *self)
{
    struct statvfs space;
    bool was_full = self->is_disk_full;
    self->is_disk_full = fstatvfs(self->grid->data.lock_fd, &space) == 0 && space.f_blocks > 0 &&
                         (uint64_t)space.f_bavail * space.f_frsize < FULL_DISK_BYTES;
    if (self->is_disk_full && !was_full)
        cli_message(self->grid->cli, "the disk of %s is full: free some space, or changes will fail",
                    self->grid->data.path);
}

static void run_until_stopped(struct supervisor *self)
{
    struct pollfd fds[] = {
        {.fd = self->signal_fd, .events = POLLIN}, {.fd = self->command_fd, .events = POLLIN}, {.fd = STDOUT_FILENO}};
    while (!self->is_stopping) {
        bool watches_logs = !self->is_ready && self->grid->plan.journal;
        (void)poll(fds, sizeof fds / sizeof *fds, watches_logs ? LOG_POLL_MS : DISK_POLL_MS);
        self->is_stopping = read_signals(self->signal_fd) || fds[1].revents;
        if (!self->is_stopping && fds[2].revents & OUT_GONE) {
            cli_message(self->grid->cli, "standard output was closed: stopping the grid");
            self->is_stopping = true;
        }
        (void)reap_children(self);
        if (watches_logs && self->grid->plan.copies > 1)
            check_refused_journals(self);
        if (watches_logs)
            check_disk_space(self);
        else if (self->grid->plan.journal)
            report_full_disk(self);
    }
}

/** Prints the commands for a node with two copies. A process whose partner has an intact journal is reset, and gets
 *  that copy. */
static void print_pair_commands(const struct local_grid *grid, uint32_t node, bool was_refused)
{
    bool home = journals_is_process_intact(grid->data.path, grid->plan.grid, node, false);
    bool second = journals_is_process_intact(grid->data.path, grid->plan.grid, node, true);
    if (home != second) {
        remedy_print_server_command(grid, node, home ? "--second --reset" : "--reset");
    } else if (!home || was_refused) {
        remedy_print_server_command(grid, node, SALVAGE_OPTION);
        remedy_print_server_command(grid, node, "--second " SALVAGE_OPTION);
    }
}

/** Prints the commands that salvage the unusable journals, if a server has refused one or the memory was kept. */
static void print_salvage_commands(const struct supervisor *self, bool is_memory_kept)
{
    const struct local_grid *grid = self->grid;
    bool was_refused = false;
    struct err err;
    for (uint32_t node = 0; node < grid->plan.nodes; node++)
        was_refused |= self->needs_salvage[node];
    if (!was_refused && !is_memory_kept)
        return;
    /* it was deleted with the journals */
    if (access(grid->config_path, F_OK) != 0 && plan_write_config(&grid->plan, grid->data.path, &err) != MCOMP_OK)
        cli_message(grid->cli, "%s", err.text);
    cli_message(grid->cli, "%s",
                is_memory_kept ? "to save the data in new journals, run:"
                               : "to continue with the data that is left, run:");
    for (uint32_t node = 0; node < grid->plan.nodes; node++) {
        if (grid->plan.copies > 1 && !is_memory_kept)
            print_pair_commands(grid, node, self->needs_salvage[node]);
        else if (self->needs_salvage[node] || !journals_is_intact(grid->data.path, grid->plan.grid, node))
            remedy_print_server_command(grid, node, SALVAGE_OPTION);
    }
    remedy_print_start_command(grid->data.path);
}

static enum cli_exit supervise(struct local_grid *grid, int signal_fd, int command_fd)
{
    struct supervisor self = {
        .grid = grid, .signal_fd = signal_fd, .command_fd = command_fd, .count = plan_count_processes(&grid->plan)};
    struct err err;
    for (uint32_t i = 0; i < self.count && !self.is_stopping; i++)
        start_process(&self, i);
    if (!self.is_stopping && child_start(grid, CHILD_PROBE, &self.probe_pid, &err) != MCOMP_OK)
        fail(&self, &err);
    run_until_stopped(&self);
    ports_close(&grid->ports);
    stop_children(&self);
    if (self.code != CLI_DONE && !self.is_ready && grid->data.is_new) {
        data_dir_discard_new(&grid->data);
        grid->workspace.data_path[0] = '\0';
    }
    data_dir_close(&grid->data);
    bool is_memory_kept = !workspace_remove(&grid->workspace, grid->cli);
    print_salvage_commands(&self, is_memory_kept);
    return is_memory_kept ? CLI_FAILED : self.code;
}

/* ---- the command's process ---- */

/** Waits for the supervisor and returns its status as waitpid(2) does. Closes `command_fd`, early if a signal stops the
 *  grid. */
static int wait_for_supervisor(pid_t supervisor, int signal_fd, int command_fd)
{
    int status = 0;
    pid_t pid;
    /* As process 1 of a container, the command also inherits orphans. */
    while ((pid = waitpid(-1, &status, WNOHANG)) != supervisor && pid >= 0) {
        if (pid > 0)
            continue;
        (void)poll(&(struct pollfd){.fd = signal_fd, .events = POLLIN}, 1, -1);
        if (read_signals(signal_fd) && command_fd >= 0) {
            close(command_fd);
            command_fd = -1;
        }
    }
    if (command_fd >= 0)
        close(command_fd);
    return status;
}

enum cli_exit supervisor_run(struct local_grid *grid)
{
    struct err err;
    sigset_t signals = get_signals();
    int pipe_fds[2] = {-1, -1}, signal_fd = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK), status = 0;
    pid_t supervisor = signal_fd >= 0 && pipe2(pipe_fds, O_CLOEXEC) == 0 ? fork() : -1;
    if (supervisor == 0) {
        (void)setsid();
        close(pipe_fds[1]);
        close(grid->workspace.command_lock_fd);
        /* On gVisor, an inherited signalfd reports the parent's signals. On Linux, it serves if no new one opens. */
        int own_fd = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
        _exit((int)supervise(grid, own_fd >= 0 ? own_fd : signal_fd, pipe_fds[0]));
    }
    if (supervisor < 0) {
        err_sys(&err, errno, "cannot start the supervisor process");
        data_dir_discard_new(&grid->data);
    }
    ports_close(&grid->ports);
    data_dir_close(&grid->data);
    close(grid->workspace.grid_lock_fd);
    if (supervisor > 0)
        status = wait_for_supervisor(supervisor, signal_fd, pipe_fds[1]);
    close(grid->workspace.command_lock_fd);
    if (supervisor > 0 && WIFEXITED(status))
        return (enum cli_exit)WEXITSTATUS(status);
    if (supervisor > 0)
        err_set(&err, MCOMP_ABORTED, "the supervisor process was killed by signal %d (%s), and the grid with it",
                WTERMSIG(status), strsignal(WTERMSIG(status)));
    workspace_remove_abandoned(grid->cli);
    (void)cli_fail_err(grid->cli, &err);
    return CLI_FAILED;
}
