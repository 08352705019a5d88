/* SPDX-License-Identifier: Apache-2.0 */
#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/text.h"
#include "base/units.h"
#include "config/config.h"
#include "config/own_address.h"

#define ADDRESSES_MAX 16u

/** /etc/hosts with a line for IPv4 and one for IPv6 gives some names the same address twice. */
static bool is_known(const struct addrinfo *info, const struct sockaddr_storage *known, const socklen_t *known_len, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (known_len[i] == info->ai_addrlen && memcmp(&known[i], info->ai_addr, info->ai_addrlen) == 0)
            return true;
    return false;
}

/** Is there a way to this address at all? Nothing is sent. Where IPv6 is off, localhost is ::1 all the same. */
static bool is_reachable(const struct sockaddr_storage *address, socklen_t bytes)
{
    int fd = socket(address->ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    int failed = fd < 0 || connect(fd, (const struct sockaddr *)address, bytes) != 0 ? errno : 0;
    if (fd >= 0)
        close(fd);
    return failed != EAFNOSUPPORT && failed != EADDRNOTAVAIL && failed != ENETUNREACH;
}

/** Of several addresses to connect to, keep those that there is a way to, if there are any: else the error would be that of the last, which was none to try. */
static void keep_reachable(struct sockaddr_storage *out, socklen_t *out_len, size_t *count)
{
    size_t kept = 0;
    bool reachable[ADDRESSES_MAX];
    if (*count < 2 || *count > ADDRESSES_MAX)
        return;
    for (size_t i = 0; i < *count; i++)
        kept += reachable[i] = is_reachable(&out[i], out_len[i]);
    if (kept == 0)
        return;
    kept = 0;
    for (size_t i = 0; i < *count; i++) {
        if (!reachable[i])
            continue;
        out[kept] = out[i];
        out_len[kept++] = out_len[i];
    }
    *count = kept;
}

/** A host that is a folder has its ports as Unix sockets there. */
static enum mcomp_status resolve_in_folder(const struct config_endpoint *endpoint, struct sockaddr_storage *out, socklen_t *out_len, size_t *count,
                                           struct err *err)
{
    struct sockaddr_un *address = (struct sockaddr_un *)out;
    memset(out, 0, sizeof *out);
    address->sun_family = AF_UNIX;
    if (snprintf(address->sun_path, sizeof address->sun_path, "%s/%u", endpoint->host, endpoint->port) >= (int)sizeof address->sun_path)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the path of %s is too long for a Unix socket", endpoint->text);
    *out_len = sizeof *address;
    *count = 1;
    return MCOMP_OK;
}

enum mcomp_status config_resolve(const struct config_endpoint *endpoint, bool passive, struct sockaddr_storage *out, socklen_t *out_len,
                                 size_t max, size_t *count, struct err *err)
{
    if (endpoint->host[0] == '/')
        return resolve_in_folder(endpoint, out, out_len, count, err);
    const struct addrinfo hints = {
        .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV | (passive ? AI_PASSIVE : 0)};
    char port[8];
    snprintf(port, sizeof port, "%u", endpoint->port);
    struct addrinfo *list = NULL;
    int rc = getaddrinfo(strcmp(endpoint->host, "*") == 0 ? NULL : endpoint->host, port, &hints, &list);
    int sys_errno = errno;
    *count = 0;
    for (const struct addrinfo *info = rc == 0 ? list : NULL; info && *count < max; info = info->ai_next) {
        if (info->ai_addrlen > sizeof *out || is_known(info, out, out_len, *count))
            continue;
        memset(&out[*count], 0, sizeof *out);
        memcpy(&out[*count], info->ai_addr, info->ai_addrlen);
        out_len[(*count)++] = info->ai_addrlen;
    }
    if (rc == 0)
        freeaddrinfo(list);
    if (!passive)
        keep_reachable(out, out_len, count);
    if (*count > 0)
        return MCOMP_OK;
    const char *text = rc == 0 ? "no address" : rc == EAI_SYSTEM ? strerror(sys_errno) : gai_strerror(rc);
    char quoted[TEXT_QUOTE_BYTES];
    return err_set(err, MCOMP_UNAVAILABLE, "cannot resolve %s: %s", text_quote(endpoint->host, quoted), text);
}

static bool is_loopback(const struct sockaddr *address)
{
    if (address->sa_family == AF_INET)
        return ntohl(((const struct sockaddr_in *)(const void *)address)->sin_addr.s_addr) >> 24 == 127;
    return address->sa_family == AF_INET6 && IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)(const void *)address)->sin6_addr);
}

static bool same_host(const struct sockaddr *a, const struct sockaddr *b)
{
    if (a->sa_family != b->sa_family)
        return false;
    if (a->sa_family == AF_INET)
        return ((const struct sockaddr_in *)(const void *)a)->sin_addr.s_addr == ((const struct sockaddr_in *)(const void *)b)->sin_addr.s_addr;
    return a->sa_family == AF_INET6 && IN6_ARE_ADDR_EQUAL(&((const struct sockaddr_in6 *)(const void *)a)->sin6_addr,
                                                          &((const struct sockaddr_in6 *)(const void *)b)->sin6_addr);
}

static bool is_own(const struct sockaddr *address, const struct ifaddrs *interfaces)
{
    if (is_loopback(address))
        return true;
    for (const struct ifaddrs *i = interfaces; i; i = i->ifa_next) {
        if (i->ifa_addr && same_host(address, i->ifa_addr))
            return true;
    }
    return false;
}

enum mcomp_status config_find_self(const struct config *config, uint32_t *node, struct err *err)
{
    struct ifaddrs *interfaces;
    if (getifaddrs(&interfaces) != 0)
        return err_sys(err, errno, "list the addresses of this machine");
    uint32_t found = 0, unresolved = 0, first = 0, second = 0;
    struct err last_unresolved = {0};
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        struct sockaddr_storage addresses[ADDRESSES_MAX];
        socklen_t lengths[ADDRESSES_MAX];
        size_t count;
        if (config_resolve(&config->node[i].address, false, addresses, lengths, ADDRESSES_MAX, &count, &last_unresolved) != MCOMP_OK)
            unresolved++;
        bool own = false;
        for (size_t j = 0; j < count; j++)
            own = own || is_own((const struct sockaddr *)&addresses[j], interfaces);
        if (!own)
            continue;
        if (found == 0)
            first = i;
        else if (found == 1)
            second = i;
        found++;
    }
    freeifaddrs(interfaces);
    if (found == 1) {
        *node = first;
        return MCOMP_OK;
    }
    if (found > 1)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%u nodes of %s are on this machine, nodes %u and %u among them: say which one to be with --node I", found, config->path,
                       first, second);
    if (unresolved > 0)
        return err_set(err, MCOMP_NOT_FOUND, "no node of %s has an address of this machine (%u could not be resolved; %s): say which one to be "
                       "with --node I", config->path, unresolved, last_unresolved.text);
    return err_set(err, MCOMP_NOT_FOUND, "no node of %s has an address of this machine: say which one to be with --node I", config->path);
}

enum mcomp_status config_self(const struct config *config, uint32_t *node, struct err *err)
{
    const char *text = getenv("MCOMP_NODE");
    if (!text || !text[0])
        return config_find_self(config, node, err);
    uint64_t number;
    char quoted[TEXT_QUOTE_BYTES];
    if (text[0] == '-' || units_parse_integer(text, &number, NULL) != MCOMP_OK || number >= config_listed_nodes(config))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the environment has MCOMP_NODE=%s: expected the number of a node of %s, 0 to %u",
                       text_quote(text, quoted), config->path, config_listed_nodes(config) - 1);
    *node = (uint32_t)number;
    return MCOMP_OK;
}

bool config_check_own_address(const struct config_endpoint *endpoint, bool *is_local)
{
    struct sockaddr_storage addresses[ADDRESSES_MAX];
    socklen_t lengths[ADDRESSES_MAX];
    struct ifaddrs *interfaces;
    struct err ignored;
    size_t count = 0;
    if (config_resolve(endpoint, true, addresses, lengths, ADDRESSES_MAX, &count, &ignored) != MCOMP_OK || getifaddrs(&interfaces) != 0)
        return false;
    *is_local = false;
    for (size_t i = 0; i < count; i++)
        *is_local |= is_own((const struct sockaddr *)&addresses[i], interfaces);
    freeifaddrs(interfaces);
    return true;
}

bool config_resolves_to_loopback(const struct config_endpoint *endpoint)
{
    struct sockaddr_storage addresses[ADDRESSES_MAX];
    socklen_t lengths[ADDRESSES_MAX];
    size_t count = 0;
    bool all = config_resolve(endpoint, true, addresses, lengths, ADDRESSES_MAX, &count, NULL) == MCOMP_OK;
    for (size_t i = 0; all && i < count; i++)
        all = is_loopback((const struct sockaddr *)&addresses[i]);
    return all;
}
