/* SPDX-License-Identifier: Apache-2.0 */
/** Several steps, and compares, reads, writes and adds of addresses, in one transaction, or in this node's part of one. Knows no message. A
 *  transaction that consists of one step takes a shorter way: dictionary.h, job_queue.h. */
#ifndef SERVER_STRUCTURES_MULTI_STEP_H
#define SERVER_STRUCTURES_MULTI_STEP_H

#include "server/structures/job_queue.h"

#define MULTI_STEP_MAX 100u
#define MULTI_STEP_ITEMS_MAX 400u    /* with them, a redo record has room for everything that the steps store */
#define MULTI_STEP_STORED_BYTES 96u  /* most that a step stores beside its key and value */

/** All of it takes effect at one instant, or nothing. The steps are done in their order, and each sees what those before it have done. Items are those of
 *  struct segment_items: compares, reads and adds see the state before the transaction. They may not change the region of a step. */
struct multi_step {
    struct job_queue_txn *step;      /* of each: txn.at; txn.step, or `step` if that has a kind, which is not TAKE; the encode() for it; and txn.answer_bytes */
    uint32_t step_count;             /* 1 to MULTI_STEP_MAX. Their regions are the same or do not overlap */
    const struct txn_item *items;
    uint32_t item_count;             /* up to MULTI_STEP_ITEMS_MAX */
    struct segment_difference *differences; /* as in struct segment_items */
    uint32_t difference_count;
    const struct lane_id *id;        /* its session is locked; NULL: nothing is recorded */
    uint64_t owner;                  /* as in struct txn_work, like the next two */
    const struct lane_participant *participants; /* NULL: the transaction is executed; else prepared, and `id` is not NULL */
    uint32_t participant_count;
    uint8_t *answer;                 /* out, and recorded: bytes of the reads, the words that the adds found, what each step's encode() has made, and zeros */
    uint32_t answer_bytes;           /* the sum of all these */
    struct txn_said said;            /* out. COMPARE: failed_compare is the number of a compare, or has STEP_REFUSAL */
};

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

/** Most bytes of the key and the value that a step stores. */
static inline uint32_t multi_step_entry_bytes(const struct job_queue_txn *step)
{
    return step->step.kind ? JOBS_KEY_BYTES + DICT_STORED_BYTES_MAX - DICT_VALUE_BYTES_MAX + step->step.value.bytes : dict_step_bytes(&step->txn.step);
}

/** Makes room if there is none. UNDONE: for the reason in *err. */
MUST_CHECK enum segment_outcome multi_step_do(const struct executor *with, struct multi_step *several, struct err *err);

/** A transaction that was to be prepared has met a lock, or a frozen segment, before that. It is recorded as aborted for this reason. */
MUST_CHECK enum segment_outcome multi_step_give_up(const struct executor *with, struct multi_step *several);

#endif
