/* SPDX-License-Identifier: Apache-2.0 */
/** Commands of mcomp as the page's source of lists: each runs as a program of its own and prints JSON, which has the same meaning in every version. */
#ifndef CLI_WEB_COMMAND_H
#define CLI_WEB_COMMAND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"

#define COMMAND_WORDS_MAX 16u

/** What to run: words[0] is the program, and NULL ends them. No shell sees them. */
struct command_words {
    const char *word[COMMAND_WORDS_MAX + 1];
    unsigned count;
};

static inline void command_add(struct command_words *words, const char *word)
{
    MC_ASSERT(words->count < COMMAND_WORDS_MAX);
    words->word[words->count++] = word;
    words->word[words->count] = NULL;
}

struct command_output {
    char *text; /* owned by the caller; ends with a zero */
    size_t bytes;
    bool is_cut; /* there was more, and the program was ended */
    int exit_code;
    char problem[ERR_TEXT_BYTES]; /* what it wrote to standard error, without its last newline */
};

/** A program that runs, and whose standard output is read from fd. */
struct command {
    pid_t pid;
    int out, err; /* descriptors; owned */
};

/** Owns: on OK the caller calls command_end(). Errors: those of the system. */
MUST_CHECK enum mcomp_status command_start(struct command *command, const struct command_words *words, struct err *err);

/** Wait for it to end; now: end it, if it still runs. Returns its exit code, or -1 for a signal. */
int command_end(struct command *command, bool now);

/** Run it until it ends, has printed `most` bytes or has taken timeout_ms. Errors: those of the system, DEADLINE_EXCEEDED. */
MUST_CHECK enum mcomp_status command_run(const struct command_words *words, size_t most, uint32_t timeout_ms, struct command_output *output, struct err *err);

#endif
