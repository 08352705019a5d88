/* SPDX-License-Identifier: Apache-2.0 */
/** Rebuilds this node's data, or ranges of it, as of a past time. A low-priority thread applies the journal to a
 *  window_store in the snapshot directory. */
#ifndef SNAPD_PAST_REBUILD_H
#define SNAPD_PAST_REBUILD_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "snapd/past/window_store.h"
#include "storage/journal/timeline.h"

struct journal_index;
struct rebuild;
struct snapd;

/** Starts rebuilding the windows that overlap `ranges`, which is copied. `snapd` and `index` (block_keys.h) are
 *  borrowed. The thread calls `ended` when it has finished. Errors: RESOURCE_EXHAUSTED, and those of
 *  pthread_create(3). */
MUST_CHECK enum mcomp_status rebuild_start(struct rebuild **rebuild, struct snapd *snapd, struct journal_index *index,
                                           struct timeline_query query, const struct snapshot_ranges *ranges,
                                           void (*ended)(void *arg), void *arg, struct err *err);

/** Returns the ranges that were given to rebuild_start(). */
const struct snapshot_ranges *rebuild_ranges(const struct rebuild *rebuild);

/** Tells the thread to stop, and returns true if it has already finished. A cancelled rebuild matches no query. */
bool rebuild_cancel(struct rebuild *rebuild);

/** Cancels the rebuild, waits for its thread, and frees it. Accepts NULL. */
void rebuild_free(struct rebuild *rebuild);

/** Returns true if the rebuild satisfies the query. A finished rebuild also matches other times at which the data was
 *  identical. */
bool rebuild_matches(const struct rebuild *rebuild, struct timeline_query query);

/** Returns true if the thread has finished. Otherwise sets *percent to its progress, from 1 to 99. */
bool rebuild_is_done(const struct rebuild *rebuild, uint32_t *percent);

/** Call this at least once a second while a client waits. Errors: UNAVAILABLE if the thread hangs. */
MUST_CHECK enum mcomp_status rebuild_check_progress(struct rebuild *rebuild, uint64_t now_ns, struct err *err);

/** Sets *store to the result of a finished rebuild. Errors: FAILED_PRECONDITION if there is no journal or the node had
 *  no data at that time; INVALID_ARGUMENT if the time is in the future; RESOURCE_EXHAUSTED if the disk is full; those
 *  of journal_find_time() and journal_open_at_time(). */
MUST_CHECK enum mcomp_status rebuild_result(const struct rebuild *rebuild, const struct window_store **store,
                                            struct err *err);

/** Returns the effective time of the result for a client that requested `time_ns`. If all nodes report the same time,
 *  their results are consistent. Otherwise the client should repeat the request with the earliest time reported. */
uint64_t rebuild_time_ns(const struct rebuild *rebuild, uint64_t time_ns);

/** Returns the number of nonzero pages in the result, and sets *windows to the number of windows that have any. */
uint64_t rebuild_page_count(const struct rebuild *rebuild, uint64_t *windows);

#endif
