/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/connector.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>

static enum mcomp_status fail_connect(int reason, struct err *err)
{
    (void)err_sys(err, reason, "cannot connect");
    return err->code = MCOMP_UNAVAILABLE;
}

enum mcomp_status connector_start(struct channel *channel, const struct sockaddr_storage *address,
                                  socklen_t address_bytes, struct err *err)
{
    const int on = 1;
    *channel = channel_plain(socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (channel->fd < 0)
        return err_sys(err, errno, "cannot create a socket");
    (void)setsockopt(channel->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (connect(channel->fd, (const struct sockaddr *)address, address_bytes) == 0 || errno == EINPROGRESS ||
        errno == EINTR)
        return MCOMP_OK;
    enum mcomp_status code = fail_connect(errno, err);
    channel_close(channel);
    return code;
}

enum channel_step connector_step(struct channel *channel, struct tls_context *context, uint32_t node, struct err *err)
{
    if (!channel->tls) { /* first call: TCP has just connected, or failed to */
        int reason = 0;
        socklen_t bytes = sizeof reason;
        if (getsockopt(channel->fd, SOL_SOCKET, SO_ERROR, &reason, &bytes) != 0)
            reason = errno;
        if (reason != 0) {
            (void)fail_connect(reason, err);
            return CHANNEL_FAILED;
        }
        if (!context)
            return CHANNEL_READY;
        if (!channel_connect(channel, context, node)) {
            err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a handshake");
            return CHANNEL_FAILED;
        }
        channel_request_priority(channel);
    }
    enum channel_step step = channel_handshake(channel, err);
    return step == CHANNEL_REFUSED ? CHANNEL_FAILED : step;
}
