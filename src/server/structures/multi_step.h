/* SPDX-License-Identifier: Apache-2.0 */
/** Several steps, and compares, reads, writes and adds of addresses, in one transaction, or in this node's part of one. Knows no message. A
 *  transaction that consists of one step takes a shorter way: dictionary.h, job_queue.h. */
#ifndef SERVER_STRUCTURES_MULTI_STEP_H
#define SERVER_STRUCTURES_MULTI_STEP_H

#include "server/structures/job_queue.h"

#define MULTI_STEP_MAX 100u
#define MULTI_STEP_ITEMS_MAX 400u    /* with them, a redo record has room for everything that the steps store */
#define MULTI_STEP_STORED_BYTES 96u  /* most that a step stores beside its key and value */

/** Which step was refused, and why (enum dict_refusal), as one number; of a transaction with one step it is the refusal alone. It is recorded with
 *  STEP_REFUSAL. */
static inline uint32_t multi_step_refused_step(uint32_t step, uint32_t refusal)
{
    return step << 8 | refusal;
}
static inline uint32_t multi_step_refusal(uint32_t recorded, uint32_t *step)
{
    *step = (recorded & ~STEP_REFUSAL) >> 8;
    return recorded & 0xff;
}

/** Makes room if there is none. UNDONE: for the reason in *err. */
MUST_CHECK enum segment_outcome multi_step_execute(const struct executor *with, struct step_txn *txn, struct err *err);

/** A transaction that was to be prepared has met a lock, or a frozen segment, before that. It is recorded as aborted for this reason. */
MUST_CHECK enum segment_outcome multi_step_give_up(const struct executor *with, struct step_txn *txn);

#endif
