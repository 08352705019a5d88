/* SPDX-License-Identifier: Apache-2.0 */
/** Runs mcomp commands as child processes. Their JSON output is stable across versions, and supplies the lists that the
 *  page shows. */
#ifndef CLI_WEB_COMMAND_H
#define CLI_WEB_COMMAND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"

#define COMMAND_WORDS_MAX 16u

/** A NULL-terminated argument vector. word[0] is the program, which is run without a shell. */
struct command_line {
    const char *word[COMMAND_WORDS_MAX + 1];
    unsigned count;
};

static inline void command_add(struct command_line *command_line, const char *word)
{
    MC_ASSERT(command_line->count < COMMAND_WORDS_MAX);
    command_line->word[command_line->count++] = word;
    command_line->word[command_line->count] = NULL;
}

struct command_output {
    char *text; /* standard output, NUL-terminated; the caller frees it */
    size_t bytes;
    bool is_truncated; /* the output exceeded the limit, and the child was terminated */
    int exit_code;
    char problem[ERR_TEXT_BYTES]; /* standard error, without the final newline */
};

/** A running child process. */
struct command {
    pid_t pid;
    int out, err; /* owned; read ends of the pipes for its standard output and error */
};

/** Starts a child process. On success, the caller must call command_wait(). Errors: system errors. */
MUST_CHECK enum mcomp_status command_start(struct command *command, const struct command_line *command_line,
                                           struct err *err);

/** Closes the pipes and waits for the child, first sending SIGTERM if `terminate` is set. Returns its exit code, or -1
 *  if a signal killed it. */
int command_wait(struct command *command, bool terminate);

/** Runs a command and collects its output. Terminates it after `max_bytes` of output or after `timeout_ms`. Errors:
 *  system errors, DEADLINE_EXCEEDED. */
MUST_CHECK enum mcomp_status command_run(const struct command_line *command_line, size_t max_bytes, uint32_t timeout_ms,
                                         struct command_output *output, struct err *err);

#endif
