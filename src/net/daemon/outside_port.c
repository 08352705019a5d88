/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/outside_port.h"

#include <netinet/in.h>
#include <string.h>

#include "base/log.h"
#include "config/addresses.h"

union socket_name {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/* The local addresses of the outside sockets. Constant once connections are accepted. */
static union socket_name bound[2 * LISTENER_SOCKETS_MAX];
static unsigned bound_count;

/** Returns a socket's local address, or zeros on failure. */
static union socket_name get_local_name(int fd)
{
    union socket_name name = {.v6 = {0}};
    (void)getsockname(fd, &name.any, &(socklen_t){sizeof name});
    return name;
}

static struct config_endpoint replace_port(struct config_endpoint endpoint, uint16_t port)
{
    char *colon = strrchr(endpoint.text, ':');
    snprintf(colon, sizeof endpoint.text - (size_t)(colon - endpoint.text), ":%u", port);
    endpoint.port = port;
    return endpoint;
}

enum mcomp_status outside_port_bind(struct listener *listener, const struct config *config,
                                    const struct config_endpoint *listen_at, const struct config_endpoint *outside,
                                    struct err *err)
{
    unsigned first = listener->count;
    uint32_t port = config_outside_port(config, listen_at->port, outside);
    if (port > UINT16_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no port %u: lower outside_port_offset", port);
    const struct config_endpoint forwarded = replace_port(*listen_at, (uint16_t)port);
    if (port != listen_at->port && listener_bind_more(listener, &forwarded, err) != MCOMP_OK)
        return err->code;
    /* This succeeds only if the outside host is another interface of this machine, rather than a router or proxy. */
    if (!config->outside_port_offset && strcmp(outside->host, listen_at->host) != 0)
        (void)!listener_bind_more(listener, outside, err);
    if (listener->count == first)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "outside clients need a port or an interface of their own, but would arrive at %s: give the "
                       "outside address another port, or set outside_port_offset",
                       listen_at->text);
    for (unsigned i = first; i < listener->count; i++)
        bound[bound_count++] = get_local_name(listener->socket[i].fd);
    log_line(LOG_INFO, "listener", "bind", "", "port %u is for outside clients, which connect to %s", port,
             outside->text);
    return MCOMP_OK;
}

/** Returns true if a socket that is bound to `name` accepts connections to `local`. */
static bool covers(const union socket_name *name, const union socket_name *local)
{
    if (name->any.sa_family != local->any.sa_family)
        return false;
    if (name->any.sa_family == AF_INET)
        return name->v4.sin_port == local->v4.sin_port &&
               (name->v4.sin_addr.s_addr == INADDR_ANY || name->v4.sin_addr.s_addr == local->v4.sin_addr.s_addr);
    return name->v6.sin6_port == local->v6.sin6_port && (IN6_IS_ADDR_UNSPECIFIED(&name->v6.sin6_addr) ||
                                                         IN6_ARE_ADDR_EQUAL(&name->v6.sin6_addr, &local->v6.sin6_addr));
}

bool outside_port_has_accepted(int fd)
{
    if (bound_count == 0)
        return false;
    const union socket_name local = get_local_name(fd);
    for (unsigned i = 0; i < bound_count; i++)
        if (covers(&bound[i], &local))
            return true;
    return false;
}
