/* SPDX-License-Identifier: Apache-2.0 */
/** A connected socket that carries frames both ways, on a libev loop. Used by both ends of a connection between snapshot processes, and by
 *  the memory servers among themselves.
 *
 *  Frames are delivered one by one, where they were received. What is to be sent waits in a list and is never copied. */
#ifndef NET_LINK_STREAM_H
#define NET_LINK_STREAM_H

#include <ev.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "net/link/outgoing.h"
#include "net/tls/channel.h"

struct stream;

/** Called on the loop's thread. They may use the stream, close it included; only `ended` may free its memory. */
struct stream_calls {
    void (*frame)(void *arg, const uint8_t *body, size_t bytes);
    /** What came is no frame; err says why. Must end in stream_finish or stream_close. NULL: the connection just ends. */
    void (*bad)(void *arg, const struct err *err);
    /** The other side closed or broke the connection, its certificate is no longer accepted, or memory is short. The stream is closed already. */
    void (*ended)(void *arg, const struct err *err);
    /** Some output was sent. May be NULL. */
    void (*sent)(void *arg);
    /** Inspects the input until its first frame has been delivered, and may take the connection with stream_release(). `ended` is then called. May be NULL. */
    void (*divert)(struct stream *stream);
};

/** Owner: the struct that it is part of. The loop's thread only. Zeroed with channel.fd -1: closed. */
struct stream {
    const struct stream_calls *calls; /* borrowed */
    void *arg;                        /* borrowed */
    struct ev_loop *loop;             /* borrowed */
    struct channel channel;           /* owned */
    size_t frame_limit;               /* bytes of a message that comes in, at most */
    bool paused;                      /* no frames are delivered, and none received */
    bool has_delivered;               /* a frame */
    bool finishing;                   /* input is thrown away */
    ev_io reader, writer;
    uint8_t *in; /* owned; of in_room bytes, in_used are there */
    size_t in_used, in_room;
    struct outgoing *out, *out_last; /* owned; the first may be sent in part */
    size_t unsent;                   /* bytes of all of them */
    uint64_t active_ns;              /* monotonic: last byte in or out */
    bool borrowed, hushed;           /* see stream_borrow() and stream_hush() */
};

/** Take a connection over, its handshake included. false: out of memory; it is still the caller's. */
MUST_CHECK bool stream_open(struct stream *stream, const struct stream_calls *calls, void *arg, struct ev_loop *loop, const struct channel *channel,
                            size_t frame_limit);

static inline bool stream_is_open(const struct stream *stream)
{
    return stream->channel.fd >= 0;
}

/** Deliver this first: somebody else received it, before the stream had the connection. false: out of memory. */
MUST_CHECK bool stream_put_back(struct stream *stream, const uint8_t *bytes, size_t count);

/** Give the connection away, from `frame`, `divert` or outside its callbacks: the stream is closed, but what it has received stays where it is until
 *  stream_close(). */
void stream_release(struct stream *stream, struct channel *channel);

/** Close at once; what was not sent is dropped. `ended` is not called. Safe on a closed one. */
void stream_close(struct stream *stream);

/** Send a frame, which is the stream's from here on. Dropped if the stream is closed. The first attempt is made by the loop, not here. */
void stream_send(struct stream *stream, struct outgoing *out);

/** Another thread, which keeps the loop's from running meanwhile, does the stream's work: what is sent leaves when it gives the stream back, and stream_look()
 *  receives. */
void stream_borrow(struct stream *stream);

/** Returns whether all is sent: else the loop goes on, and the thread has to wake it. `sent` is not called. */
bool stream_give_back(struct stream *stream);

/** Receive what is here, and deliver it, as the loop does. Calls what the loop would call. */
void stream_look(struct stream *stream);

/** Hushed, a short frame does not wake the loop: somebody is going to borrow the stream and look. The end of the connection does all the same, and so does
 *  what is here already when this is switched off. */
void stream_hush(struct stream *stream, bool hushed);

/** Stop, or go on, delivering frames. What has been received already is delivered by the loop, not here. */
void stream_pause(struct stream *stream, bool paused);

/** Deliver no more frames; send what is there, tell the other side that this was all, and throw away what it still sends, so that it can read our last
 *  words. `ended` is called when it has closed its side too; the caller limits how long that may take. */
void stream_finish(struct stream *stream);

/** Give back memory that only long frames need, if none is being received. */
void stream_trim(struct stream *stream);

/** Is the beginning of a frame there, of which the rest does not come? */
static inline bool stream_has_part(const struct stream *stream)
{
    return (stream->in_used > 0 || channel_has_partial_record(&stream->channel)) && !stream->paused && !stream->finishing;
}

#endif
