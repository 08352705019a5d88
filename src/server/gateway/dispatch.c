/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/dispatch.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "net/wire/arena.h"
#include "server/gateway/call_counts.h"
#include "server/gateway/decode.h"
#include "server/gateway/rpc_internal.h"

#define DEFAULT_TIMEOUT_MS 10000u
#define REPLY_MARGIN_MS_MAX 100u

/* Calls that wait for a timer or a worker thread at shutdown never finish. This keeps their memory reachable for leak
 * checkers. */
static struct dispatcher *destroyed_dispatcher __attribute__((used, unused));

/* ---- starting a call ---- */

static void refuse(struct grpc_stream *stream, const struct method *method, enum mcomp_status status,
                   const char *message)
{
    call_counts_add(method, status);
    grpc_stream_finish(stream, status, message, true);
}

static void refuse_unknown_method(struct grpc_stream *stream, const char *path)
{
    char quoted[TEXT_QUOTE_BYTES], message[ERR_TEXT_BYTES];
    snprintf(message, sizeof message,
             "this server does not know the method %s: check its name, or upgrade the servers first",
             text_quote(path, quoted));
    refuse(stream, NULL, MCOMP_UNIMPLEMENTED, message);
}

/** The deadline is a little before the caller's, so that the caller learns the cause and the outcome before it gives
 *  up. */
static void set_deadline(struct rpc *rpc, uint32_t timeout_ms)
{
    uint32_t margin_ms = MIN(timeout_ms / 16, REPLY_MARGIN_MS_MAX);
    rpc->has_own_deadline = timeout_ms != 0;
    if (rpc->has_own_deadline)
        rpc->deadline_ns = rpc->start_ns + (timeout_ms - margin_ms) * NS_PER_MS;
    else if (!(rpc->method->flags & METHOD_NO_DEFAULT_DEADLINE))
        rpc->deadline_ns = rpc->start_ns + DEFAULT_TIMEOUT_MS * NS_PER_MS;
}

/** Returns false if it has failed the call. */
static bool attach_caller(struct rpc *rpc, const struct identity *caller)
{
    if (rpc->method->flags & METHOD_NO_CLIENT)
        return true;
    struct mcomp_error error;
    rpc->client = user_clients_acquire(&rpc->dispatcher->clients, caller, &error);
    if (!rpc->client) {
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
        return false;
    }
    return true;
}

static void *allocate_in_call(void *arg, size_t bytes)
{
    return rpc_alloc_buffer(arg, bytes);
}

static void run_handler(struct rpc *rpc, const struct grpc_request *request)
{
    const ProtobufCAllocator allocator = {.alloc = allocate_in_call, .allocator_data = rpc};
    ProtobufCMessage *message;
    struct err err;
    rpc->encoded_request = grpc_stream_take_message(rpc->stream);
    if (decode_request(&message, rpc->method->request, rpc->encoded_request, request->bytes, &allocator, &err) !=
        MCOMP_OK)
        rpc_fail(rpc, err.code, "%s", err.text);
    else if (attach_caller(rpc, request->caller))
        rpc->method->handler(rpc, message);
}

static void start_call(void *arg, struct grpc_stream *stream, const struct grpc_request *request)
{
    const struct method *method = method_find(request->path);
    if (!method) {
        refuse_unknown_method(stream, request->path);
        return;
    }
    if (request->caller->role == IDENTITY_NODE && !(method->flags & METHOD_FOR_NODES)) {
        refuse(stream, method, MCOMP_PERMISSION_DENIED,
               "a node's certificate may call only the health service: use a user's or an administrator's");
        return;
    }
    struct rpc *rpc = rpc_create(arg, method, stream);
    if (!rpc) {
        refuse(stream, method, MCOMP_RESOURCE_EXHAUSTED, RPC_NO_MEMORY_TEXT);
        return;
    }
    set_deadline(rpc, request->timeout_ms);
    run_handler(rpc, request);
}

/* ---- events of a stream ---- */

static bool takes_stream(void *arg UNUSED, const char *path)
{
    const struct method *method = method_find(path);
    return method && (method->flags & METHOD_REQUEST_STREAM);
}

static void on_message(void *state, const uint8_t *data, size_t bytes)
{
    struct rpc *rpc = state;
    ProtobufCMessage *message = NULL;
    struct arena arena;
    struct err err;
    if (!rpc->receive)
        return;
    arena_init(&arena);
    if (data && decode_request(&message, rpc->method->request, data, bytes, &arena.allocator, &err) != MCOMP_OK) {
        rpc_abort(rpc, err.code, err.text, false);
        rpc_interrupt(rpc, true);
    } else {
        rpc->receive(rpc->receive_arg, message);
    }
    arena_close(&arena);
}

static void on_wake(struct ev_loop *loop, ev_idle *watcher, int events UNUSED)
{
    ev_idle_stop(loop, watcher);
}

/** The transport may call back while it flushes, after the clients' queues were flushed. Another iteration of the loop
 *  sends what that has submitted. */
static void wake(struct dispatcher *dispatcher)
{
    ev_idle_start(dispatcher->loop, &dispatcher->wake);
}

static void on_drained(void *state)
{
    struct rpc *rpc = state;
    wake(rpc->dispatcher);
    rpc_report_sent(rpc);
}

static void on_cancelled(void *state)
{
    struct rpc *rpc = state;
    wake(rpc->dispatcher);
    rpc_interrupt(rpc, true);
}

/* ---- life cycle ---- */

struct dispatcher *dispatcher_create(struct ev_loop *loop, const struct config *config, uint32_t node, struct err *err)
{
    struct dispatcher *dispatcher = malloc(sizeof *dispatcher);
    if (!dispatcher) {
        err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return NULL;
    }
    *dispatcher = (struct dispatcher){.loop = loop, .config = config, .node = node};
    dispatcher->service = (struct grpc_service){.arg = dispatcher,
                                                .takes_stream = takes_stream,
                                                .start = start_call,
                                                .receive = on_message,
                                                .drained = on_drained,
                                                .cancelled = on_cancelled};
    user_clients_init(&dispatcher->clients, loop, config, resource_cache_free);
    blocking_pool_init(&dispatcher->pool, loop);
    blocking_group_init(&dispatcher->fetches);
    ev_idle_init(&dispatcher->wake, on_wake);
    return dispatcher;
}

const struct grpc_service *dispatcher_service(struct dispatcher *dispatcher)
{
    return &dispatcher->service;
}

void dispatcher_reload(struct dispatcher *dispatcher)
{
    user_clients_retire(&dispatcher->clients);
}

void dispatcher_begin_shutdown(struct dispatcher *dispatcher)
{
    dispatcher->is_shutting_down = true;
    rpc_interrupt_all(&dispatcher->calls, false);
}

void dispatcher_fail_calls(struct dispatcher *dispatcher)
{
    struct rpc *rpc;
    dispatcher->is_shutting_down = true;
    LIST_FOREACH (rpc, &dispatcher->calls, link)
        rpc_abort(rpc, MCOMP_UNAVAILABLE, "the server shut down before the call was complete", rpc->is_awaiting_lookup);
    rpc_interrupt_all(&dispatcher->calls, true);
}

bool dispatcher_destroy(struct dispatcher *dispatcher)
{
    bool is_idle = blocking_pool_stop(&dispatcher->pool);
    user_clients_close(&dispatcher->clients);
    ev_idle_stop(dispatcher->loop, &dispatcher->wake);
    destroyed_dispatcher = dispatcher;
    return is_idle;
}
