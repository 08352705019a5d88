/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot process's lines in the operation log: clients that come, and files that they fetch. docs/operations.md */
#ifndef SNAPD_OPLOG_H
#define SNAPD_OPLOG_H

#include "base/err.h"
#include "config/config.h"
#include "net/tls/channel.h"

#define PEER_TEXT_BYTES 96u

/** "10.0.0.7:51234", or "?:?". Returns text. */
const char *peer_text(int fd, char text[PEER_TEXT_BYTES]);

/** Write a line, if the grid has an operation log. file: of which snapshot; NULL: of none. Any thread; blocks for one short write, as the process's own log
 *  does.
 *  A line that cannot be written is told in that log. */
void oplog_note(const struct config *config, const struct channel *channel, const char *op, const char *file, enum mcomp_status status);

#endif
