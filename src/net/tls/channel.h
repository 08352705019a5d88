/* SPDX-License-Identifier: Apache-2.0 */
/** A byte stream over a connected, non-blocking socket, with or without TLS. Without TLS, a call costs only one
 *  predictable branch more than the system call.
 *
 *  channel_recv() and channel_send() behave like recv(2) and sendmsg(2), including errno. With TLS there are two
 *  differences:
 *  - Data may be buffered although the socket is not readable. A caller that stops reading before EAGAIN must read
 *    again while channel_has_buffered_input().
 *  - Bytes that were not accepted must be passed again, unchanged, at the start of the next call. The last byte may
 *    already be encrypted; it is reported as accepted only once the socket has taken everything, so the caller needs no
 *    separate flush.
 *
 *  Bytes that were not accepted never reach the peer, even if the connection breaks, so they may be resent on another
 *  connection. */
#ifndef NET_TLS_CHANNEL_H
#define NET_TLS_CHANNEL_H

#include <errno.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "net/tls/context.h"

struct channel_tls;

/** One connection. Not thread-safe. */
struct channel {
    int fd;                  /* owned; -1 if closed */
    bool more;               /* see channel_has_buffered_input() */
    struct channel_tls *tls; /* owned; NULL for a plaintext connection */
};

enum channel_step {
    CHANNEL_READY,       /* the handshake is complete and the peer is verified */
    CHANNEL_WANTS_READ,  /* call again when the socket is readable */
    CHANNEL_WANTS_WRITE, /* call again when the socket is writable */
    /* server side only: the handshake is complete, but the peer is rejected; an error can still be sent to it */
    CHANNEL_REFUSED,
    CHANNEL_FAILED
};

#define CHANNEL_TLS_BYTE 0x16 /* first byte of every TLS connection */

#define CHANNEL_NO_TLS_TEXT \
    "the client speaks TLS, and this node does not: add the section security to the servers' mcomp.cfg, or remove it from the client's"

/** Returns true if the first message on a plaintext connection is really a TLS ClientHello, whose first byte was
 *  misread as a frame length. */
static inline bool is_tls_client_hello(const uint8_t *message, size_t bytes)
{
    return bytes == CHANNEL_TLS_BYTE && message[0] == 3 && message[1] <= 4 && message[4] == 1;
}

#define HTTP2_PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#define HTTP2_PREFACE_BYTES (sizeof HTTP2_PREFACE - 1)

/** Returns true if a connection's first bytes are those of HTTP/2. As a native frame they would announce 80 bytes, so a
 *  reader still has them all. */
static inline bool is_http2_preface(const uint8_t *input, size_t bytes)
{
    return bytes >= HTTP2_PREFACE_BYTES && memcmp(input, HTTP2_PREFACE, HTTP2_PREFACE_BYTES) == 0;
}

static inline struct channel channel_plain(int fd)
{
    return (struct channel){.fd = fd};
}

/** Starts TLS as the server on a connected socket. Returns false, leaving the channel unchanged, if out of memory. */
MUST_CHECK bool channel_accept(struct channel *channel, struct tls_context *context);

/** Asks the server to start this handshake ahead of its clients' backlog. Call it between channel_connect() and the
 *  handshake. */
void channel_request_priority(struct channel *channel);

/** Returns true if the unread ClientHello asks for priority, which is not authenticated. Call it before
 *  channel_accept(). */
bool channel_requests_priority(const struct channel *channel);

/** Lets the client choose HTTP/2 by ALPN. Call it between channel_accept() and the handshake. */
void channel_offer_http2(struct channel *channel);

/** Returns true if the client has chosen HTTP/2 by ALPN. Without TLS, returns true if the unread input begins with the
 *  preface, which costs a system call. */
bool channel_is_http2(const struct channel *channel);

#define CHANNEL_ANY_NODE (UINT32_MAX - 1) /* accept any node of the grid as the peer */

/** Starts TLS as the client. The peer must be `node` of the context's grid. Returns false if out of memory. */
MUST_CHECK bool channel_connect(struct channel *channel, struct tls_context *context, uint32_t node);

/** Advances the handshake. On REFUSED or FAILED, *err has the reason and a remedy: UNAUTHENTICATED, or UNAVAILABLE if
 *  the connection was lost. */
MUST_CHECK enum channel_step channel_handshake(struct channel *channel, struct err *err);

/** Returns true if mcomp's record layer (records.h) encrypts the data instead of OpenSSL's. Valid after the
 *  handshake. */
bool channel_has_own_records(const struct channel *channel);

/** Returns the peer's identity after the handshake, or NULL without TLS. The channel owns it. */
const struct identity *channel_peer(const struct channel *channel);

/** Checks that the context still accepts the peer, whose certificate may have been revoked, or whose CA removed, since
 *  the handshake. Costs one load unless the context has been reloaded. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status channel_recheck_peer(struct channel *channel, struct err *err);

ssize_t channel_tls_recv(struct channel *channel, void *to, size_t capacity);
ssize_t channel_tls_send(struct channel *channel, const struct iovec *parts, size_t count);

/** Receives up to `capacity` bytes, like recv(2) with MSG_DONTWAIT. Never fails with EINTR. */
static inline ssize_t channel_recv(struct channel *channel, void *to, size_t capacity)
{
    ssize_t n;
    if (__builtin_expect(channel->tls != NULL, 0))
        return channel_tls_recv(channel, to, capacity);
    do
        n = recv(channel->fd, to, capacity, MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    return n;
}

/** Sends like sendmsg(2) with MSG_DONTWAIT | MSG_NOSIGNAL. Never fails with EINTR. */
static inline ssize_t channel_send(struct channel *channel, const struct iovec *parts, size_t count)
{
    const struct msghdr message = {.msg_iov = (struct iovec *)parts, .msg_iovlen = (int)count};
    ssize_t n;
    if (__builtin_expect(channel->tls != NULL, 0))
        return channel_tls_send(channel, parts, count);
    do /* send() is cheaper than sendmsg() for a single buffer */
        n = count == 1 ? send(channel->fd, parts->iov_base, parts->iov_len, MSG_DONTWAIT | MSG_NOSIGNAL)
                       : sendmsg(channel->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    while (n < 0 && errno == EINTR);
    return n;
}

/** Lets the next channel_recv() on a TLS channel block, subject to the socket's O_NONBLOCK and SO_RCVTIMEO. A signal
 *  also results in EAGAIN. Returns false if the channel does not support blocking. */
bool channel_tls_allow_blocking(struct channel *channel);

/** Returns true if channel_recv() may return buffered input even though the socket is not readable. */
static inline bool channel_has_buffered_input(const struct channel *channel)
{
    return channel->more;
}

/** Returns the size of the buffer that holds encrypted output not yet taken by the socket, or 0 if there is none. */
size_t channel_unsent_bytes(const struct channel *channel);

/** Returns true if a partial record is buffered, so that the input buffer cannot be freed. */
bool channel_has_partial_record(const struct channel *channel);

/** Returns the size of the TLS buffers, excluding channel_unsent_bytes(). channel_trim() frees them unless
 *  channel_has_partial_record(). */
size_t channel_buffer_bytes(const struct channel *channel);

/** Frees the buffers of an idle connection. They are reallocated on next use. */
void channel_trim(struct channel *channel);

/** Shuts down the sending side; the peer may still send. Returns 0, or -1 and errno as shutdown(2) does. */
int channel_shutdown(struct channel *channel);

/** Fills `err` for the last failed call: with the TLS reason if there is one (errno is then just EPROTO), otherwise
 *  like err_sys() for `action`. */
void channel_describe_error(const struct channel *channel, int error, const char *action, struct err *err);

/** Closes the channel immediately. Does nothing if it is already closed. */
void channel_close(struct channel *channel);

#endif
