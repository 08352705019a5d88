/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/call.h"

#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/time_units.h"
#include "net/link/blocking.h"
#include "net/link/lookup.h"
#include "net/link/resolver.h"
#include "net/wire/wire.h"

#define CONNECT_TIMEOUT_MS 2000u   /* short, so that a machine that is off delays little */
#define RESPONSE_TIMEOUT_MS 10000u /* long enough for a busy machine */
#define REQUEST_ID 1u
#define RESPONSE_BYTES_MAX 1024u

static struct blocking_limit deadline_after(uint32_t ms, int stop_fd)
{
    return (struct blocking_limit){clock_mono_ns() + ms * NS_PER_MS, stop_fd};
}

/** Reports a timeout or a stop as UNAVAILABLE. Returns any other status unchanged. */
static enum mcomp_status explain_timeout(enum mcomp_status code, struct err *err)
{
    return code == MCOMP_DEADLINE_EXCEEDED || code == MCOMP_CANCELLED
               ? err_set(err, MCOMP_UNAVAILABLE, "it does not respond")
               : code;
}

static enum mcomp_status finish_connect(struct channel *channel, uint32_t node, int stop_fd, struct err *err)
{
    const struct blocking_limit handshake = deadline_after(RESPONSE_TIMEOUT_MS, stop_fd);
    enum mcomp_status code = blocking_wait(channel, POLLOUT, deadline_after(CONNECT_TIMEOUT_MS, stop_fd), err);
    if (code == MCOMP_OK)
        code = blocking_finish_connect(channel, tls_context_get_default(), node, handshake, err);
    if (code != MCOMP_OK)
        channel_close(channel);
    return explain_timeout(code, err);
}

enum mcomp_status join_connect(struct channel *channel, const struct config_endpoint *endpoint, uint32_t node,
                               int stop_fd, struct err *err)
{
    struct sockaddr_storage address[LOOKUP_ADDRESSES_MAX];
    socklen_t bytes[LOOKUP_ADDRESSES_MAX];
    size_t count = 0;
    *channel = channel_plain(-1);
    enum mcomp_status code = resolver_recall(endpoint, stop_fd, address, bytes, LOOKUP_ADDRESSES_MAX, &count, err);
    for (size_t i = 0; i < count && channel->fd < 0; i++) {
        code = connector_start(channel, &address[i], bytes[i], err);
        if (code == MCOMP_OK)
            code = finish_connect(channel, node, stop_fd, err);
    }
    return code;
}

/** Like explain_timeout(), and also reports each lost connection as UNAVAILABLE. */
static enum mcomp_status explain_io_error(enum mcomp_status code, struct err *err)
{
    if (code == MCOMP_UNAVAILABLE || code == MCOMP_UNAUTHENTICATED)
        return err_set(err, MCOMP_UNAVAILABLE, "it closed the connection");
    return explain_timeout(code, err);
}

enum mcomp_status join_send(struct channel *channel, const ProtobufCMessage *message, int stop_fd, struct err *err)
{
    return explain_io_error(blocking_send(channel, message, deadline_after(RESPONSE_TIMEOUT_MS, stop_fd), err), err);
}

/** Receives one response. The caller frees it. */
static enum mcomp_status receive(struct channel *channel, struct blocking_limit limit,
                                 Mcomp__Copies__V1__Response **response, struct err *err)
{
    struct blocking_input input = {0};
    ProtobufCMessage *message;
    enum mcomp_status code = blocking_receive(channel, &input, &mcomp__copies__v1__response__descriptor,
                                              RESPONSE_BYTES_MAX, limit, &message, err);
    free(input.bytes);
    *response = (Mcomp__Copies__V1__Response *)message;
    if (code != MCOMP_OK && code != MCOMP_DATA_LOSS)
        return explain_io_error(code, err);
    return message ? MCOMP_OK : err_set(err, MCOMP_FAILED_PRECONDITION, "what listens there is not an mcompd");
}

/** Explains a response without a result. A server that knows JoinNode sends one only if it refuses the whole
 *  connection. */
static enum mcomp_status explain_refusal(const Mcomp__Copies__V1__Response *response, struct err *err)
{
    char text[JOIN_TEXT_BYTES];
    text_show(text, sizeof text, response->message, strlen(response->message));
    if (response->status == wire_status_put(MCOMP_FAILED_PRECONDITION) ||
        response->status == wire_status_put(MCOMP_UNIMPLEMENTED))
        return err_set(err, MCOMP_UNIMPLEMENTED, "it is not an mcompd: correct the address");
    return err_set(err, MCOMP_UNAVAILABLE, "%s", text);
}

static enum mcomp_status parse_response(const Mcomp__Copies__V1__Response *response, const struct join_target *target,
                                        const Mcomp__Copies__V1__Sender *self, struct join_answer *answer,
                                        struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (response->result_case != MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN_NODE || !response->join_node->sender)
        return explain_refusal(response, err);
    const Mcomp__Copies__V1__JoinNodeResult *result = response->join_node;
    const Mcomp__Copies__V1__Sender *peer = result->sender;
    if (strcmp(peer->grid, self->grid) != 0 || peer->nodes != self->nodes || peer->segment_size != self->segment_size ||
        result->node_count > GRID_NODES_MAX)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "it belongs to grid %s with nodes = %" PRIu32 " and segment_size = %" PRIu64
                       ": give all processes the "
                       "same mcomp.cfg",
                       text_quote(peer->grid, quoted), peer->nodes, peer->segment_size);
    if (peer->node != target->node || peer->second != target->second)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%snode %" PRIu32 " listens there: correct the address",
                       peer->second ? "the second process of " : "", peer->node);
    *answer = (struct join_answer){.node_count = result->node_count,
                                   .snapshot_round = result->snapshot_round,
                                   .snapshot_nodes = result->snapshot_nodes,
                                   .joined_ns = result->joined_ns};
    text_show(answer->problem, sizeof answer->problem, result->problem, strlen(result->problem));
    return MCOMP_OK;
}

static const struct config_endpoint *target_endpoint(const struct join_target *target)
{
    return target->second ? &target->addresses->second_address : &target->addresses->address;
}

enum mcomp_status join_call(const struct join_target *target, Mcomp__Copies__V1__JoinNode *join, int stop_fd,
                            struct join_answer *answer, struct err *err)
{
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Response *response = NULL;
    struct channel channel;
    /* In CHECK and COMMIT, the peer waits for its disk or calls other processes. It needs time to report if that
     * fails. */
    uint32_t timeout_ms =
        join->step == MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY ? RESPONSE_TIMEOUT_MS : 3 * RESPONSE_TIMEOUT_MS;
    request.id = REQUEST_ID;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_JOIN_NODE;
    request.join_node = join;
    *answer = (struct join_answer){0};
    enum mcomp_status code = join_connect(&channel, target_endpoint(target), target->node, stop_fd, err);
    if (code == MCOMP_OK)
        code = join_send(&channel, &request.base, stop_fd, err);
    if (code == MCOMP_OK)
        code = receive(&channel, deadline_after(timeout_ms, stop_fd), &response, err);
    if (code == MCOMP_OK)
        code = parse_response(response, target, join->sender, answer, err);
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    channel_close(&channel);
    return code;
}

const char *join_describe_target(const struct join_target *target, char text[JOIN_TARGET_BYTES])
{
    snprintf(text, JOIN_TARGET_BYTES, "%snode %" PRIu32 " at %s", target->second ? "the second process of " : "",
             target->node, target_endpoint(target)->text);
    return text;
}
