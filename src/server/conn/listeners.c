/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/listeners.h"

#include <errno.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/log.h"
#include "base/unix_socket.h"
#include "net/daemon/daemon.h"
#include "net/tls/context.h"
#include "server/gateway/gateway.h"

/** Returns a socket bound to the first `bytes` bytes of the address, or -1 with errno set. */
static int bind_unix_address(const struct sockaddr_un *address, socklen_t bytes)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 || bind(fd, (const struct sockaddr *)address, bytes) == 0)
        return fd;
    int failure = errno;
    close(fd);
    errno = failure;
    return -1;
}

static void bind_unix_sockets(struct listeners *listeners)
{
    uint64_t random[2];
    if (getrandom(random, sizeof random, 0) == (ssize_t)sizeof random) {
        struct sockaddr_un address = {0};
        /* an even number tells clients that the padded name is ours, too */
        uint64_t number = (random[0] | 2u) & ~UINT64_C(1);
        listeners->unix_fd = bind_unix_address(&address, unix_socket_address(&address, number));
        listeners->padded_unix_fd = listeners->unix_fd < 0 ? -1 : bind_unix_address(&address, sizeof address);
        if (listeners->padded_unix_fd >= 0) {
            listeners->unix_socket = number;
            listeners->unix_key = random[1] | 1u;
            listener_add(&listeners->listener, listeners->unix_fd);
            listener_add(&listeners->listener, listeners->padded_unix_fd);
            return;
        }
    }
    struct err err;
    err_sys(&err, errno, "no Unix socket for clients on this machine, which use TCP");
    log_err(LOG_INFO, "listener", "bind", "", &err);
    listeners_release(listeners);
}

static void serve_http2(struct channel channel)
{
    gateway_adopt(channel, NULL, 0);
}

enum mcomp_status listeners_bind(struct listeners *listeners, bool is_second, const struct config_endpoint *listen_at,
                                 uint32_t metrics_port, struct err *err)
{
    *listeners = (struct listeners){.unix_fd = -1, .padded_unix_fd = -1};
    enum mcomp_status code = daemon_bind(&listeners->listener, is_second ? CONFIG_SECOND : CONFIG_HOME, listen_at, err);
    if (code != MCOMP_OK)
        return code;
    listeners->listener.serve_http2 = gateway_is_started() ? serve_http2 : NULL;
    code = metrics_bind(&listeners->metrics, listen_at, metrics_port, err);
    if (code != MCOMP_OK)
        listener_close(&listeners->listener);
    else if (!tls_context_get_default()) /* no Unix socket with TLS, so that local clients must use TLS too */
        bind_unix_sockets(listeners);
    return code;
}

bool listeners_are_exposed(const struct listeners *listeners)
{
    return !tls_context_get_default() && listener_is_public(&listeners->listener);
}

void listeners_close(struct listeners *listeners)
{
    listener_close(&listeners->listener);
    metrics_stop(listeners->metrics);
    listeners->metrics = NULL;
}

void listeners_release(struct listeners *listeners)
{
    if (listeners->unix_fd >= 0)
        close(listeners->unix_fd);
    if (listeners->padded_unix_fd >= 0)
        close(listeners->padded_unix_fd);
    listeners->unix_fd = listeners->padded_unix_fd = -1;
}
