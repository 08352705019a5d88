/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/ports.h"

#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "config/endpoint.h"
#include "net/daemon/listener.h"

#define BACKLOG 4096
#define RANGES_MAX 100u /* ranges to try if the default one is in use */
#define ADDRESSES_MAX 8u

struct address {
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
        struct sockaddr_storage storage;
    };
    socklen_t bytes;
};

static in_port_t *find_port(struct address *address)
{
    return address->any.sa_family == AF_INET ? &address->v4.sin_port : &address->v6.sin6_port;
}

static bool is_loopback(const struct address *address)
{
    return address->any.sa_family == AF_INET ? ntohl(address->v4.sin_addr.s_addr) >> 24 == IN_LOOPBACKNET
                                             : IN6_IS_ADDR_LOOPBACK(&address->v6.sin6_addr);
}

/** Resolves the host to listen on, preferring IPv4, and sets the host that clients connect to. For a wildcard address
 *  that is the loopback address, which is also right outside a container that publishes the same ports. */
static enum mcomp_status resolve_host(const char *host, struct address *address, struct plan *plan, struct err *err)
{
    struct config_endpoint endpoint;
    struct sockaddr_storage found[ADDRESSES_MAX];
    socklen_t bytes[ADDRESSES_MAX];
    char text[CONFIG_HOST_BYTES + 8], quoted[TEXT_QUOTE_BYTES];
    size_t count, best = 0;
    bool needs_brackets = strchr(host, ':') && host[0] != '[';
    int n = snprintf(text, sizeof text, "%s%s%s:1", needs_brackets ? "[" : "", host, needs_brackets ? "]" : "");
    if (n >= (int)sizeof text || endpoint_parse_listen(&endpoint, text, NULL) != MCOMP_OK)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "--listen: %s is not a host: write a name or an address without a port, such as 0.0.0.0",
                       text_quote(host, quoted));
    enum mcomp_status code = config_resolve(&endpoint, true, found, bytes, ADDRESSES_MAX, &count, err);
    if (code != MCOMP_OK)
        return err_wrap(err, code, "--listen");
    for (size_t i = count; i-- > 0;)
        best = found[i].ss_family == AF_INET ? i : best;
    *address = (struct address){.storage = found[best], .bytes = bytes[best]};
    if (strcmp(endpoint.host, "0.0.0.0") == 0 || strcmp(endpoint.host, "*") == 0)
        snprintf(plan->host, sizeof plan->host, "127.0.0.1");
    else if (strcmp(endpoint.host, "::") == 0)
        snprintf(plan->host, sizeof plan->host, "[::1]");
    else
        snprintf(plan->host, sizeof plan->host, strchr(endpoint.host, ':') ? "[%s]" : "%s", endpoint.host);
    return MCOMP_OK;
}

/** Binds a socket to *port, or to a free port if that is 0, and stores the port there. Returns the socket, or -1 with
 *  errno set. */
static int open_socket(struct address address, uint16_t *port, bool listens)
{
    int on = 1, fd = socket(address.any.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -1;
    *find_port(&address) = htons(*port);
    int failure = listener_bind_exclusive(fd, &address.any, address.bytes);
    /* Connections inherit SO_REUSEADDR, and then do not keep the next grid from the port while they are in
     * TIME_WAIT. */
    if (!failure && listens &&
        (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0 || listen(fd, BACKLOG) != 0))
        failure = errno;
    if (!failure && getsockname(fd, &address.any, &address.bytes) != 0)
        failure = errno;
    if (failure) {
        close(fd);
        errno = failure;
        return -1;
    }
    *port = ntohs(*find_port(&address));
    return fd;
}

/** Opens consecutive ports from `first`, or any free ones if that is 0. On failure, no socket stays open. */
static enum mcomp_status open_range(struct ports *ports, const struct address *address, uint32_t first,
                                    struct plan *plan, struct err *err)
{
    uint32_t count = plan_count_processes(plan);
    if (first + count - 1 > UINT16_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "--port: the grid needs %" PRIu32 " consecutive ports: write at most %" PRIu32, count,
                       65536 - count);
    for (uint32_t i = 0; i < count; i++) {
        plan->port[i] = (uint16_t)(first ? first + i : 0);
        ports->fd[i] = open_socket(*address, &plan->port[i], plan_get_process(plan, i).program == PLAN_WEB);
        if (ports->fd[i] >= 0) {
            ports->count++;
            continue;
        }
        int failure = errno;
        ports_close(ports);
        if (failure == EADDRINUSE && first)
            return err_sys(err, failure,
                           "the grid needs ports %" PRIu32 " to %" PRIu32
                           ", and %u is taken: use another --port, or --free-ports",
                           first, first + count - 1, plan->port[i]);
        if (failure == EADDRNOTAVAIL)
            return err_sys(err, failure, "this machine does not have the address %s: check --listen", plan->host);
        return err_sys(err, failure, "cannot listen on %s:%u", plan->host, plan->port[i]);
    }
    return MCOMP_OK;
}

enum mcomp_status ports_open(struct ports *ports, const struct ports_request *request, struct plan *plan,
                             struct err *err)
{
    struct address address = {0};
    *ports = (struct ports){0};
    enum mcomp_status code = resolve_host(request->host, &address, plan, err);
    if (code != MCOMP_OK)
        return code;
    plan->is_public = !is_loopback(&address);
    if (plan->is_public && !request->may_be_public)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "everyone who can reach %s could read and change all data: use --listen 127.0.0.1 or, if you trust them all, --trusted-network. "
            "A container needs --trusted-network for published ports: publish them as in -p 127.0.0.1:7100-7106:7100-7106",
            request->host);
    if (request->kernel_picks || request->first)
        return open_range(ports, &address, request->kernel_picks ? 0 : request->first, plan, err);
    uint32_t step = (plan_count_processes(plan) + 9) / 10 * 10;
    for (uint32_t i = 0; i < RANGES_MAX; i++) {
        ports->is_shifted = i > 0;
        code = open_range(ports, &address, PORTS_DEFAULT_FIRST + i * step, plan, err);
        if (code == MCOMP_OK || err->sys_errno != EADDRINUSE)
            break;
    }
    return code;
}

void ports_close(struct ports *ports)
{
    while (ports->count > 0)
        close(ports->fd[--ports->count]);
}
