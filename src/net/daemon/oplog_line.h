/* SPDX-License-Identifier: Apache-2.0 */
/** A line of the operation log, which servers and snapshot processes write to the same file. docs/operations.md */
#ifndef NET_DAEMON_OPLOG_LINE_H
#define NET_DAEMON_OPLOG_LINE_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define OPLOG_LINE_BYTES 512u

struct oplog_line {
    uint64_t utc_ns;
    const char *client;          /* its address */
    const char *op;
    uint64_t address, length;
    enum mcomp_status status;
    const char *who;             /* "user ana"; "" if unknown */
    const char *file;            /* name of a snapshot; NULL: it is not about one */
};

/** Write the line, with its newline, to text. Returns its length. */
size_t oplog_line_format(const struct oplog_line *line, char text[OPLOG_LINE_BYTES]);

/** Open the file for lines at its end, and make it if it is missing. flags: further ones of open(2). -1: errno says why. */
int oplog_line_open(const char *path, int flags);

/** Add one line to the file at `path`, for a process that writes few of them. Does not wait for a pipe that is not read. Errors: those of open(2) and
 *  write(2). */
MUST_CHECK enum mcomp_status oplog_line_append(const char *path, const struct oplog_line *line, struct err *err);

#endif
