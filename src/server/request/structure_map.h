/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the dictionary, queue or log at an offset of this node's segment, without asking the region directory.
 *
 *  The map has a hint for each 64 KiB: whether a structure may cover it, and where a header may start. A lookup
 *  verifies the hints against the headers and discards stale ones, so structures that shrink or disappear need not be
 *  reported. All functions are thread-safe. Those that add or remove hints do nothing if the node has no map. */
#ifndef SERVER_REQUEST_STRUCTURE_MAP_H
#define SERVER_REQUEST_STRUCTURE_MAP_H

#include <pthread.h>
#include <stdatomic.h>

#include "core/structures/dict.h"
#include "server/request/node.h"
#include "storage/segment/segment.h"

struct structure_map {
    pthread_mutex_t lock;       /* Held to change hints. */
    _Atomic uint64_t additions; /* A lookup discards no hint if this count changed while it read the headers. */
    uint64_t directory;         /* The region directory may start at this offset. The rest always has hints. */
    _Atomic uint32_t hints[];   /* One for each DICT_BLOCK_BYTES, and a spare one. 0 if no structure is there. */
};

struct structure_extent {
    const char *kind;  /* For messages, such as "job queue". NULL if no structure was found. */
    uint64_t from, to; /* Offsets in the segment. */
};

/** Creates a map without structures. The caller frees it with free(). Returns NULL if out of memory. */
struct structure_map *structure_map_create(const struct node *node);

/** Adds all structures that are aligned to 64 KiB. Call it before serving memory that was filled by other means than
 *  data requests. Blocks. */
void structure_map_scan(const struct node *node);

/** Adds a range that may be a structure. Call it after storing the header and length, or after preparing to. */
void structure_map_add(const struct node *node, uint64_t offset, uint64_t length);

/** Adds the structures whose stored lengths are in the data of a completed or prepared write. That is how migrations,
 *  repairs and `mcomp load` create and extend structures. */
void structure_map_add_written(const struct node *node, uint64_t offset, const uint8_t *data, uint64_t length);

/** Removes the structure that starts at `offset`, although its header is still valid. */
void structure_map_remove(const struct node *node, uint64_t offset);

/** Finds a structure that overlaps [from, to), which must not be empty. Returns SEGMENT_DONE and fills *found, or the
 *  reason why a header cannot be read now. */
MUST_CHECK enum segment_outcome structure_map_find(const struct node *node, uint64_t from, uint64_t to, bool may_sleep,
                                                   struct structure_extent *found);

/** Returns false if a range of the segment is certain to be outside all structures and the region directory. */
static inline bool structure_map_may_overlap(const struct structure_map *map, uint64_t offset, uint64_t length)
{
    for (uint64_t end = offset + length;;) {
        if (__builtin_expect(atomic_load_explicit(&map->hints[offset / DICT_BLOCK_BYTES], memory_order_relaxed), 0))
            return true;
        offset = (offset | (DICT_BLOCK_BYTES - 1)) + 1;
        if (__builtin_expect(offset >= end, 1))
            return false;
    }
}

#endif
