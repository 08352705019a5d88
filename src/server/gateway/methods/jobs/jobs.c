/* SPDX-License-Identifier: Apache-2.0 */
/** The methods that change one job: PutJob, RenewJob, FinishJob, RetryJob and CancelJob. */
#include "client/structures/jobs.h"

#include "server/gateway/methods/jobs/job_change.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/resources.h"

struct job_call {
    struct rpc *rpc;
    struct resource *queue;
    struct job_change change;
};

static void send_change(void *arg, struct resource *queue);

static void refresh_queue(struct job_call *call)
{
    resource_refresh(call->rpc, call->queue, call->change.creates_queue, send_change, call);
}

static void on_change_done(void *arg, const struct mcomp_completion *completion)
{
    struct job_call *call = arg;
    struct job_change *change = &call->change;
    if (completion->status == MCOMP_OK)
        rpc_respond(call->rpc, job_change_response(change));
    else if ((completion->status == MCOMP_NOT_FOUND && !change->creates_queue) || job_change_is_leased(change))
        rpc_respond(call->rpc, job_change_refusal_response(change));
    else if (completion->status == MCOMP_ABORTED && dict_has_moved(&call->queue->jobs->structure, &change->step.part))
        refresh_queue(call);
    else
        rpc_fail_with(call->rpc, completion->error, outcome_of_error(completion->error));
}

static void send_change(void *arg, struct resource *queue)
{
    struct job_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct mcomp_error error;
    call->queue = queue;
    enum mcomp_status status = queue ? job_change_check_queue(&call->change, queue->jobs, &error) : MCOMP_NOT_FOUND;
    if (status == MCOMP_OK)
        status = jobs_execute_async(rpc_queue(rpc), &queue->jobs->structure.location, &call->change.step,
                                    job_time_left_ms(rpc), on_change_done, call, &error);
    if (status == MCOMP_NOT_FOUND)
        rpc_respond(rpc, job_change_refusal_response(&call->change));
    else if (status == MCOMP_ABORTED)
        refresh_queue(call);
    else if (status != MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

static void start_change(struct rpc *rpc, const ProtobufCMessage *request)
{
    struct job_call *call = rpc_alloc(rpc, sizeof *call);
    struct err err;
    if (!call) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    struct job_change *change = &call->change;
    if (job_change_parse(change, request, &err) != MCOMP_OK ||
        /* before the queue is created */
        (change->creates_queue && dict_check_value_size(rpc_grid(rpc), &change->step.value, &err) != MCOMP_OK))
        rpc_fail(rpc, err.code, "%s", err.text);
    else
        resource_open(rpc, RESOURCE_QUEUE, change->queue, change->creates_queue, send_change, call);
}

void handle_put_job(struct rpc *rpc, const ProtobufCMessage *request)
{
    start_change(rpc, request);
}

void handle_renew_job(struct rpc *rpc, const ProtobufCMessage *request)
{
    start_change(rpc, request);
}

void handle_finish_job(struct rpc *rpc, const ProtobufCMessage *request)
{
    start_change(rpc, request);
}

void handle_retry_job(struct rpc *rpc, const ProtobufCMessage *request)
{
    start_change(rpc, request);
}

void handle_cancel_job(struct rpc *rpc, const ProtobufCMessage *request)
{
    start_change(rpc, request);
}
