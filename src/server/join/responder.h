/* SPDX-License-Identifier: Apache-2.0 */
/** Answers the JoinNode requests of other processes, in any role and whether or not the node has its data. Each request
 *  runs on a thread of its own, because it reads files, syncs them, and connects back to the sender. */
#ifndef SERVER_JOIN_RESPONDER_H
#define SERVER_JOIN_RESPONDER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "net/tls/channel.h"

/** Starts accepting requests. Their waits end when the borrowed `stop_fd` becomes readable. */
void join_responder_open(int stop_fd);

/** Stops accepting requests, and waits for those in progress. */
void join_responder_close(void);

/** Returns true if the body of a frame is a JoinNode request. */
bool join_is_request(const uint8_t *body, size_t bytes);

/** Takes ownership of a connection whose first frame, `body`, is a JoinNode request. Thread-safe. */
void join_responder_accept(struct channel *channel, const uint8_t *body, size_t bytes);

#endif
