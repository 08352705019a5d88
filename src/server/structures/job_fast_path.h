/* SPDX-License-Identifier: Apache-2.0 */
/** Fast path for consecutive requests that each have one step on the same job queue. It checks rights and reads the
 *  clock once for all of them, and executes only steps that succeed at the first attempt. */
#ifndef SERVER_STRUCTURES_JOB_FAST_PATH_H
#define SERVER_STRUCTURES_JOB_FAST_PATH_H

#include "net/wire/key.h"
#include "server/request/execute.h"
#include "server/request/request.h"

/** Executes leading requests with `has_job`, of which there must be at least one, and appends their replies. These must
 *  wait for all records so far. Returns the number executed; the next request has had no effect, and needs execute().
 *  Uses only `caller`, `at` and `limit` of the reply. Never sleeps. */
unsigned job_fast_path_execute(const struct executor *executor, const struct request *requests,
                               const struct wire_job_request *jobs, unsigned count, struct reply *reply);

#endif
