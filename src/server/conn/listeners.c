/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/listeners.h"

#include <errno.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/log.h"
#include "base/unix_socket.h"
#include "net/tls/context.h"

static void bind_unix_socket(struct listeners *ports)
{
    uint64_t random[2];
    struct sockaddr_un address;
    if (getrandom(random, sizeof random, 0) == (ssize_t)sizeof random)
        ports->unix_fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (ports->unix_fd >= 0 && bind(ports->unix_fd, (const struct sockaddr *)&address, unix_socket_address(&address, random[0] | 1u)) == 0) {
        ports->unix_socket = random[0] | 1u;
        ports->unix_key = random[1] | 1u;
        listener_add(&ports->listener, ports->unix_fd);
        return;
    }
    struct err err;
    err_sys(&err, errno, "no Unix socket for clients on this machine, which use TCP");
    log_err(LOG_INFO, "listener", "bind", "", &err);
    listeners_release(ports);
}

enum mcomp_status listeners_bind(struct listeners *ports, const struct config_endpoint *listen_at, uint32_t metrics_port, struct err *err)
{
    *ports = (struct listeners){.unix_fd = -1};
    enum mcomp_status code = listener_bind(&ports->listener, listen_at, err);
    if (code != MCOMP_OK)
        return code;
    code = metrics_bind(&ports->metrics, listen_at, metrics_port, err);
    if (code != MCOMP_OK)
        listener_close(&ports->listener);
    else if (!context_get_default()) /* with TLS, local clients must use it too */
        bind_unix_socket(ports);
    return code;
}

bool listeners_are_exposed(const struct listeners *ports, const struct config *config)
{
    bool exposed = !context_get_default() && listener_is_public(&ports->listener);
    if (exposed)
        log_line(LOG_WARN, "secure", "start", "", "anyone who can connect to %s may read and change everything: add a section security to %s (mcomp "
                 "cert --help)",
                 ports->listener.text, config->path);
    return exposed;
}

void listeners_close(struct listeners *ports)
{
    listener_close(&ports->listener);
    metrics_stop(ports->metrics);
    ports->metrics = NULL;
}

void listeners_release(struct listeners *ports)
{
    if (ports->unix_fd >= 0)
        close(ports->unix_fd);
    ports->unix_fd = -1;
}
