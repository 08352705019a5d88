/* SPDX-License-Identifier: Apache-2.0 */
/** Event logs: programs append entries, and every reader receives all of them. Programs in all supported languages can
 *  share a log.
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
 *  Each call executes only once, but after some errors an entry may have been appended; see mcomp_dict.h. Values are as
 *  in mcomp_dict.h, up to 60000 bytes. A full log overwrites its oldest entries. Calls automatically reopen a log whose
 *  region has grown, moved or was dropped.
 *  See docs/use/logs.md. */
#ifndef MCOMP_LOG_H
#define MCOMP_LOG_H

#include "mcomp_dict.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ---- opening ---- */

/** Options for mcomp_log_open(). Initialize with = {0}; zero selects the default. */
struct mcomp_log_options {
    int must_exist; /* 1: fail with NOT_FOUND instead of creating the log */
    uint64_t bytes; /* size of a new log, as for a cache in mcomp_dict_options */
};

struct mcomp_log; /* thread-safe */

/** Opens an event log. `options` may be NULL.
 *  Owns:   on OK, the caller closes *log with mcomp_log_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     invalid name (see mcomp_dict_open()) or option
 *          FAILED_PRECONDITION  the region holds something else
 *          RESOURCE_EXHAUSTED   there is no space for it
 *          NOT_FOUND, PERMISSION_DENIED, and connection errors */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_open(mcomp_t *grid, const char *name,
                                                            const struct mcomp_log_options *options,
                                                            struct mcomp_log **log, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Like mcomp_dict_ignored_options(). */
MCOMP_API const char *mcomp_log_ignored_options(const struct mcomp_log *log);

/** Closes the handle. No call on it may be in progress. Accepts NULL. */
MCOMP_API void mcomp_log_close(struct mcomp_log *log);

/** Deletes the log, like mcomp_dict_drop(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_drop(struct mcomp_log *log, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

struct mcomp_log_state {
    uint64_t first, last; /* numbers of the oldest and newest entry; last == first - 1 if the log is empty */
    uint64_t first_ms;    /* when the oldest entry was appended, in milliseconds since 1970; 0 if the log is empty */
    uint64_t used_bytes;  /* space used by entries */
    uint64_t room_bytes;  /* total space for entries */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_status(struct mcomp_log *log, struct mcomp_log_state *state,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

/* ---- entries ---- */

/** Appends an entry. *number, which may be NULL, receives its number; numbers start at 1 and have no gaps.
 *  Errors: INVALID_ARGUMENT if the value is too long, malformed, or has no type. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_append(struct mcomp_log *log, struct mcomp_value value,
                                                              uint64_t *number, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

struct mcomp_log_entry {
    uint64_t number;
    uint64_t time_ms;         /* when it was appended, in milliseconds since 1970 */
    struct mcomp_value value; /* owned by the library; do not free it */
};

/** Read callback. Returns 0 to continue, nonzero to stop. It may call any function except mcomp_log_close(). `entry` is
 *  valid only during the call. */
typedef int (*mcomp_log_visitor)(void *arg, const struct mcomp_log_entry *entry);

/** Visits the entries with numbers greater than `after`, oldest first; pass 0 to start at the oldest that the log has.
 *  Then waits up to `wait_ms` milliseconds for each new entry (0: no wait; MCOMP_NO_TIMEOUT: forever), even while the
 *  node is down. `timeout_ms` applies to each request, excluding the wait. A waiting call counts towards
 *  mcomp_options.max_sessions.
 *  Errors: OUT_OF_RANGE if the next entry was overwritten, or if the log was dropped or restored, and no longer has the
 *  entry that was read last. Repeating such a read fails again. After other errors, resume from the last number that
 *  the visitor saw. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms,
                                                            mcomp_log_visitor visitor, void *arg, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Like mcomp_log_read(), but continues at the oldest entry if the next one was overwritten. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_read_skip_gaps(struct mcomp_log *log, uint64_t after,
                                                                      uint32_t wait_ms, mcomp_log_visitor visitor,
                                                                      void *arg, uint32_t timeout_ms,
                                                                      struct mcomp_error *error);

/* ---- asynchronous operations, on a call queue (mcomp_queue_open()) ----
 * They follow a log that grows or moves, as in mcomp_dict.h. */

/** Appends an entry asynchronously. The value is copied. *number, which may be NULL, is set before the callback
 *  runs. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_log_append(struct mcomp_queue *queue, struct mcomp_log *log,
                                                                    struct mcomp_value value, uint64_t *number,
                                                                    uint32_t timeout_ms, mcomp_callback callback,
                                                                    void *arg, struct mcomp_error *error);

/** Reopens the log if a call has found that it moved or grew. Blocks. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_log_refresh(struct mcomp_log *log, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/* ---- operations within a transaction; see mcomp_dict.h ---- */

/** Adds an append to the transaction. *number, which may be NULL, is set to the entry's number when the transaction
 *  commits. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_log_append(struct mcomp_txn *txn, struct mcomp_log *log,
                                                                  struct mcomp_value value, uint64_t *number,
                                                                  struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
