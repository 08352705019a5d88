/* SPDX-License-Identifier: Apache-2.0 */
/** Clears a dictionary's part by incrementing the generation in its header (core/structures/dict.h). */
#ifndef SERVER_STRUCTURES_DICT_CLEAR_H
#define SERVER_STRUCTURES_DICT_CLEAR_H

#include "server/structures/step.h"

/** Executes a transaction whose only step is DICT_CLEAR. Returns LOCKED while a prepared transaction uses any block of
 *  the part. */
MUST_CHECK enum segment_outcome dict_clear_execute(const struct executor *executor, struct step_txn *txn,
                                                   struct err *err);

#endif
