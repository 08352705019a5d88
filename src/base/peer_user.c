/* SPDX-License-Identifier: Apache-2.0 */
/** TCP has no SO_PEERCRED, so this looks up the peer's socket by the connection's addresses. A socket that its process
 *  has closed has no inode and reports user 0, so it never counts. */
#include "base/peer_user.h"

#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>

#include "base/unix_socket.h"

#define OVERFLOW_USER 65534u /* What the kernel reports for all users that this user namespace does not map. */
#define ENDPOINT_BYTES 48u
#define LINE_BYTES 512u

enum { COLUMN_LOCAL = 1, COLUMN_REMOTE = 2, COLUMN_USER = 7, COLUMN_INODE = 9, COLUMNS }; /* of /proc/net/tcp */

union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/** Returns the address as IPv6, with IPv4 mapped. */
static struct sockaddr_in6 to_ipv6(const union address *address)
{
    if (address->any.sa_family == AF_INET6)
        return address->v6;
    return (struct sockaddr_in6){.sin6_port = address->v4.sin_port,
                                 .sin6_addr.s6_addr32 = {0, 0, htonl(0xffff), address->v4.sin_addr.s_addr}};
}

/** Returns the owner of the peer's socket according to sock_diag(7), or PEER_USER_UNKNOWN. */
static uid_t query_sock_diag(const struct sockaddr_in6 *peer, const struct sockaddr_in6 *own)
{
    struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 body;
    } request = {{.nlmsg_len = sizeof request, .nlmsg_type = SOCK_DIAG_BY_FAMILY, .nlmsg_flags = NLM_F_REQUEST},
                 {.sdiag_family = AF_INET6,
                  .sdiag_protocol = IPPROTO_TCP,
                  .id = {.idiag_sport = peer->sin6_port,
                         .idiag_dport = own->sin6_port,
                         .idiag_if = peer->sin6_scope_id,
                         .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}}}};
    struct {
        struct nlmsghdr header;
        struct inet_diag_msg body;
    } reply = {0};
    memcpy(request.body.id.idiag_src, &peer->sin6_addr, sizeof peer->sin6_addr);
    memcpy(request.body.id.idiag_dst, &own->sin6_addr, sizeof own->sin6_addr);
    int fd = socket(AF_NETLINK, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (fd < 0)
        return PEER_USER_UNKNOWN;
    bool has_reply = send(fd, &request, sizeof request, 0) == (ssize_t)sizeof request &&
                     recv(fd, &reply, sizeof reply, 0) == (ssize_t)sizeof reply &&
                     reply.header.nlmsg_type == SOCK_DIAG_BY_FAMILY;
    close(fd);
    /* If there is no such connection, the kernel reports any socket that listens on the peer's port. */
    bool is_peer = has_reply && reply.body.id.idiag_dport == own->sin6_port && reply.body.idiag_inode != 0;
    return is_peer ? reply.body.idiag_uid : PEER_USER_UNKNOWN;
}

static void format_endpoint(const struct sockaddr_in6 *address, bool is_ipv4, char text[ENDPOINT_BYTES])
{
    size_t used = 0;
    for (size_t i = is_ipv4 ? 3 : 0; i < 4; i++)
        used += (size_t)snprintf(text + used, ENDPOINT_BYTES - used, "%08X", address->sin6_addr.s6_addr32[i]);
    (void)snprintf(text + used, ENDPOINT_BYTES - used, ":%04X", ntohs(address->sin6_port));
}

/** Returns the owner of the peer's socket according to /proc/net/tcp or tcp6, or PEER_USER_UNKNOWN. This is slower than
 *  sock_diag, which some kernels and sandboxes lack. */
static uid_t search_proc(const struct sockaddr_in6 *peer, const struct sockaddr_in6 *own, bool is_ipv4)
{
    char local[ENDPOINT_BYTES], remote[ENDPOINT_BYTES], line[LINE_BYTES];
    uid_t user = PEER_USER_UNKNOWN;
    FILE *file = fopen(is_ipv4 ? "/proc/net/tcp" : "/proc/net/tcp6", "re");
    if (!file)
        return PEER_USER_UNKNOWN;
    format_endpoint(peer, is_ipv4, local);
    format_endpoint(own, is_ipv4, remote);
    while (user == PEER_USER_UNKNOWN && fgets(line, sizeof line, file)) {
        char *columns[COLUMNS], *rest = NULL;
        size_t count = 0;
        while (count < COLUMNS && (columns[count] = strtok_r(count ? NULL : line, " \n", &rest)))
            count++;
        if (count == COLUMNS && strcmp(columns[COLUMN_LOCAL], local) == 0 &&
            strcmp(columns[COLUMN_REMOTE], remote) == 0 && strcmp(columns[COLUMN_INODE], "0") != 0)
            user = (uid_t)strtoul(columns[COLUMN_USER], NULL, 10);
    }
    (void)fclose(file);
    return user;
}

/** Returns true if this user namespace maps all user ids, as the initial one does. */
static bool maps_all_users(void)
{
    char line[LINE_BYTES];
    FILE *file = fopen("/proc/self/uid_map", "re");
    if (!file)
        return false;
    bool maps_all = fgets(line, sizeof line, file) && strstr(line, " 4294967295\n");
    (void)fclose(file);
    return maps_all;
}

static uid_t find_unix_user(int fd)
{
    struct ucred peer;
    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}) == 0 ? peer.uid
                                                                                          : PEER_USER_UNKNOWN;
}

static uid_t find_tcp_user(int fd)
{
    union address peer_name = {0}, own_name = {0};
    if (getpeername(fd, &peer_name.any, &(socklen_t){sizeof peer_name}) != 0 ||
        getsockname(fd, &own_name.any, &(socklen_t){sizeof own_name}) != 0)
        return PEER_USER_UNKNOWN;
    const struct sockaddr_in6 peer = to_ipv6(&peer_name), own = to_ipv6(&own_name);
    uid_t user = query_sock_diag(&peer, &own);
    /* Do not search /proc for a client that has disconnected. The search would fail, and is so slow that further
     * clients would time out meanwhile, and the listener might never catch up with them. */
    if (user != PEER_USER_UNKNOWN || poll(&(struct pollfd){.fd = fd, .events = POLLRDHUP}, 1, 0) > 0)
        return user;
    if (IN6_IS_ADDR_V4MAPPED(&peer.sin6_addr))
        user = search_proc(&peer, &own, true);
    return user != PEER_USER_UNKNOWN ? user : search_proc(&peer, &own, false);
}

uid_t peer_user_id(int fd)
{
    const uid_t user = is_unix_socket(fd) ? find_unix_user(fd) : find_tcp_user(fd);
    return user != OVERFLOW_USER || maps_all_users() ? user : PEER_USER_UNKNOWN;
}
