/* SPDX-License-Identifier: Apache-2.0 */
/** Transport of JoinNode requests (proto/copies.proto): one request and one response on a connection of its own. Adding
 *  a node is rare, so these functions simply block. Each has a timeout, and gives up as soon as `stop_fd` is readable,
 *  except during a name lookup. */
#ifndef SERVER_JOIN_CALL_H
#define SERVER_JOIN_CALL_H

#include "config/config.h"
#include "copies.pb-c.h"
#include "net/tls/channel.h"

#define JOIN_TEXT_BYTES 400u

/** One server process of a node. */
struct join_target {
    const struct config_node *addresses; /* borrowed */
    uint32_t node;
    bool second;
};

/** A JoinNodeResult. */
struct join_answer {
    uint32_t node_count; /* 0 if the process does not know it yet */
    uint32_t snapshot_round, snapshot_nodes;
    uint64_t joined_ns;
    char problem[JOIN_TEXT_BYTES]; /* why the step was not done; empty if it was */
};

/** Connects to a process of `node`, with TLS if the grid has it. The caller closes *channel. Errors: UNAVAILABLE,
 *  UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status join_connect(struct channel *channel, const struct config_endpoint *endpoint,
                                          uint32_t node, int stop_fd, struct err *err);

/** Sends a message as one frame. Errors: UNAVAILABLE, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status join_send(struct channel *channel, const ProtobufCMessage *message, int stop_fd,
                                       struct err *err);

/** Sends the request to the target, and checks that the response is really from that process. The error text does not
 *  name the target.
 *  Errors: UNIMPLEMENTED if it is not an mcompd; FAILED_PRECONDITION if another process responds;
 *  those of join_connect(). */
MUST_CHECK enum mcomp_status join_call(const struct join_target *target, Mcomp__Copies__V1__JoinNode *join, int stop_fd,
                                       struct join_answer *answer, struct err *err);

/** Formats "node 1 at HOST:PORT" or "the second process of node 1 at HOST:PORT", and returns `text`. */
#define JOIN_TARGET_BYTES (CONFIG_HOST_BYTES + 64u)
const char *join_describe_target(const struct join_target *target, char text[JOIN_TARGET_BYTES]);

#endif
