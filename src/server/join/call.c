/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/call.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/text.h"
#include "net/link/connector.h"
#include "net/link/lookup.h"
#include "net/link/outgoing.h"
#include "net/wire/wire.h"

#define CONNECT_TIMEOUT_MS 2000u   /* short, so that a machine that is off delays little */
#define RESPONSE_TIMEOUT_MS 10000u /* long enough for a busy machine */
#define REQUEST_ID 1u
#define RESPONSE_BYTES 2048u

/** When to give up waiting for a socket. */
struct deadline {
    uint64_t at_ns; /* monotonic */
    int stop_fd;
};

static struct deadline deadline_after(uint32_t ms, int stop_fd)
{
    return (struct deadline){clock_mono_ns() + ms * UINT64_C(1000000), stop_fd};
}

static enum mcomp_status wait_for(const struct channel *channel, short events, struct deadline deadline, struct err *err)
{
    struct pollfd fds[] = {{.fd = channel->fd, .events = events}, {.fd = deadline.stop_fd, .events = POLLIN}};
    int ready;
    do {
        uint64_t now_ns = clock_mono_ns();
        ready = poll(fds, 2, now_ns < deadline.at_ns ? (int)((deadline.at_ns - now_ns) / 1000000u) : 0);
    } while (ready < 0 && errno == EINTR);
    return ready > 0 && !fds[1].revents ? MCOMP_OK : err_set(err, MCOMP_UNAVAILABLE, "it does not respond");
}

static enum mcomp_status finish_connect(struct channel *channel, uint32_t node, int stop_fd, struct err *err)
{
    struct deadline deadline = deadline_after(CONNECT_TIMEOUT_MS, stop_fd), handshake = deadline_after(RESPONSE_TIMEOUT_MS, stop_fd);
    enum channel_step step = CHANNEL_WANTS_WRITE;
    while (step != CHANNEL_READY && step != CHANNEL_FAILED && wait_for(channel, step == CHANNEL_WANTS_READ ? POLLIN : POLLOUT, deadline, err) == MCOMP_OK) {
        step = connector_step(channel, tls_context_get_default(), node, err);
        deadline = handshake;
    }
    if (step == CHANNEL_READY)
        return MCOMP_OK;
    channel_close(channel);
    return err->code;
}

enum mcomp_status join_connect(struct channel *channel, const struct config_endpoint *endpoint, uint32_t node, int stop_fd, struct err *err)
{
    struct sockaddr_storage address[LOOKUP_ADDRESSES_MAX];
    socklen_t bytes[LOOKUP_ADDRESSES_MAX];
    size_t count = 0;
    *channel = channel_plain(-1);
    enum mcomp_status code = config_resolve(endpoint, false, address, bytes, LOOKUP_ADDRESSES_MAX, &count, err);
    for (size_t i = 0; i < count && channel->fd < 0; i++) {
        code = connector_start(channel, &address[i], bytes[i], err);
        if (code == MCOMP_OK)
            code = finish_connect(channel, node, stop_fd, err);
    }
    return code;
}

static enum mcomp_status report_lost(struct err *err)
{
    return err_set(err, MCOMP_UNAVAILABLE, "it closed the connection");
}

enum mcomp_status join_send(struct channel *channel, const ProtobufCMessage *message, int stop_fd, struct err *err)
{
    const struct deadline deadline = deadline_after(RESPONSE_TIMEOUT_MS, stop_fd);
    struct outgoing *out = outgoing_message(message);
    if (!out)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    struct iovec rest = out->part[0];
    enum mcomp_status code = MCOMP_OK;
    while (code == MCOMP_OK && rest.iov_len > 0) {
        ssize_t sent = channel_send(channel, &rest, 1);
        if (sent < 0)
            code = errno == EAGAIN ? wait_for(channel, POLLOUT, deadline, err) : report_lost(err);
        else
            rest = (struct iovec){(uint8_t *)rest.iov_base + sent, rest.iov_len - (size_t)sent};
    }
    free(out);
    return code;
}

/** Receives one response. The caller frees it. */
static enum mcomp_status receive(struct channel *channel, struct deadline deadline, Mcomp__Copies__V1__Response **response, struct err *err)
{
    uint8_t frame[RESPONSE_BYTES];
    size_t used = 0, header;
    uint64_t body;
    for (;;) {
        ssize_t received = channel_recv(channel, frame + used, sizeof frame - used);
        if (received == 0 || (received < 0 && errno != EAGAIN))
            return report_lost(err);
        if (received < 0 && wait_for(channel, POLLIN, deadline, err) != MCOMP_OK)
            return err->code;
        if (received < 0)
            continue;
        used += (size_t)received;
        int state = wire_frame_peek(frame, used, sizeof frame / 2, &header, &body);
        if (state != WIRE_FRAME_WHOLE && state != WIRE_FRAME_BAD)
            continue;
        *response = state == WIRE_FRAME_WHOLE ? mcomp__copies__v1__response__unpack(NULL, body, frame + header) : NULL;
        return *response ? MCOMP_OK : err_set(err, MCOMP_FAILED_PRECONDITION, "what listens there is not an mcompd");
    }
}

/** Explains a response without a result. A server that knows JoinNode sends one only if it refuses the whole connection. */
static enum mcomp_status explain_refusal(const Mcomp__Copies__V1__Response *response, struct err *err)
{
    char text[JOIN_TEXT_BYTES];
    text_show(text, sizeof text, response->message, strlen(response->message));
    if (response->status == wire_status_put(MCOMP_FAILED_PRECONDITION) || response->status == wire_status_put(MCOMP_UNIMPLEMENTED))
        return err_set(err, MCOMP_UNIMPLEMENTED, "it runs an older version, or is not an mcompd: upgrade it, or correct the address");
    if (response->status == wire_status_put(MCOMP_UNAVAILABLE))
        return err_set(err, MCOMP_UNAVAILABLE, "it is stopping, or runs an older version (%s)", text);
    return err_set(err, MCOMP_UNAVAILABLE, "%s", text);
}

static enum mcomp_status parse_response(const Mcomp__Copies__V1__Response *response, const struct join_target *target, const Mcomp__Copies__V1__Sender *self,
                                        struct join_answer *answer, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (response->result_case != MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN_NODE || !response->join_node->sender)
        return explain_refusal(response, err);
    const Mcomp__Copies__V1__JoinNodeResult *result = response->join_node;
    const Mcomp__Copies__V1__Sender *peer = result->sender;
    if (strcmp(peer->grid, self->grid) != 0 || peer->nodes != self->nodes || peer->segment_size != self->segment_size || result->node_count > GRID_NODES_MAX)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it belongs to grid %s with nodes = %" PRIu32 " and segment_size = %" PRIu64 ": give all processes the "
                       "same mcomp.cfg", text_quote(peer->grid, quoted), peer->nodes, peer->segment_size);
    if (peer->node != target->node || peer->second != target->second)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%snode %" PRIu32 " listens there: correct the address", peer->second ? "the second process of " : "",
                       peer->node);
    *answer = (struct join_answer){.node_count = result->node_count, .snapshot_round = result->snapshot_round, .snapshot_nodes = result->snapshot_nodes,
                                   .joined_ns = result->joined_ns};
    text_show(answer->problem, sizeof answer->problem, result->problem, strlen(result->problem));
    return MCOMP_OK;
}

static const struct config_endpoint *target_endpoint(const struct join_target *target)
{
    return target->second ? &target->addresses->second_address : &target->addresses->address;
}

enum mcomp_status join_call(const struct join_target *target, Mcomp__Copies__V1__JoinNode *join, int stop_fd, struct join_answer *answer, struct err *err)
{
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Response *response = NULL;
    struct channel channel;
    /* In CHECK and COMMIT, the peer waits for its disk or calls other processes. It needs time to report if that fails. */
    uint32_t timeout_ms = join->step == MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY ? RESPONSE_TIMEOUT_MS : 3 * RESPONSE_TIMEOUT_MS;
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
    snprintf(text, JOIN_TARGET_BYTES, "%snode %" PRIu32 " at %s", target->second ? "the second process of " : "", target->node, target_endpoint(target)->text);
    return text;
}
