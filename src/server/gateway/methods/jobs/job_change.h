/* SPDX-License-Identifier: Apache-2.0 */
/** The requests that change one job: PutJob, FinishJob and RetryJob, which may be part of a transaction, and RenewJob
 *  and CancelJob. None of these functions finishes a call. */
#ifndef SERVER_GATEWAY_METHODS_JOBS_JOB_CHANGE_H
#define SERVER_GATEWAY_METHODS_JOBS_JOB_CHANGE_H

#include "api.pb-c.h"
#include "client/structures/jobs_request.h"
#include "server/gateway/rpc.h"
#include "server/gateway/token.h"

/** A validated request. It points into the request and into itself, so it must not be moved. */
struct job_change {
    ProtobufCBinaryData queue; /* name of the queue */
    bool creates_queue;        /* if false and the queue does not exist, the job is lost */
    struct jobs_step step;

    /* The other fields are private. */
    struct token token;              /* its kind is 0 if the request has none */
    const struct mcomp_jobs *marked; /* the handle that job_change_check_queue() has last marked as stale */
    bool is_leased;
    int added;
    uint64_t number, next_ms;
    union {
        Mcomp__Api__V1__PutJobResponse put;
        Mcomp__Api__V1__RenewJobResponse renew;
        Mcomp__Api__V1__FinishJobResponse finish;
        Mcomp__Api__V1__RetryJobResponse retry;
        Mcomp__Api__V1__CancelJobResponse cancel;
    } response;
};

/** Validates one of these requests, and initializes *change. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status job_change_parse(struct job_change *change, const ProtobufCMessage *request,
                                              struct err *err);

/** Checks that the change can be sent to this queue.
 *  Errors: NOT_FOUND         the job is lost, because its token is from an earlier queue of this name
 *          ABORTED           the handle may be outdated: refresh it, and call this again
 *          INVALID_ARGUMENT  the value is too large for the grid's max_message */
MUST_CHECK enum mcomp_status job_change_check_queue(struct job_change *change, struct mcomp_jobs *jobs,
                                                    struct mcomp_error *error);

/** Adds the change to a transaction as one step. May be called again for another transaction.
 *  Errors: those of job_change_check_queue() and mcomp_txn_jobs_put(); INVALID_ARGUMENT for a periodic job. */
MUST_CHECK enum mcomp_status job_change_add_to_txn(struct job_change *change, struct mcomp_txn *txn,
                                                   struct mcomp_jobs *jobs, struct mcomp_error *error);

/** Return the response to a change that was applied, or to one whose job is lost, missing or leased. The response is
 *  part of *change. */
ProtobufCMessage *job_change_response(struct job_change *change);
ProtobufCMessage *job_change_refusal_response(struct job_change *change);

/** Returns true if the node has refused a CancelJob because a worker has the job. */
static inline bool job_change_is_leased(const struct job_change *change)
{
    return change->is_leased;
}

/** These validate the fields of the same names. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status job_check_lease_ms(int32_t lease_ms, struct err *err);
MUST_CHECK enum mcomp_status job_check_dedup_key(size_t bytes, struct err *err);

/** Returns the timeout for one request. It is finite even within RetryFailedJobs and DeleteFailedJobs, which may have
 *  no deadline. */
static inline uint32_t job_time_left_ms(const struct rpc *rpc)
{
    uint32_t left_ms = rpc_time_left_ms(rpc);
    return left_ms == MCOMP_NO_TIMEOUT ? MCOMP_TIMEOUT_DEFAULT : left_ms;
}

#define JOB_REQUIRED_TEXT "the request names no job: set id, dedup_key or binary_dedup_key"

#endif
