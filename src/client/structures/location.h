/* SPDX-License-Identifier: Apache-2.0 */
/** Caches the location of a dictionary, job queue or event log, and tracks when it is stale. Thread-safe. */
#ifndef CLIENT_STRUCTURES_LOCATION_H
#define CLIENT_STRUCTURES_LOCATION_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/err.h"
#include "base/hash_range.h"
#include "mcomp.h"
#include "net/wire/dict.h"

enum location_kind { LOCATION_DICT, LOCATION_JOBS, LOCATION_LOG };

/** Cached location of one part of a structure. */
struct part_location {
    struct wire_part part;
    struct hash_range range; /* the keys that the part owns */
    uint32_t number;         /* the K of "dict-K/NAME", or 0 */
    bool is_ranged;          /* the range is part of the id; see hash_range_toggle_id() */
    bool failed;             /* the node reported that the part is full or missing */
    bool full;               /* the node reported that the part is full at this length */
};

/** A copy of the location of a structure with one part, which calls read without a lock. */
struct only_part {
    _Atomic uint64_t sequence; /* odd while the other fields are valid; increases with each update */
    _Atomic uint64_t address, length, id;
};

/** Cached location of a dictionary, job queue or event log. Until it is first looked up, everything except the lock and
 *  the constants is zero. */
struct structure_location {
    enum location_kind kind;  /* never changes */
    const struct mcomp *grid; /* the handle that opened the structure; never changes */
    /* Looks the location up again if it is stale. Never changes. */
    enum mcomp_status (*refresh)(struct structure_location *location, uint32_t timeout_ms, struct mcomp_error *error);
    struct only_part only; /* written under the lock */
    pthread_mutex_t lock;  /* guards the fields below */
    struct part_location first;
    struct part_location *later; /* owned; the other parts of a dictionary, sorted by hash range */
    uint32_t later_count;
    /* how often a part was reported full or missing, and that count at the start of the last lookup */
    uint32_t stale_count, resolved_count;
    struct refresher *refresher; /* owned; NULL until a queued call has been parked (refresher.h) */
};

/** Checks that the structure may be used in a transaction or queue of `grid`: the handle that opened it must have the
 *  same grid name and node addresses. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status location_check_grid(const struct structure_location *location, const struct mcomp *grid,
                                                 struct mcomp_error *error);

/** Gets the only part of a structure without locking. Returns false if there are several, or if the location is being
 *  updated. */
static inline bool location_get_only_part(struct structure_location *location, struct wire_part *part)
{
    struct only_part *only = &location->only;
    uint64_t sequence = atomic_load_explicit(&only->sequence, memory_order_acquire);
    part->address = atomic_load_explicit(&only->address, memory_order_acquire);
    part->length = atomic_load_explicit(&only->length, memory_order_acquire);
    part->id = atomic_load_explicit(&only->id, memory_order_acquire);
    return (sequence & 1) && sequence == atomic_load_explicit(&only->sequence, memory_order_relaxed);
}

/** Returns the part that owns a hash. A job queue or event log has one part for all hashes. */
struct part_location location_find_part(struct structure_location *location, uint32_t hash);

/** Return the part that holds a key, given the key or its location_hash_key(). */
struct wire_part location_part_for_key(struct structure_location *location, const void *key, size_t key_bytes);
struct wire_part location_part_for_hash(struct structure_location *location, uint32_t hash);
uint32_t location_hash_key(const void *key, size_t key_bytes);

/** Returns a copy of all parts, sorted by hash range, and their number in *count. The caller frees it. Returns NULL if
 *  out of memory. */
struct part_location *location_copy_parts(struct structure_location *location, uint32_t *count);

/** Marks the location as stale because `part` was full or missing. Does nothing if the part has already been
 *  replaced. */
void location_mark_stale(struct structure_location *location, const struct wire_part *part, bool full);

/** Returns true if the location must be looked up again, or if `part` (may be NULL) is no longer one of its parts. */
bool location_is_stale(struct structure_location *location, const struct wire_part *part);

/** Returns true if a part that was full or missing begins in this range. */
bool location_has_failed_part(struct structure_location *location, struct hash_range range);

/** Finds a part that is marked full, clears the mark, and returns its number and length. Returns false if there is
 *  none. */
bool location_pop_full_part(struct structure_location *location, uint32_t *number, uint64_t *length);

/** Call location_stale_count() before a lookup, and pass its result to location_update() afterwards. location_update()
 *  takes ownership of `later`. */
uint32_t location_stale_count(struct structure_location *location);
void location_update(struct structure_location *location, const struct part_location *first,
                     struct part_location *later, uint32_t later_count, uint32_t resolved_count);

#endif
