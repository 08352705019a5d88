/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/listeners.h"

#include <errno.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/log.h"
#include "base/unix_socket.h"
#include "net/tls/context.h"
#include "server/gateway/gateway.h"

static void bind_unix_socket(struct listeners *listeners)
{
    uint64_t random[2];
    struct sockaddr_un address;
    if (getrandom(random, sizeof random, 0) == (ssize_t)sizeof random)
        listeners->unix_fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (listeners->unix_fd >= 0 && bind(listeners->unix_fd, (const struct sockaddr *)&address, unix_socket_address(&address, random[0] | 1u)) == 0) {
        listeners->unix_socket = random[0] | 1u;
        listeners->unix_key = random[1] | 1u;
        listener_add(&listeners->listener, listeners->unix_fd);
        return;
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

enum mcomp_status listeners_bind(struct listeners *listeners, const struct config_endpoint *listen_at, uint32_t metrics_port, struct err *err)
{
    *listeners = (struct listeners){.unix_fd = -1};
    enum mcomp_status code = listener_bind(&listeners->listener, listen_at, err);
    if (code != MCOMP_OK)
        return code;
    listeners->listener.serve_http2 = gateway_is_started() ? serve_http2 : NULL;
    code = metrics_bind(&listeners->metrics, listen_at, metrics_port, err);
    if (code != MCOMP_OK)
        listener_close(&listeners->listener);
    else if (!tls_context_get_default()) /* no Unix socket with TLS, so that local clients must use TLS too */
        bind_unix_socket(listeners);
    return code;
}

bool listeners_are_exposed(const struct listeners *listeners, const struct config *config)
{
    bool exposed = !tls_context_get_default() && listener_is_public(&listeners->listener);
    if (exposed)
        log_line(LOG_WARN, "secure", "start", "", "anyone who can connect to %s may read and change everything: add a section security to %s (mcomp "
                 "cert --help)",
                 listeners->listener.text, config->path);
    return exposed;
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
    listeners->unix_fd = -1;
}
