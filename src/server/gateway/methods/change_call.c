/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/change_call.h"

#include "base/minmax.h"
#include "config/config.h"
#include "core/structures/dict_long.h"
#include "mcomp.pb-c.h"
#include "server/gateway/http2/transport.h"

#define WAITING_VALUE_BYTES_MAX 16384u
#define PAUSE_MS_MAX 64u

static void submit_change(void *arg, struct resource *resource);

static void finish_refused(struct change_call *call, const struct dict_completion *completion)
{
    const struct wire_step *step = &call->change.step;
    switch (completion->refusal) {
    case MCOMP__V1__REFUSAL__REFUSAL_PRESENT:
    case MCOMP__V1__REFUSAL__REFUSAL_ABSENT:
    case MCOMP__V1__REFUSAL__REFUSAL_VERSION:
        call->respond(call);
        break;
    case MCOMP__V1__REFUSAL__REFUSAL_TYPE:
        if (step->kind == WIRE_STEP_ALLOW || step->kind == WIRE_STEP_ALLOW_STRICT)
            rpc_fail(call->rpc, MCOMP_FAILED_PRECONDITION,
                     "the key holds a value that is not a rate limiter: use another key, or delete it");
        else
            rpc_fail(
                call->rpc, MCOMP_FAILED_PRECONDITION,
                "the key holds a rate limiter, or another value that is not %s, and only integers up to 2^53 mix with reals: "
                "use another key, or replace the value with Put",
                step->value.type == WIRE_VALUE_REAL ? "a real" : "an integer");
        break;
    case MCOMP__V1__REFUSAL__REFUSAL_RANGE:
        rpc_fail(
            call->rpc, MCOMP_OUT_OF_RANGE,
            "the sum does not fit into 64 bits, or is not finite: use a smaller delta, or replace the value with Put");
        break;
    default:
        rpc_fail(call->rpc, MCOMP_FAILED_PRECONDITION,
                 "the node with the data refused the change for the unknown reason %d: upgrade all servers",
                 completion->refusal);
    }
}

static void on_change_done(void *arg, const struct dict_completion *completion)
{
    struct change_call *call = arg;
    if (!completion->error) {
        call->change.result = *completion->result;
        call->respond(call);
    } else if (completion->is_stale) {
        resource_refresh(call->rpc, call->resource, call->change.creates, submit_change, call);
    } else if (completion->refusal) {
        finish_refused(call, completion);
    } else {
        rpc_fail_with(call->rpc, completion->error,
                      call->change.step.kind == WIRE_STEP_GET ? MCOMP_NOT_DONE : outcome_of_error(completion->error));
    }
}

static void submit_change(void *arg, struct resource *resource)
{
    struct change_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct mcomp_error error;
    call->resource = resource;
    if (!resource)
        call->respond(call);
    else if (dict_submit(rpc_queue(rpc), change_location(resource), &call->change.step, rpc_time_left_ms(rpc),
                         on_change_done, call, &error) != MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

/** Returns the size of a response with the longest value and key. */
static size_t max_response_bytes(const struct config *config)
{
    size_t bytes = dict_long_max_bytes(config->server.max_message) + 2 * (size_t)DICT_KEY_BYTES_MAX;
    return MIN(bytes, GRPC_MESSAGE_BYTES_MAX);
}

/** A step that returns a value must reserve memory for the longest one, although most are short. Only a few such
 *  reservations fit, but each lasts only for one round trip, so a call waits for its turn. A large request does not,
 *  because it may itself hold the memory that the others are waiting for. */
static void reserve_and_submit(struct change_call *call)
{
    struct rpc *rpc = call->rpc;
    call->pause_ms = call->pause_ms == 0 ? 1 : call->pause_ms < PAUSE_MS_MAX ? 2 * call->pause_ms : PAUSE_MS_MAX;
    if (rpc_reserve_response(rpc, max_response_bytes(rpc_config(rpc)))) {
        submit_change(call, call->resource);
    } else if (call->change.step.value.bytes > WAITING_VALUE_BYTES_MAX || rpc_time_left_ms(rpc) <= call->pause_ms ||
               rpc_is_interrupted(rpc)) {
        rpc_fail_no_memory(rpc);
    } else {
        ev_timer_set(&call->retry, call->pause_ms / 1000.0, 0);
        ev_timer_start(rpc_loop(rpc), &call->retry);
    }
}

static void on_retry_timer(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    reserve_and_submit(timer->data);
}

static void on_resource_open(void *arg, struct resource *resource)
{
    struct change_call *call = arg;
    const struct wire_step *step = &call->change.step;
    if (!resource || !(step->want_before || (step->kind == WIRE_STEP_RENEW && !call->omit_value))) {
        submit_change(call, resource);
        return;
    }
    call->resource = resource;
    ev_init(&call->retry, on_retry_timer);
    call->retry.data = call;
    reserve_and_submit(call);
}

struct change_call *change_call_create(struct rpc *rpc, change_responder *respond)
{
    struct change_call *call = rpc_alloc(rpc, sizeof *call);
    if (!call) {
        rpc_fail_no_memory(rpc);
        return NULL;
    }
    call->rpc = rpc;
    call->respond = respond;
    return call;
}

void change_call_run(struct change_call *call, enum mcomp_status status, const struct err *err)
{
    if (status == MCOMP_OK)
        resource_open(call->rpc, call->change.kind, call->change.name, call->change.creates, on_resource_open, call);
    else
        rpc_fail(call->rpc, status, "%s", err->text);
}
