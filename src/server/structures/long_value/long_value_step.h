/* SPDX-License-Identifier: Apache-2.0 */
/** Steps that store, find or replace long values. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_STEP_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_STEP_H

#include "server/structures/long_value/long_value_refs.h"
#include "server/structures/multi_step.h"

/** The steps of a transaction. Each has a `meeting`, which needs no beginning. */
struct long_steps {
    struct job_queue_txn *step;
    uint32_t count;
    struct multi_step *several; /* NULL: there is one step, and no other items */
};

/** multi_step_do(), or dictionary_do() or job_queue_do(), also if long values are met. Then the answer may become longer, with memory of the arena, and the
 *  reply gets room for it. */
MUST_CHECK enum segment_outcome long_steps_do(const struct executor *with, struct reply *reply, const struct long_steps *steps, struct err *err);

/** Have room for a reply of so many bytes. DONE: it has. BUSY: only a worker can make it. */
MUST_CHECK enum segment_outcome long_reply_room(struct reply *reply, uint64_t bytes, struct err *err);

#endif
