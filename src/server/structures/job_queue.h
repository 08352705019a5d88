/* SPDX-License-Identifier: Apache-2.0 */
/** Executes steps on job queues in the segment, using the logic in src/core/structures/jobs.h. Does not depend on the protocol's messages. */
#ifndef SERVER_STRUCTURES_JOB_QUEUE_H
#define SERVER_STRUCTURES_JOB_QUEUE_H

#include "server/structures/step.h"

/** Allocates node.job_caches for a segment of `bytes` bytes; the caller frees it. Only the blocks of queues use memory. Returns NULL if out of memory. */
struct job_block_cache *job_queue_create_caches(uint64_t bytes);

/** Returns the size of the answer that is recorded for a take of a job with so many bytes. The minimum is what fits into a lane. */
#define JOB_TAKE_ANSWER_BYTES_MIN 216u
static inline uint32_t job_take_answer_bytes(uint32_t value_bytes)
{
    return STEP_RESULT_BYTES + value_bytes > JOB_TAKE_ANSWER_BYTES_MIN ? STEP_RESULT_BYTES + value_bytes : JOB_TAKE_ANSWER_BYTES_MIN;
}

/** Executes a transaction that is one step without a key on a job queue, freeing space if necessary. Call execute_with_long_values() instead if long values
 *  may be involved. */
MUST_CHECK enum segment_outcome job_queue_execute(const struct executor *executor, struct step_txn *txn, struct err *err);

/** Finds out whether a job can be taken now, or else when to check again. Changes nothing. Errors: as dictionary_read_header(), and DATA_LOSS. */
MUST_CHECK enum segment_outcome job_queue_peek(const struct executor *executor, const struct structure_ref *structure, struct job_wakeup *wakeup,
                                               struct err *err);

static inline bool job_wakeup_is_due(const struct job_wakeup *wakeup)
{
    return wakeup->due_us != 0 && wakeup->due_us <= wakeup->now_us;
}

/** Reserves the number of a job that is put later, in a transaction of its own. Errors: as dictionary_read_header(). */
MUST_CHECK enum segment_outcome job_queue_reserve_number(const struct executor *executor, const struct structure_ref *structure, uint64_t *number,
                                                         struct err *err);

/** Returns the segment offset of the queue's header, which is written whenever a job becomes due earlier than before. */
static inline uint64_t job_queue_header_offset(const struct structure_ref *structure)
{
    return structure->offset + JOBS_HEADER_AT;
}

/** Returns when this server began to serve queues, by the clock that `time` was read from. For jobs_due_us(). Any thread. */
uint64_t job_queue_started_us(const struct node *node, const struct structure_time *time);

#endif
