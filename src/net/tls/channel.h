/* SPDX-License-Identifier: Apache-2.0 */
/** Bytes over a connected, non-blocking socket, with TLS or without. Without, a call costs one predictable branch more than the system call.
 *
 *  channel_recv() and channel_send() behave as recv(2) and sendmsg(2) do, errno included, with two differences under TLS:
 *  * Bytes may be here while the socket is silent. Whoever stops reading before EAGAIN must come back as long as channel_has_more().
 *  * Bytes that were not accepted must come again, the same, at the front of the next call. (The last one may have been encrypted already: so a caller who has
 *    handed everything over knows that the socket has it, too, and needs no second kind of waiting.)
 *  What was not accepted never reaches the other side, also when the connection breaks: it may be repeated on another one. */
#ifndef NET_TLS_CHANNEL_H
#define NET_TLS_CHANNEL_H

#include <errno.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "net/tls/context.h"

struct channel_tls;

/** Owner: whoever has the connection. One thread at a time. */
struct channel {
    int fd;                  /* owned; -1: closed */
    bool more;               /* see channel_has_more() */
    struct channel_tls *tls; /* owned; NULL: without */
};

enum channel_step {
    CHANNEL_READY,       /* the handshake is over, and the other side is who it should be */
    CHANNEL_WANTS_READ,  /* call again once the socket is readable … */
    CHANNEL_WANTS_WRITE, /* … or writable */
    CHANNEL_REFUSED,     /* accepting only: it is over, but the other side is nobody whom we serve. It may still be told so */
    CHANNEL_FAILED
};

#define CHANNEL_TLS_BYTE 0x16 /* the first byte that whoever speaks TLS sends */

#define CHANNEL_NO_TLS_TEXT \
    "the client speaks TLS, and this node does not: add the section security to the servers' mcomp.cfg, or remove it from the client's"

/** Whether the first message on a connection without TLS is none, but what somebody says who begins with TLS: its first byte was taken for a length. */
static inline bool channel_is_tls(const uint8_t *message, size_t bytes)
{
    return bytes == CHANNEL_TLS_BYTE && message[0] == 3 && message[1] <= 4 && message[4] == 1;
}

static inline struct channel channel_plain(int fd)
{
    return (struct channel){.fd = fd};
}

/** Begin TLS on a connected socket, as the side that accepted it. false: out of memory; all stays as it was. */
MUST_CHECK bool channel_accept(struct channel *channel, struct context *context);

#define CHANNEL_ANY_NODE (UINT32_MAX - 1) /* whichever is there */

/** The same as the side that connected, to this node of the context's grid. */
MUST_CHECK bool channel_connect(struct channel *channel, struct context *context, uint32_t node);

/** Go on with the handshake. REFUSED and FAILED: *err says why, and what to do. Codes: UNAUTHENTICATED; UNAVAILABLE if the connection was lost. */
MUST_CHECK enum channel_step channel_handshake(struct channel *channel, struct err *err);

/** Whether mcomp's own code encrypts the data (records.h), and not OpenSSL. After the handshake. */
bool channel_has_own_records(const struct channel *channel);

/** Who the other side is, after the handshake. Borrowed from the channel. NULL: without TLS. */
const struct identity *channel_peer(const struct channel *channel);

ssize_t channel_tls_recv(struct channel *channel, void *to, size_t room);
ssize_t channel_tls_send(struct channel *channel, const struct iovec *parts, size_t count);

/** Receive up to `room` bytes, as recv(2) with MSG_DONTWAIT; never fails with EINTR. */
static inline ssize_t channel_recv(struct channel *channel, void *to, size_t room)
{
    ssize_t n;
    if (__builtin_expect(channel->tls != NULL, 0))
        return channel_tls_recv(channel, to, room);
    do
        n = recv(channel->fd, to, room, MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    return n;
}

/** Send, as sendmsg(2) with MSG_DONTWAIT | MSG_NOSIGNAL; never fails with EINTR. */
static inline ssize_t channel_send(struct channel *channel, const struct iovec *parts, size_t count)
{
    const struct msghdr message = {.msg_iov = (struct iovec *)parts, .msg_iovlen = count};
    ssize_t n;
    if (__builtin_expect(channel->tls != NULL, 0))
        return channel_tls_send(channel, parts, count);
    do /* the kernel does less for one part without a list */
        n = count == 1 ? send(channel->fd, parts->iov_base, parts->iov_len, MSG_DONTWAIT | MSG_NOSIGNAL)
                       : sendmsg(channel->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    while (n < 0 && errno == EINTR);
    return n;
}

/** Have the next channel_recv() of TLS wait for bytes, if the socket does (O_NONBLOCK, SO_RCVTIMEO). EAGAIN also when a signal came. false: it cannot. */
bool channel_tls_wait(struct channel *channel);

/** Whether the next channel_recv() may find something without the socket being readable. */
static inline bool channel_has_more(const struct channel *channel)
{
    return channel->more;
}

/** Bytes of memory that hold what the socket has not taken, besides what the caller has to send again. */
size_t channel_unsent(const struct channel *channel);

/** Whether a part of something is here whose rest has not come: its memory stays. */
bool channel_has_part(const struct channel *channel);

/** Bytes of memory that TLS works with, besides channel_unsent(): channel_trim() gives them back, unless channel_has_part(). */
size_t channel_buffers(const struct channel *channel);

/** Give back memory that an idle connection does without. The next bytes cost a little more. */
void channel_trim(struct channel *channel);

/** Tell the other side that nothing more comes. It may still send. Returns 0, or -1 and errno as shutdown(2). */
int channel_finish(struct channel *channel);

/** Why the last call failed, in plain words, where errno (EPROTO) says too little. Else as err_sys() for what was being done. */
void channel_explain(const struct channel *channel, int error, const char *doing, struct err *err);

/** Close at once. Safe on a closed one. */
void channel_close(struct channel *channel);

#endif
