/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/file_permissions.h"

#define FILE_BYTES_MAX 4096u /* leaves space for fields of later versions */
#define FIRST_LINE "mcomp memory 1\n"
#define RESET "reset" /* suffix of the reset marker file */
#define SHAPE_BYTES 80u
#define LAST_LINE "crc32c "
#define LAST_LINE_BYTES (sizeof LAST_LINE - 1 + 8 + 1)

static const char *format_path(char path[STATE_PATH_BYTES], const char *dir, const char *grid, uint32_t node,
                               const char *suffix)
{
    int bytes = snprintf(path, STATE_PATH_BYTES, "%s/%s.%" PRIu32 "%s.%s", dir, grid, node & ~STATE_FILE_SECOND,
                         node & STATE_FILE_SECOND ? ".second" : "", suffix);
    MC_ASSERT(bytes > 0 && (size_t)bytes < STATE_PATH_BYTES);
    return path;
}

const char *state_file_path(char path[STATE_PATH_BYTES], const char *dir, const char *grid, uint32_t node)
{
    return format_path(path, dir, grid, node, "memory");
}

const char *state_file_names_path(char path[STATE_PATH_BYTES], const char *dir, const char *grid, uint32_t node)
{
    return format_path(path, dir, grid, node, "names");
}

const char *state_file_synced_path(char path[STATE_PATH_BYTES], const char *dir, const char *grid, uint32_t node)
{
    return format_path(path, dir, grid, node, "synced");
}

/* ---- reading ---- */

#define SEGMENT "\nsegment "
#define STARTED "\nstarted_with "
#define BACK "\nback_to "
#define SNAPSHOTS "\nsnapshots 1\n"
#define UNWRITTEN "\nunwritten 1\n"
#define AWAITS_SNAPSHOT "\nawaits_snapshot 1\n"
#define INCARNATIONS "\nincarnations 1\n"
#define ZEROS "\nzeros "
#define JOURNAL "\njournal "
#define LOSS "\nloss "
#define LOCKS "\nlocks "
#define JOURNAL_POSITION "\njournal_position "

static void parse_fields(struct state_file *contents, const char *text)
{
    const char *at = strstr(text, SEGMENT);
    contents->segment_id = at ? strtoull(at + sizeof SEGMENT - 1, NULL, 16) : 0;
    contents->snapshots = strstr(text, SNAPSHOTS) != NULL;
    contents->is_unwritten = strstr(text, UNWRITTEN) != NULL;
    contents->awaits_snapshot = strstr(text, AWAITS_SNAPSHOT) != NULL;
    contents->knows_incarnations = strstr(text, INCARNATIONS) != NULL;
    at = strstr(text, ZEROS);
    contents->empty_start_ns = at ? strtoull(at + sizeof ZEROS - 1, NULL, 16) : 0;
    at = strstr(text, JOURNAL);
    contents->journal = at ? strtoull(at + sizeof JOURNAL - 1, NULL, 16) : 0;
    at = strstr(text, LOCKS);
    if (at) {
        char *end;
        contents->lock_number = strtoull(at + sizeof LOCKS - 1, &end, 16);
        contents->lock_segment = strtoull(end, NULL, 16);
    }
    at = strstr(text, JOURNAL_POSITION);
    contents->journal_position = at ? strtoull(at + sizeof JOURNAL_POSITION - 1, NULL, 16) : 0;
    at = strstr(text, LOSS);
    if (at) {
        char *end;
        contents->loss = strtoull(at + sizeof LOSS - 1, &end, 16);
        contents->loss_ns = strtoull(end, NULL, 16);
    }
    at = strstr(text, BACK);
    if (at) {
        char *end;
        contents->rollback.file = strtoull(at + sizeof BACK - 1, &end, 16);
        contents->rollback.round = strtoull(end, NULL, 16);
    }
    at = strstr(text, STARTED);
    for (size_t i = 0; i < STATE_STARTS_MAX && at; i++) {
        char *end;
        contents->start[i].file = strtoull(at + sizeof STARTED - 1, &end, 16);
        contents->start[i].path = strtoull(end, NULL, 16);
        at = strstr(end, STARTED);
    }
}

/** Validates and parses a state file. `text` is its entire contents, NUL-terminated. */
static bool parse_file(struct state_file *contents, const char *text, size_t bytes)
{
    char expected[LAST_LINE_BYTES + 1];
    if (bytes < sizeof FIRST_LINE - 1 + LAST_LINE_BYTES || strlen(text) != bytes ||
        strncmp(text, FIRST_LINE, sizeof FIRST_LINE - 1) != 0)
        return false;
    size_t body = bytes - LAST_LINE_BYTES;
    snprintf(expected, sizeof expected, LAST_LINE "%08" PRIx32 "\n", crc32c(0, text, body));
    if (strcmp(text + body, expected) != 0)
        return false;
    parse_fields(contents, text);
    return true;
}

enum state_file_status state_file_read(const char *dir, const char *grid, uint32_t node, struct state_file *contents,
                                       struct err *err)
{
    char path[STATE_PATH_BYTES], text[FILE_BYTES_MAX + 1];
    struct stat st;
    *contents = (struct state_file){0};
    state_file_path(path, dir, grid, node);
    if (lstat(path, &st) != 0) {
        if (errno == ENOENT || errno == ENOTDIR)
            return STATE_FILE_NONE;
        err_path(err, errno, path, "cannot look for %s", path);
        return STATE_FILE_UNKNOWN;
    }
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    ssize_t bytes = fd < 0 ? -1 : read(fd, text, FILE_BYTES_MAX);
    if (bytes < 0)
        err_path(err, errno, path, "cannot read %s", path);
    if (fd >= 0)
        close(fd);
    if (bytes < 0)
        return STATE_FILE_DAMAGED;
    text[bytes] = 0;
    if (parse_file(contents, text, (size_t)bytes))
        return STATE_FILE_VALID;
    err_set(err, MCOMP_DATA_LOSS, "%s is damaged, or of a later version", path);
    return STATE_FILE_DAMAGED;
}

/* ---- writing ---- */

enum mcomp_status state_file_write(const char *dir, const char *grid, uint32_t node, const struct state_file *contents,
                                   struct err *err)
{
    char path[STATE_PATH_BYTES], text[1024];
    int body = snprintf(text, sizeof text, FIRST_LINE "segment %016" PRIx64 "%s", contents->segment_id,
                        contents->snapshots ? SNAPSHOTS : "\n");
    if (contents->is_unwritten)
        body += snprintf(text + body, sizeof text - (size_t)body, "unwritten 1\n");
    if (contents->awaits_snapshot)
        body += snprintf(text + body, sizeof text - (size_t)body, "awaits_snapshot 1\n");
    if (contents->knows_incarnations)
        body += snprintf(text + body, sizeof text - (size_t)body, "incarnations 1\n");
    if (contents->empty_start_ns)
        body += snprintf(text + body, sizeof text - (size_t)body, "zeros %016" PRIx64 "\n", contents->empty_start_ns);
    if (contents->journal)
        body += snprintf(text + body, sizeof text - (size_t)body, "journal %016" PRIx64 "\n", contents->journal);
    if (contents->lock_number)
        body += snprintf(text + body, sizeof text - (size_t)body, "locks %016" PRIx64 " %016" PRIx64 "\n",
                         contents->lock_number, contents->lock_segment);
    if (contents->journal_position)
        body += snprintf(text + body, sizeof text - (size_t)body, "journal_position %016" PRIx64 "\n",
                         contents->journal_position);
    if (contents->loss)
        body += snprintf(text + body, sizeof text - (size_t)body, "loss %" PRIx64 " %016" PRIx64 "\n", contents->loss,
                         contents->loss_ns);
    if (contents->rollback.round)
        body += snprintf(text + body, sizeof text - (size_t)body, "back_to %016" PRIx64 " %016" PRIx64 "\n",
                         contents->rollback.file, contents->rollback.round);
    for (size_t i = 0; i < STATE_STARTS_MAX && contents->start[i].file; i++)
        body += snprintf(text + body, sizeof text - (size_t)body, "started_with %016" PRIx64 " %016" PRIx64 "\n",
                         contents->start[i].file, contents->start[i].path);
    int end =
        snprintf(text + body, sizeof text - (size_t)body, LAST_LINE "%08" PRIx32 "\n", crc32c(0, text, (size_t)body));
    state_file_path(path, dir, grid, node);
    enum mcomp_status code = durable_file_write(dir, strrchr(path, '/') + 1, text, (size_t)body + (size_t)end, err);
    if (code == MCOMP_OK)
        state_file_remove_reset_marker(dir, grid, node); /* the state file supersedes it */
    return code;
}

void state_file_preserve_damaged(const char *dir, const char *grid, uint32_t node)
{
    char path[STATE_PATH_BYTES], second[STATE_PATH_BYTES];
    (void)unlink(format_path(second, dir, grid, node, "memory.damaged"));
    (void)!link(state_file_path(path, dir, grid, node), second);
}

enum mcomp_status state_file_remove(const char *dir, const char *grid, uint32_t node, struct err *err)
{
    char path[STATE_PATH_BYTES];
    (void)unlink(state_file_names_path(path, dir, grid, node));
    (void)unlink(state_file_synced_path(path, dir, grid, node));
    state_file_path(path, dir, grid, node);
    if (unlink(path) == 0)
        return durable_file_sync_directory(dir) ? MCOMP_OK : err_path(err, errno, dir, "cannot write to %s", dir);
    return errno == ENOENT || errno == ENOTDIR ? MCOMP_OK : err_path(err, errno, path, "cannot remove %s", path);
}

/** Formats the grid's shape, since a reset applies only to the same shape. Returns the length. */
static size_t format_shape(char text[SHAPE_BYTES], const struct config *config)
{
    return (size_t)snprintf(text, SHAPE_BYTES, "segment_size %" PRIu64 "\nnodes %" PRIu32 "\n", config->segment_size,
                            config->nodes);
}

enum mcomp_status state_file_record_reset(const struct config *config, uint32_t node, struct err *err)
{
    char path[STATE_PATH_BYTES], text[SHAPE_BYTES];
    format_path(path, config->state, config->grid, node, RESET);
    return durable_file_write(config->state, strrchr(path, '/') + 1, text, format_shape(text, config), err);
}

bool state_file_has_reset_marker(const struct config *config, uint32_t node)
{
    char path[STATE_PATH_BYTES];
    return access(format_path(path, config->state, config->grid, node, RESET), F_OK) == 0;
}

void state_file_remove_reset_marker(const char *dir, const char *grid, uint32_t node)
{
    char path[STATE_PATH_BYTES];
    (void)unlink(format_path(path, dir, grid, node, RESET));
}

bool state_file_was_reset(const struct config *config, uint32_t node)
{
    char path[STATE_PATH_BYTES], text[SHAPE_BYTES], found[SHAPE_BYTES];
    size_t bytes = format_shape(text, config);
    int fd = open(format_path(path, config->state, config->grid, node, RESET), O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    bool same = fd >= 0 && read(fd, found, sizeof found) == (ssize_t)bytes && memcmp(found, text, bytes) == 0;
    if (fd >= 0)
        close(fd);
    return same;
}
