/* SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "server/gateway/call_counts.h"
#include "server/gateway/rpc_internal.h"

#define CALL_BYTES 1024u  /* a call with its first block, which is enough for short requests */
#define BLOCK_BYTES 4096u /* larger allocations get a block of their own */
#define ALIGNMENT _Alignof(max_align_t)
#define MESSAGE_BYTES 1024u
#define UNKNOWN_OUTCOME_TEXT "the call may have been applied: "
#define POLL_MARGIN_MS_MAX 1000u
#define DEADLINE_TOLERANCE_NS (10 * NS_PER_MS) /* libmcomp rounds its timeouts, and uses a coarse clock */

struct rpc_block {
    struct rpc_block *next;
    _Alignas(max_align_t) uint8_t bytes[];
};

struct rpc_cleanup {
    struct rpc_cleanup *next;
    void (*run)(void *arg);
    void *arg;
};

struct rpc_work {
    struct blocking_task task; /* first, so that its callbacks find the rest */
    struct rpc *rpc;
    ev_timer deadline;
    void (*work)(void *arg), (*done)(void *arg);
    void *arg;
};

_Static_assert(sizeof(struct rpc) < CALL_BYTES / 2, "the first block is of a useful size");

/* ---- context ---- */

struct mcomp *rpc_grid(const struct rpc *rpc)
{
    return rpc->client->grid;
}

struct mcomp_queue *rpc_queue(const struct rpc *rpc)
{
    return rpc->client->queue;
}

struct ev_loop *rpc_loop(const struct rpc *rpc)
{
    return rpc->dispatcher->loop;
}

const struct config *rpc_config(const struct rpc *rpc)
{
    return rpc->dispatcher->config;
}

uint32_t rpc_node(const struct rpc *rpc)
{
    return rpc->dispatcher->node;
}

bool rpc_is_shutting_down(const struct rpc *rpc)
{
    return rpc->dispatcher->is_shutting_down;
}

/* ---- deadlines ---- */

uint32_t rpc_time_left_ms(const struct rpc *rpc)
{
    if (rpc->deadline_ns == RPC_NO_DEADLINE)
        return MCOMP_NO_TIMEOUT;
    uint64_t now_ns = clock_mono_ns();
    uint64_t left_ms = rpc->deadline_ns > now_ns ? (rpc->deadline_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS : 1;
    return left_ms < MCOMP_NO_TIMEOUT ? (uint32_t)left_ms : MCOMP_NO_TIMEOUT - 1;
}

bool rpc_admit_long_poll(struct rpc *rpc, int32_t wait_ms)
{
    if (wait_ms == 0 || !rpc->root->stream || grpc_stream_has_headroom(rpc->root->stream))
        return true;
    rpc_fail(rpc, MCOMP_RESOURCE_EXHAUSTED,
             "the gateway has no memory for more calls with wait_ms: call again later, or raise server.max_buffers");
    return false;
}

uint32_t rpc_start_long_poll(struct rpc *rpc, uint32_t wait_ms)
{
    wait_ms = MIN(wait_ms, RPC_LONG_POLL_MS_MAX);
    if (rpc->deadline_ns == RPC_NO_DEADLINE)
        return wait_ms;
    if (!rpc->has_own_deadline) {
        rpc->deadline_ns += wait_ms * NS_PER_MS;
        return wait_ms;
    }
    uint32_t left_ms = rpc_time_left_ms(rpc);
    uint32_t available_ms = left_ms - (left_ms / 4 < POLL_MARGIN_MS_MAX ? (left_ms + 3) / 4 : POLL_MARGIN_MS_MAX);
    return MIN(wait_ms, available_ms);
}

void rpc_start_timer(const struct rpc *rpc, ev_timer *timer, uint64_t delay_ns)
{
    ev_timer_stop(rpc_loop(rpc), timer);
    ev_now_update(rpc_loop(rpc));
    ev_timer_set(timer, (double)delay_ns / 1e9, 0);
    ev_timer_start(rpc_loop(rpc), timer);
}

/* ---- memory ---- */

/** Counts memory against the user's share. A call without a stream is only winding down, and must not fail for lack of
 *  one. */
static bool charge(struct rpc *root, size_t bytes)
{
    if (bytes > root->credit_bytes && root->stream && !grpc_stream_charge(root->stream, bytes - root->credit_bytes))
        return false;
    root->credit_bytes -= MIN(bytes, root->credit_bytes);
    return true;
}

static uint8_t *add_block(struct rpc *rpc, size_t bytes)
{
    struct rpc_block *block = charge(rpc->root, bytes) ? malloc(sizeof *block + bytes) : NULL;
    if (!block)
        return NULL;
    block->next = rpc->blocks;
    rpc->blocks = block;
    rpc->charged_bytes += bytes;
    return block->bytes;
}

void *rpc_alloc_buffer(struct rpc *rpc, size_t bytes)
{
    if (bytes > SIZE_MAX / 2)
        return NULL;
    bytes = (bytes + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    if (bytes > rpc->free_bytes) {
        if (bytes > BLOCK_BYTES / 4)
            return add_block(rpc, bytes);
        uint8_t *block = add_block(rpc, BLOCK_BYTES);
        if (!block)
            return NULL;
        rpc->free_at = block;
        rpc->free_bytes = BLOCK_BYTES;
    }
    void *memory = rpc->free_at;
    rpc->free_at += bytes;
    rpc->free_bytes -= bytes;
    return memory;
}

void *rpc_alloc(struct rpc *rpc, size_t bytes)
{
    void *memory = rpc_alloc_buffer(rpc, bytes);
    return memory ? memset(memory, 0, bytes) : NULL;
}

bool rpc_charge(struct rpc *rpc, size_t bytes)
{
    return charge(rpc->root, bytes);
}

bool rpc_defer(struct rpc *rpc, void (*cleanup)(void *arg), void *arg)
{
    struct rpc_cleanup *entry = rpc_alloc_buffer(rpc, sizeof *entry);
    if (!entry)
        return false;
    *entry = (struct rpc_cleanup){rpc->cleanups, cleanup, arg};
    rpc->cleanups = entry;
    return true;
}

bool rpc_reserve_response(struct rpc *rpc, size_t bytes)
{
    return !rpc->stream || grpc_stream_reserve(rpc->stream, bytes);
}

/* ---- life cycle ---- */

static void on_deferred(struct ev_loop *loop UNUSED, ev_idle *watcher, int events UNUSED)
{
    struct rpc *rpc = watcher->data;
    if (!rpc->parent)
        rpc_report_sent(rpc);
    else if (rpc->is_cancelled)
        rpc_fail(rpc, MCOMP_CANCELLED, "the call was cancelled");
    else
        rpc->handler(rpc, rpc->request);
}

static struct rpc *allocate_call(struct dispatcher *dispatcher, struct rpc_list *list)
{
    struct rpc *rpc = malloc(CALL_BYTES);
    if (!rpc)
        return NULL;
    *rpc = (struct rpc){.dispatcher = dispatcher,
                        .root = rpc,
                        .references = 1,
                        .deadline_ns = RPC_NO_DEADLINE,
                        .free_at = rpc->first_block,
                        .free_bytes = CALL_BYTES - sizeof *rpc,
                        .charged_bytes = CALL_BYTES};
    ev_idle_init(&rpc->deferred, on_deferred);
    rpc->deferred.data = rpc;
    LIST_INSERT_HEAD(list, rpc, link);
    return rpc;
}

struct rpc *rpc_create(struct dispatcher *dispatcher, const struct method *method, struct grpc_stream *stream)
{
    struct rpc *rpc = grpc_stream_charge(stream, CALL_BYTES) ? allocate_call(dispatcher, &dispatcher->calls) : NULL;
    if (!rpc)
        return NULL;
    rpc->method = method;
    rpc->stream = stream;
    rpc->start_ns = clock_mono_ns();
    atomic_init(&rpc->is_interrupted, dispatcher->is_shutting_down);
    grpc_stream_set_state(stream, rpc);
    return rpc;
}

static void free_call(struct rpc *rpc)
{
    for (const struct rpc_cleanup *cleanup = rpc->cleanups; cleanup; cleanup = cleanup->next)
        cleanup->run(cleanup->arg);
    for (struct rpc_block *block = rpc->blocks, *next; block; block = next) {
        next = block->next;
        free(block);
    }
    free(rpc->encoded_request);
    LIST_REMOVE(rpc, link);
    rpc->root->credit_bytes += rpc->charged_bytes;
    if (rpc->client && !rpc->parent)
        user_client_release(rpc->client);
    free(rpc);
}

void rpc_retain(struct rpc *rpc)
{
    rpc->references++;
}

void rpc_release(struct rpc *rpc)
{
    while (rpc && --rpc->references == 0) {
        struct rpc *parent = rpc->parent;
        free_call(rpc);
        rpc = parent;
    }
}

/* ---- finishing ---- */

static void finish_stream(struct rpc *rpc, enum mcomp_status status, const char *message, bool not_applied)
{
    if (!rpc->stream)
        return;
    call_counts_add(rpc->method, rpc->is_cancelled ? MCOMP_CANCELLED : status);
    grpc_stream_finish(rpc->stream, status, message, not_applied);
    rpc->stream = NULL;
}

static void finish(struct rpc *rpc, const struct rpc_result *result)
{
    MC_ASSERT(!rpc->is_finished);
    rpc->is_finished = true;
    ev_clear_pending(rpc_loop(rpc), &rpc->deferred);
    if (rpc->parent)
        rpc->done(rpc->done_arg, result);
    else
        finish_stream(rpc, result->status, result->message, result->not_applied);
    rpc_release(rpc);
}

static bool is_read_only(const struct rpc *rpc)
{
    return rpc->method && (rpc->method->flags & (METHOD_READ_ONLY | METHOD_NO_CLIENT));
}

/** Proxies and client libraries repeat calls that fail with UNAVAILABLE, and others. So a write whose outcome is
 *  unknown never gets such a status. */
static void fail(struct rpc *rpc, enum mcomp_status status, const char *cause, bool not_applied)
{
    char message[MESSAGE_BYTES + 64];
    if ((not_applied && !rpc->is_partly_applied) || is_read_only(rpc)) {
        status = status == MCOMP_WRONG_NODE                             ? MCOMP_UNAVAILABLE
                 : status == MCOMP_OK || status > MCOMP_UNAUTHENTICATED ? MCOMP_INTERNAL
                                                                        : status;
        finish(rpc, &(struct rpc_result){.status = status, .message = cause, .not_applied = true});
        return;
    }
    bool is_late = clock_mono_ns() + DEADLINE_TOLERANCE_NS >= rpc->deadline_ns || status == MCOMP_DEADLINE_EXCEEDED;
    /* it is the error of a nested call */
    bool has_prefix = strncmp(cause, UNKNOWN_OUTCOME_TEXT, strlen(UNKNOWN_OUTCOME_TEXT)) == 0;
    snprintf(message, sizeof message, "%s%s", has_prefix ? "" : UNKNOWN_OUTCOME_TEXT, cause);
    finish(rpc, &(struct rpc_result){.status = is_late ? MCOMP_DEADLINE_EXCEEDED : MCOMP_UNKNOWN, .message = message});
}

void rpc_respond(struct rpc *rpc, const ProtobufCMessage *response)
{
    if (!rpc->stream || grpc_stream_send(rpc->stream, response))
        finish(rpc, &(struct rpc_result){.response = response});
    else if (protobuf_c_message_get_packed_size(response) > GRPC_MESSAGE_BYTES_MAX)
        fail(rpc, MCOMP_RESOURCE_EXHAUSTED,
             "the response exceeds gRPC's limit of 4 MiB: read such long values with a client library", false);
    else
        fail(rpc, MCOMP_RESOURCE_EXHAUSTED,
             "the gateway has no memory left for the response: request less at a time, or raise server.max_buffers",
             false);
}

void rpc_fail(struct rpc *rpc, enum mcomp_status status, const char *format, ...)
{
    char message[MESSAGE_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    fail(rpc, status, message, true);
}

void rpc_fail_no_memory(struct rpc *rpc)
{
    fail(rpc, MCOMP_RESOURCE_EXHAUSTED, RPC_NO_MEMORY_TEXT, true);
}

void rpc_fail_with(struct rpc *rpc, const struct mcomp_error *error, enum mcomp_outcome outcome)
{
    fail(rpc, error->status, error->text, outcome == MCOMP_NOT_DONE);
}

void rpc_mark_applied(struct rpc *rpc)
{
    rpc->is_partly_applied = true;
}

void rpc_mark_not_applied(struct rpc *rpc)
{
    rpc->is_partly_applied = false;
}

enum mcomp_outcome outcome_of_error(const struct mcomp_error *error)
{
    for (uint32_t i = 0; i < error->span_count; i++)
        if (error->spans[i].outcome != MCOMP_NOT_DONE)
            return MCOMP_MAYBE;
    return error->span_count > 0 ? MCOMP_NOT_DONE : MCOMP_MAYBE;
}

/* ---- interruption ---- */

void rpc_on_interrupt(struct rpc *rpc, void (*interrupt)(void *arg), void *arg)
{
    rpc->interrupt = interrupt;
    rpc->interrupt_arg = arg;
}

bool rpc_is_interrupted(const struct rpc *rpc)
{
    return atomic_load(&rpc->is_interrupted);
}

bool rpc_is_cancelled(const struct rpc *rpc)
{
    return rpc->is_cancelled;
}

void rpc_interrupt_all(struct rpc_list *calls, bool is_cancelled)
{
    struct rpc *rpc = LIST_FIRST(calls);
    if (rpc)
        rpc_retain(rpc);
    while (rpc) { /* each callback may finish any of the calls */
        rpc_interrupt(rpc, is_cancelled);
        struct rpc *next = LIST_NEXT(rpc, link);
        if (next)
            rpc_retain(next);
        rpc_release(rpc);
        rpc = next;
    }
}

void rpc_interrupt(struct rpc *rpc, bool is_cancelled)
{
    bool was_interrupted = atomic_exchange(&rpc->is_interrupted, true);
    rpc->is_cancelled |= is_cancelled;
    rpc_retain(rpc);
    rpc_interrupt_all(&rpc->children, is_cancelled);
    if (!rpc->is_finished && is_cancelled && rpc->sent)
        ev_feed_event(rpc_loop(rpc), &rpc->deferred, EV_CUSTOM);
    if (!rpc->is_finished && !was_interrupted && rpc->interrupt)
        rpc->interrupt(rpc->interrupt_arg);
    if (!rpc->is_finished && is_cancelled && rpc->abandon)
        rpc->abandon(rpc->abandon_arg);
    rpc_release(rpc);
}

void rpc_abort(struct rpc *rpc, enum mcomp_status status, const char *message, bool not_applied)
{
    not_applied = (not_applied && !rpc->is_partly_applied) || is_read_only(rpc);
    finish_stream(rpc, not_applied ? status : MCOMP_UNKNOWN, message, not_applied);
}

/* ---- blocking work ---- */

static void stop_awaiting_thread(struct rpc_work *work)
{
    ev_timer_stop(rpc_loop(work->rpc), &work->deadline);
    work->rpc->abandon = NULL;
}

/** Fails the call, unless its work has started. */
static void withdraw_work(struct rpc_work *work, enum mcomp_status status)
{
    stop_awaiting_thread(work);
    if (!work->task.is_waiting)
        return;
    blocking_withdraw(&work->rpc->dispatcher->pool, &work->task);
    rpc_fail(work->rpc, status,
             "the gateway's threads are all busy with earlier calls: check that all nodes are up, and try again");
}

static void on_work_abandoned(void *arg)
{
    withdraw_work(arg, MCOMP_CANCELLED);
}

static void on_work_deadline(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    withdraw_work(watcher->data, MCOMP_DEADLINE_EXCEEDED);
}

static void run_work(struct blocking_task *task)
{
    const struct rpc_work *work = (struct rpc_work *)task;
    work->work(work->arg);
}

static void on_work_done(struct blocking_task *task)
{
    struct rpc_work *work = (struct rpc_work *)task;
    stop_awaiting_thread(work);
    work->done(work->arg);
}

static void submit_work(struct rpc *rpc, struct blocking_group *group, enum blocking_speed speed, struct rpc_work spec)
{
    struct err err;
    if (rpc->is_cancelled) {
        rpc_fail(rpc, MCOMP_CANCELLED, "the call was cancelled");
        return;
    }
    struct rpc_work *work = rpc->work = rpc->work ? rpc->work : rpc_alloc_buffer(rpc, sizeof *work);
    if (!work) {
        rpc_fail_no_memory(rpc);
        return;
    }
    *work = spec;
    work->rpc = rpc;
    work->task = (struct blocking_task){.work = run_work, .done = on_work_done, .speed = speed};
    ev_init(&work->deadline, on_work_deadline);
    work->deadline.data = work;
    if (blocking_submit(&rpc->dispatcher->pool, group, &work->task, &err) != MCOMP_OK) {
        rpc_fail(rpc, MCOMP_RESOURCE_EXHAUSTED, "%s", err.text);
        return;
    }
    rpc->abandon = on_work_abandoned;
    rpc->abandon_arg = work;
    if (work->task.is_waiting && rpc->deadline_ns != RPC_NO_DEADLINE)
        rpc_start_timer(rpc, &work->deadline, rpc_time_left_ms(rpc) * NS_PER_MS);
}

void rpc_run_blocking(struct rpc *rpc, void (*work)(void *arg), void (*done)(void *arg), void *arg)
{
    submit_work(rpc, &rpc->client->tasks, BLOCKING_SLOW, (struct rpc_work){.work = work, .done = done, .arg = arg});
}

void rpc_run_fetch(struct rpc *rpc, void (*work)(void *arg), void (*done)(void *arg), void *arg)
{
    submit_work(rpc, &rpc->dispatcher->fetches, BLOCKING_QUICK,
                (struct rpc_work){.work = work, .done = done, .arg = arg});
}

/* ---- streams ---- */

bool rpc_send(struct rpc *rpc, const ProtobufCMessage *response, void (*sent)(void *arg), void *arg)
{
    MC_ASSERT(!rpc->parent && !rpc->sent);
    if (rpc->stream && !grpc_stream_send(rpc->stream, response))
        return false;
    rpc->sent = sent;
    rpc->sent_arg = arg;
    if (rpc->is_cancelled)
        ev_feed_event(rpc_loop(rpc), &rpc->deferred, EV_CUSTOM);
    return true;
}

void rpc_report_sent(struct rpc *rpc)
{
    void (*sent)(void *arg) = rpc->sent;
    rpc->sent = NULL;
    if (sent)
        sent(rpc->sent_arg);
}

void rpc_end_stream(struct rpc *rpc)
{
    finish(rpc, &(struct rpc_result){0});
}

void rpc_on_receive(struct rpc *rpc, void (*receive)(void *arg, const ProtobufCMessage *request), void *arg)
{
    rpc->receive = receive;
    rpc->receive_arg = arg;
}

/* ---- nested calls ---- */

bool rpc_start_nested(struct rpc *parent, rpc_handler *handler, const ProtobufCMessage *request,
                      void (*done)(void *arg, const struct rpc_result *result), void *arg)
{
    struct rpc *rpc = charge(parent->root, CALL_BYTES) ? allocate_call(parent->dispatcher, &parent->children) : NULL;
    if (!rpc)
        return false;
    rpc_retain(parent);
    rpc->parent = parent;
    rpc->root = parent->root;
    rpc->client = parent->client;
    rpc->start_ns = parent->start_ns;
    rpc->deadline_ns = parent->deadline_ns;
    rpc->has_own_deadline = true;
    rpc->is_cancelled = parent->is_cancelled;
    atomic_init(&rpc->is_interrupted, rpc_is_interrupted(parent));
    rpc->handler = handler;
    rpc->request = request;
    rpc->done = done;
    rpc->done_arg = arg;
    ev_feed_event(rpc_loop(rpc), &rpc->deferred, EV_CUSTOM);
    return true;
}
