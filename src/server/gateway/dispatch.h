/* SPDX-License-Identifier: Apache-2.0 */
/** The service behind the transport: it decodes each request, finds the caller's client and runs the method's handler.
 *  For the gateway's thread only. */
#ifndef SERVER_GATEWAY_DISPATCH_H
#define SERVER_GATEWAY_DISPATCH_H

#include <ev.h>

#include "config/config.h"
#include "server/gateway/http2/transport.h"

struct dispatcher;

/** Returns NULL on error. `config` is borrowed. */
MUST_CHECK struct dispatcher *dispatcher_create(struct ev_loop *loop, const struct config *config, uint32_t node,
                                                struct err *err);

const struct grpc_service *dispatcher_service(struct dispatcher *dispatcher);

/** Gives new calls new clients, which have the reloaded configuration and no cached names. Running calls keep
 *  theirs. */
void dispatcher_reload(struct dispatcher *dispatcher);

/** Interrupts all calls, including those that start later. */
void dispatcher_begin_shutdown(struct dispatcher *dispatcher);

/** Finishes all streams. Operations that are in flight may still be applied, so a write gets the status UNKNOWN. */
void dispatcher_fail_calls(struct dispatcher *dispatcher);

/** Closes the clients, after dispatcher_fail_calls(). The loop must not run afterwards. Never waits for a worker
 *  thread, and returns false if one is still working. Whatever unfinished calls use stays allocated until the process
 *  exits. */
MUST_CHECK bool dispatcher_destroy(struct dispatcher *dispatcher);

#endif
