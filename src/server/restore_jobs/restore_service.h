/* SPDX-License-Identifier: Apache-2.0 */
/** Answers Restore requests on the directory's node. Jobs run one at a time, in the order in which they were started.
 *
 *  The node assigns the id of a job, and keeps it only in memory. So a repeated request never runs a job twice, which
 *  would undo newer changes, and a client learns that a job was lost. Between jobs, the service drops the temporary
 *  tables whose owner is gone. */
#ifndef SERVER_RESTORE_JOBS_RESTORE_SERVICE_H
#define SERVER_RESTORE_JOBS_RESTORE_SERVICE_H

#include "base/err.h"
#include "config/config.h"

struct node;
struct restore_service;

/** Starts the service. Leaves *service alone on other nodes. `node` and `listen_at` are borrowed.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_service_start(struct restore_service **service, const struct node *node,
                                                   bool is_second, const struct config_endpoint *listen_at,
                                                   struct err *err);

/** Cancels the running job, answers all requests, and refuses further ones. Call it while the node still serves.
 *  Accepts NULL. */
void restore_service_begin_stop(struct restore_service *service);

/** Waits for the threads, and frees the service. Call it after restore_service_begin_stop(). Accepts NULL. */
void restore_service_stop(struct restore_service *service);

#endif
