/* SPDX-License-Identifier: Apache-2.0 */
/** A minimal server that runs until the process has joined the grid or learned the node count, and while it
 *  compares its journal with the others. The process does not serve yet, but must listen, so that peers can reach it
 * and clients can ask why it does not serve. */
#ifndef SERVER_JOIN_LOBBY_H
#define SERVER_JOIN_LOBBY_H

#include <ev.h>

#include "server/conn/listeners.h"

/** Starts the joiner, and runs the main loop until the membership is settled. Returns at once if it already is. Signals
 *  must be blocked. Afterwards the caller starts the listener with its own callbacks. Errors: ABORTED if a signal asks
 *  the process to stop; those of joiner_start() and listener_start(). */
MUST_CHECK enum mcomp_status lobby_wait(struct listeners *listeners, struct ev_loop *loop, struct err *err);

/** Runs the main loop in the same way until comparison_allows_serving() returns true. Errors: as lobby_wait(). */
MUST_CHECK enum mcomp_status lobby_wait_for_comparison(struct listeners *listeners, struct ev_loop *loop,
                                                       struct err *err);

#endif
