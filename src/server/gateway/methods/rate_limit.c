/* SPDX-License-Identifier: Apache-2.0 */
/** The method RateLimit. Taking permits is a step, and peeking is a query. */
#include <inttypes.h>

#include "client/structures/structure_query.h"
#include "core/structures/dict.h"
#include "server/gateway/methods/change_call.h"
#include "server/gateway/methods/methods.h"

static enum mcomp_status parse_request(struct change *change, const Mcomp__Api__V1__RateLimitRequest *request,
                                       struct err *err)
{
    struct wire_step *step = &change->step;
    enum mcomp_status status = change_from_key(change, request->token_bucket ? WIRE_STEP_ALLOW : WIRE_STEP_ALLOW_STRICT,
                                               request->dictionary, request->key, request->binary_key, err);
    if (status != MCOMP_OK)
        return status;
    change->creates = !request->peek;
    step->count = request->permits ? (uint32_t)request->permits : 1;
    step->limit = (uint32_t)request->limit;
    step->period_ms = (uint64_t)request->period_ms;
    if (request->strict && request->token_bucket)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "strict and token_bucket are both set: set at most one of them");
    if (step->limit == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "limit is 0: set it to the number of permits in each period");
    if (step->count > step->limit)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "permits is %" PRIu32 ", which a limit of %" PRIu32
                       " never allows: take fewer, or raise the limit",
                       step->count, step->limit);
    if (step->period_ms == 0 || step->period_ms > DICT_EXPIRE_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "period_ms is %" PRIu64 ": use 1 to %" PRIu64, step->period_ms,
                       DICT_EXPIRE_MS_MAX);
    return MCOMP_OK;
}

static void respond(struct rpc *rpc, struct mcomp_allowance allowance)
{
    Mcomp__Api__V1__RateLimitResponse response = MCOMP__API__V1__RATE_LIMIT_RESPONSE__INIT;
    response.allowed = allowance.allowed;
    response.remaining = (int32_t)allowance.left;
    response.retry_after_ms = (int64_t)allowance.retry_after_ms;
    rpc_respond(rpc, &response.base);
}

/* ---- peeking ---- */

struct peek_call {
    struct rpc *rpc;
    struct change change;
    struct resource *resource;
    struct dict_peek_query peek;
    struct query storage;
    struct mcomp_allowance allowance;
};

static void submit_peek(void *arg, struct resource *resource);

static void on_peek_done(void *arg, const struct mcomp_completion *completion)
{
    struct peek_call *call = arg;
    if (completion->status == MCOMP_OK)
        respond(call->rpc, call->allowance);
    else if (structure_query_is_stale(call->resource->dict, &call->peek.query, completion->status))
        resource_refresh(call->rpc, call->resource, false, submit_peek, call);
    else
        rpc_fail_with(call->rpc, completion->error, MCOMP_NOT_DONE);
}

static void submit_peek(void *arg, struct resource *resource)
{
    struct peek_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct mcomp_error error;
    call->resource = resource;
    if (!resource)
        respond(rpc, (struct mcomp_allowance){.allowed = true, .left = call->change.step.limit});
    else if (structure_query_submit(rpc_queue(rpc), resource->dict, &call->peek.query, &call->storage,
                                    rpc_time_left_ms(rpc), on_peek_done, call, &error) != MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

static void start_peek(struct rpc *rpc, const Mcomp__Api__V1__RateLimitRequest *request)
{
    struct peek_call *call = rpc_alloc(rpc, sizeof *call);
    struct err err;
    if (!call) {
        rpc_fail_no_memory(rpc);
    } else if (parse_request(&call->change, request, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
    } else {
        call->rpc = rpc;
        dict_peek_query_init(&call->peek, &call->change.step, &call->allowance);
        resource_open(rpc, RESOURCE_DICTIONARY, request->dictionary, false, submit_peek, call);
    }
}

/* ---- taking permits ---- */

static void respond_to_take(const struct change_call *call)
{
    const struct wire_dict_result *result = &call->change.result;
    respond(call->rpc, (struct mcomp_allowance){result->allowed, result->remaining, result->retry_after_ms});
}

void handle_rate_limit(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__RateLimitRequest *request = (const void *)message;
    struct err err;
    if (request->peek) {
        start_peek(rpc, request);
        return;
    }
    struct change_call *call = change_call_create(rpc, respond_to_take);
    if (call)
        change_call_run(call, parse_request(&call->change, request, &err), &err);
}
