/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/oplog.h"

#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/clock.h"
#include "base/log.h"
#include "net/daemon/oplog_line.h"

const char *format_peer_address(int fd, char text[PEER_TEXT_BYTES])
{
    struct sockaddr_storage address = {0};
    socklen_t bytes = sizeof address;
    char host[64] = "?", port[16] = "?";
    if (getpeername(fd, (struct sockaddr *)&address, &bytes) == 0)
        (void)getnameinfo((struct sockaddr *)&address, bytes, host, sizeof host, port, sizeof port,
                          NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(text, PEER_TEXT_BYTES, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
    return text;
}

void oplog_append_event(const struct config *config, const struct oplog_peer *peer, const char *op, const char *file,
                        enum mcomp_status status)
{
    static atomic_bool failing; /* suppresses repeated error messages until a write succeeds */
    char client[PEER_TEXT_BYTES], who[IDENTITY_TEXT_BYTES] = "";
    struct err err;
    if (!config->oplog.file[0])
        return;
    if (peer->user)
        identity_text(peer->user, who);
    struct oplog_line line = {.utc_ns = clock_utc_ns(),
                              .client = format_peer_address(peer->fd, client),
                              .op = op,
                              .length = file && status == MCOMP_OK ? config_total_bytes(config) : 0,
                              .status = status,
                              .identity = who,
                              .via = peer->via,
                              .file = file};
    bool failed = oplog_line_append(config->oplog.file, &line, &err) != MCOMP_OK;
    if (failed && !atomic_exchange(&failing, true))
        log_err(LOG_ERROR, "oplog", "write", "", &err);
    else if (!failed)
        atomic_store(&failing, false);
}
