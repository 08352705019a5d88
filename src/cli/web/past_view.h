/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints that compare two past states, and tickets for downloading snapshots. */
#ifndef CLI_WEB_PAST_VIEW_H
#define CLI_WEB_PAST_VIEW_H

#include "cli/web/changes.h"
#include "cli/web/query.h"

/** Returns true if `path` is a comparison endpoint. All require the parameters `from` and `to`. /api/changes also
 *  accepts `usual`, an earlier state that starts the baseline interval. The others require `name`, and accept `page`
 *  and `all_rows`; see struct diff_request. */
bool is_comparison_endpoint(const char *path);

/** Handles a comparison request. The caller releases *json. Errors: those of comparison_acquire();
 *  INVALID_ARGUMENT if a parameter is missing or malformed. */
MUST_CHECK enum mcomp_status handle_comparison_request(struct comparison_cache *comparisons, const char *path,
                                                       const struct web_query *query, json_t **json, struct err *err);

/* ---- download tickets ---- */

#define TICKET_BYTES 33u

/** A one-time secret in a download URL. It replaces the token header, which browsers do not send for downloads. */
struct download_ticket {
    char secret[TICKET_BYTES]; /* the secret in hexadecimal; empty if the slot is unused */
    char name[PAST_STATE_NAME_BYTES];
    uint64_t expires_ns;
};

/** Outstanding download tickets. Owned by struct web; thread-safe. */
struct download_ticket_table {
    pthread_mutex_t lock;
    struct download_ticket ticket[8];
    unsigned next;
};

/** Issues a ticket for the named past state. The ticket is valid for one download within a minute. */
void download_ticket_issue(struct download_ticket_table *tickets, const char *name, char text[TICKET_BYTES]);
/** Consumes a ticket, and stores the name of its past state in `name`. Returns false if the ticket is unknown, used or
 *  expired. */
bool download_ticket_redeem(struct download_ticket_table *tickets, const char *text, char name[PAST_STATE_NAME_BYTES]);

#endif
