/* SPDX-License-Identifier: Apache-2.0 */
/** Paginated contents of dictionaries, job queues and event logs. Values are truncated, so that long ones do not crowd
 *  out other rows. */
#ifndef CLI_WEB_ROWS_H
#define CLI_WEB_ROWS_H

#include "cli/web/responses.h"
#include "mcomp.h"

/** Query parameters of /api/rows. Each is NULL if absent. */
struct rows_query {
    struct mcomp *grid;
    const char *kind; /* "dict", "jobs" or "log" */
    const char *name;
    const char *cursor;         /* the "next" member of the previous page */
    const char *state;          /* list only jobs in this state */
    const char *id;             /* return only this row, untruncated: a key in hexadecimal, or a number */
    const char *prefix;         /* list only keys that start with these bytes, in hexadecimal */
    const char *limit, *period; /* A limiter's settings, which it does not store. */
};

/** Returns {"rows": [{"id": TEXT, "value": TEXT, "type": TEXT, ...}], "next": TEXT or null, "pause_ms": N, ...} for a
 * struct rows_query, or an error. Blocks. Suits response_cache_get(). The page waits for "pause_ms" before it asks
 * again.
 *
 *  dict  in scan order. Rows have "key" and "left_ms", and a limiter's have "calls_left" if `limit` and `period` are
 *        given.
 *  jobs  failed, taken, waiting, then delayed jobs, each by number. Rows have "state" and "attempts". Failed jobs have
 *        "token", and "error" and "failed_at_ms", which are empty and 0 if unknown. They, and a job selected by `id`,
 *        may have "job_key". "counts" has the number of jobs in each state. If the queue is too long to scan,
 *        "scanned" is the number of jobs that were considered besides the failed ones, which are always complete.
 *  log   newest first. Rows have "time_ms". "first" and "last" are the numbers of the log's entries. */
struct web_response rows_build_response(void *query);

#endif
