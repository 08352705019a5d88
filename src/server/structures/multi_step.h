/* SPDX-License-Identifier: Apache-2.0 */
/** The general executor: runs a transaction with several steps, with steps and address items, or this node's part of a
 *  distributed one. See step.h. */
#ifndef SERVER_STRUCTURES_MULTI_STEP_H
#define SERVER_STRUCTURES_MULTI_STEP_H

#include "server/structures/job_queue.h"

#define MULTI_STEP_MAX 100u
#define MULTI_STEP_ITEMS_MAX 400u   /* Limited so that one redo record holds these items and all stores of the steps. */
#define MULTI_STEP_ITEMS_OF_KEY 4u  /* Each step with a job's key has more stores, and so counts as this many items. */
#define MULTI_STEP_STORED_BYTES 96u /* Maximum that a step stores in addition to its key and value. */

/** Returns the maximum number of bytes that a step stores. */
static inline uint32_t multi_step_stored_bytes(const struct step *step)
{
    return step_entry_bytes(step) + MULTI_STEP_STORED_BYTES +
           (step_has_job_key(step) ? JOB_RECORD_BYTES + DICT_BLOCK_HEADER_BYTES : 0);
}

/** Packs the index of a refused step and its enum dict_refusal into one number, which is recorded with the bit
 *  STEP_REFUSAL. For step 0 it equals the refusal. */
static inline uint32_t multi_step_pack_refusal(uint32_t step, uint32_t refusal)
{
    return step << 8 | refusal;
}
/** Unpacks a recorded refusal: returns the enum dict_refusal, and sets *step to the step's index. */
static inline uint32_t multi_step_refusal(uint32_t recorded, uint32_t *step)
{
    *step = (recorded & ~STEP_REFUSAL) >> 8;
    return recorded & 0xff;
}

/** Executes or prepares the transaction, freeing space if necessary. With SEGMENT_UNDONE, *err has the reason. */
MUST_CHECK enum segment_outcome multi_step_execute(const struct executor *executor, struct step_txn *txn,
                                                   struct err *err);

/** Records a transaction as aborted because a lock or a frozen segment kept it from being prepared. */
MUST_CHECK enum segment_outcome multi_step_abort(const struct executor *executor, struct step_txn *txn);

#endif
