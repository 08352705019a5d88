/* SPDX-License-Identifier: Apache-2.0 */
/** What pages ask about two moments, and files of snapshots to keep. */
#ifndef CLI_WEB_PAST_VIEW_H
#define CLI_WEB_PAST_VIEW_H

#include "cli/web/changes.h"
#include "cli/web/responses.h"

/** Find an argument of the question; NULL: it is absent. */
typedef const char *past_argument(void *arg, const char *name);

struct past_question {
    past_argument *argument;
    void *arg;
};

/** Is there such a question? "/api/changes": from, to, and perhaps usual, an earlier moment: what changed from then to `from` is the usual. "/api/places":
 *  from, to, address, length. "/api/keys": from, to, name. */
bool past_has(const char *path);

/** The caller frees the answer's text. Errors: as of comparisons_enter(); INVALID_ARGUMENT an argument is missing or wrong. */
MUST_CHECK enum mcomp_status past_get(struct comparisons *comparisons, const char *path, const struct past_question *question, struct answer *answer,
                                      struct err *err);

/* ---- files ---- */

#define TICKET_BYTES 33u

/** One file that a browser may fetch with an address alone, since it sends no token when it saves something. */
struct ticket {
    char text[TICKET_BYTES]; /* "": none */
    char name[MOMENT_NAME_BYTES];
    uint64_t until_ns;
};

/** Owner: struct web. Any thread. */
struct tickets {
    pthread_mutex_t lock;
    struct ticket ticket[8];
    unsigned next;
};

/** Make a ticket for the moment of this name. It is good once, and for a minute. */
void tickets_make(struct tickets *tickets, const char *name, char text[TICKET_BYTES]);
/** Take it back. False: there is no such ticket, or no more. */
bool tickets_take(struct tickets *tickets, const char *text, char name[MOMENT_NAME_BYTES]);

#endif
