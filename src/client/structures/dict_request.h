/* SPDX-License-Identifier: Apache-2.0 */
/** Sends dictionary and event log requests to the node that holds the structure, and tracks its location. For job queues, see jobs_request.h. */
#ifndef CLIENT_STRUCTURES_DICT_REQUEST_H
#define CLIENT_STRUCTURES_DICT_REQUEST_H

#include <pthread.h>

#include "base/err.h"
#include "base/hash_range.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"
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

/** Cached location of a dictionary, job queue or event log. Until it is first looked up, everything except the lock and the constants is zero. */
struct structure_location {
    enum location_kind kind;              /* never changes */
    const struct mcomp *grid;             /* the handle that opened the structure; never changes */
    /* Looks the location up again if it is stale. Never changes. */
    enum mcomp_status (*refresh)(struct structure_location *location, uint32_t timeout_ms, struct mcomp_error *error);
    pthread_mutex_t lock;                 /* guards the fields below */
    struct part_location first;
    struct part_location *later;          /* owned; the other parts of a dictionary, sorted by hash range */
    uint32_t later_count;
    uint32_t stale_count, resolved_count; /* how often a part was reported full or missing, and that count at the start of the last lookup */
};

/** Checks that the structure may be used in a transaction or queue of `grid`: the handle that opened it must have the same grid name and node addresses.
 *  Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status location_check_grid(const struct structure_location *location, const struct mcomp *grid, struct mcomp_error *error);

/** Returns the part that owns a hash. A job queue or event log has one part for all hashes. */
struct part_location location_find_part(struct structure_location *location, uint32_t hash);

/** Return the part that holds a key, given the key or its location_hash_key(). */
struct wire_part location_part_for_key(struct structure_location *location, const void *key, size_t key_bytes);
struct wire_part location_part_for_hash(struct structure_location *location, uint32_t hash);
uint32_t location_hash_key(const void *key, size_t key_bytes);

/** Returns a copy of all parts, sorted by hash range, and their number in *count. The caller frees it. Returns NULL if out of memory. */
struct part_location *location_copy_parts(struct structure_location *location, uint32_t *count);

/** Marks the location as stale because `part` was full or missing. Does nothing if the part has already been replaced. */
void location_mark_stale(struct structure_location *location, const struct wire_part *part, bool full);

/** Returns true if the location must be looked up again, or if `part` (may be NULL) is no longer one of its parts. */
bool location_is_stale(struct structure_location *location, const struct wire_part *part);

/** Returns true if a part that was full or missing begins in this range. */
bool location_has_failed_part(struct structure_location *location, struct hash_range range);

/** Finds a part that is marked full, clears the mark, and returns its number and length. Returns false if there is none. */
bool location_pop_full_part(struct structure_location *location, uint32_t *number, uint64_t *length);

/** Call location_stale_count() before a lookup, and pass its result to location_update() afterwards. location_update() takes ownership of `later`. */
uint32_t location_stale_count(struct structure_location *location);
void location_update(struct structure_location *location, const struct part_location *first, struct part_location *later, uint32_t later_count,
                     uint32_t resolved_count);

/** Where to store the results of a step. */
struct dict_outputs {
    struct mcomp_value *value; /* the entry's value or the new sum; NULL if not needed */
    struct mcomp_allowance *allowance;
    uint64_t *number;          /* number of the appended log entry */
    uint64_t *version, *left_ms; /* of the entry that a get has found */
    struct wire_dict_result *result; /* the whole result; see dict_submit() and dict_add_to_txn() */
    bool must_find;            /* fail with NOT_FOUND if the key does not exist */
};

struct dict_request;

/** Executes a step, or a get (WIRE_STEP_GET), blocking or with a callback. Sets step->part, except for WIRE_STEP_CLEAR.
 *  Errors: those of the queue calls in mcomp_dict.h. After ABORTED, location_is_stale() tells whether the dictionary must be looked up
 *  again. */
MUST_CHECK enum mcomp_status dict_execute_sync(struct mcomp *grid, struct structure_location *location, struct wire_step *step,
                                               const struct dict_outputs *outputs, uint32_t timeout_ms, struct mcomp_error *error);
MUST_CHECK enum mcomp_status dict_execute_async(struct mcomp_queue *queue, struct structure_location *location, struct wire_step *step,
                                                const struct dict_outputs *outputs, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                struct mcomp_error *error);

/** How a step or a get has ended. */
struct dict_completion {
    const struct mcomp_error *error;       /* NULL if it was executed. The spans of a step's error have its outcome */
    const struct wire_dict_result *result; /* if it was executed */
    int refusal;                           /* the Mcomp__V1__Refusal with which the node has refused the step, or 0 */
    bool is_stale;                         /* nothing was done, because the structure is full or has moved: refresh it, and resubmit */
};

/** Receives the completion, which is valid only during the call. */
typedef void dict_callback(void *arg, const struct dict_completion *completion);

/** Like dict_execute_async(), for callers that interpret the result themselves. A missing key is not an error, and the value of a get is not copied. */
MUST_CHECK enum mcomp_status dict_submit(struct mcomp_queue *queue, struct structure_location *location, struct wire_step *step, uint32_t timeout_ms,
                                         dict_callback *callback, void *arg, struct mcomp_error *error);

/** Adds a step to a transaction, copying its key and value. Of `outputs`, it uses `value` for the sum of an add, `number` and `result`. `location`
 *  is borrowed for as long as the transaction has steps. */
MUST_CHECK enum mcomp_status dict_add_to_txn(struct mcomp_txn *txn, struct structure_location *location, const struct wire_step *step,
                                             const struct dict_outputs *outputs, struct mcomp_error *error);

struct open_part_args {
    bool create;                /* initialize the structure if the region is empty */
    enum location_kind kind;
    bool cache;                 /* for a new dictionary: evict entries when full */
    uint32_t parts;             /* for a new dictionary: number of parts; 0 means 1 */
    struct hash_range range;    /* for a new part of a dictionary with hash ranges */
    uint32_t attempts;          /* for a new job queue: attempts per job */
    uint64_t expected_bytes;    /* for a new dictionary or job queue: OpenPart.expected_bytes */
    bool count;                 /* count the entries, to fill all of `state` or `jobs` */
    uint64_t region_epoch;      /* region epoch that the node must have, or 0 for any */
    enum location_kind found;   /* output: the kind of structure in the region */
    struct hash_range found_range; /* output: the hash range in the part's header */
    uint32_t found_attempts;    /* output: attempts per job of a job queue */
    struct mcomp_dict_state state;
    struct mcomp_jobs_counts jobs;
    struct mcomp_log_state log; /* output; complete even without `count` */
};

/** Opens one part on its node, and sets part->id. On entry, the id is 0 for part 0, and that of part 0 for the others.
 *  Errors: NOT_FOUND if the region is empty; FAILED_PRECONDITION if it holds other data; ABORTED if the node's epoch has changed. */
MUST_CHECK enum mcomp_status dict_open_part(struct mcomp *grid, struct wire_part *part, struct open_part_args *args, uint32_t timeout_ms,
                                            struct mcomp_error *error);

/** Returns the new length of a full region: 50% more, rounded up to 64 KiB. All clients use this formula. */
static inline uint64_t dict_grown_length(uint64_t length)
{
    const uint64_t block = 65536;
    return (length + length / 2 + block - 1) / block * block;
}

/** The last log entry that a reader has seen. The node compares its timestamp, to detect a log that was replaced or restored. */
struct log_position {
    uint64_t number;
    uint64_t time_ms; /* 0 if unknown */
};

struct log_page {
    uint64_t after_time_ms;           /* time of the entry at the requested position, or 0; set only in an empty page from a request that did not wait */
    size_t count;
    struct mcomp_log_entry entries[]; /* their values follow the array, in the same allocation */
};

#endif
