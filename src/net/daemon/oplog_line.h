/* SPDX-License-Identifier: Apache-2.0 */
/** Formats and appends lines of the operation log, a file that servers and snapshot processes share. See
 *  docs/run/monitoring.md. */
#ifndef NET_DAEMON_OPLOG_LINE_H
#define NET_DAEMON_OPLOG_LINE_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define OPLOG_LINE_BYTES 512u

/** Whose gateway a connection belongs to: none, that of a node (VIA_NODE_0 plus its number), or, without TLS, an
 *  unknown one. */
enum { VIA_NONE, VIA_UNKNOWN_NODE, VIA_NODE_0 };

#define VIA_TEXT_BYTES 16u

/** Formats a VIA_ value as "", "gateway" or "node 1". Returns `text`. */
const char *via_text(uint16_t via, char text[VIA_TEXT_BYTES]);

struct oplog_line {
    uint64_t utc_ns;
    const char *client; /* client's network address */
    const char *op;
    uint64_t address, length;
    enum mcomp_status status;
    const char *identity; /* identity such as "user ana", or "" if unknown */
    uint16_t via;         /* a VIA_ value */
    const char *file;     /* snapshot file name, or NULL */
    const char *region;   /* region name, or NULL */
};

/** Formats the line, including its newline, into `text`. Returns its length. */
size_t oplog_line_format(const struct oplog_line *line, char text[OPLOG_LINE_BYTES]);

/** Opens the log for appending, creating it if needed. `flags` are extra open(2) flags. Returns -1 and sets errno on
 *  failure. */
int oplog_line_open(const char *path, int flags);

/** Opens the log, appends one line and closes it; meant for processes that log rarely. Does not block on a pipe with no
 *  reader. Errors:
 *  those of open(2) and write(2). */
MUST_CHECK enum mcomp_status oplog_line_append(const char *path, const struct oplog_line *line, struct err *err);

#endif
