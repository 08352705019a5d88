/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/store_watermark.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/crc32c.h"

#define FILE_NAME "watermark"

/** The whole file, little-endian. It is overwritten in place. */
struct watermark {
    uint64_t id; /* ID of the store. */
    /* identifies the log file that `bytes` refers to; versions up to 0.3.0 replace the log without updating the
     * watermark */
    uint64_t first_frame;
    uint64_t bytes;
    uint64_t term;
    uint64_t checksum; /* CRC-32C of the other fields */
};

static uint64_t checksum(const struct watermark *mark)
{
    return crc32c(0, mark, offsetof(struct watermark, checksum));
}

int store_watermark_write(struct store *store, size_t bytes)
{
    struct watermark mark = {
        .id = store->id, .first_frame = store->first_frame, .bytes = bytes, .term = bytes ? store->term : 0};
    mark.checksum = checksum(&mark);
    if (store->watermark_fd < 0)
        store->watermark_fd = openat(store->directory_fd, FILE_NAME, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (store->watermark_fd < 0)
        return errno;
    errno = ENOSPC; /* reported for a short write */
    return pwrite(store->watermark_fd, &mark, sizeof mark, 0) == (ssize_t)sizeof mark &&
                   fdatasync(store->watermark_fd) == 0
               ? 0
               : errno;
}

bool store_watermark_shows_loss(const struct store *store, size_t bytes)
{
    struct watermark mark;
    int fd = openat(store->directory_fd, FILE_NAME, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool is_valid = read(fd, &mark, sizeof mark) == (ssize_t)sizeof mark && mark.checksum == checksum(&mark);
    close(fd);
    return is_valid && mark.id == store->id &&
           (store->term < mark.term || (mark.first_frame == store->first_frame && bytes < mark.bytes));
}
