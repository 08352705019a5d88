/* SPDX-License-Identifier: Apache-2.0 */
/** Lets background threads run steps on the segment, which need a worker's executor. */
#ifndef SERVER_MIGRATION_WORKER_CALL_H
#define SERVER_MIGRATION_WORKER_CALL_H

#include "server/migration/engine.h"
#include "server/structures/dictionary.h"

typedef enum segment_outcome worker_function(void *arg, const struct executor *executor);

/** Runs the function on a worker, inside the restore gate, and waits for its result. Returns UNDONE without running it
 *  if the node takes no changes, or if migration_restore_id() is no longer `restore_id`. */
enum segment_outcome worker_call(struct workers *workers, uint64_t restore_id, worker_function *function, void *arg);

/** Waits briefly while writers have overdrawn a snapshot's budget. Call it before a function that changes many pages,
 *  since only requests are paced. */
void migration_wait_for_budget(struct migration_context *context);

/** Executes a step as a transaction of its own. */
enum segment_outcome worker_execute_step(const struct executor *executor, struct segment_step *step);

#endif
