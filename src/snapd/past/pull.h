/* SPDX-License-Identifier: Apache-2.0 */
/** Serves PullFile requests that name a time instead of a file, with this node's data as of that time. One rebuilt
 *  state is cached. It is dropped when it has been read completely and another time is requested, or when it has been
 *  idle for a while. During a rebuild, clients get progress responses and retry. Unless they are thread-safe,
 *  call these functions only on the files thread. */
#ifndef SNAPD_PAST_PULL_H
#define SNAPD_PAST_PULL_H

#include <stdint.h>

#include "snapd/snapd.h"

struct past_cache;

/** Returns the earliest time that can be rebuilt, in ns since 1970, or 0 if there is none. Reads a small part of the
 *  journal. Thread-safe. */
uint64_t past_earliest_time_ns(const struct snapd *snapd);

/** Returns the time since which the journal has marks without a hole, or 0 if that is unknown. Thread-safe. */
uint64_t past_unbroken_time_ns(const struct snapd *snapd);

/** Creates the cache. `snapd` and the thread's `inbox` are borrowed. Returns NULL if out of memory. */
struct past_cache *past_cache_create(struct snapd *snapd, struct inbox *inbox);
/** Frees the cache and discards waiting requests. Accepts NULL. */
void past_cache_free(struct past_cache *cache);

/** Takes ownership of a PullFile task, and returns it with its reply, either now or later. */
void past_cache_handle_pull(struct past_cache *cache, struct task *task, uint64_t now_ns);

void past_cache_on_timer(struct past_cache *cache, uint64_t now_ns);
uint64_t past_cache_next_ns(const struct past_cache *cache);

#endif
