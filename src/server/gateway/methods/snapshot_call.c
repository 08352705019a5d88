/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/snapshot_call.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/time_units.h"
#include "client/impersonation.h"

static struct snapshot_call *calls; /* list of calls in progress; used only by the gateway's thread */

static bool has_reached_limit(const struct rpc *rpc, const struct snapshot_method *method)
{
    unsigned count = 0;
    if (method->calls_per_user == 0)
        return false;
    for (const struct snapshot_call *call = calls; call; call = call->next)
        count += call->method == method && rpc_grid(call->rpc) == rpc_grid(rpc);
    return count >= method->calls_per_user;
}

static bool has_snapshot_processes(const struct config *config)
{
    for (uint32_t i = 0; i < config_node_count(config); i++)
        if (config->node[i].snapshot_address.host[0])
            return true;
    return false;
}

static void act_as_caller(struct exchange_proxy *proxy, const struct mcomp *grid)
{
    proxy->tls = grid->security;
    mcomp__snapshot__v1__impersonate__init(&proxy->user);
    proxy->user.identity = (char *)grid->impersonation->identity;
    proxy->user.serial = (char *)grid->impersonation->serial;
    proxy->user.expiry_s = grid->impersonation->expiry_s;
}

static void stop_call(void *arg)
{
    struct snapshot_call *call = arg;
    if (call->is_stopped)
        return;
    call->is_stopped = true;
    (void)eventfd_write(call->proxy.cancel_fd, 1);
    if (call->method->stop)
        call->method->stop(call);
}

static void on_deadline(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    stop_call(timer->data);
}

static void free_call(void *arg)
{
    struct snapshot_call *call = arg, **link = &calls;
    while (*link != call)
        link = &(*link)->next;
    *link = call->next;
    if (call->method->cleanup)
        call->method->cleanup(call);
    ev_timer_stop(rpc_loop(call->rpc), &call->deadline);
    if (call->proxy.cancel_fd >= 0)
        close(call->proxy.cancel_fd);
}

/** A caller that has cancelled sees no message, so this one is for a shutdown. */
static void fail_interrupted(struct rpc *rpc)
{
    rpc_fail(rpc, MCOMP_UNAVAILABLE, "node %" PRIu32 " is shutting down: call another node", rpc_node(rpc));
}

/** Returns false, having failed the call, if it cannot start. */
static bool admit(struct rpc *rpc, const struct snapshot_method *method)
{
    if (!has_snapshot_processes(rpc_config(rpc)))
        rpc_fail(
            rpc, MCOMP_FAILED_PRECONDITION,
            "this grid has no snapshot processes: give each node a snapshot_address in mcomp.cfg, and start mcomp-snapd");
    else if (rpc_is_interrupted(rpc))
        fail_interrupted(rpc);
    else if (has_reached_limit(rpc, method))
        rpc_fail(rpc, MCOMP_RESOURCE_EXHAUSTED,
                 "this user already has %u calls of %s in progress at node %" PRIu32
                 ": wait for one, or call another node",
                 method->calls_per_user, method->name, rpc_node(rpc));
    else
        return true;
    return false;
}

void *snapshot_call_create(struct rpc *rpc, const struct snapshot_method *method, size_t state_bytes)
{
    if (!admit(rpc, method))
        return NULL;
    struct snapshot_call *call = rpc_alloc(rpc, state_bytes);
    if (!call || !rpc_defer(rpc, free_call, call)) {
        rpc_fail_no_memory(rpc);
        return NULL;
    }
    call->rpc = rpc;
    call->method = method;
    call->next = calls;
    calls = call;
    exchange_copy_nodes(&call->config, rpc_config(rpc));
    act_as_caller(&call->proxy, rpc_grid(rpc));
    call->proxy.cancel_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (call->proxy.cancel_fd < 0) {
        struct err err;
        err_sys(&err, errno, "node %" PRIu32 " cannot create a descriptor", rpc_node(rpc));
        rpc_fail(rpc, MCOMP_RESOURCE_EXHAUSTED, "%s", err.text);
        return NULL;
    }
    rpc_on_interrupt(rpc, stop_call, call);
    uint32_t left_ms = rpc_time_left_ms(rpc);
    if (left_ms != MCOMP_NO_TIMEOUT) {
        ev_timer_init(&call->deadline, on_deadline, left_ms / 1e3, 0);
        call->deadline.data = call;
        ev_timer_start(rpc_loop(rpc), &call->deadline);
    }
    return call;
}

void snapshot_call_fail(struct snapshot_call *call, const struct err *err)
{
    struct rpc *rpc = call->rpc;
    if (!call->is_stopped) /* a timeout of ours is not the caller's deadline */
        rpc_fail(rpc, err->code == MCOMP_DEADLINE_EXCEEDED ? MCOMP_UNAVAILABLE : err->code, "%s", err->text);
    else if (rpc_is_interrupted(rpc))
        fail_interrupted(rpc);
    else
        rpc_fail(rpc, MCOMP_DEADLINE_EXCEEDED, "%s did not finish before its deadline: set a later one, or none",
                 call->method->name);
}

void snapshot_call_prefer_refusal(const struct snapshot_call *call, const struct node_query *nodes, struct err *err)
{
    for (uint32_t i = call->config.nodes; i-- > 0;)
        if (nodes[i].err.code == MCOMP_PERMISSION_DENIED)
            *err = nodes[i].err;
}

bool snapshot_copy_name(char name[SNAPSHOT_NAME_BYTES], ProtobufCBinaryData field)
{
    name[0] = 0;
    if (field.len == 0)
        return true;
    if (field.len >= SNAPSHOT_NAME_BYTES || memchr(field.data, 0, field.len))
        return false;
    memcpy(name, field.data, field.len);
    name[field.len] = 0;
    return true;
}

Mcomp__Api__V1__Snapshot snapshot_to_message(const char *name, const Mcomp__Snapshot__V1__Header *header,
                                             uint64_t bytes)
{
    Mcomp__Api__V1__Snapshot message = MCOMP__API__V1__SNAPSHOT__INIT;
    message.name = (ProtobufCBinaryData){strlen(name), (uint8_t *)name};
    message.time_ms = header ? (int64_t)(header->cut_utc_ns / NS_PER_MS) : 0;
    message.size_bytes = (int64_t)bytes;
    return message;
}
