/* SPDX-License-Identifier: Apache-2.0 */
/** The method Clear. It clears the parts of a dictionary in the order of their hash ranges, so it misses no keys when a
 *  part is split or migrates. A queue is cleared by repeating the step JobClear. */
#include "api.pb-c.h"
#include "client/structures/jobs.h"
#include "client/structures/jobs_request.h"
#include "client/structures/open.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/resources.h"

struct clear_call {
    struct rpc *rpc;
    struct resource *resource;
    uint32_t next_hash;        /* the keys with lower hashes have been cleared */
    struct part_location part; /* the part that is being cleared */
    struct jobs_step step;     /* for a queue; its number is the cursor */
};

static void clear_next_part(void *arg, struct resource *resource);
static void clear_next_jobs(void *arg, struct resource *resource);

static void respond(struct rpc *rpc)
{
    Mcomp__Api__V1__ClearResponse response = MCOMP__API__V1__CLEAR_RESPONSE__INIT;
    rpc_respond(rpc, &response.base);
}

static void on_part_cleared(void *arg, const struct dict_completion *completion)
{
    struct clear_call *call = arg;
    if (completion->is_stale) {
        resource_refresh(call->rpc, call->resource, false, clear_next_part, call);
    } else if (completion->error) {
        rpc_fail_with(call->rpc, completion->error, outcome_of_error(completion->error));
    } else if (call->part.range.last == UINT32_MAX) {
        respond(call->rpc);
    } else {
        rpc_mark_applied(call->rpc);
        call->next_hash = call->part.range.last + 1;
        clear_next_part(call, call->resource);
    }
}

static void clear_next_part(void *arg, struct resource *resource)
{
    struct clear_call *call = arg;
    struct mcomp_error error;
    if (!resource) {
        respond(call->rpc);
        return;
    }
    call->resource = resource;
    call->part = location_find_part(&resource->dict->location, call->next_hash);
    struct wire_step step = {.kind = WIRE_STEP_CLEAR, .part = call->part.part};
    if (dict_submit(rpc_queue(call->rpc), &resource->dict->location, &step, rpc_time_left_ms(call->rpc),
                    on_part_cleared, call, &error) != MCOMP_OK)
        rpc_fail_with(call->rpc, &error, MCOMP_NOT_DONE);
}

static void on_jobs_cleared(void *arg, const struct mcomp_completion *completion)
{
    struct clear_call *call = arg;
    if (completion->status != MCOMP_PERMISSION_DENIED)
        rpc_mark_applied(call->rpc); /* even a step that fails may have removed jobs */
    if (completion->status == MCOMP_ABORTED && dict_has_moved(&call->resource->jobs->structure, &call->step.part))
        resource_refresh(call->rpc, call->resource, false, clear_next_jobs, call);
    else if (completion->error)
        rpc_fail_with(call->rpc, completion->error, outcome_of_error(completion->error));
    else if (call->step.number == 0)
        respond(call->rpc);
    else
        clear_next_jobs(call, call->resource);
}

static void clear_next_jobs(void *arg, struct resource *resource)
{
    struct clear_call *call = arg;
    struct mcomp_error error;
    call->resource = resource;
    if (!resource)
        respond(call->rpc);
    else if (jobs_execute_async(rpc_queue(call->rpc), &resource->jobs->structure.location, &call->step,
                                rpc_time_left_ms(call->rpc), on_jobs_cleared, call, &error) != MCOMP_OK)
        rpc_fail_with(call->rpc, &error, MCOMP_NOT_DONE);
}

void handle_clear(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__ClearRequest *request = (const void *)message;
    struct clear_call *call = rpc_alloc(rpc, sizeof *call);
    if (!call) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    call->step = (struct jobs_step){.kind = JOBS_CLEAR, .results.number = &call->step.number};
    if (request->queue.len && request->dictionary.len)
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "dictionary and queue are both set: set only one");
    else if (request->queue.len)
        resource_open(rpc, RESOURCE_QUEUE, request->queue, false, clear_next_jobs, call);
    else
        resource_open(rpc, RESOURCE_DICTIONARY, request->dictionary, false, clear_next_part, call);
}
