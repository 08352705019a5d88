/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/blocking.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "net/wire/wire.h"

#define INITIAL_INPUT_BYTES 4096u

enum mcomp_status blocking_wait(const struct channel *channel, short events, struct blocking_limit limit,
                                struct err *err)
{
    struct pollfd fds[] = {{.fd = channel->fd, .events = events}, {.fd = limit.cancel_fd, .events = POLLIN}};
    for (;;) {
        uint64_t now_ns = clock_mono_ns();
        uint64_t left_ms = now_ns < limit.deadline_ns ? (limit.deadline_ns - now_ns - 1) / NS_PER_MS + 1 : 0;
        int ready = poll(fds, 2, (int)MIN(left_ms, INT32_MAX));
        if (ready > 0)
            return fds[1].revents ? err_set(err, MCOMP_CANCELLED, "cancelled") : MCOMP_OK;
        if (ready == 0 && left_ms <= INT32_MAX)
            return err_set(err, MCOMP_DEADLINE_EXCEEDED, "no response within the time-out");
        if (ready < 0 && errno != EINTR)
            return err_sys(err, errno, "cannot wait for the connection");
    }
}

enum mcomp_status blocking_finish_connect(struct channel *channel, struct tls_context *context, uint32_t node,
                                          struct blocking_limit limit, struct err *err)
{
    for (enum channel_step step = CHANNEL_WANTS_WRITE; step != CHANNEL_READY;) {
        if (blocking_wait(channel, step == CHANNEL_WANTS_READ ? POLLIN : POLLOUT, limit, err) != MCOMP_OK)
            return err->code;
        step = connector_step(channel, context, node, err);
        if (step == CHANNEL_FAILED)
            return err->code;
    }
    return MCOMP_OK;
}

/** Handles errno after a failed send or receive. Returns OK when the call can be repeated. */
static enum mcomp_status wait_or_fail(const struct channel *channel, short events, struct blocking_limit limit,
                                      struct err *err)
{
    if (errno == EAGAIN)
        return blocking_wait(channel, events, limit, err);
    channel_describe_error(channel, errno, "the connection broke", err);
    return err->code = err->code == MCOMP_UNAUTHENTICATED ? err->code : MCOMP_UNAVAILABLE;
}

enum mcomp_status blocking_send(struct channel *channel, const ProtobufCMessage *message, struct blocking_limit limit,
                                struct err *err)
{
    size_t bytes = wire_message_frame_bytes(message);
    uint8_t *frame = malloc(bytes);
    if (!frame)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    (void)wire_put_message(frame, message);
    enum mcomp_status code = MCOMP_OK;
    for (size_t sent = 0; code == MCOMP_OK && sent < bytes;) {
        ssize_t n = channel_send(channel, &(struct iovec){frame + sent, bytes - sent}, 1);
        if (n > 0)
            sent += (size_t)n;
        else
            code = wait_or_fail(channel, POLLOUT, limit, err);
    }
    free(frame);
    return code;
}

static bool reserve_input(struct blocking_input *input, size_t capacity)
{
    if (capacity <= input->capacity)
        return true;
    uint8_t *bytes = realloc(input->bytes, capacity);
    if (!bytes)
        return false;
    input->bytes = bytes;
    input->capacity = capacity;
    return true;
}

enum mcomp_status blocking_receive(struct channel *channel, struct blocking_input *input,
                                   const ProtobufCMessageDescriptor *type, uint64_t max_bytes,
                                   struct blocking_limit limit, ProtobufCMessage **message, struct err *err)
{
    size_t header = 0;
    uint64_t body = 0;
    enum wire_frame frame;
    *message = NULL;
    while ((frame = wire_frame_peek(input->bytes, input->used, max_bytes, &header, &body)) != WIRE_FRAME_WHOLE) {
        if (frame == WIRE_FRAME_BAD)
            return err_set(err, MCOMP_DATA_LOSS, "another program is listening there");
        if (!reserve_input(input, body > 0 ? header + (size_t)body : INITIAL_INPUT_BYTES))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        ssize_t n = channel_recv(channel, input->bytes + input->used, input->capacity - input->used);
        if (n > 0)
            input->used += (size_t)n;
        else if (n == 0)
            return err_set(err, MCOMP_UNAVAILABLE, "the process closed the connection");
        else if (wait_or_fail(channel, POLLIN, limit, err) != MCOMP_OK)
            return err->code;
    }
    *message = protobuf_c_message_unpack(type, NULL, (size_t)body, input->bytes + header);
    input->used -= header + (size_t)body;
    memmove(input->bytes, input->bytes + header + body, input->used);
    return MCOMP_OK;
}
