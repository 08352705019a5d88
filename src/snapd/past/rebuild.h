/* SPDX-License-Identifier: Apache-2.0 */
/** Rebuilds this node's data, or some ranges of it, as it was at a time. A thread of low priority applies the journal to a window_store in the snapshot
 *  directory. */
#ifndef SNAPD_PAST_REBUILD_H
#define SNAPD_PAST_REBUILD_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "snapd/past/window_store.h"
#include "storage/journal/timeline.h"

struct replay;
struct snapd;

/** Starts a replay of the windows that overlap `ranges`, which is copied. `snapd` is borrowed. The thread calls `ended` when it has finished.
 *  Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status replay_start(struct replay **replay, const struct snapd *snapd, struct timeline_query query,
                                          const struct snapshot_ranges *ranges, void (*ended)(void *arg), void *arg, struct err *err);

/** Returns the ranges that were given to replay_start(). */
const struct snapshot_ranges *replay_ranges(const struct replay *replay);

/** Also one that is under way. NULL is allowed. */
void replay_free(struct replay *replay);

/** Is it for this time? If it has ended, it may be for others, too, between which nothing has changed. */
bool replay_is_for(const struct replay *replay, struct timeline_query query);

/** Has the thread ended? Otherwise *percent says how far it is, from 1 to 99. */
bool replay_has_ended(const struct replay *replay, uint32_t *percent);

/** It has ended. Errors: FAILED_PRECONDITION there is no journal, or the node had no data at that time; INVALID_ARGUMENT the time is in the future;
 *  RESOURCE_EXHAUSTED the disk is full; those of journal_find_time() and journal_open_past(). */
MUST_CHECK enum mcomp_status replay_result(const struct replay *replay, const struct window_store **store, struct err *err);

/** Of the result: the moment that it shows to clients that asked for this time. With several nodes, it is one that their journals have in common if all say
 *  the same; otherwise, ask all of them for the earliest that one has said. */
uint64_t replay_time_ns(const struct replay *replay, uint64_t time_ns);

/** Of the result: pages that are not all zero. */
uint64_t replay_pages(const struct replay *replay);

#endif
