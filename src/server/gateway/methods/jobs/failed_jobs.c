/* SPDX-License-Identifier: Apache-2.0 */
/** RetryFailedJobs and DeleteFailedJobs. They do what a caller could: ListJobs, and a RetryJob or FinishJob for each
 *  job of the page. A listing has each job once, so one that fails again is not retried again; and a job that another
 *  client has handled in the meantime is skipped, because its token is old. */
#include <inttypes.h>
#include <string.h>

#include "client/handle.h"
#include "server/gateway/methods/jobs/job_message.h"
#include "server/gateway/methods/methods.h"

#define CHANGES_IN_FLIGHT 32u

/** The nested call for one job. */
struct job_request {
    union {
        Mcomp__Api__V1__RetryJobRequest retry;
        Mcomp__Api__V1__FinishJobRequest finish;
    };
    uint8_t token[TOKEN_TEXT_BYTES];
};

struct bulk_call {
    struct rpc *rpc;
    bool deletes;
    int64_t changed;
    bool may_have_changed;    /* a nested call has an unknown outcome */
    struct mcomp_error error; /* the first one; its status is OK if there is none */
    Mcomp__Api__V1__ListJobsRequest list;
    uint8_t page_token[TOKEN_TEXT_BYTES];
    size_t count, started, in_flight; /* requests of the current page */
    struct job_request requests[JOB_PAGE_JOBS_MAX];
};

static void record_error(struct bulk_call *call, enum mcomp_status status, const char *message)
{
    if (call->error.status == MCOMP_OK)
        (void)error_set(&call->error, status, 0, MCOMP_NO_NODE, "%s", message);
}

static void finish_call(struct bulk_call *call)
{
    Mcomp__Api__V1__RetryFailedJobsResponse retried = MCOMP__API__V1__RETRY_FAILED_JOBS_RESPONSE__INIT;
    Mcomp__Api__V1__DeleteFailedJobsResponse deleted = MCOMP__API__V1__DELETE_FAILED_JOBS_RESPONSE__INIT;
    struct mcomp_error error;
    retried.retried_count = deleted.deleted_count = call->changed;
    if (call->error.status == MCOMP_OK) {
        rpc_respond(call->rpc, call->deletes ? &deleted.base : &retried.base);
    } else if (call->changed == 0 && !call->may_have_changed) {
        rpc_fail_with(call->rpc, &call->error, MCOMP_NOT_DONE);
    } else {
        (void)error_set(&error, call->error.status, 0, MCOMP_NO_NODE,
                        "stopped after %s at least %" PRId64 " jobs; call again for the others: %.400s",
                        call->deletes ? "deleting" : "retrying", call->changed, call->error.text);
        rpc_fail_with(call->rpc, &error, MCOMP_MAYBE);
    }
}

static void advance(struct bulk_call *call);

static void on_job_changed(void *arg, const struct rpc_result *result)
{
    struct bulk_call *call = arg;
    call->in_flight--;
    if (!result->response) {
        call->may_have_changed |= !result->not_applied;
        record_error(call, result->status, result->message);
    } else if (call->deletes) {
        call->changed += ((const Mcomp__Api__V1__FinishJobResponse *)result->response)->finished;
    } else {
        call->changed += ((const Mcomp__Api__V1__RetryJobResponse *)result->response)->returned;
    }
    advance(call);
}

static ProtobufCBinaryData copy_token(uint8_t buffer[TOKEN_TEXT_BYTES], ProtobufCBinaryData token)
{
    MC_ASSERT(token.len <= TOKEN_TEXT_BYTES);
    return (ProtobufCBinaryData){token.len, token.len ? memcpy(buffer, token.data, token.len) : NULL};
}

static void store_page(struct bulk_call *call, const Mcomp__Api__V1__ListJobsResponse *page)
{
    if (page->n_jobs > JOB_PAGE_JOBS_MAX) {
        record_error(call, MCOMP_INTERNAL, "the queue's node has listed more jobs than were requested");
        return;
    }
    for (size_t i = 0; i < page->n_jobs; i++) {
        struct job_request *request = &call->requests[i];
        const ProtobufCBinaryData token = copy_token(request->token, page->jobs[i]->job_token);
        if (call->deletes) {
            mcomp__api__v1__finish_job_request__init(&request->finish);
            request->finish.job_token = token;
        } else {
            mcomp__api__v1__retry_job_request__init(&request->retry);
            request->retry.job_token = token;
        }
    }
    call->count = page->n_jobs;
    call->started = 0;
    call->list.page_token = copy_token(call->page_token, page->next_page_token);
}

static void on_page_listed(void *arg, const struct rpc_result *result)
{
    struct bulk_call *call = arg;
    call->in_flight--;
    if (result->response)
        store_page(call, (const Mcomp__Api__V1__ListJobsResponse *)result->response);
    else
        record_error(call, result->status, result->message);
    advance(call);
}

static void start_nested(struct bulk_call *call, rpc_handler *handler, const ProtobufCMessage *request,
                         void (*done)(void *, const struct rpc_result *))
{
    if (rpc_is_interrupted(call->rpc))
        record_error(call, MCOMP_UNAVAILABLE, "the node is shutting down: call another one");
    else if (rpc_start_nested(call->rpc, handler, request, done, call))
        call->in_flight++;
    else
        record_error(call, MCOMP_RESOURCE_EXHAUSTED, "there is no memory for the call: make fewer calls at a time");
}

/** Starts what can be started, and finishes the call once nothing is in flight. */
static void advance(struct bulk_call *call)
{
    while (call->error.status == MCOMP_OK && call->started < call->count && call->in_flight < CHANGES_IN_FLIGHT) {
        struct job_request *request = &call->requests[call->started++];
        start_nested(call, call->deletes ? handle_finish_job : handle_retry_job,
                     call->deletes ? &request->finish.base : &request->retry.base, on_job_changed);
    }
    if (call->error.status == MCOMP_OK && call->in_flight == 0 && call->list.page_token.len > 0)
        start_nested(call, handle_list_jobs, &call->list.base, on_page_listed);
    if (call->in_flight == 0)
        finish_call(call);
}

static void change_failed_jobs(struct rpc *rpc, ProtobufCBinaryData queue, bool deletes)
{
    struct bulk_call *call = rpc_alloc(rpc, sizeof *call);
    if (!call) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    call->deletes = deletes;
    mcomp__api__v1__list_jobs_request__init(&call->list);
    call->list.queue = queue;
    call->list.failed_only = true;
    start_nested(call, handle_list_jobs, &call->list.base, on_page_listed);
    advance(call);
}

void handle_retry_failed_jobs(struct rpc *rpc, const ProtobufCMessage *request)
{
    change_failed_jobs(rpc, ((const Mcomp__Api__V1__RetryFailedJobsRequest *)request)->queue, false);
}

void handle_delete_failed_jobs(struct rpc *rpc, const ProtobufCMessage *request)
{
    change_failed_jobs(rpc, ((const Mcomp__Api__V1__DeleteFailedJobsRequest *)request)->queue, true);
}
