/* SPDX-License-Identifier: Apache-2.0 */
/** TakeJob. The call tries its queues in order, with takes that do not wait. If none has a job, it sleeps until one may
 *  have (job_watch.h), and starts over. */
#include "client/queue.h"
#include "client/structures/jobs.h"
#include "client/structures/wait.h"
#include "server/gateway/methods/jobs/job_change.h"
#include "server/gateway/methods/jobs/job_message.h"
#include "server/gateway/methods/jobs/job_watch.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/resources.h"

#define FALLBACK_QUEUES_MAX 15u
/* timeout for returning the job of a cancelled call; it outlasts a restart of the node */
#define RETURN_JOB_TIMEOUT_MS 30000u
#define OUTAGE_CHECK_S 0.05 /* how often a take checks whether its node has turned out to be unreachable */

struct source {
    struct resource *queue; /* NULL while there is no space to create it, or its node does not respond */
    struct job_sleeper sleeper;
    struct wire_part part; /* where the last take was sent */
};

struct take_call {
    struct rpc *rpc;
    const Mcomp__Api__V1__TakeJobRequest *request;
    uint64_t until_ns; /* end of the wait */
    ev_timer timer;    /* ends the sleep, or checks for an outage during a take */
    bool is_taking, is_sleeping;
    bool has_answer; /* a node has answered in this round */
    struct mcomp_job job;
    size_t current, count; /* `current` is the source that is being opened or tried */
    struct source sources[];
};

static void respond_without_job(struct take_call *call)
{
    Mcomp__Api__V1__TakeJobResponse response = MCOMP__API__V1__TAKE_JOB_RESPONSE__INIT;
    rpc_respond(call->rpc, &response.base);
}

/** A call that does not wait goes on during a shutdown, because its empty result would claim that no job is ready. */
static bool must_stop(const struct take_call *call)
{
    return rpc_is_cancelled(call->rpc) || (rpc_is_interrupted(call->rpc) && call->request->wait_ms > 0);
}

static void start_timer(struct take_call *call, void (*callback)(struct ev_loop *, ev_timer *, int), double after_s,
                        double repeat_s)
{
    ev_now_update(rpc_loop(call->rpc));
    ev_timer_init(&call->timer, callback, after_s, repeat_s);
    call->timer.data = call;
    ev_timer_start(rpc_loop(call->rpc), &call->timer);
}

/* ---- handing the job out, or giving it back ---- */

static void give_back(void *arg, struct resource *queue);

/** If the job could not be given back, it becomes ready when its lease ends. */
static void fail_after_take(struct take_call *call, enum mcomp_outcome outcome)
{
    struct mcomp_error error;
    if (rpc_is_cancelled(call->rpc))
        (void)error_set(&error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "the call was cancelled");
    else
        (void)error_set(
            &error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE,
            "there is no memory for a job of %zu bytes: make fewer calls at a time, or raise server.max_buffers",
            call->job.value.bytes);
    rpc_fail_with(call->rpc, &error, outcome);
}

static void on_given_back(void *arg, const struct mcomp_completion *completion)
{
    struct take_call *call = arg;
    struct source *source = &call->sources[call->current];
    bool has_moved =
        completion->status == MCOMP_ABORTED && dict_has_moved(&source->queue->jobs->structure, &source->part);
    /* a failed refresh reports "not applied", which no caller may see now */
    if (has_moved && rpc_is_cancelled(call->rpc))
        resource_refresh(call->rpc, source->queue, false, give_back, call);
    else
        fail_after_take(call, completion->status == MCOMP_OK ? MCOMP_NOT_DONE : MCOMP_MAYBE);
}

/** Returns the job without counting the attempt. This has its own timeout, because the call's deadline may have
 *  passed. */
static void give_back(void *arg, struct resource *queue)
{
    struct take_call *call = arg;
    struct source *source = &call->sources[call->current];
    struct jobs_step step = {.kind = JOBS_RETRY,
                             .queue_id = source->part.id,
                             .number = call->job.number,
                             .token = call->job.token,
                             .refund_attempt = true};
    if (!queue || dict_first_part(&queue->jobs->structure).id != step.queue_id ||
        jobs_execute_async(rpc_queue(call->rpc), &queue->jobs->structure.location, &step, RETURN_JOB_TIMEOUT_MS,
                           on_given_back, call, NULL) != MCOMP_OK) {
        fail_after_take(call, MCOMP_MAYBE);
        return;
    }
    source->queue = queue;
    source->part = step.part;
}

static void hand_out(struct take_call *call)
{
    struct source *source = &call->sources[call->current];
    Mcomp__Api__V1__TakeJobResponse response = MCOMP__API__V1__TAKE_JOB_RESPONSE__INIT;
    struct api_job job;
    api_job_init(&job, source->queue->name, &call->job);
    api_job_add_token(&job, source->part.id, &call->job);
    response.job = &job.message;
    if (rpc_is_cancelled(call->rpc) ||
        !rpc_reserve_response(call->rpc, protobuf_c_message_get_packed_size(&response.base)))
        give_back(call, source->queue);
    else
        rpc_respond(call->rpc, &response.base);
}

/* ---- sleeping ---- */

static void start_round(struct take_call *call);
static void open_source(struct take_call *call, size_t index);

static void stop_sleeping(struct take_call *call)
{
    call->is_sleeping = false;
    ev_timer_stop(rpc_loop(call->rpc), &call->timer);
    for (size_t i = 0; i < call->count; i++)
        job_watch_remove(&call->sources[i].sleeper);
}

static void on_woken(void *arg, const struct mcomp_error *error)
{
    struct take_call *call = arg;
    stop_sleeping(call);
    if (!error)
        start_round(call);
    else if (long_wait_is_outage(error->status))
        respond_without_job(call); /* the next call reports the outage, if it lasts and no other queue can serve */
    else
        rpc_fail_with(call->rpc, error, MCOMP_NOT_DONE);
}

static void on_wait_over(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    stop_sleeping(timer->data);
    respond_without_job(timer->data);
}

static void on_pause_over(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    stop_sleeping(timer->data);
    open_source(timer->data, 0);
}

static void start_sleeping(struct take_call *call)
{
    uint32_t wait_ms = long_wait_remaining_ms(call->until_ns);
    struct mcomp_error error;
    bool reopens = false;
    if (wait_ms == 0 || must_stop(call)) {
        respond_without_job(call);
        return;
    }
    for (struct source *source = call->sources; source < call->sources + call->count; source++) {
        source->sleeper = (struct job_sleeper){.wake = on_woken, .arg = call};
        reopens |= !source->queue && wait_ms > 2 * LONG_WAIT_FULL_PAUSE_MS;
        if (source->queue && job_watch_add(&source->sleeper, rpc_queue(call->rpc), &source->part, &error) != MCOMP_OK) {
            on_woken(call, &error);
            return;
        }
    }
    call->is_sleeping = true;
    start_timer(call, reopens ? on_pause_over : on_wait_over, (reopens ? LONG_WAIT_FULL_PAUSE_MS : wait_ms) / 1000.0,
                0);
}

/* ---- taking ---- */

static void send_take(void *arg, struct resource *queue);

static void try_next_source(struct take_call *call)
{
    if (++call->current < call->count)
        send_take(call, call->sources[call->current].queue);
    else
        start_sleeping(call);
}

static void on_take_done(void *arg, const struct mcomp_completion *completion)
{
    struct take_call *call = arg;
    struct source *source = &call->sources[call->current];
    enum mcomp_status status = completion->status;
    bool was_interrupted = !call->is_taking;
    call->is_taking = false;
    ev_timer_stop(rpc_loop(call->rpc), &call->timer);
    call->has_answer |= status == MCOMP_NOT_FOUND;
    /* a take cannot be withdrawn from a frozen node, so later calls skip that node until it responds */
    bool is_unanswered = long_wait_is_outage(status) || status == MCOMP_CANCELLED;
    if (call->count > 1 && is_unanswered && outcome_of_error(completion->error) == MCOMP_MAYBE)
        job_watch_probe(rpc_queue(call->rpc), &source->part);
    if (status == MCOMP_OK)
        hand_out(call);
    else if (status == MCOMP_NOT_FOUND || (was_interrupted && outcome_of_error(completion->error) == MCOMP_NOT_DONE))
        try_next_source(call);
    else if (status == MCOMP_ABORTED && dict_has_moved(&source->queue->jobs->structure, &source->part))
        resource_refresh(call->rpc, source->queue, true, send_take, call);
    else
        rpc_fail_with(call->rpc, completion->error, outcome_of_error(completion->error));
}

/** Withdraws the take in flight. Its callback still reports whether it has obtained a job. */
static void interrupt_take(struct take_call *call)
{
    call->is_taking = false;
    ev_timer_stop(rpc_loop(call->rpc), &call->timer);
    queue_interrupt_call(rpc_queue(call->rpc), call);
}

static void check_for_outage(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    struct take_call *call = timer->data;
    if (jobs_node_is_unreachable(rpc_queue(call->rpc), &call->sources[call->current].part))
        interrupt_take(call);
}

static void send_take(void *arg, struct resource *queue)
{
    struct take_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct jobs_step step = {
        .kind = JOBS_TAKE, .lease_ms = (uint32_t)call->request->lease_ms, .results.job = &call->job};
    struct mcomp_error error;
    if (must_stop(call)) {
        respond_without_job(call);
        return;
    }
    struct source *source = &call->sources[call->current];
    bool may_skip = call->has_answer || call->current + 1 < call->count;
    source->queue = queue;
    if (queue)
        source->part = dict_first_part(&queue->jobs->structure);
    if (!queue || (may_skip && job_watch_is_probing(rpc_queue(rpc), &source->part))) {
        try_next_source(call);
        return;
    }
    if (jobs_execute_async(rpc_queue(rpc), &queue->jobs->structure.location, &step, rpc_time_left_ms(rpc), on_take_done,
                           call, &error) != MCOMP_OK) {
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
        return;
    }
    source->part = step.part;
    call->is_taking = true;
    /* a node that is down must not hold up the queues on other nodes */
    if (may_skip)
        start_timer(call, check_for_outage, OUTAGE_CHECK_S, OUTAGE_CHECK_S);
}

static void start_round(struct take_call *call)
{
    call->current = 0;
    call->has_answer = false;
    send_take(call, call->sources[0].queue);
}

static void on_interrupt(void *arg)
{
    struct take_call *call = arg;
    if (call->is_taking && must_stop(call)) {
        interrupt_take(call);
    } else if (call->is_sleeping) {
        stop_sleeping(call);
        respond_without_job(call);
    }
}

/* ---- opening ---- */

static void on_queue_opened(void *arg, struct resource *queue)
{
    struct take_call *call = arg;
    call->sources[call->current].queue = queue;
    open_source(call, call->current + 1);
}

/** Opens the missing queues from `index` on, and then starts a round. */
static void open_source(struct take_call *call, size_t index)
{
    while (index < call->count && call->sources[index].queue)
        index++;
    call->current = index;
    /* An unresponsive node must not hold up the other queues. If there are none, the call reports the outage. */
    bool has_others = index + 1 < call->count;
    for (size_t i = 0; i < index; i++)
        has_others |= call->sources[i].queue != NULL;
    resource_tolerate_outage(call->rpc, has_others && index < call->count);
    if (index < call->count)
        resource_open(call->rpc, RESOURCE_QUEUE,
                      index ? call->request->fallback_queues[index - 1] : call->request->queue, true, on_queue_opened,
                      call);
    else
        start_round(call);
}

static void free_call(void *arg)
{
    struct take_call *call = arg;
    mcomp_value_free(&call->job.value);
}

void handle_take_job(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__TakeJobRequest *request = (const Mcomp__Api__V1__TakeJobRequest *)message;
    size_t count = request->n_fallback_queues + 1;
    struct err err;
    if (request->n_fallback_queues > FALLBACK_QUEUES_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "fallback_queues has %zu names: use at most %u",
                 request->n_fallback_queues, FALLBACK_QUEUES_MAX);
        return;
    }
    if (job_check_lease_ms(request->lease_ms, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
        return;
    }
    for (size_t i = 0; i < request->n_fallback_queues; i++) { /* before the first queue is created */
        char name[RESOURCE_NAME_BYTES];
        if (resource_check_name(RESOURCE_QUEUE, request->fallback_queues[i], name, &err) != MCOMP_OK) {
            rpc_fail(rpc, err.code, "fallback_queues[%zu]: %s", i, err.text);
            return;
        }
    }
    if (!rpc_admit_long_poll(rpc, request->wait_ms))
        return;
    struct take_call *call = rpc_alloc(rpc, sizeof *call + count * sizeof *call->sources);
    if (!call || !rpc_defer(rpc, free_call, call)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    call->request = request;
    call->count = count;
    call->until_ns = long_wait_deadline_ns(rpc_start_long_poll(rpc, (uint32_t)request->wait_ms));
    rpc_on_interrupt(rpc, on_interrupt, call);
    resource_tolerate_no_space(rpc);
    open_source(call, 0);
}
