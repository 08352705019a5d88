/* SPDX-License-Identifier: Apache-2.0 */
#include "nbdkit/access.h"

#include <dirent.h>
#include <ifaddrs.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/peer_user.h"

/** Returns the address as IPv6, with IPv4 mapped. The result's family is AF_UNSPEC if it is not an IP address. */
static struct sockaddr_in6 to_ipv6(const void *address)
{
    const struct sockaddr_in *ipv4 = address;
    if (ipv4 && ipv4->sin_family == AF_INET6)
        return *(const struct sockaddr_in6 *)address;
    if (!ipv4 || ipv4->sin_family != AF_INET)
        return (struct sockaddr_in6){.sin6_family = AF_UNSPEC};
    return (struct sockaddr_in6){.sin6_family = AF_INET6,
                                 .sin6_addr.s6_addr32 = {0, 0, htonl(0xffff), ipv4->sin_addr.s_addr}};
}

bool access_is_local(const struct sockaddr_storage *peer)
{
    const struct sockaddr_in6 address = to_ipv6(peer);
    struct ifaddrs *interfaces;
    if (address.sin6_family != AF_INET6)
        return peer->ss_family == AF_UNIX;
    if (IN6_IS_ADDR_LOOPBACK(&address.sin6_addr) ||
        (IN6_IS_ADDR_V4MAPPED(&address.sin6_addr) && address.sin6_addr.s6_addr[12] == IN_LOOPBACKNET))
        return true;
    if (getifaddrs(&interfaces) != 0)
        return false;
    bool is_local = false;
    for (const struct ifaddrs *interface = interfaces; interface && !is_local; interface = interface->ifa_next) {
        const struct sockaddr_in6 own = to_ipv6(interface->ifa_addr);
        is_local = own.sin6_family == AF_INET6 && own.sin6_scope_id == address.sin6_scope_id &&
                   IN6_ARE_ADDR_EQUAL(&own.sin6_addr, &address.sin6_addr);
    }
    freeifaddrs(interfaces);
    return is_local;
}

/* nbdkit does not tell plugins the socket, so this checks each one that is connected to the peer's address. */
bool access_is_own_user(const struct sockaddr_storage *peer, socklen_t peer_bytes)
{
    size_t own = 0, foreign = 0;
    DIR *directory = opendir("/proc/self/fd");
    if (!directory)
        return false;
    for (const struct dirent *entry; (entry = readdir(directory));) {
        struct sockaddr_storage other;
        socklen_t bytes = sizeof other;
        int fd = entry->d_name[0] == '.' ? -1 : (int)strtol(entry->d_name, NULL, 10);
        if (getpeername(fd, (struct sockaddr *)&other, &bytes) != 0 || bytes != peer_bytes ||
            memcmp(&other, peer, bytes) != 0)
            continue;
        uid_t user = peer_user_id(fd);
        if (user == 0 || user == geteuid())
            own++;
        else
            foreign++;
    }
    closedir(directory);
    return own > 0 && foreign == 0;
}

/* nbdkit 1.30 tells plugins whether a client uses TLS, but not whether it was authenticated. */
bool access_verifies_tls_clients(void)
{
    char *argument = NULL;
    size_t capacity = 0;
    bool verifies = false;
    FILE *file = fopen("/proc/self/cmdline", "re");
    if (!file)
        return false;
    while (!verifies && getdelim(&argument, &capacity, '\0', file) > 0) {
        argument[strcspn(argument, "=")] = '\0';
        verifies = strcmp(argument, "--tls-verify-peer") == 0 || strcmp(argument, "--tls-psk") == 0;
    }
    free(argument);
    (void)fclose(file);
    return verifies;
}
