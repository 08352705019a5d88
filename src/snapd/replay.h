/* SPDX-License-Identifier: Apache-2.0 */
/** The data of this node as it was at a time, made from its journal: in a file without a name in the folder of snapshots, which takes segment_size while it is
 *  used. A thread of low priority does it. */
#ifndef SNAPD_REPLAY_H
#define SNAPD_REPLAY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "journal/timeline.h"
#include "segment/past.h"

struct config;
struct replay;

/** Begin. config is borrowed. ended: on the thread, when it has come to its end. Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status replay_start(struct replay **replay, const struct config *config, uint32_t node, struct timeline_query query,
                                          void (*ended)(void *arg), void *arg, struct err *err);

/** Also one that is under way. NULL is allowed. */
void replay_free(struct replay *replay);

/** Is it for this time? If it has ended, it may be for others, too, between which nothing has changed. */
bool replay_is_for(const struct replay *replay, struct timeline_query query);

/** Has the thread ended? Otherwise *percent says how far it is, from 1 to 99. */
bool replay_has_ended(const struct replay *replay, uint32_t *percent);

/** It has ended. Errors: FAILED_PRECONDITION there is no journal, or the node had no data at that time; INVALID_ARGUMENT the time is in the future;
 *  RESOURCE_EXHAUSTED the disk is full; those of journal_find_time() and journal_open_past(). */
MUST_CHECK enum mcomp_status replay_result(const struct replay *replay, const struct segment_past **past, struct err *err);

/** Of the result: the moment that it shows to clients that asked for this time. With several nodes, it is one that their journals have in common if all say
 *  the same; otherwise, ask all of them for the earliest that one has said. */
uint64_t replay_time_ns(const struct replay *replay, uint64_t time_ns);

/** Of the result: pages that are not all zero. */
uint64_t replay_pages(const struct replay *replay);

#endif
