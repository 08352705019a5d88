/* SPDX-License-Identifier: Apache-2.0 */
/** One gRPC call, as the code of a method sees it.
 *
 *  The gateway decodes and validates the request, and calls the method's handler. The handler, or a callback that it
 *  has arranged, finishes the call exactly once, with rpc_respond() or one of the rpc_fail functions. The call and its
 *  memory stay valid until then, even if the caller has gone, and must not be used afterwards. Unless noted otherwise,
 *  these functions are for the gateway's thread only, which must never block. */
#ifndef SERVER_GATEWAY_RPC_H
#define SERVER_GATEWAY_RPC_H

#include <ev.h>
#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

#define RPC_LONG_POLL_MS_MAX 30000u

struct config;
struct identity;
struct rpc;

/** Starts a call. The request has no unknown fields, its strings are UTF-8, and only its sint64 fields may be negative.
 *  It lives as long as the call. */
typedef void rpc_handler(struct rpc *rpc, const ProtobufCMessage *request);

/* ---- context ---- */

/** Returns the caller's libmcomp handle, which has the caller's rights. Worker threads may use it, too. */
struct mcomp *rpc_grid(const struct rpc *rpc);

/** Returns the call queue of that handle. The gateway flushes and runs it. */
struct mcomp_queue *rpc_queue(const struct rpc *rpc);

struct ev_loop *rpc_loop(const struct rpc *rpc);

/** Return the configuration of this process, and the number of its node. */
const struct config *rpc_config(const struct rpc *rpc);
uint32_t rpc_node(const struct rpc *rpc);

/** Returns true once the gateway has begun to shut down. */
bool rpc_is_shutting_down(const struct rpc *rpc);

/** Returns the time until the deadline, at least 1, or MCOMP_NO_TIMEOUT. Pass it to libmcomp. Worker threads may call
 *  this. */
uint32_t rpc_time_left_ms(const struct rpc *rpc);

/** Returns true if the call may wait for `wait_ms`, and otherwise fails it. Waiting calls must leave memory for the
 *  calls that they wait for, and for renewals. Call it before rpc_start_long_poll(). */
MUST_CHECK bool rpc_admit_long_poll(struct rpc *rpc, int32_t wait_ms);

/** Makes the call a long poll, and returns how long it may wait: at most `wait_ms` and RPC_LONG_POLL_MS_MAX, and not
 *  until the deadline. If the caller has set no deadline, the default one is extended by that time. Call it once,
 *  before rpc_time_left_ms(). */
uint32_t rpc_start_long_poll(struct rpc *rpc, uint32_t wait_ms);

/* ---- memory ---- */

/** Returns zeroed memory that is freed with the call, and counts against the user's share. Returns NULL if there is
 *  none: call rpc_fail_no_memory(). */
MUST_CHECK void *rpc_alloc(struct rpc *rpc, size_t bytes);

/** Like rpc_alloc(), for a buffer that need not be zeroed. */
MUST_CHECK void *rpc_alloc_buffer(struct rpc *rpc, size_t bytes);

/** Counts memory that the call allocates by other means against the user's share, until the call ends. Returns false if
 *  the share is used up. */
MUST_CHECK bool rpc_charge(struct rpc *rpc, size_t bytes);

/** Registers a function that runs when the call is freed, after its response has been encoded. Returns false if there
 *  is no memory. */
MUST_CHECK bool rpc_defer(struct rpc *rpc, void (*cleanup)(void *arg), void *arg);

/** Reserves memory for a response of this size, so that a change does not fail after it has been applied. Responses of
 *  up to 1 KiB need no reservation. */
MUST_CHECK bool rpc_reserve_response(struct rpc *rpc, size_t bytes);

/* ---- finishing ---- */

/** Encodes the response, and finishes the call with OK. */
void rpc_respond(struct rpc *rpc, const ProtobufCMessage *response);

/** Fails a call that has changed nothing and never will. The caller gets `mcomp-outcome: not-applied`. The message may
 *  contain any bytes. */
void rpc_fail(struct rpc *rpc, enum mcomp_status status, const char *format, ...) PRINTF_LIKE(3, 4);
void rpc_fail_no_memory(struct rpc *rpc);

/** Fails a call with an error of libmcomp. Unless `outcome` is MCOMP_NOT_DONE, the status becomes UNKNOWN, or
 *  DEADLINE_EXCEEDED at the deadline. */
void rpc_fail_with(struct rpc *rpc, const struct mcomp_error *error, enum mcomp_outcome outcome);

/** Records that a part of the call has been applied. Any later failure, even by rpc_fail(), then has an unknown
 *  outcome. */
void rpc_mark_applied(struct rpc *rpc);

/** Reverts rpc_mark_applied(), for a change that has turned out to be refused. */
void rpc_mark_not_applied(struct rpc *rpc);

/** Returns MCOMP_NOT_DONE if the error has spans and all of them say so, and MCOMP_MAYBE otherwise. */
enum mcomp_outcome outcome_of_error(const struct mcomp_error *error);

/* ---- interruption ---- */

/** Sets the function that is called, at most once, if the call should finish early: the caller has gone, or the gateway
 *  shuts down. A long poll then stops waiting, and returns an empty result. Calls without such a function run to their
 *  end. Check rpc_is_interrupted() before starting to wait. */
void rpc_on_interrupt(struct rpc *rpc, void (*interrupt)(void *arg), void *arg);

/** Returns true if the call should finish early. Worker threads may call this. */
bool rpc_is_interrupted(const struct rpc *rpc);

/** Returns true if no response can reach the caller any more. A job or lock that the call has won must then be given
 *  back. */
bool rpc_is_cancelled(const struct rpc *rpc);

/* ---- blocking work ---- */

/** Runs work(arg) on a worker thread, and then done(arg) on the gateway's thread. `work` may use the call's request and
 *  memory, but may not allocate from the call or finish it. If the deadline passes or the caller goes before a thread
 *  is free, neither runs, and the call is failed as by rpc_fail(). */
void rpc_run_blocking(struct rpc *rpc, void (*work)(void *arg), void (*done)(void *arg), void *arg);

/** Like rpc_run_blocking(), for a step of a snapshot fetch. All fetches share four threads, which do not count against
 *  their users'. */
void rpc_run_fetch(struct rpc *rpc, void (*work)(void *arg), void (*done)(void *arg), void *arg);

/* ---- streams of responses ---- */

/** Sends one response of a streaming method, and calls sent(arg) from the loop once the connection has taken it, or the
 *  call is cancelled. Only one may be in flight, unless `sent` is NULL. If the call finishes first, there is no
 *  callback. Returns false, without one, if there is no memory. */
MUST_CHECK bool rpc_send(struct rpc *rpc, const ProtobufCMessage *response, void (*sent)(void *arg), void *arg);

/** Finishes a streaming call with OK. */
void rpc_end_stream(struct rpc *rpc);

/* ---- streams of requests ---- */

/** Sets the function that gets each request after the first, and NULL after the last. A request is valid only during
 *  that callback. An invalid one fails the stream, and cancels the call. */
void rpc_on_receive(struct rpc *rpc, void (*receive)(void *arg, const ProtobufCMessage *request), void *arg);

/* ---- nested calls ---- */

/** The result of a nested call. Valid only during the callback. */
struct rpc_result {
    const ProtobufCMessage *response; /* NULL if the call failed */
    enum mcomp_status status;
    const char *message;
    bool not_applied;
};

/** Runs a handler as a call of its own, with the parent's user, deadline and interruption. `done` is called exactly
 *  once, never before this returns. The parent must not finish before that. Returns false, without a callback, if there
 *  is no memory. */
MUST_CHECK bool rpc_start_nested(struct rpc *parent, rpc_handler *handler, const ProtobufCMessage *request,
                                 void (*done)(void *arg, const struct rpc_result *result), void *arg);

#endif
