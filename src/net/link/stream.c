/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/stream.h"

#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "net/wire/wire.h"

#define IN_BYTES 4096u /* requests, and answers without pages */
#define SEND_PARTS 64  /* of one send */
#define HUSHED_BYTES 2048 /* so many wake the loop of a hushed stream */

/* ---- ending ---- */

void stream_release(struct stream *stream, struct channel *channel)
{
    ev_io_stop(stream->loop, &stream->reader);
    ev_io_stop(stream->loop, &stream->writer);
    *channel = stream->channel;
    stream->channel = channel_plain(-1);
}

void stream_close(struct stream *stream)
{
    if (!stream->in) /* which it has from its beginning to its end */
        return;
    ev_io_stop(stream->loop, &stream->reader);
    ev_io_stop(stream->loop, &stream->writer);
    channel_close(&stream->channel);
    free(stream->in);
    stream->in = NULL;
    stream->in_used = stream->in_room = 0;
    while (stream->out) {
        struct outgoing *out = stream->out;
        stream->out = out->next;
        free(out);
    }
    stream->out_last = NULL;
    stream->unsent = 0;
}

/** The last thing that is done with a stream in a callback of the loop. */
static void end(struct stream *stream, const struct err *err)
{
    stream_close(stream);
    stream->calls->ended(stream->arg, err);
}

/* ---- input ---- */

/** What came is no frame. false: the stream is at its end. */
static bool refuse_frame(struct stream *stream, uint64_t announced, struct err *err)
{
    if (announced)
        err_set(err, MCOMP_INVALID_ARGUMENT, "a frame of %" PRIu64 " bytes exceeds the limit of %zu", announced, stream->frame_limit);
    else
        err_set(err, MCOMP_INVALID_ARGUMENT, "the length of a frame is not a 64-bit varint");
    if (!stream->calls->bad)
        return false;
    stream->calls->bad(stream->arg, err);
    MC_ASSERT(stream->finishing || !stream_is_open(stream));
    return true;
}

/** Deliver whole frames. false: the stream is at its end, and err tells why. */
static bool deliver(struct stream *stream, struct err *err)
{
    size_t at = 0, header = 0;
    uint64_t body = 0;
    bool whole = true;
    if (stream->calls->divert && !stream->has_delivered && !stream->finishing && stream_is_open(stream)) {
        stream->calls->divert(stream);
        if (!stream_is_open(stream)) {
            err_set(err, MCOMP_UNAVAILABLE, "the connection speaks another protocol");
            return false;
        }
    }
    while (stream_is_open(stream) && !stream->paused && !stream->finishing && at < stream->in_used) {
        enum wire_frame kind = wire_frame_peek(stream->in + at, stream->in_used - at, stream->frame_limit, &header, &body);
        if (kind == WIRE_FRAME_BAD && !refuse_frame(stream, body, err))
            return false;
        whole = kind != WIRE_FRAME_PART;
        if (kind != WIRE_FRAME_WHOLE)
            break;
        stream->has_delivered = true;
        stream->calls->frame(stream->arg, stream->in + at + header, body);
        at += header + body;
    }
    if (!stream_is_open(stream))
        return true;
    if (stream->finishing)
        at = stream->in_used;
    stream->in_used -= at;
    if (at)
        memmove(stream->in, stream->in + at, stream->in_used);
    if (whole || !header || header + body <= stream->in_room)
        return true;
    /* A longer frame than any before: room for all of it, so that the receive ends where the frame ends. */
    uint8_t *larger = realloc(stream->in, header + body);
    if (!larger) {
        err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a frame of %" PRIu64 " bytes", body);
        return false;
    }
    stream->in = larger;
    stream->in_room = header + body;
    return true;
}

/** false: the stream is at its end. */
static bool receive(struct stream *stream, struct err *err)
{
    ssize_t n = channel_recv(&stream->channel, stream->in + stream->in_used, stream->in_room - stream->in_used);
    if (n > 0) {
        stream->in_used += (size_t)n;
        stream->active_ns = clock_mono_ns();
        return true;
    }
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
        return true;
    if (n < 0)
        channel_describe_error(&stream->channel, errno, "receive", err);
    else
        err_set(err, MCOMP_UNAVAILABLE, "the other side closed the connection");
    return false;
}

void stream_look(struct stream *stream)
{
    struct err err;
    bool ok = channel_recheck_peer(&stream->channel, &err) == MCOMP_OK && deliver(stream, &err); /* what a pause left behind */
    if (ok && stream_is_open(stream) && !stream->paused)
        ok = receive(stream, &err) && deliver(stream, &err);
    if (!ok)
        end(stream, &err);
    else if (stream_is_open(stream) && !stream->paused && channel_has_buffered_input(&stream->channel))
        ev_feed_event(stream->loop, &stream->reader, EV_READ);
}

static void reader_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct stream *stream = watcher->data;
    stream_hush(stream, false); /* nobody looks in its place any more */
    stream_look(stream);
}

void stream_hush(struct stream *stream, bool hushed)
{
    int least = hushed ? HUSHED_BYTES : 1;
    if (hushed != stream->hushed && stream_is_open(stream) && setsockopt(stream->channel.fd, SOL_SOCKET, SO_RCVLOWAT, &least, sizeof least) == 0)
        stream->hushed = hushed;
}

bool stream_put_back(struct stream *stream, const uint8_t *bytes, size_t count)
{
    if (count == 0)
        return true;
    size_t used = stream->in_used + count, room = used < stream->in_room ? stream->in_room : used + 1; /* an empty receive would be the end */
    uint8_t *in = realloc(stream->in, room);
    if (!in)
        return false;
    memmove(in + count, in, stream->in_used);
    memcpy(in, bytes, count);
    stream->in = in;
    stream->in_room = room;
    stream->in_used = used;
    ev_feed_event(stream->loop, &stream->reader, EV_READ);
    return true;
}

void stream_pause(struct stream *stream, bool paused)
{
    if (!stream_is_open(stream) || paused == stream->paused)
        return;
    stream->paused = paused;
    if (paused) {
        ev_io_stop(stream->loop, &stream->reader);
        return;
    }
    ev_io_start(stream->loop, &stream->reader);
    if (stream->in_used || channel_has_buffered_input(&stream->channel))
        ev_feed_event(stream->loop, &stream->reader, EV_READ); /* no byte need come for what is here already */
}

void stream_finish(struct stream *stream)
{
    if (!stream_is_open(stream) || stream->finishing)
        return;
    stream_pause(stream, false);
    stream->finishing = true;
    if (!stream->out)
        (void)channel_shutdown(&stream->channel); /* a failure shows in the next receive */
}

void stream_trim(struct stream *stream)
{
    if (!stream_is_open(stream) || stream->in_room <= IN_BYTES || stream->in_used > IN_BYTES)
        return;
    uint8_t *smaller = realloc(stream->in, IN_BYTES);
    if (!smaller)
        return;
    stream->in = smaller;
    stream->in_room = IN_BYTES;
}

/* ---- output ---- */

/** Bytes of output that one send takes. */
static int gather(const struct stream *stream, struct iovec parts[SEND_PARTS])
{
    int count = 0;
    for (const struct outgoing *out = stream->out; out; out = out->next) {
        for (uint32_t i = 0; i < out->parts; i++) {
            if (count == SEND_PARTS)
                return count;
            if (out->part[i].iov_len)
                parts[count++] = out->part[i];
        }
    }
    return count;
}

static void drop_sent(struct stream *stream, size_t sent)
{
    stream->unsent -= sent;
    while (sent > 0) {
        struct outgoing *out = stream->out;
        for (uint32_t i = 0; i < out->parts && sent > 0; i++) {
            struct iovec *part = &out->part[i];
            size_t now = sent < part->iov_len ? sent : part->iov_len;
            part->iov_base = (uint8_t *)part->iov_base + now;
            part->iov_len -= now;
            out->bytes -= now;
            sent -= now;
        }
        if (out->bytes > 0)
            return;
        stream->out = out->next;
        if (!stream->out)
            stream->out_last = NULL;
        free(out);
    }
}

/** n: what a send returned. */
static void note_sent(struct stream *stream, ssize_t n)
{
    if (n > 0) {
        stream->active_ns = clock_mono_ns();
        drop_sent(stream, (size_t)n);
    }
    if (stream->out)
        return;
    ev_io_stop(stream->loop, &stream->writer);
    if (stream->finishing)
        (void)channel_shutdown(&stream->channel);
}

static void writer_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct stream *stream = watcher->data;
    struct iovec parts[SEND_PARTS];
    ssize_t n = channel_send(&stream->channel, parts, (size_t)gather(stream, parts));
    if (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK) {
        struct err err;
        channel_describe_error(&stream->channel, errno, "send", &err);
        end(stream, &err);
        return;
    }
    note_sent(stream, n);
    if (stream->calls->sent)
        stream->calls->sent(stream->arg);
}

static void send_soon(struct stream *stream)
{
    ev_io_start(stream->loop, &stream->writer);
    ev_feed_event(stream->loop, &stream->writer, EV_WRITE); /* as a rule there is room: no need to ask first */
}

void stream_borrow(struct stream *stream)
{
    stream->borrowed = true;
}

bool stream_give_back(struct stream *stream)
{
    struct iovec parts[SEND_PARTS];
    stream->borrowed = false;
    if (!stream->out || ev_is_active(&stream->writer))
        return !stream->out;
    note_sent(stream, channel_send(&stream->channel, parts, (size_t)gather(stream, parts)));
    if (stream->out)
        send_soon(stream);
    return !stream->out;
}

void stream_send(struct stream *stream, struct outgoing *out)
{
    if (!stream_is_open(stream)) {
        free(out);
        return;
    }
    out->next = NULL;
    *(stream->out_last ? &stream->out_last->next : &stream->out) = out;
    stream->out_last = out;
    stream->unsent += out->bytes;
    if (!stream->borrowed && !ev_is_active(&stream->writer))
        send_soon(stream);
}

/* ---- opening ---- */

bool stream_open(struct stream *stream, const struct stream_calls *calls, void *arg, struct ev_loop *loop, const struct channel *channel,
                 size_t frame_limit)
{
    int fd = channel->fd;
    *stream = (struct stream){.calls = calls, .arg = arg, .loop = loop, .channel.fd = -1, .frame_limit = frame_limit, .active_ns = clock_mono_ns()};
    stream->in = malloc(IN_BYTES);
    if (!stream->in)
        return false;
    stream->in_room = IN_BYTES;
    stream->channel = *channel;
    int on = 1;
    /* Neither can fail on a TCP socket; on any other they do not matter. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    ev_io_init(&stream->reader, reader_cb, fd, EV_READ);
    ev_io_init(&stream->writer, writer_cb, fd, EV_WRITE);
    stream->reader.data = stream->writer.data = stream;
    ev_io_start(loop, &stream->reader);
    if (channel_has_buffered_input(channel))
        ev_feed_event(loop, &stream->reader, EV_READ);
    return true;
}
