/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/damage.h"

#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "storage/snapshot/reader.h"

#define VERSION_BYTES 64u
#define RECORD_BYTES (2 * VERSION_BYTES + ERR_TEXT_BYTES)
#define WINDOW_KEY "\nwindow " /* starts the optional third line, which has the address of an unreadable window */

/** Formats the first line of a record, which changes whenever the file does. Returns false if the file was deleted. */
static bool format_version(const struct snapshot_reader *reader, char line[VERSION_BYTES])
{
    struct stat st;
    if (fstat(reader->fd, &st) != 0 || st.st_nlink == 0)
        return false;
    snprintf(line, VERSION_BYTES, "ctime %" PRId64 ".%09ld\n", (int64_t)st.st_ctim.tv_sec, st.st_ctim.tv_nsec);
    return true;
}

/** Returns true if the file's first chunk from `address` on cannot be read. */
static bool is_unreadable_at(const char *path, uint64_t address)
{
    struct snapshot_reader *reader;
    struct reader_entry entry;
    struct err err;
    Chunk chunk;
    bool found;
    if (reader_open_single(&reader, path, &err) != MCOMP_OK)
        return true;
    bool fails = reader_find_chunk(reader, address, &entry, &found, &err) != MCOMP_OK ||
                 (found && reader_load_chunk(reader, &entry, &chunk, &err) != MCOMP_OK);
    snapshot_reader_close(reader);
    return fails;
}

/** Returns true if a finding still holds although the file's ctime has changed, as it does with chmod or a move. */
static bool is_still_damaged(const struct snapshot_reader *reader, const char *record, const char *record_path)
{
    struct stat file, recorded;
    const char *window = strstr(record, WINDOW_KEY);
    if (window)
        return is_unreadable_at(reader->path, strtoull(window + strlen(WINDOW_KEY), NULL, 10));
    if (fstat(reader->fd, &file) != 0 || stat(record_path, &recorded) != 0)
        return false;
    return file.st_mtim.tv_sec != recorded.st_mtim.tv_sec ? file.st_mtim.tv_sec < recorded.st_mtim.tv_sec
                                                          : file.st_mtim.tv_nsec < recorded.st_mtim.tv_nsec;
}

enum mcomp_status damage_record(const struct snapshot_reader *reader, const char *problem, struct err *err)
{
    const struct snapshot_reader *file = reader->has_base_failed ? reader->base : reader;
    char path[PATH_MAX], version[VERSION_BYTES], record[RECORD_BYTES];
    if (damage_find(file, record) || !format_version(file, version))
        return MCOMP_OK;
    if (is_unreadable_at(file->path, file->last_address))
        snprintf(record, sizeof record, "%s%s" WINDOW_KEY "%" PRIu64 "\n", version, problem, file->last_address);
    else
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
    const char *line_end = strchr(record, '\n');
    if (bytes <= 0 || !line_end || !format_version(reader, version) ||
        (strncmp(record, version, strlen(version)) != 0 && !is_still_damaged(reader, record, path)))
        return false;
    const char *finding = line_end + 1;
    snprintf(problem, ERR_TEXT_BYTES, "%.*s", (int)strcspn(finding, "\n"), finding);
    return problem[0] != 0;
}
