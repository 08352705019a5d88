/* SPDX-License-Identifier: Apache-2.0 */
/** Job queues: dictionaries whose keys are job numbers. The rules in dict.h about I/O and damaged input also apply
 *  here.
 *
 *  Each job has a due time, from which it can be taken. The next job is the one with the earliest due time, once that
 *  has passed. Taking a job sets its due time to the end of the worker's lease. This one rule covers ordering, delays,
 *  retries and dead workers.
 *
 *  An entry's version is the job's token, and its value starts with the job's metadata. Entries never expire. */
#ifndef CORE_STRUCTURES_JOBS_H
#define CORE_STRUCTURES_JOBS_H

#include "base/minmax.h"
#include "core/structures/job_index.h"
#include "core/structures/job_records.h"

#define JOBS_ATTEMPTS 5u /* Default for the maximum attempts per job. */
#define JOBS_ATTEMPTS_MAX 10000u
#define JOBS_LEASE_MS 30000u /* Default lease. */
#define JOBS_LEASE_MS_MIN 1000u
#define JOBS_LEASE_MS_MAX 86400000u
#define JOBS_GRACE_US UINT64_C(15000000) /* Time that workers have to extend their leases after a server start. */
#define JOBS_KEY_BYTES 8u                /* The key is the job number, little-endian. */

/** Offset of struct jobs_header in the region. Every change that makes a job available earlier rewrites this header, so
 *  waiting workers need to watch nothing else. */
#define JOBS_HEADER_AT DICT_HEADER_BYTES
struct jobs_header {
    uint64_t last;    /* Number of the newest job, or 0 if there never was one. */
    uint64_t time_us; /* Lower bound for the queue's clock. */
};

/** States of a job. The values match the protocol's JobPhase. */
enum job_phase : uint8_t { JOB_WAITING = 1, JOB_TAKEN, JOB_FAILED };

/** Bits of job.flags. The last two are valid only in a failed job whose due_us is not 0, because older servers do not
 *  update them. */
#define JOB_HAS_DETAILS 1u   /* A details record was stored for the job (job_records.h). */
#define JOB_HAS_ERROR 2u     /* The error text in that record is about this failure. */
#define JOB_LEASE_EXPIRED 4u /* The job failed because the lease of its last attempt expired. */

struct job {
    uint64_t number, token;
    uint32_t attempts;
    enum job_phase phase;
    uint16_t flags;
    /* When the job can be taken. For a failed job: when it failed, or 0 if an older server marked it as failed. */
    uint64_t due_us;
    struct dict_value value; /* Points into the block. */
};

/** Kinds of steps on a queue. The values match the field numbers of the protocol's Step. */
enum job_step_kind { JOB_PUT = 8, JOB_TAKE, JOB_KEEP, JOB_DONE, JOB_RETRY, JOB_CANCEL = 19, JOB_CLEAR };

struct job_step {
    enum job_step_kind kind; /* 0 if this is not a queue step. */
    /* KEEP, DONE, RETRY, CANCEL: the job. PUT: a reserved job number, or 0 for the next free one. CLEAR: the cursor. */
    uint64_t number, token;
    uint64_t after_ms;       /* PUT, RETRY: the delay. TAKE, KEEP: the lease. At most DICT_EXPIRE_MS_MAX. */
    bool refund_attempt;     /* RETRY: do not count this attempt. */
    bool even_if_taken;      /* CANCEL: also remove a job that a worker has. */
    struct dict_value value; /* PUT: the job's payload. */
    /* PUT: the de-duplication key, if any. CANCEL: a key instead of a number. RETRY: the error text, in UTF-8. */
    struct job_details details;
    uint64_t period_ms; /* PUT with a key: the length of its period, or 0. At most DICT_EXPIRE_MS_MAX. */
};

/** The state of the queue that a step reads. None of it may change during the step. */
struct jobs_step_input {
    const struct dict *dict;
    const uint8_t *block; /* The job's block. For TAKE, the block with the earliest due time. */
    struct jobs_header head;
    uint64_t due_us; /* The block's due time (see dict_due_offset). */
    uint64_t now_us;
    uint64_t started_us; /* When the node started to serve the queue. */
    bool is_full;        /* No space can be freed in the block, so RETRY shortens its error text until it fits. */
    uint64_t hash;       /* dict_hash() of the step's job, or 0 if the caller does not know it. */
    /* The block's index, built with the same started_us, or NULL. TAKE refills it if it has too few jobs. */
    struct job_index *index;
};

/** The changes that a queue step produces. They must be applied atomically. */
struct jobs_change {
    struct dict_change block;
    uint32_t details_count; /* Number of further writes to the block, for the job's details record. */
    uint16_t details_link;
    struct dict_block_write details[DICT_STORES_MAX - 1];
    bool has_head; /* `header` has changed and must be stored. */
    struct jobs_header head;
    uint64_t due_us;                      /* New due time of the block. */
    struct job_rank removed, added;       /* The job's old and new rank, for jobs_update_index(). */
    struct job job;                       /* Out: the job that TAKE returns. PUT sets only the number. */
    struct dict_long_ref released;        /* Out: the long value of a job that DONE or CANCEL removed. */
    uint8_t value[DICT_STORED_BYTES_MAX]; /* Scratch space, and then the data of a write in `details`. */
};

/** Returns the queue's current time, which is never before header->time_us. */
static inline uint64_t jobs_now_us(const struct jobs_header *header, uint64_t now_us)
{
    return MAX(now_us, header->time_us);
}

/** Encodes a job number as a key. */
void jobs_encode_key(uint64_t number, uint8_t key[JOBS_KEY_BYTES]);

/** Parses a dictionary entry as a job. Returns false if it is damaged. */
MUST_CHECK bool jobs_parse_entry(const struct dict_entry *entry, struct job *job);

/** Looks up a job in its block. Returns DICT_REFUSED if it is absent. */
MUST_CHECK enum dict_status jobs_get(const struct dict *dict, const uint8_t *block, uint64_t number, struct job *job);

/** Looks up the key of a job in its block, and the error text of a stored failure. Returns false if they are
 *  damaged. */
MUST_CHECK bool jobs_get_details(const struct dict *dict, const uint8_t *block, const struct job *job,
                                 struct job_details *details);

/** Returns when the job can be taken. A lease from before the server's start is prolonged, so that its worker has time
 *  to renew it. */
uint64_t jobs_due_us(const struct job *job, uint64_t started_us);

/** Updates the phase of a job that was read from a block. If the lease of its last attempt has expired, the job becomes
 *  FAILED and gets a new token, even if jobs_correct_due_time() has not stored that yet. Sets due_us to
 *  jobs_due_us(). */
void jobs_update_phase(struct job *job, const struct dict *dict, uint64_t now_us, uint64_t started_us);

struct job_counts {
    uint64_t waiting, delayed, taken, failed;
};

/** Adds the jobs of a block to *counts. Returns false if the block is damaged. */
MUST_CHECK bool jobs_count_block(const struct dict *dict, const uint8_t *block, uint64_t now_us, uint64_t started_us,
                                 struct job_counts *counts);

/** Sets *due_us to the earliest time at which a job of the block can be taken, or to 0 if it has no such job. Adds
 *  the number of those that are due to *ready_jobs. Returns false if the block is damaged. */
MUST_CHECK bool jobs_earliest_due_time(const struct dict *dict, const uint8_t *block, uint64_t now_us,
                                       uint64_t started_us, uint64_t *due_us, uint32_t *ready_jobs);

/** Computes the changes of a queue step, without modifying the block. TAKE returns DICT_STALE_DUE_TIME if the block's
 *  due time is too early. A key's record is in another block, so the caller handles it: PUT always adds a job, and
 *  CANCEL needs a number. */
MUST_CHECK enum dict_status jobs_eval_step(const struct jobs_step_input *view, const struct job_step *step,
                                           struct jobs_change *change);

/** Applies a change to the block's index. Call it once the change is certain to be stored. */
void jobs_update_index(struct job_index *index, const struct jobs_change *change);

/** Corrects the block's due time. Marks the next job as failed if the lease of its last allowed attempt has expired. */
MUST_CHECK enum dict_status jobs_correct_due_time(const struct jobs_step_input *view, struct jobs_change *change);

#endif
