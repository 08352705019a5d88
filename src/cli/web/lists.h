/* SPDX-License-Identifier: Apache-2.0 */
/** The lists of the page: which commands print them. */
#ifndef CLI_WEB_LISTS_H
#define CLI_WEB_LISTS_H

#include <stdbool.h>

#include "cli/web/responses.h"

struct list {
    const char *path;      /* "/api/jobs" */
    const char *word[2];   /* of the command; the second may be NULL */
    const char *option;    /* which has the last operand as its value; NULL: none */
    const char *operand[2];/* arguments of the question that it needs, in this order; NULL: no more */
    uint32_t fresh_ms;     /* how old an answer may be */
    bool changes;          /* something: only with POST, and where the page may write */
    const char *flag;      /* of the command; NULL: none */
    bool has_lines;        /* a document on each line, so that a part of them makes sense */
    const char *keep;      /* " NAME NAME ": members of each item that the page needs, of those of long lists; NULL: all */
};

/** NULL: there is none. */
const struct list *list_find(const char *path);

/** What runs the commands. */
struct list_source {
    struct answers *answers;
    const char *program, *const *where; /* as in struct web_options */
};

/** value: of the operands. The caller frees the answer's text. */
struct answer list_get(const struct list_source *source, const struct list *list, const char *const value[2]);

#endif
