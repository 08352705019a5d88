/* SPDX-License-Identifier: Apache-2.0 */
/** Executes the steps that clear a dictionary or a job queue. */
#ifndef SERVER_STRUCTURES_DICT_CLEAR_H
#define SERVER_STRUCTURES_DICT_CLEAR_H

#include "server/structures/step.h"

/** Executes a transaction whose only step is DICT_CLEAR. Returns LOCKED while a prepared transaction uses any block of
 *  the part. */
MUST_CHECK enum segment_outcome dict_clear_execute(const struct executor *executor, struct step_txn *txn,
                                                   struct err *err);

/** Executes a transaction whose only step is JOB_CLEAR. Each job is removed in a transaction of its own, so some may be
 *  gone whatever the outcome is. Needs a worker. */
MUST_CHECK enum segment_outcome job_clear_execute(const struct executor *executor, struct step_txn *txn,
                                                  struct err *err);

#endif
