/* SPDX-License-Identifier: Apache-2.0 */
/** Helpers for the Unix socket on which a server accepts local clients (docs/reference/protocol.md, "Unix sockets"). */
#ifndef BASE_UNIX_SOCKET_H
#define BASE_UNIX_SOCKET_H

#include <inttypes.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>

/** Builds the address of socket `number` and returns its length. The address is in the abstract namespace: it has no
 *  file, and vanishes with its owner. */
static inline socklen_t unix_socket_address(struct sockaddr_un *address, uint64_t number)
{
    *address = (struct sockaddr_un){.sun_family = AF_UNIX};
    int length = snprintf(address->sun_path + 1, sizeof address->sun_path - 1, "mcomp.%016" PRIx64, number);
    return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)length);
}

static inline bool is_unix_socket(int fd)
{
    int domain;
    socklen_t bytes = sizeof domain;
    return getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &domain, &bytes) == 0 && domain == AF_UNIX;
}

/** Enlarges the send buffer, if the system allows, so that a 256 KiB batch fits in one write. TCP sockets tune this
 *  automatically. */
static inline void unix_enlarge_send_buffer(int fd)
{
    const int bytes = 256 << 10;
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
}

#endif
