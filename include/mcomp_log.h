/* SPDX-License-Identifier: Apache-2.0 */
/** Logs of events: programs append entries, and each reader gets all of them. All languages share them.
 *
 *      static int show(void *arg, const struct mcomp_log_entry *entry)
 *      {
 *          printf("%llu: %s\n", (unsigned long long)entry->number, (const char *)entry->value.data);
 *          return 0;
 *      }
 *
 *      struct mcomp_log *orders;
 *      mcomp_log_open(grid, "orders", NULL, &orders, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_log_append(orders, mcomp_json("{\"apples\":3}"), NULL, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_log_read(orders, 0, MCOMP_NO_TIMEOUT, show, NULL, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_log_close(orders);
 *
 *  Calls take effect once, and after errors an entry may have been appended, as mcomp_dict.h says. Values are those of mcomp_dict.h, and have up to 60000
 *  bytes. When a log is full, its oldest entries make room. A log whose region is longer, gone or has moved is opened again by the calls themselves.
 *  docs/logs.md tells more. */
#ifndef MCOMP_LOG_H
#define MCOMP_LOG_H

#include "mcomp_dict.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ---- opening ---- */

/** Set what differs from the defaults; zero = default. Initialise with = {0}. */
struct mcomp_log_options {
    int must_exist; /* 1: NOT_FOUND if there is none. Default: it is made */
    uint64_t bytes; /* of a new one, as in mcomp_dict_options */
};

struct mcomp_log; /* any number of threads use it at once */

/** Open a log. options NULL: all defaults.
 *  Owns:   on OK, the caller gives *log back with mcomp_log_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     the name, as for mcomp_dict_open(), or an option
 *          FAILED_PRECONDITION  its region holds something else
 *          RESOURCE_EXHAUSTED   there is no room for it
 *          NOT_FOUND, PERMISSION_DENIED, and those of the connection */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_open(struct mcomp *grid, const char *name, const struct mcomp_log_options *options,
                                                            struct mcomp_log **log, uint32_t timeout_ms, struct mcomp_error *error);

/** No call on it may be running. NULL is allowed. */
MCOMP_API void mcomp_log_close(struct mcomp_log *log);

struct mcomp_log_state {
    uint64_t first, last; /* numbers of the oldest entry that is there, and of the newest; last is first - 1: there is none */
    uint64_t first_ms;    /* when the oldest was appended, milliseconds since 1970; 0: there is none */
    uint64_t used_bytes;  /* by the entries */
    uint64_t room_bytes;  /* that there are for them */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_status(struct mcomp_log *log, struct mcomp_log_state *state, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- entries ---- */

/** Append an entry. *number, which may be NULL, is its number: from 1 on, without gaps.
 *  Errors: INVALID_ARGUMENT: the value is too long, malformed, or has no type */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_append(struct mcomp_log *log, struct mcomp_value value, uint64_t *number, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

struct mcomp_log_entry {
    uint64_t number;
    uint64_t time_ms;         /* when it was appended, milliseconds since 1970 */
    struct mcomp_value value; /* do not free it */
};

/** Return 0 to go on, anything else to stop. It may call everything but mcomp_log_close(); entry lives until it returns. */
typedef int (*mcomp_log_visitor)(void *arg, const struct mcomp_log_entry *entry);

/** Visit the entries after this number, the oldest first; after 0: all. Then wait for new ones, up to wait_ms milliseconds for each; 0: not at all;
 *  MCOMP_NO_TIMEOUT: without end. If the first number is not after + 1, those between were overwritten. timeout_ms is that of each request, without the wait.
 *  A call that waits counts for mcomp_options.max_sessions. If the node is down, it is waited for during wait_ms, too.
 *  Errors: OUT_OF_RANGE: the log was dropped or restored, and does not have the entry that was read last. After other errors, go on with the last number that
 *          the visitor has seen */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms, mcomp_log_visitor visitor, void *arg,
                                                            uint32_t timeout_ms, struct mcomp_error *error);

/* ---- on a queue of calls (mcomp_queue_open()) ----
 * After ABORTED, nothing was done: call mcomp_log_refresh(), and repeat the call. */

/** *number is set before the callback is called; it may be NULL. The value may be changed when this returns. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_log_append(struct mcomp_queue *queue, struct mcomp_log *log, struct mcomp_value value,
                                                                    uint64_t *number, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                    struct mcomp_error *error);

/** Open it again if a call has found that it is elsewhere, or longer. Blocks. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_refresh(struct mcomp_log *log, uint32_t timeout_ms, struct mcomp_error *error);

/* ---- as a part of a transaction: see mcomp_dict.h ---- */

/** Adds an append to the transaction. *number, which may be NULL, is set to the entry's number when the transaction commits. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_log_append(struct mcomp_txn *txn, struct mcomp_log *log, struct mcomp_value value, uint64_t *number,
                                                                  struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
