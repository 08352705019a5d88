/* SPDX-License-Identifier: Apache-2.0 */
/** Sends dictionary and event log requests to the node that holds the structure. For job queues, see jobs_request.h. */
#ifndef CLIENT_STRUCTURES_DICT_REQUEST_H
#define CLIENT_STRUCTURES_DICT_REQUEST_H

#include "client/structures/location.h"
#include "core/structures/table.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"

/** Where to store the results of a step. */
struct dict_outputs {
    struct mcomp_value *value; /* the entry's value or the new sum; NULL if not needed */
    struct mcomp_allowance *allowance;
    uint64_t *number;                /* number of the appended log entry */
    uint64_t *version, *left_ms;     /* of the entry that a get has found */
    struct wire_dict_result *result; /* the whole result; see dict_submit() and dict_add_to_txn() */
    bool must_find;                  /* fail with NOT_FOUND if the key does not exist */
};

struct dict_request;

/** Executes a step, or a get (WIRE_STEP_GET), blocking or with a callback. Sets step->part, except for WIRE_STEP_CLEAR.
 *  Errors: those of the queue calls in mcomp_dict.h. After ABORTED, location_is_stale() tells whether the dictionary
 *  must be looked up again. */
MUST_CHECK enum mcomp_status dict_execute_sync(struct mcomp *grid, struct structure_location *location,
                                               struct wire_step *step, const struct dict_outputs *outputs,
                                               uint32_t timeout_ms, struct mcomp_error *error);
MUST_CHECK enum mcomp_status dict_execute_async(struct mcomp_queue *queue, struct structure_location *location,
                                                struct wire_step *step, const struct dict_outputs *outputs,
                                                uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                struct mcomp_error *error);

/** Like dict_execute_async() for a get that must find its key, and needs only the value. */
MUST_CHECK enum mcomp_status dict_get_async(struct mcomp_queue *queue, struct structure_location *location,
                                            const void *key, size_t key_bytes, struct mcomp_value *value,
                                            uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                            struct mcomp_error *error);

/** How a step or a get has ended. */
struct dict_completion {
    const struct mcomp_error *error;       /* NULL if it was executed. The spans of a step's error have its outcome */
    const struct wire_dict_result *result; /* if it was executed */
    int refusal;                           /* the Mcomp__V1__Refusal with which the node has refused the step, or 0 */
    bool is_stale; /* nothing was done, because the structure is full or has moved: refresh it, and resubmit */
};

/** Receives the completion, which is valid only during the call. */
typedef void dict_callback(void *arg, const struct dict_completion *completion);

/** Like dict_execute_async(), for callers that interpret the result themselves. A missing key is not an error, and the
 *  value of a get is not copied. */
MUST_CHECK enum mcomp_status dict_submit(struct mcomp_queue *queue, struct structure_location *location,
                                         struct wire_step *step, uint32_t timeout_ms, dict_callback *callback,
                                         void *arg, struct mcomp_error *error);

/** Adds a step to a transaction, copying its key and value. Of `outputs`, it uses `value` for the sum of an add,
 *  `number` and `result`. `location` is borrowed for as long as the transaction has steps. */
MUST_CHECK enum mcomp_status dict_add_to_txn(struct mcomp_txn *txn, struct structure_location *location,
                                             const struct wire_step *step, const struct dict_outputs *outputs,
                                             struct mcomp_error *error);

struct open_part_args {
    bool create; /* initialize the structure if the region is empty */
    bool keep;   /* see OpenPart.keep */
    enum location_kind kind;
    /* NULL unless the dictionary is a table. A new part gets this format. The format of an existing part must be able
     * to replace it, unless its width is 0, and is stored here. */
    struct table_format *table;
    bool cache;                    /* for a new dictionary: evict entries when full */
    uint32_t parts;                /* for a new dictionary: number of parts; 0 means 1 */
    struct hash_range range;       /* for a new part of a dictionary with hash ranges */
    uint32_t attempts;             /* for a new job queue: attempts per job */
    uint64_t expected_bytes;       /* for a new dictionary or job queue: OpenPart.expected_bytes */
    const char *region;            /* stored name, for OpenPart.full_name; or NULL */
    bool count;                    /* count the entries, to fill all of `state` or `jobs` */
    uint64_t region_epoch;         /* region epoch that the node must have, or 0 for any */
    enum location_kind found;      /* output: the kind of structure in the region */
    struct hash_range found_range; /* output: the hash range in the part's header */
    uint32_t found_attempts;       /* output: attempts per job of a job queue */
    struct mcomp_dict_state state;
    struct mcomp_jobs_counts jobs;
    struct mcomp_log_state log; /* output; complete even without `count` */
};

/** Opens one part on its node, and sets part->id. On entry, the id is 0 for part 0, and that of part 0 for the others.
 *  Errors: NOT_FOUND if the region is empty; FAILED_PRECONDITION if it holds other data; ABORTED if the node's epoch
 *  has changed. */
MUST_CHECK enum mcomp_status dict_open_part(struct mcomp *grid, struct wire_part *part, struct open_part_args *args,
                                            uint32_t timeout_ms, struct mcomp_error *error);

/** Reports that a table does not have the expected format. Returns FAILED_PRECONDITION. */
enum mcomp_status dict_report_other_format(struct mcomp_error *error);

#define DICT_COUNTED_PARTS_MAX 64u

/** Has the nodes count the entries of up to DICT_COUNTED_PARTS_MAX parts at once. Sets the outputs in `results`.
 *  Returns the first error. */
MUST_CHECK enum mcomp_status dict_count_parts(struct mcomp *grid, const struct wire_part *parts,
                                              struct open_part_args *results, size_t count, uint32_t timeout_ms,
                                              struct mcomp_error *error);

/** Returns the new length of a full region: 50% more, rounded up to 64 KiB. All clients use this formula. */
static inline uint64_t dict_grown_length(uint64_t length)
{
    const uint64_t block = 65536;
    return (length + length / 2 + block - 1) / block * block;
}

/** The last log entry that a reader has seen. The node compares its timestamp, to detect a log that was replaced or
 *  restored. */
struct log_position {
    uint64_t number;
    uint64_t time_ms; /* 0 if unknown */
};

struct log_page {
    /* time of the entry at the requested position, or 0; set only in an empty page from a request that did not wait */
    uint64_t after_time_ms;
    size_t count;
    struct mcomp_log_entry entries[]; /* their values follow the array, in the same allocation */
};

#endif
