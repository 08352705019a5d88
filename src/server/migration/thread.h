/* SPDX-License-Identifier: Apache-2.0 */
/** The migration thread, which runs this node's migrations one at a time. It connects to the grid only while it has
 *  work. */
#ifndef SERVER_MIGRATION_THREAD_H
#define SERVER_MIGRATION_THREAD_H

#include "server/migration/pacing.h"
#include "server/request/node.h"
#include "server/request/workers.h"

struct migration_thread;

/** Starts the thread. If migration is off, it only verifies lengths (bounds.h). node->migration must exist. All
 * pointers are borrowed. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status migration_thread_start(struct migration_thread **thread, const struct node *node,
                                                    struct workers *workers, bool is_second,
                                                    const struct config_endpoint *listen_at,
                                                    struct request_counter counter, struct err *err);

/** Tells the thread to stop, and gives it a moment to finish its requests. Call it while the server still serves them.
 *  Accepts NULL. */
void migration_thread_begin_stop(struct migration_thread *thread);

/** Waits for the thread to exit, and frees it. Call it before the workers stop. Accepts NULL. */
void migration_thread_stop(struct migration_thread *thread);

#endif
