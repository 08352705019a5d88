/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/store_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "base/le.h"
#include "base/minmax.h"
#include "server/council/raft/store_watermark.h"

#define FILE_NAME "log"
#define FILE_NAME_NEW "log.new"
#define FORMAT 1u
#define FRAME_HEADER 8u                    /* Length and checksum of the frame. */
#define ITEM_HEADER (1u + 3 * 8u + 2 * 4u) /* item kind, three numbers and two lengths */
#define FILE_BYTES_MAX (1u << 30)          /* A larger file cannot be a valid log. */

/* ---- writing ---- */

bool store_file_put(struct store *store, enum store_item item, const uint64_t numbers[3], struct store_bytes first,
                    struct store_bytes second)
{
    struct store_bytes *out = &store->out;
    size_t at = out->count ? out->count : FRAME_HEADER, need = at + ITEM_HEADER + first.count + second.count;
    if (need > store->out_capacity) {
        size_t capacity = 2 * need;
        uint8_t *larger = need > FILE_BYTES_MAX ? NULL : realloc(out->data, capacity);
        if (!larger)
            return false;
        out->data = larger;
        store->out_capacity = capacity;
    }
    uint8_t *to = out->data + at;
    const uint32_t bytes[2] = {(uint32_t)first.count, (uint32_t)second.count};
    *to++ = (uint8_t)item;
    memcpy(to, numbers, 3 * sizeof *numbers);
    memcpy(to + 3 * sizeof *numbers, bytes, sizeof bytes);
    to += 3 * sizeof *numbers + sizeof bytes;
    if (first.count)
        memcpy(to, first.data, first.count);
    if (second.count)
        memcpy(to + first.count, second.data, second.count);
    out->count = need;
    return true;
}

/** Writes the pending frame to `fd` and syncs it. Returns 0 or an errno. */
static int write_frame(struct store *store, int fd)
{
    struct store_bytes out = store->out;
    store->out.count = 0;
    const uint32_t header[2] = {(uint32_t)(out.count - FRAME_HEADER),
                                crc32c(0, out.data + FRAME_HEADER, out.count - FRAME_HEADER)};
    memcpy(out.data, header, sizeof header);
    for (size_t done = 0; done < out.count;) {
        ssize_t n = write(fd, out.data + done, out.count - done);
        if (n < 0 && errno != EINTR)
            return errno;
        done += (size_t)MAX(n, 0);
    }
    return fdatasync(fd) == 0 ? 0 : errno;
}

enum mcomp_status store_file_append(struct store *store, struct err *err)
{
    size_t bytes = store->out.count;
    int error = write_frame(store, store->fd);
    if (!error)
        error = store_watermark_write(store, store->file_bytes + bytes);
    if (error)
        return err_sys(err, error, "cannot write %s/" FILE_NAME, store->directory);
    store->file_bytes += bytes;
    return MCOMP_OK;
}

enum mcomp_status store_file_replace(struct store *store, struct err *err)
{
    size_t bytes = store->out.count;
    char path[sizeof store->directory + sizeof FILE_NAME], temporary[sizeof store->directory + sizeof FILE_NAME_NEW];
    snprintf(path, sizeof path, "%s/" FILE_NAME, store->directory);
    snprintf(temporary, sizeof temporary, "%s/" FILE_NAME_NEW, store->directory);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0600);
    int error = fd < 0 ? errno : write_frame(store, fd);
    if (!error) /* the new file may start with the same frame as the old one, and be shorter */
        error = store_watermark_write(store, 0);
    if (!error && durable_file_publish(temporary, path, true) != DURABLE_OK)
        error = errno;
    if (!error) {
        memcpy(&store->first_frame, store->out.data, FRAME_HEADER);
        error = store_watermark_write(store, bytes);
    }
    store->out.count = 0;
    if (error) {
        if (fd >= 0)
            close(fd);
        (void)unlink(temporary);
        return err_sys(err, error, "cannot write %s/" FILE_NAME, store->directory);
    }
    if (store->fd >= 0)
        close(store->fd);
    store->fd = fd;
    store->file_bytes = store->rewritten_bytes = bytes;
    return MCOMP_OK;
}

enum mcomp_status store_set_aside(struct store *store, struct err *err)
{
    if (renameat(store->directory_fd, FILE_NAME, store->directory_fd, FILE_NAME ".old") != 0)
        return err_sys(err, errno, "cannot rename %s/" FILE_NAME, store->directory);
    return MCOMP_OK;
}

/* ---- reading ---- */

static enum mcomp_status report_bad_file(const struct store *store, struct err *err, const char *reason)
{
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%s/" FILE_NAME " %s. If the other voters work, delete this directory, and this voter rejoins them",
                   store->directory, reason);
}

static enum mcomp_status check_header_item(struct store *store, const uint64_t numbers[3], struct store_bytes grid,
                                           struct err *err)
{
    if (numbers[0] != FORMAT)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s/" FILE_NAME " is of another version of mcomp: use that one",
                       store->directory);
    if (numbers[2] != store->node || grid.count != strlen(store->grid) ||
        memcmp(grid.data, store->grid, grid.count) != 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s belongs to node %" PRIu64 " of the grid \"%.*s\", and not to node %" PRIu32
                       " of \"%s\": each needs its own `state` directory",
                       store->directory, numbers[2], (int)grid.count, (const char *)grid.data, store->node,
                       store->grid);
    store->id = numbers[1];
    return MCOMP_OK;
}

/** Validates an item and applies it to the store. Its checksum has already been verified. */
static enum mcomp_status load_item(struct store *store, enum store_item item, const uint64_t numbers[3],
                                   struct store_bytes first, struct store_bytes second, struct err *err)
{
    const struct store_snapshot snapshot = {
        .index = numbers[0], .term = numbers[1], .voters_index = numbers[2], .voters = first, .bytes = second};
    bool ok = false;
    if (item == STORE_BEGIN)
        return check_header_item(store, numbers, first, err);
    store->version = item == STORE_VOTE ? numbers[2] : store->version;
    if (item == STORE_VOTE)
        ok = store_set_vote(store, numbers[0], numbers[1]);
    else if (item == STORE_ENTRY)
        ok = store_put(store, numbers[0], numbers[1], (uint32_t)numbers[2], first.data, first.count);
    else if (item == STORE_SNAPSHOT)
        ok = store_put_snapshot(store, &snapshot);
    else
        return report_bad_file(store, err, "has something that this version of mcomp does not know");
    store->out.count = 0;
    return ok ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %s/" FILE_NAME, store->directory);
}

static enum mcomp_status load_frame(struct store *store, uint8_t *at, size_t left, struct err *err)
{
    while (left > 0) {
        uint64_t numbers[3];
        if (left < ITEM_HEADER)
            return report_bad_file(store, err, "is malformed");
        memcpy(numbers, at + 1, sizeof numbers);
        struct store_bytes first = {at + ITEM_HEADER, le32_get(at + 25)},
                           second = {first.data + first.count, le32_get(at + 29)};
        size_t bytes = ITEM_HEADER + first.count + second.count;
        if (bytes > left)
            return report_bad_file(store, err, "is malformed");
        enum mcomp_status code = load_item(store, at[0], numbers, first, second, err);
        if (code != MCOMP_OK)
            return code;
        at += bytes;
        left -= bytes;
    }
    return MCOMP_OK;
}

/** Returns the length of the items of the frame at `at`, or 0 if there is no valid frame. */
static uint32_t valid_frame_bytes(const uint8_t *at, size_t left)
{
    uint32_t bytes = left < FRAME_HEADER ? 0 : le32_get(at);
    return bytes != 0 && bytes <= left - FRAME_HEADER && crc32c(0, at + FRAME_HEADER, bytes) == le32_get(at + 4) ? bytes
                                                                                                                 : 0;
}

/** Returns true if the invalid bytes at the end of the file can be one frame that was being written during a power
 *  cut. */
static bool is_torn(const uint8_t *at, size_t left)
{
    bool is_zero = true;
    for (size_t i = 0; i < left; i++) {
        bool may_be_frame =
            left - i > FRAME_HEADER && at[i + FRAME_HEADER] >= STORE_VOTE && at[i + FRAME_HEADER] <= STORE_SNAPSHOT;
        /* a frame is written only after the one before it is durable */
        if (may_be_frame && valid_frame_bytes(at + i, left - i))
            return false;
        is_zero = is_zero && at[i] == 0;
    }
    return is_zero || left < FRAME_HEADER || le32_get(at) >= left - FRAME_HEADER;
}

static enum mcomp_status load_file(struct store *store, uint8_t *file, size_t size, struct err *err)
{
    size_t valid = 0;
    for (uint32_t bytes; (bytes = valid_frame_bytes(file + valid, size - valid)) != 0; valid += FRAME_HEADER + bytes) {
        enum mcomp_status code = load_frame(store, file + valid + FRAME_HEADER, bytes, err);
        if (code != MCOMP_OK)
            return code;
    }
    if (valid < size && (valid == 0 || !is_torn(file + valid, size - valid)))
        return report_bad_file(store, err, "is damaged");
    if (!store->id)
        return report_bad_file(store, err, "is empty");
    memcpy(&store->first_frame, file, FRAME_HEADER);
    return store_watermark_shows_loss(store, valid)
               ? report_bad_file(store, err, "is damaged, truncated or an old copy")
               : MCOMP_OK;
}

enum mcomp_status store_file_read(struct store *store, struct err *err)
{
    struct stat st = {0};
    int fd = openat(store->directory_fd, FILE_NAME, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        return MCOMP_NOT_FOUND;
    int error = fd < 0 || fstat(fd, &st) != 0 ? errno : 0;
    size_t size = (size_t)st.st_size, done = 0;
    uint8_t *bytes = error || size > FILE_BYTES_MAX ? NULL : malloc(size + 1);
    while (bytes && !error && done < size) {
        ssize_t n = read(fd, bytes + done, size - done);
        if (n == 0 || (n < 0 && errno != EINTR))
            error = n == 0 ? EIO : errno;
        done += (size_t)MAX(n, 0);
    }
    if (fd >= 0)
        close(fd);
    char path[sizeof store->directory + sizeof FILE_NAME];
    snprintf(path, sizeof path, "%s/" FILE_NAME, store->directory);
    enum mcomp_status code = error    ? err_path(err, error, path, "cannot read %s", path)
                             : !bytes ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "%s is too long: %zu bytes", path, size)
                                      : load_file(store, bytes, size, err);
    free(bytes);
    return code;
}
