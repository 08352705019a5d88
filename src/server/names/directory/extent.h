/* SPDX-License-Identifier: Apache-2.0 */
/** Tells where the region directory starts, on the node that holds it. Thread-safe. */
#ifndef SERVER_NAMES_DIRECTORY_EXTENT_H
#define SERVER_NAMES_DIRECTORY_EXTENT_H

#include <stdatomic.h>

#include "server/request/node.h"

extern _Atomic uint64_t directory_extent_bound; /* Use directory_extent_max_bytes(). */

/** Returns an upper bound of the directory's length, which allows for max_regions. It never decreases, and may exceed a
 *  small segment. Cheap enough for the fast paths. */
static inline uint64_t directory_extent_max_bytes(void)
{
    return atomic_load_explicit(&directory_extent_bound, memory_order_relaxed);
}

/** Raises the bound to cover a directory with this many slots. */
void directory_extent_include(uint32_t slots);

/** Raises the bound to cover max_regions and the current header, and marks the segment if that is enlarged. Call it
 * before serving memory that was filled by other means than data requests. Does nothing on other nodes. */
void directory_extent_update(const struct node *node);

/** Returns the address at which the directory starts, or will start once it is created. Never waits, because a lock
 *  request cannot be deferred, and a fence must not wait for changes to other entries. */
uint64_t directory_extent_find_start(const struct node *node);

#endif
