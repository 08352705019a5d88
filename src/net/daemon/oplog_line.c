/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/oplog_line.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/time_units.h"

const char *via_text(uint16_t via, char text[VIA_TEXT_BYTES])
{
    if (via >= VIA_NODE_0)
        snprintf(text, VIA_TEXT_BYTES, "node %d", via - VIA_NODE_0);
    else
        snprintf(text, VIA_TEXT_BYTES, "%s", via == VIA_NONE ? "" : "gateway");
    return text;
}

/** Appends " KEY=user/ana" for "user ana" to a line of `used` bytes, unless the name is empty. Returns the new
 *  length. */
static int append_name(char text[OPLOG_LINE_BYTES], int used, const char *key, const char *name)
{
    if (!name[0])
        return used;
    int added = snprintf(text + used, OPLOG_LINE_BYTES - (size_t)used, " %s=%s", key, name);
    char *space = strchr(text + used + 1, ' ');
    if (space)
        *space = '/'; /* values must not contain spaces */
    return used + added;
}

size_t oplog_line_format(const struct oplog_line *line, char text[OPLOG_LINE_BYTES])
{
    time_t seconds = (time_t)(line->utc_ns / NS_PER_S);
    struct tm tm;
    char via[VIA_TEXT_BYTES];
    gmtime_r(&seconds, &tm);
    int n = snprintf(text, OPLOG_LINE_BYTES,
                     "%04d-%02d-%02dT%02d:%02d:%02d.%06uZ client=%s op=%s addr=0x%" PRIx64 " len=%" PRIu64 " status=%s",
                     tm.tm_year + 1900, tm.tm_mon + 1, tm.tm_mday, tm.tm_hour, tm.tm_min, tm.tm_sec,
                     (unsigned)(line->utc_ns % NS_PER_S / NS_PER_US), line->client, line->op, line->address,
                     line->length, status_name(line->status));
    if (line->file)
        n += snprintf(text + n, OPLOG_LINE_BYTES - (size_t)n, " file=%s", line->file);
    n = append_name(text, n, "region", line->region ? line->region : "");
    n = append_name(text, n, "who", line->identity);
    n = append_name(text, n, "via", via_text(line->via, via));
    n += snprintf(text + n, OPLOG_LINE_BYTES - (size_t)n, "\n");
    MC_ASSERT(n > 0 && (unsigned)n < OPLOG_LINE_BYTES);
    return (size_t)n;
}

int oplog_line_open(const char *path, int flags)
{
    return open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | flags, 0600);
}

enum mcomp_status oplog_line_append(const char *path, const struct oplog_line *line, struct err *err)
{
    char text[OPLOG_LINE_BYTES];
    size_t bytes = oplog_line_format(line, text);
    int fd = oplog_line_open(path, O_NONBLOCK);
    if (fd < 0)
        return err_path(err, errno, path, "cannot open operation log %s", path);
    errno = ENOSPC; /* reported for a short write */
    /* a single write, so that lines from different processes do not interleave */
    bool ok = write(fd, text, bytes) == (ssize_t)bytes;
    int reason = errno;
    close(fd);
    return ok ? MCOMP_OK : err_sys(err, reason, "write %s", path);
}
