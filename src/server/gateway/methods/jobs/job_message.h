/* SPDX-License-Identifier: Apache-2.0 */
/** The API's Job message, and the job token in it. */
#ifndef SERVER_GATEWAY_METHODS_JOBS_JOB_MESSAGE_H
#define SERVER_GATEWAY_METHODS_JOBS_JOB_MESSAGE_H

#include "api.pb-c.h"
#include "mcomp_jobs.h"
#include "server/gateway/token.h"

#define JOB_PAGE_JOBS_MAX 500u /* in one response of ListJobs */

/** The numbers in a job token, whose name is that of the queue. Their order never changes. */
enum job_token_number {
    /* The id survives growth and migration. A recreated queue has another, and numbers its jobs from 1 again. */
    JOB_TOKEN_QUEUE_ID,
    JOB_TOKEN_ID,
    JOB_TOKEN_LEASE,    /* mcomp_job.token */
    JOB_TOKEN_ATTEMPTS, /* number of attempts so far, from which a backoff is computed */
    JOB_TOKEN_FAILED,   /* 1 if the job had failed */
};

/** A Job, with storage for its fields. */
struct api_job {
    Mcomp__Api__V1__Job message;
    Mcomp__Api__V1__Value value;
    char token[TOKEN_TEXT_BYTES];
};

/** Fills the fields that TakeJob returns, except for the token. The message borrows `queue` and the job's value. */
void api_job_init(struct api_job *to, const char *queue, const struct mcomp_job *job);

/** Adds the token to a message that was initialized from `job`. */
void api_job_add_token(struct api_job *to, uint64_t queue_id, const struct mcomp_job *job);

#endif
