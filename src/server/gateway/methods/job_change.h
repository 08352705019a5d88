/* SPDX-License-Identifier: Apache-2.0 */
/** The job requests that may be part of a transaction: PutJob, FinishJob and RetryJob. None of these functions finishes a call. */
#ifndef SERVER_GATEWAY_METHODS_JOB_CHANGE_H
#define SERVER_GATEWAY_METHODS_JOB_CHANGE_H

#include "api.pb-c.h"
#include "client/structures/jobs_request.h"
#include "server/gateway/token.h"

/** A validated request. It points into the request and into itself, so it must not be moved. */
struct job_change {
    ProtobufCBinaryData queue; /* name of the queue */
    bool creates_queue;        /* if false and the queue does not exist, the job is lost */

    /* The other fields are private. */
    struct jobs_step step;
    struct token token;
    int added;
    uint64_t number, next_ms;
    union {
        Mcomp__Api__V1__PutJobResponse put;
        Mcomp__Api__V1__FinishJobResponse finish;
        Mcomp__Api__V1__RetryJobResponse retry;
    } response;
};

/** Validates a PutJobRequest, FinishJobRequest or RetryJobRequest, and initializes *change. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status job_change_parse(struct job_change *change, const ProtobufCMessage *request, struct err *err);

/** Adds the change to a transaction as one step. May be called again for another transaction.
 *  Errors: NOT_FOUND if the job is known to be lost; INVALID_ARGUMENT for a periodic job; those of mcomp_txn_jobs_put(). */
MUST_CHECK enum mcomp_status job_change_add_to_txn(struct job_change *change, struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct mcomp_error *error);

/** Returns the PutJobResponse, FinishJobResponse or RetryJobResponse of a change that was applied. It is part of *change. */
ProtobufCMessage *job_change_response(struct job_change *change);

#endif
