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

#define READ_BYTES 65536u

/** The program gets these pipes, the usual signals, and nothing to read. */
static int spawn(pid_t *pid, const struct command_words *words, int out, int err)
{
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t none, usual;
    int rc = posix_spawn_file_actions_init(&files);
    if (rc != 0)
        return rc;
    rc = posix_spawnattr_init(&attributes);
    if (rc == 0) {
        sigemptyset(&none);
        sigemptyset(&usual);
        sigaddset(&usual, SIGPIPE);
        sigaddset(&usual, SIGINT);
        sigaddset(&usual, SIGTERM);
        posix_spawnattr_setsigmask(&attributes, &none);
        posix_spawnattr_setsigdefault(&attributes, &usual);
        posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
        rc = posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
        rc = rc ? rc : posix_spawn_file_actions_adddup2(&files, out, STDOUT_FILENO);
        rc = rc ? rc : posix_spawn_file_actions_adddup2(&files, err, STDERR_FILENO);
        rc = rc ? rc : posix_spawn(pid, words->word[0], &files, &attributes, (char *const *)(uintptr_t)words->word, environ);
        posix_spawnattr_destroy(&attributes);
    }
    posix_spawn_file_actions_destroy(&files);
    return rc;
}

enum mcomp_status command_start(struct command *command, const struct command_words *words, struct err *err)
{
    int out[2], problem[2];
    if (pipe2(out, O_CLOEXEC) != 0)
        return err_sys(err, errno, "cannot make a pipe");
    if (pipe2(problem, O_CLOEXEC) != 0) {
        enum mcomp_status code = err_sys(err, errno, "cannot make a pipe");
        close(out[0]);
        close(out[1]);
        return code;
    }
    int rc = spawn(&command->pid, words, out[1], problem[1]);
    close(out[1]);
    close(problem[1]);
    command->out = out[0];
    command->err = problem[0];
    if (rc == 0)
        return MCOMP_OK;
    close(out[0]);
    close(problem[0]);
    return err_sys(err, rc, "cannot start %s", words->word[0]);
}

int command_end(struct command *command, bool now)
{
    int status = 0;
    close(command->out);
    close(command->err);
    if (now)
        (void)kill(command->pid, SIGTERM); /* if it has ended, it is still there to be waited for */
    while (waitpid(command->pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

/** Room for one more piece of text. */
static bool grow(struct command_output *output, size_t *room)
{
    if (output->bytes + READ_BYTES + 1 <= *room)
        return true;
    size_t more = 2 * *room + READ_BYTES + 1;
    char *text = realloc(output->text, more);
    if (!text)
        return false;
    output->text = text;
    *room = more;
    return true;
}

/** Read what has come. False: that was all. */
static bool take_problem(int fd, struct command_output *output)
{
    size_t used = strlen(output->problem), room = sizeof output->problem - 1 - used;
    char rest[256];
    ssize_t n = room ? read(fd, output->problem + used, room) : read(fd, rest, sizeof rest);
    if (room && n > 0)
        output->problem[used + (size_t)n] = '\0';
    return n > 0 || (n < 0 && errno == EINTR);
}

/** Until both pipes are closed. */
static enum mcomp_status read_all(const struct command *command, size_t most, uint64_t until_ns, struct command_output *output, struct err *err)
{
    struct pollfd fds[] = {{.fd = command->out, .events = POLLIN}, {.fd = command->err, .events = POLLIN}};
    size_t room = 0;
    while (fds[0].fd >= 0 || fds[1].fd >= 0) {
        uint64_t now_ns = clock_mono_ns();
        if (now_ns >= until_ns)
            return err_set(err, MCOMP_DEADLINE_EXCEEDED, "the grid did not answer in time");
        if (poll(fds, 2, (int)((until_ns - now_ns) / 1000000 + 1)) <= 0)
            continue;
        if (fds[1].revents && !take_problem(fds[1].fd, output))
            fds[1].fd = -1;
        if (!fds[0].revents)
            continue;
        if (!grow(output, &room))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        ssize_t n = read(fds[0].fd, output->text + output->bytes, READ_BYTES);
        if (n == 0 || (n < 0 && errno != EINTR))
            fds[0].fd = -1;
        output->bytes += n > 0 ? (size_t)n : 0;
        output->text[output->bytes] = '\0';
        output->is_cut = output->bytes > most;
        if (output->is_cut)
            return MCOMP_OK;
    }
    return MCOMP_OK;
}

enum mcomp_status command_run(const struct command_words *words, size_t most, uint32_t timeout_ms, struct command_output *output, struct err *err)
{
    struct command command;
    *output = (struct command_output){0};
    enum mcomp_status code = command_start(&command, words, err);
    if (code != MCOMP_OK)
        return code;
    code = read_all(&command, most, clock_mono_ns() + (uint64_t)timeout_ms * 1000000, output, err);
    output->exit_code = command_end(&command, code != MCOMP_OK || output->is_cut);
    size_t end = strlen(output->problem);
    if (end && output->problem[end - 1] == '\n')
        output->problem[end - 1] = '\0';
    if (code != MCOMP_OK) {
        free(output->text);
        output->text = NULL;
    }
    return code;
}
