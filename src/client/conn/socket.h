/* SPDX-License-Identifier: Apache-2.0 */
/** The way of bytes to a node and back. Knows nothing of what they mean. Never blocks; errors are in errno. */
#ifndef CLIENT_CONN_SOCKET_H
#define CLIENT_CONN_SOCKET_H

#include "net/tls/channel.h"

enum socket_progress { SOCKET_FAILED, SOCKET_CONNECTING, SOCKET_CONNECTED };

/** Begin to connect. FAILED: *step is the system call that did, and the socket is still to be closed. */
enum socket_progress socket_connect(struct channel *socket, const struct sockaddr *address, socklen_t address_bytes, const char **step);

/** Connect to the Unix socket with this number on this machine. false: there is none, or it has no room; *socket is closed. */
bool socket_connect_unix(struct channel *socket, uint64_t number);

/** The port that a TCP connection comes from, on this side; 0: unknown. */
uint16_t socket_port(const struct channel *socket);

/** What became of it once the socket is writable: 0, or why it failed. */
int socket_connect_error(const struct channel *socket);

/** Whether the other side neither sent anything nor closed. false: it did; errno is 0 or says what happened to the connection. */
bool socket_is_silent(const struct channel *socket);

#define SOCKET_WAIT_NS UINT64_C(1000000000) /* the longest that socket_wait_and_receive() usually waits */

/** Prepare for that, up to so long. No other call waits, before or after. false: not possible. */
bool socket_may_wait(const struct channel *socket, uint64_t most_ns);

/** Let nobody who waits for this socket wake before so many bytes have come, or an end. Only for bytes that are sure to come. false: not possible. */
bool socket_wake_at(const struct channel *socket, size_t bytes);

/** Several parts with TLS. */
ssize_t socket_receive_parts(struct channel *socket, const struct iovec *iov, size_t iovs);

/** Bytes received; 0: the other side closed the connection; -1: errno, EAGAIN if there are none for now. */
static inline ssize_t socket_receive(struct channel *socket, const struct iovec *iov, size_t iovs)
{
    struct msghdr message = {.msg_iov = (struct iovec *)iov, .msg_iovlen = iovs};
    ssize_t n;
    if (iovs == 1)
        return channel_recv(socket, iov->iov_base, iov->iov_len);
    if (socket->tls)
        return socket_receive_parts(socket, iov, iovs);
    do
        n = recvmsg(socket->fd, &message, MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    return n;
}

/** As socket_receive(), but wait for the first bytes; with TLS after channel_tls_wait(). EAGAIN also when a signal came. */
static inline ssize_t socket_wait_and_receive(struct channel *socket, const struct iovec *iov, size_t iovs)
{
    struct msghdr message = {.msg_iov = (struct iovec *)iov, .msg_iovlen = iovs};
    if (socket->tls)
        return socket_receive(socket, iov, iovs);
    ssize_t n = iovs == 1 ? recv(socket->fd, iov->iov_base, iov->iov_len, 0) : recvmsg(socket->fd, &message, 0);
    if (n < 0 && errno == EINTR)
        errno = EAGAIN;
    return n;
}

#endif
