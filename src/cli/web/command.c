/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/command.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"

#define READ_BYTES 65536u

/** Spawns the child with `out` and `err` as its output, /dev/null as its input, and default signal handling. Returns 0
 *  or an errno value. */
static int spawn(pid_t *pid, const struct command_line *command_line, int out, int err)
{
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t none, defaults;
    int rc = posix_spawn_file_actions_init(&files);
    if (rc != 0)
        return rc;
    rc = posix_spawnattr_init(&attributes);
    if (rc == 0) {
        sigemptyset(&none);
        sigemptyset(&defaults);
        sigaddset(&defaults, SIGPIPE);
        sigaddset(&defaults, SIGINT);
        sigaddset(&defaults, SIGTERM);
        posix_spawnattr_setsigmask(&attributes, &none);
        posix_spawnattr_setsigdefault(&attributes, &defaults);
        posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
        rc = posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
        rc = rc ? rc : posix_spawn_file_actions_adddup2(&files, out, STDOUT_FILENO);
        rc = rc ? rc : posix_spawn_file_actions_adddup2(&files, err, STDERR_FILENO);
        rc = rc ? rc
                : posix_spawn(pid, command_line->word[0], &files, &attributes,
                              (char *const *)(uintptr_t)command_line->word, environ);
        posix_spawnattr_destroy(&attributes);
    }
    posix_spawn_file_actions_destroy(&files);
    return rc;
}

enum mcomp_status command_start(struct command *command, const struct command_line *command_line, struct err *err)
{
    int out[2], problem[2];
    if (pipe2(out, O_CLOEXEC) != 0)
        return err_sys(err, errno, "cannot create a pipe");
    if (pipe2(problem, O_CLOEXEC) != 0) {
        enum mcomp_status code = err_sys(err, errno, "cannot create a pipe");
        close(out[0]);
        close(out[1]);
        return code;
    }
    int rc = spawn(&command->pid, command_line, out[1], problem[1]);
    close(out[1]);
    close(problem[1]);
    command->out = out[0];
    command->err = problem[0];
    if (rc == 0)
        return MCOMP_OK;
    close(out[0]);
    close(problem[0]);
    return err_sys(err, rc, "cannot start %s", command_line->word[0]);
}

int command_wait(struct command *command, bool terminate)
{
    int status = 0;
    close(command->out);
    close(command->err);
    if (terminate)
        (void)kill(command->pid, SIGTERM); /* the pid is valid even if the child has exited: it is not reaped yet */
    while (waitpid(command->pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

/** Grows the output buffer to fit another read. Returns false if out of memory. */
static bool grow_output(struct command_output *output, size_t *capacity)
{
    if (output->bytes + READ_BYTES + 1 <= *capacity)
        return true;
    size_t more = 2 * *capacity + READ_BYTES + 1;
    char *text = realloc(output->text, more);
    if (!text)
        return false;
    output->text = text;
    *capacity = more;
    return true;
}

/** Reads from the child's standard error, and discards what does not fit. Returns false at end of file or on an
 *  error. */
static bool read_stderr(int fd, struct command_output *output)
{
    size_t used = strlen(output->problem), capacity = sizeof output->problem - 1 - used;
    char discarded[256];
    ssize_t n = capacity ? read(fd, output->problem + used, capacity) : read(fd, discarded, sizeof discarded);
    if (capacity && n > 0)
        output->problem[used + (size_t)n] = '\0';
    return n > 0 || (n < 0 && errno == EINTR);
}

/** Collects the child's output until both pipes are closed, `max_bytes` is exceeded or the deadline passes. */
static enum mcomp_status collect_output(const struct command *command, size_t max_bytes, uint64_t until_ns,
                                        struct command_output *output, struct err *err)
{
    struct pollfd fds[] = {{.fd = command->out, .events = POLLIN}, {.fd = command->err, .events = POLLIN}};
    size_t capacity = 0;
    while (fds[0].fd >= 0 || fds[1].fd >= 0) {
        uint64_t now_ns = clock_mono_ns();
        if (now_ns >= until_ns)
            return err_set(err, MCOMP_DEADLINE_EXCEEDED, "the grid did not answer in time");
        if (poll(fds, 2, (int)((until_ns - now_ns) / NS_PER_MS + 1)) <= 0)
            continue;
        if (fds[1].revents && !read_stderr(fds[1].fd, output))
            fds[1].fd = -1;
        if (!fds[0].revents)
            continue;
        if (!grow_output(output, &capacity))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        ssize_t n = read(fds[0].fd, output->text + output->bytes, READ_BYTES);
        if (n == 0 || (n < 0 && errno != EINTR))
            fds[0].fd = -1;
        output->bytes += (size_t)MAX(n, 0);
        output->text[output->bytes] = '\0';
        output->is_truncated = output->bytes > max_bytes;
        if (output->is_truncated)
            return MCOMP_OK;
    }
    return MCOMP_OK;
}

enum mcomp_status command_run(const struct command_line *command_line, size_t max_bytes, uint32_t timeout_ms,
                              struct command_output *output, struct err *err)
{
    struct command command;
    *output = (struct command_output){0};
    enum mcomp_status code = command_start(&command, command_line, err);
    if (code != MCOMP_OK)
        return code;
    code = collect_output(&command, max_bytes, clock_mono_ns() + (uint64_t)timeout_ms * NS_PER_MS, output, err);
    output->exit_code = command_wait(&command, code != MCOMP_OK || output->is_truncated);
    size_t end = strlen(output->problem);
    if (end && output->problem[end - 1] == '\n')
        output->problem[end - 1] = '\0';
    if (code != MCOMP_OK) {
        free(output->text);
        output->text = NULL;
    }
    return code;
}
