/* SPDX-License-Identifier: Apache-2.0 */
/** The grid's node count in a segment's header, where the snapshot process and the next server find it. It is 0 until a
 *  node has been added.
 *
 *  `node` arguments may have the flag SEGMENT_SECOND. */
#ifndef STORAGE_SEGMENT_NODE_COUNT_H
#define STORAGE_SEGMENT_NODE_COUNT_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct segment;

/** Returns the stored node count. Thread-safe. */
uint32_t segment_node_count(const struct segment *segment);

/** Raises the stored node count, and makes older releases refuse the segment. For `joined_ns`, see struct
 *  segment_found. Works whether or not this process has the segment open, and does nothing if there is none yet.
 *  Callers must serialize their calls. Errors: those of shm_open(3) and mmap(2). */
MUST_CHECK enum mcomp_status segment_raise_node_count(const char *grid, uint32_t node, uint32_t count,
                                                      uint64_t joined_ns, struct err *err);

/** Returns true if a snapshot process is attached to the segment. */
bool segment_has_capturer(const char *grid, uint32_t node);

/** Returns true if the segment has held only zeros since it was created, and does not replace lost data. Reads the
 *  counters of all pages. Thread-safe. */
bool segment_is_pristine(struct segment *segment);

/** Makes the first write wait for a call of `hook`, on the writer's thread. Concurrent writes may each call it.
 * Restores and a primary's records do not. No writer may be running. */
void segment_hook_first_write(struct segment *segment, void (*hook)(void *arg), void *arg);

#endif
