/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints that compare two moments, and tickets for downloading snapshots. */
#ifndef CLI_WEB_PAST_VIEW_H
#define CLI_WEB_PAST_VIEW_H

#include "cli/web/changes.h"
#include "cli/web/responses.h"

/** Returns the value of a query parameter, or NULL if it is absent. */
typedef const char *past_get_parameter(void *arg, const char *name);

struct past_query {
    past_get_parameter *argument;
    void *arg;
};

/** Returns true if `path` is a comparison endpoint. All require the parameters `from` and `to`. /api/changes also accepts `usual`, an earlier moment that
 *  starts the baseline interval; /api/places requires `address` and `length`; /api/keys requires `name`. */
bool past_has_endpoint(const char *path);

/** Handles a comparison request. The caller frees the response's text. Errors: those of comparisons_acquire(); INVALID_ARGUMENT if a parameter is missing or
 *  malformed. */
MUST_CHECK enum mcomp_status past_handle_request(struct comparisons *comparisons, const char *path, const struct past_query *query,
                                                 struct web_response *response, struct err *err);

/* ---- download tickets ---- */

#define TICKET_BYTES 33u

/** A one-time secret in a download URL. It replaces the token header, which browsers do not send for downloads. */
struct ticket {
    char text[TICKET_BYTES]; /* the secret in hexadecimal; empty if the slot is unused */
    char name[MOMENT_NAME_BYTES];
    uint64_t until_ns;
};

/** Outstanding download tickets. Owned by struct web; thread-safe. */
struct tickets {
    pthread_mutex_t lock;
    struct ticket ticket[8];
    unsigned next;
};

/** Issues a ticket for the named moment. The ticket is valid for one download within a minute. */
void tickets_issue(struct tickets *tickets, const char *name, char text[TICKET_BYTES]);
/** Consumes a ticket, and stores its moment in `name`. Returns false if the ticket is unknown, used or expired. */
bool tickets_redeem(struct tickets *tickets, const char *text, char name[MOMENT_NAME_BYTES]);

#endif
