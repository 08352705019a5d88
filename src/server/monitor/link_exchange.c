/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/link_exchange.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"

#define SEGMENT_BYTES_MAX 9000 /* A jumbo frame. It also fits into the smallest send buffer. */
#define TLS_RECORD_OVERHEAD_BYTES 22u

static const struct blocking_limit no_wait = {.deadline_ns = 0, .cancel_fd = -1};

/** Sends exactly one full TCP segment. Two would travel as one offloaded packet, which virtual links pass whatever
 *  their MTU. */
static enum mcomp_status send_query(struct channel *channel, const char *grid, struct err *err)
{
    static uint8_t padding[SEGMENT_BYTES_MAX];
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Ask ask = MCOMP__COPIES__V1__ASK__INIT;
    int segment = SEGMENT_BYTES_MAX;
    (void)getsockopt(channel->fd, IPPROTO_TCP, TCP_MAXSEG, &segment, &(socklen_t){sizeof segment});
    request.id = 1;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_ASK;
    request.ask = &ask;
    ask.command = MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_QUERY;
    ask.grid = (char *)grid;
    ask.padding = (ProtobufCBinaryData){(size_t)MIN(segment, SEGMENT_BYTES_MAX), padding};
    const size_t excess =
        wire_message_frame_bytes(&request.base) + (channel->tls ? TLS_RECORD_OVERHEAD_BYTES : 0) - ask.padding.len;
    ask.padding.len -= excess < ask.padding.len ? excess : 0;
    return blocking_send(channel, &request.base, no_wait, err);
}

/** Any response but a refusal of our certificate shows that the link works. */
static enum mcomp_status receive_response(struct link_exchange *exchange, struct err *err)
{
    ProtobufCMessage *message;
    enum mcomp_status code =
        blocking_receive(&exchange->channel, &exchange->input, &mcomp__copies__v1__response__descriptor,
                         FRAME_OVERHEAD_BYTES, no_wait, &message, err);
    if (code != MCOMP_OK || !message)
        return code != MCOMP_OK ? code : MCOMP_DATA_LOSS;
    if (((Mcomp__Copies__V1__Response *)message)->status == wire_status_put(MCOMP_UNAUTHENTICATED))
        code = MCOMP_UNAUTHENTICATED;
    protobuf_c_message_free_unpacked(message, NULL);
    return code;
}

enum link_result link_exchange_step(struct link_exchange *exchange, const char *grid, uint32_t node)
{
    struct err err;
    enum mcomp_status code = MCOMP_OK;
    if (!exchange->has_sent) {
        const enum channel_step step = connector_step(&exchange->channel, tls_context_get_default(), node, &err);
        if (step != CHANNEL_READY && step != CHANNEL_FAILED)
            return LINK_PENDING;
        code = step == CHANNEL_READY ? send_query(&exchange->channel, grid, &err) : err.code;
        exchange->has_sent = true;
    }
    code = code == MCOMP_OK ? receive_response(exchange, &err) : code;
    if (code == MCOMP_OK || code == MCOMP_DEADLINE_EXCEEDED)
        return code == MCOMP_OK ? LINK_PASSED : LINK_PENDING;
    return code == MCOMP_UNAUTHENTICATED ? LINK_UNTRUSTED : LINK_BROKEN;
}

void link_exchange_close(struct link_exchange *exchange)
{
    /* Resets the connection. A FIN would wait behind a packet that does not pass, and the peer would keep its end. */
    const struct linger reset = {.l_onoff = 1};
    (void)setsockopt(exchange->channel.fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    channel_close(&exchange->channel);
    free(exchange->input.bytes);
}
