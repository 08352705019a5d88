/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/socket.h"

#include <fcntl.h>
#include <unistd.h>

#include "base/keep_alive.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/unix_socket.h"

#define KEEPALIVE_S 60 /* a node that acknowledges nothing for this long is considered unreachable */

static bool set_options(int fd, int family)
{
    const int on = 1;
    return family == AF_UNIX ||
           (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0 && enable_tcp_keepalive(fd, KEEPALIVE_S));
}

enum socket_progress socket_connect(struct channel *to, const struct sockaddr *address, socklen_t address_bytes,
                                    const char **step)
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
    socklen_t bytes = unix_socket_address(&address, number);
    *to = channel_plain(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    /* a Unix socket never returns EINPROGRESS */
    if (to->fd >= 0 && connect(to->fd, (const struct sockaddr *)&address, bytes) == 0) {
        unix_enlarge_send_buffer(to->fd);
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
    } local = {0};
    socklen_t bytes = sizeof local;
    if (getsockname(socket->fd, &local.any, &bytes) != 0)
        return 0;
    return ntohs(local.any.sa_family == AF_INET6 ? local.ipv6.sin6_port : local.ipv4.sin_port);
}

int socket_connect_error(const struct channel *socket)
{
    int error = 0;
    socklen_t bytes = sizeof error;
    return getsockopt(socket->fd, SOL_SOCKET, SO_ERROR, &error, &bytes) == 0 ? error : errno;
}

bool socket_enable_blocking(const struct channel *socket, uint64_t max_ns)
{
    const struct timeval limit = {.tv_sec = (time_t)(max_ns / NS_PER_S),
                                  .tv_usec = (suseconds_t)(max_ns % NS_PER_S / NS_PER_US)};
    return setsockopt(socket->fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
           fcntl(socket->fd, F_SETFL, fcntl(socket->fd, F_GETFL) & ~O_NONBLOCK) == 0;
}

bool socket_set_low_water(const struct channel *socket, size_t bytes)
{
    const int low_water = (int)bytes;
    return setsockopt(socket->fd, SOL_SOCKET, SO_RCVLOWAT, &low_water, sizeof low_water) == 0;
}

bool socket_is_idle(const struct channel *socket)
{
    char byte;
    if (channel_has_buffered_input(socket)) {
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
            socket->more = true; /* TLS has seen EOF or an error, which polling the socket may never report */
        got += (size_t)MAX(n, 0);
        if (n < (ssize_t)iov[i].iov_len)
            break; /* the next call reports any EOF again */
    }
    return (ssize_t)got;
}
