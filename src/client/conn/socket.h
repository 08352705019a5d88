/* SPDX-License-Identifier: Apache-2.0 */
/** Socket operations for a connection to a node, independent of the protocol. Non-blocking unless noted; errors are
 *  reported in errno. */
#ifndef CLIENT_CONN_SOCKET_H
#define CLIENT_CONN_SOCKET_H

#include "net/tls/channel.h"

enum socket_progress { SOCKET_FAILED, SOCKET_CONNECTING, SOCKET_CONNECTED };

/** Starts connecting. On SOCKET_FAILED, *step names the system call that failed, and the caller must still close the
 *  socket. */
enum socket_progress socket_connect(struct channel *socket, const struct sockaddr *address, socklen_t address_bytes,
                                    const char **step);

/** Connects to the local Unix socket `number`. Returns false, with *socket closed, if it does not exist or its backlog
 *  is full. */
bool socket_connect_unix(struct channel *socket, uint64_t number);

/** Returns the local port of a TCP connection, or 0 if unknown. */
uint16_t socket_port(const struct channel *socket);

/** Returns the result of connecting, once the socket is writable: 0 or an errno value. */
int socket_connect_error(const struct channel *socket);

/** Returns true if the peer has neither sent data nor closed the connection. Otherwise errno is 0, or the connection's
 *  error. */
bool socket_is_idle(const struct channel *socket);

#define SOCKET_WAIT_NS UINT64_C(1000000000) /* default limit for socket_wait_and_receive() */

/** Enables blocking in socket_wait_and_receive(), for up to `max_ns`. All other calls stay non-blocking. Returns false
 *  on failure. */
bool socket_enable_blocking(const struct channel *socket, uint64_t max_ns);

/** Sets SO_RCVLOWAT, so that readers wake only after `bytes` bytes or EOF. Use only for data that is certain to arrive.
 *  Returns false on failure. */
bool socket_set_low_water(const struct channel *socket, size_t bytes);

/** Receives into several buffers over TLS. */
ssize_t socket_receive_parts(struct channel *socket, const struct iovec *iov, size_t iovs);

/** Returns the number of bytes received, 0 on EOF, or -1 and errno (EAGAIN if no data is available). */
static inline ssize_t socket_receive(struct channel *socket, const struct iovec *iov, size_t iovs)
{
    struct msghdr message = {.msg_iov = (struct iovec *)iov, .msg_iovlen = (int)iovs};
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

/** Like socket_receive(), but blocks until data arrives. With TLS, call channel_tls_allow_blocking() first. A signal
 *  also results in EAGAIN. */
static inline ssize_t socket_wait_and_receive(struct channel *socket, const struct iovec *iov, size_t iovs)
{
    struct msghdr message = {.msg_iov = (struct iovec *)iov, .msg_iovlen = (int)iovs};
    if (socket->tls)
        return socket_receive(socket, iov, iovs);
    ssize_t n = iovs == 1 ? recv(socket->fd, iov->iov_base, iov->iov_len, 0) : recvmsg(socket->fd, &message, 0);
    if (n < 0 && errno == EINTR)
        errno = EAGAIN;
    return n;
}

#endif
