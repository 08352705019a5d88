/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/child.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/minmax.h"
#include "cli/dev/probe.h"
#include "cli/web/cmd_web.h"
#include "net/daemon/daemon.h"
#include "net/daemon/notify.h"

#define LOG_PATH_BYTES (PATH_MAX + CHILD_NAME_BYTES + 8)
#define LOG_TAIL_BYTES 4096

/* ---- names and logs ---- */

static struct daemon_id get_daemon(struct plan_process process)
{
    return (struct daemon_id){
        .node = process.node, .is_second = process.second, .is_snapd = process.program == PLAN_SNAPD};
}

const char *child_format_name(const struct plan *plan, uint32_t index, char name[CHILD_NAME_BYTES])
{
    struct plan_process process = plan_get_process(plan, index);
    if (index == CHILD_PROBE || process.program == PLAN_WEB)
        snprintf(name, CHILD_NAME_BYTES, "%s", index == CHILD_PROBE ? "readiness-probe" : "web");
    else
        process_format_daemon(get_daemon(process), name);
    return name;
}

static const char *format_log_path(const struct local_grid *grid, uint32_t index, char path[LOG_PATH_BYTES])
{
    char name[CHILD_NAME_BYTES];
    snprintf(path, LOG_PATH_BYTES, "%s/%s.log", grid->workspace.directory, child_format_name(&grid->plan, index, name));
    return path;
}

/** Returns the message of the last line of a child's log, or of a recent line that contains `text` unless that is NULL.
 *  Returns an empty string if there is none. The result points into `tail`. */
static const char *read_message(const struct local_grid *grid, uint32_t index, const char *text,
                                char tail[LOG_TAIL_BYTES])
{
    static const char key[] = " msg=\"";
    char path[LOG_PATH_BYTES];
    int fd = open(format_log_path(grid, index, path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return "";
    (void)lseek(fd, 1 - LOG_TAIL_BYTES, SEEK_END); /* fails for a shorter file, which is then read from its start */
    ssize_t bytes = read(fd, tail, LOG_TAIL_BYTES - 1);
    close(fd);
    if (bytes <= 0)
        return "";
    tail[bytes - (tail[bytes - 1] == '\n')] = '\0';
    if (text) {
        char *match = strstr(tail, text);
        if (!match)
            return "";
        match[strcspn(match, "\n")] = '\0';
    }
    char *newline = strrchr(tail, '\n'), *line = newline ? newline + 1 : tail, *message = strstr(line, key);
    if (!message)
        return line;
    char *out = line;
    for (const char *in = message + strlen(key); *in && *in != '"'; in++) {
        in += in[0] == '\\' && (in[1] == '"' || in[1] == '\\');
        *out++ = *in;
    }
    *out = '\0';
    return line;
}

void child_describe_exit(const struct local_grid *grid, uint32_t index, int status, struct err *err)
{
    char name[CHILD_NAME_BYTES], tail[LOG_TAIL_BYTES];
    child_format_name(&grid->plan, index, name);
    if (WIFSIGNALED(status) || WEXITSTATUS(status) == 0)
        process_describe_exit(name, status, err);
    else
        err_set(err, MCOMP_ABORTED, "%s failed: %s", name, read_message(grid, index, NULL, tail));
}

bool child_has_logged(const struct local_grid *grid, uint32_t index, const char *text, struct err *err)
{
    char name[CHILD_NAME_BYTES], tail[LOG_TAIL_BYTES];
    const char *message = read_message(grid, index, text, tail);
    if (message[0])
        err_set(err, MCOMP_ABORTED, "%s failed: %s", child_format_name(&grid->plan, index, name), message);
    return message[0] != '\0';
}

/* ---- in the child ---- */

/** Reports errno in the log, and exits. */
static _Noreturn void exit_with_errno(const char *subject)
{
    perror(subject);
    _exit(CLI_FAILED);
}

/** Detaches the child from the user's terminal, and moves it into the workspace. */
static void isolate_child(const struct local_grid *grid, int log_fd)
{
    int null_fd = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (dup2(log_fd, STDERR_FILENO) < 0 || dup2(null_fd, STDIN_FILENO) < 0 || dup2(null_fd, STDOUT_FILENO) < 0)
        exit_with_errno("/dev/null");
    if (chdir(grid->workspace.directory) != 0)
        exit_with_errno(grid->workspace.directory);
    /* Copies without FD_CLOEXEC keep the locks held until the last process has exited. */
    if (fcntl(grid->workspace.grid_lock_fd, F_DUPFD, NOTIFY_LISTEN_FD + 1) < 0 ||
        (grid->data.lock_fd >= 0 && fcntl(grid->data.lock_fd, F_DUPFD, NOTIFY_LISTEN_FD + 1) < 0))
        exit_with_errno("cannot keep the locks");
}

/** Executes a server or a snapshot process, and passes its socket as systemd would. */
static _Noreturn void exec_daemon(const struct local_grid *grid, struct plan_process process, int socket_fd)
{
    char pid[16];
    snprintf(pid, sizeof pid, "%d", (int)getpid());
    if (grid->is_private && setenv(DAEMON_PRIVATE_VARIABLE, "1", 1) != 0)
        exit_with_errno(DAEMON_PRIVATE_VARIABLE);
    if (dup2(socket_fd, NOTIFY_LISTEN_FD) >= 0 && fcntl(NOTIFY_LISTEN_FD, F_SETFD, 0) == 0 &&
        setenv("LISTEN_FDS", "1", 1) == 0 && setenv("LISTEN_PID", pid, 1) == 0 && setenv("MCOMP_RUNNER", "dev", 1) == 0)
        process_exec_daemon(&grid->programs, grid->config_path, get_daemon(process), NULL, 0);
    exit_with_errno("cannot pass the socket");
}

static _Noreturn void serve_web(const struct local_grid *grid, int socket_fd)
{
    const struct cli cli = {.command = "web",
                            .config_path = grid->config_path,
                            .timeout_ns = UINT64_MAX,
                            .usual_timeout_ms = CLI_TIMEOUT_DEFAULT_MS};
    struct web_options options = {.write = true, .socket_fd = socket_fd, .token = grid->web_token};
    snprintf(options.listen.host, sizeof options.listen.host, "%.*s", (int)sizeof options.listen.host - 1,
             grid->plan.host);
    /* The web server's temporary files belong in the workspace. They include Unix sockets, whose paths must be
     * short. */
    if (setenv("TMPDIR", "/proc/self/cwd", 1) != 0)
        exit_with_errno("TMPDIR");
    _exit((int)web_serve_until_stopped(&cli, &options));
}

static _Noreturn void run_child(struct local_grid *grid, uint32_t index)
{
    struct err err;
    for (uint32_t i = 0; i < grid->ports.count; i++)
        if (i != index)
            close(grid->ports.fd[i]);
    if (index == CHILD_PROBE) {
        enum mcomp_status code = probe_wait_until_ready(grid->config_path, !grid->has_requested_recovery, &err);
        if (code == MCOMP_OK)
            _exit(CLI_DONE);
        fprintf(stderr, "%s\n", err.text);
        _exit(code == MCOMP_DATA_LOSS && !grid->has_requested_recovery ? CHILD_EXIT_RECOVERY : CLI_FAILED);
    }
    struct plan_process process = plan_get_process(&grid->plan, index);
    if (process.program == PLAN_WEB)
        serve_web(grid, grid->ports.fd[index]);
    exec_daemon(grid, process, grid->ports.fd[index]);
}

enum mcomp_status child_start(struct local_grid *grid, uint32_t index, pid_t *pid, struct err *err)
{
    char path[LOG_PATH_BYTES];
    int log_fd = open(format_log_path(grid, index, path), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (log_fd < 0)
        return err_sys(err, errno, "cannot open %s", path);
    pid_t child = process_fork();
    if (child == 0) {
        isolate_child(grid, log_fd);
        run_child(grid, index);
    }
    enum mcomp_status code = child > 0 ? MCOMP_OK : err_sys(err, errno, "cannot start a process");
    close(log_fd);
    *pid = MAX(child, 0);
    return code;
}
