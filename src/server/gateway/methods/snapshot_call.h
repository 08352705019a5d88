/* SPDX-License-Identifier: Apache-2.0 */
/** What the methods on snapshots share: their access to the snapshot processes, as the caller, and their
 *  interruption. */
#ifndef SERVER_GATEWAY_METHODS_SNAPSHOT_CALL_H
#define SERVER_GATEWAY_METHODS_SNAPSHOT_CALL_H

#include "api.pb-c.h"
#include "server/gateway/rpc.h"
#include "snapclient/ask_all_nodes.h"
#include "storage/snapshot/labels.h"

/* a snapshot process that does not respond for this long counts as unavailable */
#define SNAPSHOT_CALL_TIMEOUT_NS UINT64_C(10000000000)

/** Describes a method. */
struct snapshot_method {
    const char *name;
    /* limit for calls in progress, which hold connections that the snapshot processes have few of; 0 for none */
    unsigned calls_per_user;
    /* called once if the call must finish early, after its waits have been cancelled; may be NULL */
    void (*stop)(void *state);
    void (*cleanup)(void *state); /* may be NULL */
};

/** The first member of a method's state. */
struct snapshot_call {
    struct rpc *rpc;
    const struct snapshot_method *method;
    struct config config; /* only the grid's name and nodes, as they were at the start of the call; it owns nothing */
    struct exchange_proxy proxy;
    bool is_stopped; /* the caller has gone, the deadline has passed, or the gateway shuts down */
    ev_timer deadline;
    struct snapshot_call *next; /* in the list of all calls in progress */
};

/** Returns the zeroed state of a call, which starts with a struct snapshot_call and is freed with the call. On an
 *  error, fails the call and returns NULL. */
MUST_CHECK void *snapshot_call_create(struct rpc *rpc, const struct snapshot_method *method, size_t state_bytes);

/** Fails the call, as rpc_fail() does. If it was stopped, that takes precedence over `err`. */
void snapshot_call_fail(struct snapshot_call *call, const struct err *err);

/** Replaces *err if any node has refused the caller, so that a missing right is not reported as a
 *  missing snapshot. Any thread. */
void snapshot_call_prefer_refusal(const struct snapshot_call *call, const struct node_query *nodes, struct err *err);

/** Copies a name or label from a request. Returns false if it is too long, or contains a NUL. */
bool snapshot_copy_name(char name[SNAPSHOT_NAME_BYTES], ProtobufCBinaryData field);

/** Returns the API's description of a file. It borrows `name`. `header` may be NULL. Any thread. */
Mcomp__Api__V1__Snapshot snapshot_to_message(const char *name, const Mcomp__Snapshot__V1__Header *header,
                                             uint64_t bytes);

#endif
