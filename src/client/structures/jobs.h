/* SPDX-License-Identifier: Apache-2.0 */
/** The job queue handle, shared by the files that implement mcomp_jobs.h. */
#ifndef CLIENT_STRUCTURES_JOBS_H
#define CLIENT_STRUCTURES_JOBS_H

#include "client/structures/lease_renewer.h"
#include "client/structures/open.h"

struct mcomp_jobs {
    struct mcomp_dict structure;
    struct lease_renewer renewer;
};

/** Only a queue that is created for a write displaces the empty queues of workers. */
enum jobs_purpose { JOBS_FOR_WRITE, JOBS_FOR_WAIT, JOBS_FOR_WORKER };

/** Like mcomp_jobs_open(). With JOBS_FOR_WORKER, it also sets *jobs if it fails because there is no space for the
 * queue, or a node is down. That handle is only for mcomp_worker_open(), whose worker creates the queue later. */
MUST_CHECK enum mcomp_status jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options,
                                       enum jobs_purpose purpose, struct mcomp_jobs **jobs, uint32_t timeout_ms,
                                       struct mcomp_error *error);

/** Checks the length of a job's key. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status jobs_check_key(size_t key_bytes, struct mcomp_error *error);

/** Starts renewing the lease of a job that was just taken, after lease_renewer_prepare(). `lease_ms` may be 0 for the
 *  default. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status jobs_start_renewal(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms,
                                                struct mcomp_error *error);

#endif
