/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot process's entries in the operation log: client connections and file downloads. See
 *  docs/run/monitoring.md. */
#ifndef SNAPD_OPLOG_H
#define SNAPD_OPLOG_H

#include "base/err.h"
#include "config/config.h"
#include "net/tls/identity.h"

#define PEER_TEXT_BYTES 96u

/** Formats the socket's peer address as "10.0.0.7:51234", or "?:?" if unknown. Returns `text`. */
const char *format_peer_address(int fd, char text[PEER_TEXT_BYTES]);

/** The client that an entry names. */
struct oplog_peer {
    int fd;
    const struct identity *user; /* NULL without TLS */
    uint16_t via;                /* a VIA_ value of oplog_line.h */
};

/** Appends an entry to the operation log, if one is configured. `file` names the snapshot, or is NULL. Write errors go
 *  to the process log. Thread-safe; blocks for one short write. */
void oplog_append_event(const struct config *config, const struct oplog_peer *peer, const char *op, const char *file,
                        enum mcomp_status status);

#endif
