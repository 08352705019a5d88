/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/window_store.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/units.h"
#include "storage/snapshot/chunk.h"

#define NOT_REQUESTED UINT32_MAX
#define NOT_WRITTEN (UINT32_MAX - 1)

struct window_store {
    const char *directory; /* borrowed */
    int fd;
    uint8_t *mapping; /* large enough for all requested windows; the file backs the first `used` */
    uint64_t mapped_bytes;
    uint32_t used;
    int sys_errno;   /* errno of the failed allocation, or 0 */
    uint32_t slot[]; /* for each window of the segment: its position in the mapping, NOT_REQUESTED or NOT_WRITTEN */
};

static enum mcomp_status map_file(struct window_store *store, struct err *err)
{
    char path[PATH_MAX], size[UNITS_TEXT_BYTES];
    if (!durable_file_create_directory(store->directory))
        return err_sys(err, errno, "create the directory %s", store->directory);
    if (snprintf(path, sizeof path, "%s/.past-XXXXXX", store->directory) >= (int)sizeof path)
        return err_sys(err, ENAMETOOLONG, "create a file in %s", store->directory);
    store->fd = mkostemp(path, O_CLOEXEC);
    if (store->fd < 0)
        return err_sys(err, errno, "create a file in %s", store->directory);
    (void)unlink(path);
    units_format_bytes(store->mapped_bytes, size);
    void *mapping = mmap(NULL, store->mapped_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, store->fd, 0);
    if (mapping == MAP_FAILED)
        return err_sys(err, errno, "map %s", size);
    (void)madvise(mapping, store->mapped_bytes, MADV_DONTDUMP);
    store->mapping = mapping;
    return MCOMP_OK;
}

enum mcomp_status window_store_open(struct window_store **out, const char *directory, uint64_t base, uint64_t size,
                                    const struct snapshot_ranges *ranges, struct err *err)
{
    uint64_t windows = (size + SNAPSHOT_CHUNK_BYTES - 1) / SNAPSHOT_CHUNK_BYTES;
    struct window_store *store = calloc(1, sizeof *store + windows * sizeof *store->slot);
    *out = NULL;
    if (!store)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    store->directory = directory;
    store->fd = -1;
    for (uint64_t i = 0; i < windows; i++) {
        uint64_t start = base + i * SNAPSHOT_CHUNK_BYTES;
        bool requested = snapshot_ranges_overlap(ranges, start, start + chunk_window_bytes(size, start));
        store->slot[i] = requested ? NOT_WRITTEN : NOT_REQUESTED;
        store->mapped_bytes += requested ? SNAPSHOT_CHUNK_BYTES : 0;
    }
    enum mcomp_status code = store->mapped_bytes ? map_file(store, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        *out = store;
    else
        window_store_close(store);
    return code;
}

void window_store_close(struct window_store *store)
{
    if (!store)
        return;
    if (store->mapping)
        munmap(store->mapping, store->mapped_bytes);
    if (store->fd >= 0)
        close(store->fd);
    free(store);
}

static uint8_t *find_window(const struct window_store *store, uint64_t index)
{
    return store->slot[index] < NOT_WRITTEN ? store->mapping + (uint64_t)store->slot[index] * SNAPSHOT_CHUNK_BYTES
                                            : NULL;
}

uint8_t *window_store_get(struct window_store *store, uint64_t index)
{
    if (store->slot[index] == NOT_WRITTEN && !store->sys_errno) {
        /* Allocate the disk space first, or a full disk would raise SIGBUS when the mapping is written. On ZFS, which
         * reserves nothing, it still can. */
        do
            store->sys_errno =
                posix_fallocate(store->fd, (off_t)store->used * SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_BYTES);
        while (store->sys_errno == EINTR);
        if (!store->sys_errno)
            store->slot[index] = store->used++;
    }
    return find_window(store, index);
}

enum mcomp_status window_store_check(const struct window_store *store, struct err *err)
{
    char size[UNITS_TEXT_BYTES];
    if (!store->sys_errno)
        return MCOMP_OK;
    return err_sys(err, store->sys_errno, "the data of an earlier time needs up to %s of temporary space in %s",
                   units_format_bytes(store->mapped_bytes, size), store->directory);
}

const uint8_t *window_store_find(const struct window_store *store, uint64_t index)
{
    return find_window(store, index);
}

uint64_t window_store_count_pages(const struct window_store *store, uint64_t *windows)
{
    uint64_t pages = 0;
    *windows = 0;
    for (uint64_t slot = 0; slot < store->used; slot++) {
        uint64_t before = pages;
        for (uint64_t at = 0; at < SNAPSHOT_CHUNK_BYTES; at += SNAPSHOT_PAGE_BYTES)
            pages += !chunk_page_is_zero(store->mapping + slot * SNAPSHOT_CHUNK_BYTES + at);
        *windows += pages > before;
    }
    return pages;
}
