/* SPDX-License-Identifier: Apache-2.0 */
/** Runs the requests that create, grow and drop regions, on the directory's node.
 *
 *  A change waits for other nodes and for this node's workers, so each gets a thread of its own. Concurrent changes
 *  spoil each other's compare of the directory's header, so they normally run one at a time, round-robin by tenant. One
 *  that takes long lets the next start beside it. */
#ifndef SERVER_NAMES_REGION_SERVICE_H
#define SERVER_NAMES_REGION_SERVICE_H

#include "server/names/region_change.h"
#include "server/request/request.h"

struct node;
struct region_service;

/** Starts the service. Leaves *service alone on other nodes. `node` and `listen_at` are borrowed.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_service_start(struct region_service **service, const struct node *node,
                                                  bool is_second, const struct config_endpoint *listen_at,
                                                  struct err *err);

/** Queues an authorized request. On OK, the service owns `retained`, and answers it. Does not block. Errors:
 *  UNAVAILABLE. */
MUST_CHECK enum mcomp_status region_service_submit(struct region_service *service, struct retained_request *retained,
                                                   const struct region_request *request, struct err *err);

/** Starts to create the lock table. Returns false if that has recently proved impossible. Does not block. */
bool region_service_request_lock_table(struct region_service *service);

/** Reports that a change of the directory has lost a race. If the directory is large, pauses the service, which reads
 * it much faster than migrations and older clients do, and would always win. Does not block. Accepts NULL. */
void region_service_yield(struct region_service *service, size_t entries);

/** Copies the reason why the directory was not enlarged, which may be empty. Does not block. */
void region_service_get_problem(struct region_service *service, char text[ERR_TEXT_BYTES]);

/** Answers all requests, and refuses further ones. Call it while the node still serves: it waits a moment for the
 *  running changes. Accepts NULL. */
void region_service_begin_stop(struct region_service *service);

/** Waits for the threads, and frees the service. Call it after region_service_begin_stop(). Accepts NULL. */
void region_service_stop(struct region_service *service);

#endif
