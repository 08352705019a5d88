/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/socket.h"

#include <fcntl.h>
#include <unistd.h>

#include "base/keep_alive.h"
#include "base/unix_socket.h"

#define SILENT_S 60 /* the node's machine has acknowledged nothing for this long: it is gone, or the way to it */

static bool set_options(int fd, int family)
{
    const int on = 1;
    return family == AF_UNIX || (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0 && keep_alive(fd, SILENT_S));
}

enum socket_progress socket_connect(struct channel *to, const struct sockaddr *address, socklen_t address_bytes, const char **step)
{
    *step = "socket";
    *to = channel_plain(socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (to->fd < 0)
        return SOCKET_FAILED;
    *step = "setsockopt";
    if (!set_options(to->fd, address->sa_family))
        return SOCKET_FAILED;
    *step = "connect";
    if (connect(to->fd, address, address_bytes) == 0)
        return SOCKET_CONNECTED;
    return errno == EINPROGRESS ? SOCKET_CONNECTING : SOCKET_FAILED;
}

bool socket_connect_unix(struct channel *to, uint64_t number)
{
    struct sockaddr_un address;
    socklen_t bytes = unix_name(&address, number);
    *to = channel_plain(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (to->fd >= 0 && connect(to->fd, (const struct sockaddr *)&address, bytes) == 0) { /* never in progress */
        unix_widen(to->fd);
        return true;
    }
    channel_close(to);
    return false;
}

uint16_t socket_port(const struct channel *socket)
{
    union {
        struct sockaddr any;
        struct sockaddr_in ipv4;
        struct sockaddr_in6 ipv6;
    } own = {0};
    socklen_t bytes = sizeof own;
    if (getsockname(socket->fd, &own.any, &bytes) != 0)
        return 0;
    return ntohs(own.any.sa_family == AF_INET6 ? own.ipv6.sin6_port : own.ipv4.sin_port);
}

int socket_connect_error(const struct channel *socket)
{
    int error = 0;
    socklen_t bytes = sizeof error;
    return getsockopt(socket->fd, SOL_SOCKET, SO_ERROR, &error, &bytes) == 0 ? error : errno;
}

bool socket_may_wait(const struct channel *socket, uint64_t most_ns)
{
    const struct timeval limit = {.tv_sec = (time_t)(most_ns / 1000000000u), .tv_usec = (suseconds_t)(most_ns % 1000000000u / 1000u)};
    return setsockopt(socket->fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
           fcntl(socket->fd, F_SETFL, fcntl(socket->fd, F_GETFL) & ~O_NONBLOCK) == 0;
}

bool socket_wake_at(const struct channel *socket, size_t bytes)
{
    const int least = (int)bytes;
    return setsockopt(socket->fd, SOL_SOCKET, SO_RCVLOWAT, &least, sizeof least) == 0;
}

bool socket_is_silent(const struct channel *socket)
{
    char byte;
    if (channel_has_more(socket)) {
        errno = 0;
        return false;
    }
    ssize_t n = recv(socket->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    if (n >= 0)
        errno = 0;
    return n < 0 && (errno == EAGAIN || errno == EINTR);
}

ssize_t socket_receive_parts(struct channel *socket, const struct iovec *iov, size_t iovs)
{
    size_t got = 0;
    for (size_t i = 0; i < iovs; i++) {
        ssize_t n = channel_recv(socket, iov[i].iov_base, iov[i].iov_len);
        if (n <= 0 && got == 0)
            return n;
        if (n == 0 || (n < 0 && errno != EAGAIN))
            socket->more = true; /* TLS has seen an end, of which the socket may never tell */
        got += n > 0 ? (size_t)n : 0;
        if (n < (ssize_t)iov[i].iov_len)
            break; /* an end comes again with the next call */
    }
    return (ssize_t)got;
}
