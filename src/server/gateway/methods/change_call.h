/* SPDX-License-Identifier: Apache-2.0 */
/** Runs a call that consists of one step or get on a dictionary or log. */
#ifndef SERVER_GATEWAY_METHODS_CHANGE_CALL_H
#define SERVER_GATEWAY_METHODS_CHANGE_CALL_H

#include "server/gateway/methods/changes.h"

struct change_call;

/** Finishes the call with its response. change.result is all zero if a condition has failed, or if the resource does
 *  not exist. */
typedef void change_responder(const struct change_call *call);

struct change_call {
    struct rpc *rpc;
    struct change change;
    bool omit_value; /* the response leaves out the entry's value */
    change_responder *respond;
    struct resource *resource;
    ev_timer retry; /* runs while the call waits for memory for its response */
    uint32_t pause_ms;
};

/** Allocates the state of a call. Returns NULL if there is no memory; the call has then failed. */
struct change_call *change_call_create(struct rpc *rpc, change_responder *respond);

/** Runs call->change, given the result of its validation. If `status` is not OK, fails the call with `err` instead. */
void change_call_run(struct change_call *call, enum mcomp_status status, const struct err *err);

#endif
