/* SPDX-License-Identifier: Apache-2.0 */
/** Answers to PullFile that name a time and not a file: the data of this node as it was then. One time is kept at hand, until it was read to its end and
 *  another is wanted, or no client has read from it for a while. While it is made, clients get an answer about once a second, and ask again.
 *  All but past_since_ns() is the files thread's. */
#ifndef SNAPD_PAST_PULL_H
#define SNAPD_PAST_PULL_H

#include <stdint.h>

#include "snapd/snapd.h"

struct past;

/** Since when there is data of the past, in ns since 1970; 0: there is none. Reads a little of the journal. Any thread. */
uint64_t past_since_ns(const struct snapd *snapd);

/** snapd and the thread's inbox are borrowed. NULL: out of memory. */
struct past *past_make(struct snapd *snapd, struct inbox *inbox);
/** What waits is dropped. NULL is allowed. */
void past_free(struct past *past);

/** Takes the task, and returns it with its answer now or later. */
void past_on_pull(struct past *past, struct task *task, uint64_t now_ns);

void past_on_time(struct past *past, uint64_t now_ns);
uint64_t past_next_ns(const struct past *past);

#endif
