/* SPDX-License-Identifier: Apache-2.0 */
/** What dispatch.c, rpc.c and resources.c share. Methods use only rpc.h. */
#ifndef SERVER_GATEWAY_RPC_INTERNAL_H
#define SERVER_GATEWAY_RPC_INTERNAL_H

#include <stdatomic.h>

#include "server/gateway/http2/transport.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/user_clients.h"

#define RPC_NO_DEADLINE UINT64_MAX
#define RPC_NO_MEMORY_TEXT \
    "the gateway has no memory left for this user: make fewer or smaller calls at a time, or raise server.max_buffers"

LIST_HEAD(rpc_list, rpc);

struct dispatcher {
    struct ev_loop *loop;
    const struct config *config;
    uint32_t node;
    bool is_shutting_down;
    struct grpc_service service;
    struct rpc_list calls; /* without nested ones */
    struct user_clients clients;
    struct blocking_pool pool;
    struct blocking_group fetches;
    ev_idle wake;
};

struct rpc {
    struct dispatcher *dispatcher;
    const struct method *method; /* NULL in a nested call */
    struct grpc_stream *stream;  /* NULL in a nested call, and once the stream is finished */
    struct user_client *client;  /* NULL with METHOD_NO_CLIENT */
    struct rpc *root, *parent;   /* `root` is the call with the stream */
    struct rpc_list children;
    LIST_ENTRY(rpc) link; /* among the parent's children, or the dispatcher's calls */
    unsigned references;  /* one until it is finished, one for each child, and temporary ones */
    uint64_t start_ns, deadline_ns;
    bool has_own_deadline; /* the caller has set it */
    bool is_finished, is_cancelled, is_partly_applied;
    bool is_awaiting_lookup; /* its failure would mean that nothing was applied */
    bool tolerates_no_space; /* see resource_tolerate_no_space() */
    bool tolerates_outage;   /* see resource_tolerate_outage() */
    atomic_bool is_interrupted;

    /* Memory. */
    uint8_t *encoded_request; /* owned; the bytes fields of the request point into it */
    uint8_t *free_at;         /* in `first_block`, or in one of `blocks` */
    size_t free_bytes, charged_bytes;
    size_t credit_bytes; /* in a root call: bytes charged to the stream that nested calls have since freed */
    struct rpc_block *blocks;
    struct rpc_cleanup *cleanups;
    struct resource_hold *holds; /* see resources.c */

    /* What the call waits for. Each function may be NULL. */
    void (*interrupt)(void *arg);
    void (*abandon)(void *arg); /* called if the caller goes; fails the call */
    void (*sent)(void *arg);
    void (*receive)(void *arg, const ProtobufCMessage *request);
    void *interrupt_arg, *abandon_arg, *sent_arg, *receive_arg;
    struct rpc_work *work; /* reused by each rpc_run_blocking() */
    ev_idle deferred;      /* never started, only fed: starts a nested call, or reports a send */

    /* Nested calls. */
    rpc_handler *handler;
    const ProtobufCMessage *request;
    void (*done)(void *arg, const struct rpc_result *result);
    void *done_arg;

    _Alignas(max_align_t) uint8_t first_block[];
};

/** Allocates a call without a client or deadline, and charges it to the stream. Returns NULL if there is no memory. */
MUST_CHECK struct rpc *rpc_create(struct dispatcher *dispatcher, const struct method *method,
                                  struct grpc_stream *stream);

/** Keep a call allocated across a callback that may finish it. */
void rpc_retain(struct rpc *rpc);
void rpc_release(struct rpc *rpc);

/** Tells a call and its nested calls to finish early. With `is_cancelled`, no response can reach the caller any
 *  more. */
void rpc_interrupt(struct rpc *rpc, bool is_cancelled);
void rpc_interrupt_all(struct rpc_list *calls, bool is_cancelled);

/** Finishes the stream of a running call with an error, and never calls back. Cancel the call afterwards; its handler
 *  still has to finish it. */
void rpc_abort(struct rpc *rpc, enum mcomp_status status, const char *message, bool not_applied);

/** Calls the function that was passed to rpc_send(), if a send is in flight. */
void rpc_report_sent(struct rpc *rpc);

/** Starts a timer that fires after `delay_ns`, counted from now rather than from the start of the loop's iteration. */
void rpc_start_timer(const struct rpc *rpc, ev_timer *timer, uint64_t delay_ns);

/** Frees a client's cache, none of whose resources is in use. Accepts NULL. Defined in resources.c. */
void resource_cache_free(struct resource_cache *cache);

#endif
