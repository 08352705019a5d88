/* SPDX-License-Identifier: Apache-2.0 */
/** Executes steps that may store, return or replace long values. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_STEP_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_STEP_H

#include "server/structures/multi_step.h"

/** Executes or prepares a transaction with the executor that suits it, and handles long values. If a step returns one,
 *  the answer is replaced by a larger one from the arena, and the reply buffer is enlarged. `reply` may be NULL if no
 *  step returns a value. */
MUST_CHECK enum segment_outcome execute_with_long_values(const struct executor *executor, struct reply *reply,
                                                         struct step_txn *txn, struct err *err);

/** Ensures that the reply buffer has `bytes` of free space. Returns BUSY if only a worker can enlarge it. */
MUST_CHECK enum segment_outcome long_reply_reserve(struct reply *reply, uint64_t bytes, struct err *err);

#endif
