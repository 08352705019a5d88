/* SPDX-License-Identifier: Apache-2.0 */
/** Executes steps on job queues in the segment, using the logic in src/core/structures/jobs.h. Does not depend on the
 *  protocol's messages. */
#ifndef SERVER_STRUCTURES_JOB_QUEUE_H
#define SERVER_STRUCTURES_JOB_QUEUE_H

#include "base/minmax.h"
#include "server/structures/step.h"

/** Allocates node.job_caches for a segment of `bytes` bytes; the caller frees it. Only the blocks of queues use memory.
 *  Returns NULL if out of memory. */
struct job_block_cache *job_queue_create_caches(uint64_t bytes);

/* A take's recorded answer is longer than that of a put, so they are not confused. */
#define JOB_TAKE_RECORD_BYTES_MIN (STEP_RESULT_BYTES + 8)
#define JOB_TAKE_INLINE_BYTES 216u /* The longest answer that fits into a lane. */

/** Returns the size of the answer that job_queue_execute() records for a take of a job with so many bytes. */
static inline uint32_t job_take_answer_bytes(uint32_t value_bytes)
{
    return MAX(STEP_RESULT_BYTES + value_bytes, JOB_TAKE_INLINE_BYTES);
}

/** Executes a transaction that is one step without a key on a job queue, freeing space if necessary. Call
 *  execute_with_long_values() instead if long values may be involved. */
MUST_CHECK enum segment_outcome job_queue_execute(const struct executor *executor, struct step_txn *txn,
                                                  struct err *err);

/** Finds out whether a job can be taken now, or else when to check again. Changes nothing. Errors: as
 *  dictionary_read_header(), and DATA_LOSS. */
MUST_CHECK enum segment_outcome job_queue_peek(const struct executor *executor, const struct structure_ref *structure,
                                               struct job_wakeup *wakeup, struct err *err);

static inline bool job_wakeup_is_due(const struct job_wakeup *wakeup)
{
    return wakeup->due_us != 0 && wakeup->due_us <= wakeup->now_us;
}

/** Reserves the number of a job that is put later, in a transaction of its own. Errors: as dictionary_read_header(). */
MUST_CHECK enum segment_outcome job_queue_reserve_number(const struct executor *executor,
                                                         const struct structure_ref *structure, uint64_t *number,
                                                         struct err *err);

/** Returns the segment offset of the queue's header, which is written whenever a job becomes due earlier than
 *  before. */
static inline uint64_t job_queue_header_offset(const struct structure_ref *structure)
{
    return structure->offset + JOBS_HEADER_AT;
}

/** Returns when this server began to serve queues, by the clock that `time` was read from. For jobs_due_us(). Any
 *  thread. */
uint64_t job_queue_started_us(const struct node *node, const struct structure_time *time);

/* ---- shared with the fast path ---- */

#define JOB_DUE_BYTES 8u /* Size of a block's due time. */
/* Upper bound on what a step stores besides step_entry_bytes(): headers of the queue, the block and two entries, a
 * job's metadata, links and a due time. */
#define JOB_STORED_OVERHEAD_BYTES 160u

/** Result of comparing the due times of blocks. Start with all zeros. */
struct earliest_blocks {
    uint32_t block;         /* The block with the earliest due time. */
    uint64_t due_us;        /* Its due time, or 0 if no block has a job. */
    uint64_t others_due_us; /* The earliest due time of the other blocks, or 0. */
};

/** Updates *found with the due times of `count` blocks from number `first` on, which are at `words`. */
void job_queue_compare_blocks(struct earliest_blocks *found, const uint8_t *words, uint32_t first, uint32_t count);

/** Sets view->index for a block whose stripe is locked for writing. Returns the cache that holds the index, or NULL if
 *  the block has none. */
struct job_block_cache *job_queue_load_cache(const struct node *node, const struct structure_ref *structure,
                                             uint32_t block, struct jobs_step_input *view);

/** Applies a change to the cache, which may be NULL. Call it only if the change is stored before the stripe is
 *  unlocked. */
void job_queue_update_cache(struct job_block_cache *cache, const struct jobs_change *change);

/** Converts a change of a block into stores, which point into the change. Returns their number. */
uint32_t job_queue_list_stores(const struct structure_ref *structure, uint32_t block,
                               const struct jobs_step_input *view, const struct jobs_change *change,
                               struct step_store stores[STEP_STORES_MAX]);

#endif
