/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/damage.h"

#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "storage/snapshot/reader.h"

#define VERSION_BYTES 64u
#define RECORD_BYTES (VERSION_BYTES + ERR_TEXT_BYTES)

/** Formats the first line of a record, which changes whenever the file does. Returns false if the file was deleted. */
static bool format_version(const struct snapshot_reader *reader, char line[VERSION_BYTES])
{
    struct stat st;
    if (fstat(reader->fd, &st) != 0 || st.st_nlink == 0)
        return false;
    snprintf(line, VERSION_BYTES, "ctime %" PRId64 ".%09ld\n", (int64_t)st.st_ctim.tv_sec, st.st_ctim.tv_nsec);
    return true;
}

enum mcomp_status damage_record(const struct snapshot_reader *reader, const char *problem, struct err *err)
{
    const struct snapshot_reader *file = reader->has_base_failed ? reader->base : reader;
    char path[PATH_MAX], version[VERSION_BYTES], record[RECORD_BYTES];
    if (damage_find(file, record) || !format_version(file, version))
        return MCOMP_OK;
    snprintf(record, sizeof record, "%s%s\n", version, problem);
    snprintf(path, sizeof path, "%s" DAMAGE_SUFFIX, file->path);
    char *slash = strrchr(path, '/');
    if (slash)
        *slash = 0;
    return durable_file_write(slash ? path : ".", slash ? slash + 1 : path, record, strlen(record), err);
}

bool damage_find(const struct snapshot_reader *reader, char problem[ERR_TEXT_BYTES])
{
    char path[PATH_MAX], version[VERSION_BYTES], record[RECORD_BYTES] = "";
    snprintf(path, sizeof path, "%s" DAMAGE_SUFFIX, reader->path);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0)
        return false;
    ssize_t bytes = read(fd, record, sizeof record - 1);
    close(fd);
    if (bytes <= 0 || !format_version(reader, version) || strncmp(record, version, strlen(version)) != 0)
        return false;
    const char *finding = record + strlen(version);
    snprintf(problem, ERR_TEXT_BYTES, "%.*s", (int)strcspn(finding, "\n"), finding);
    return problem[0] != 0;
}
