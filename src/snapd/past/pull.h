/* SPDX-License-Identifier: Apache-2.0 */
/** Serves PullFile requests that name a time instead of a file, with this node's data as of that time. One rebuilt state is cached. It is dropped when it
 *  has been read completely and another time is requested, or when it has been idle for a while. During a rebuild, clients get progress responses and retry.
 *  Except for past_since_ns(), call these functions only on the files thread. */
#ifndef SNAPD_PAST_PULL_H
#define SNAPD_PAST_PULL_H

#include <stdint.h>

#include "snapd/snapd.h"

struct past;

/** Returns the earliest time that can be rebuilt, in ns since 1970, or 0 if there is none. Reads a small part of the journal. Thread-safe. */
uint64_t past_since_ns(const struct snapd *snapd);

/** Creates the cache. `snapd` and the thread's `inbox` are borrowed. Returns NULL if out of memory. */
struct past *past_create(struct snapd *snapd, struct inbox *inbox);
/** Frees the cache and discards waiting requests. Accepts NULL. */
void past_free(struct past *past);

/** Takes ownership of a PullFile task, and returns it with its reply, either now or later. */
void past_on_pull(struct past *past, struct task *task, uint64_t now_ns);

void past_on_timer(struct past *past, uint64_t now_ns);
uint64_t past_next_ns(const struct past *past);

#endif
