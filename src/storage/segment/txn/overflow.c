/* SPDX-License-Identifier: Apache-2.0 */
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "storage/segment/rescue.h"
#include "storage/segment/txn/overflow.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define BITS 64u
#define RECORDS_AT_ONCE 4u                   /* the memory limit holds this many maximum-size records */
#define MIN_LIMIT_BYTES (UINT64_C(64) << 20) /* lower bound on the memory limit */
#define ADDRESS_SPACE_FACTOR 16u          /* address space as a multiple of the memory limit, to avoid fragmentation */
#define MARGIN_BYTES (UINT64_C(16) << 20) /* system memory to leave free */

static uint32_t pages_for(uint64_t bytes)
{
    return (uint32_t)((bytes + PAGE_BYTES - 1) / PAGE_BYTES);
}

/* ---- pages ---- */

static bool is_used(const struct overflow_area *overflow, uint32_t page)
{
    return overflow->used[page / BITS] >> page % BITS & 1u;
}

static void mark_pages(struct overflow_area *overflow, uint32_t first, uint32_t count, bool used)
{
    for (uint32_t page = first; page < first + count; page++) {
        uint64_t bit = UINT64_C(1) << page % BITS;
        overflow->used[page / BITS] = used ? overflow->used[page / BITS] | bit : overflow->used[page / BITS] & ~bit;
    }
    overflow->pages_used += used ? count : 0 - count;
}

static uint32_t find_free_run(const struct overflow_area *overflow, uint32_t count)
{
    uint32_t run = 0;
    for (uint32_t page = 0; page < overflow->pages && run < count; page++) {
        run = is_used(overflow, page) ? 0 : run + 1;
        if (run == count)
            return page + 1 - count;
    }
    return OVERFLOW_NONE;
}

static void drop_memory(const struct overflow_area *overflow, uint32_t first, uint32_t count)
{
    int rc;
    do
        rc = fallocate(overflow->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)first * PAGE_BYTES,
                       (off_t)count * PAGE_BYTES);
    while (rc != 0 && errno == EINTR); /* after any other error, the memory just stays allocated */
}

static bool allocate_memory(const struct overflow_area *overflow, uint32_t first, uint32_t count)
{
    int failed;
    if (!object_has_room(overflow->fd, (uint64_t)count * PAGE_BYTES, MARGIN_BYTES))
        return false;
    do
        failed = posix_fallocate(overflow->fd, (off_t)first * PAGE_BYTES, (off_t)count * PAGE_BYTES);
    while (failed == EINTR);
    if (failed)
        drop_memory(overflow, first, count);
    return failed == 0;
}

/* ---- the object ---- */

/* Opens or creates the object and maps all of it. Requires the lock, or exclusive use of the area. */
static enum mcomp_status open_object(struct overflow_area *overflow, bool create, struct err *err)
{
    struct stat st;
    uint64_t bytes = (uint64_t)overflow->pages * PAGE_BYTES;
    overflow->fd = shm_open(overflow->name, O_RDWR | (create ? O_CREAT : 0), 0600);
    if (overflow->fd < 0 && errno == ENOENT)
        return MCOMP_OK;
    if (overflow->fd < 0 || fstat(overflow->fd, &st) != 0)
        return object_error(overflow->name, errno, "open shared memory", err);
    if (st.st_uid != geteuid())
        return object_refuse_owner(overflow->name, st.st_uid, err);
    if ((uint64_t)st.st_size < bytes && ftruncate(overflow->fd, (off_t)bytes) != 0)
        return err_sys(err, errno, "set the size of shared memory %s to %" PRIu64 " bytes", overflow->name, bytes);
    void *base = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, overflow->fd, 0);
    if (base == MAP_FAILED)
        return err_sys(err, errno, "map %" PRIu64 " bytes of shared memory %s", bytes, overflow->name);
    madvise(base, bytes, MADV_DONTDUMP);
    overflow->base = base;
    return MCOMP_OK;
}

/* Grows `pages` to the size of an existing object, which a server with a larger max_message may have created. */
static void adopt_existing_size(struct overflow_area *overflow)
{
    struct stat st;
    int fd = shm_open(overflow->name, O_RDONLY, 0);
    if (fd >= 0 && fstat(fd, &st) == 0 && (uint64_t)st.st_size / PAGE_BYTES > overflow->pages)
        overflow->pages = (uint32_t)((uint64_t)st.st_size / PAGE_BYTES);
    if (fd >= 0)
        close(fd);
}

enum mcomp_status overflow_open(struct overflow_area *overflow, const char *grid, uint32_t node, uint64_t record_bytes,
                                bool is_new, struct err *err)
{
    uint64_t limit = RECORDS_AT_ONCE * record_bytes;
    object_name(overflow->name, grid, node, OBJECT_RECORDS);
    pthread_mutex_init(&overflow->lock, NULL);
    overflow->fd = -1;
    overflow->pages_max = pages_for(MAX(limit, MIN_LIMIT_BYTES));
    overflow->pages = overflow->pages_max * ADDRESS_SPACE_FACTOR;
    overflow->all_claimed = is_new;
    if (is_new)
        shm_unlink(overflow->name);
    else
        adopt_existing_size(overflow);
    overflow->used = calloc((overflow->pages + BITS - 1) / BITS, sizeof *overflow->used);
    if (!overflow->used)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the state of %s", overflow->name);
    return open_object(overflow, false, err);
}

bool overflow_is_deleted(struct overflow_area *overflow)
{
    LOCK_GUARD(&overflow->lock);
    return rescue_is_needed(overflow->fd);
}

void overflow_close(struct overflow_area *overflow)
{
    if (!overflow->used)
        return;
    if (overflow->fd >= 0 && overflow->all_claimed && overflow->pages_used == 0)
        shm_unlink(overflow->name);
    if (overflow->base)
        munmap(overflow->base, (uint64_t)overflow->pages * PAGE_BYTES);
    if (overflow->fd >= 0)
        close(overflow->fd);
    pthread_mutex_destroy(&overflow->lock);
    free(overflow->used);
    overflow->used = NULL;
}

void overflow_remove(const char *grid, uint32_t node)
{
    char name[OBJECT_NAME_BYTES];
    object_name(name, grid, node, OBJECT_RECORDS);
    shm_unlink(name);
}

/* ---- allocation ---- */

uint32_t overflow_alloc(struct overflow_area *overflow, uint64_t bytes)
{
    struct err err;
    uint32_t count = pages_for(bytes), page = OVERFLOW_NONE;
    pthread_mutex_lock(&overflow->lock);
    bool is_open = overflow->base || (overflow->fd < 0 && open_object(overflow, true, &err) == MCOMP_OK);
    if (is_open && count <= overflow->pages_max && overflow->pages_used <= overflow->pages_max - count)
        page = find_free_run(overflow, count);
    if (page != OVERFLOW_NONE)
        mark_pages(overflow, page, count, true);
    pthread_mutex_unlock(&overflow->lock);
    if (page == OVERFLOW_NONE || allocate_memory(overflow, page, count))
        return page;
    pthread_mutex_lock(&overflow->lock);
    mark_pages(overflow, page, count, false);
    pthread_mutex_unlock(&overflow->lock);
    return OVERFLOW_NONE;
}

static bool is_in_bounds(const struct overflow_area *overflow, uint64_t offset, uint64_t bytes)
{
    uint64_t all = (uint64_t)overflow->pages * PAGE_BYTES;
    return offset <= all && bytes <= all - offset;
}

uint8_t *overflow_mirror_alloc(struct overflow_area *overflow, uint64_t offset, uint64_t bytes)
{
    struct err err;
    overflow->all_claimed = false; /* page usage is unknown until the segment is reopened */
    if (!is_in_bounds(overflow, offset, bytes) ||
        (!overflow->base && (overflow->fd >= 0 || open_object(overflow, true, &err) != MCOMP_OK)) || !overflow->base)
        return NULL;
    uint32_t first = (uint32_t)(offset / PAGE_BYTES);
    return allocate_memory(overflow, first, pages_for(offset + bytes) - first) ? overflow->base + offset : NULL;
}

void overflow_mirror_free(struct overflow_area *overflow, uint64_t offset, uint64_t bytes)
{
    if (overflow->base && is_in_bounds(overflow, offset, bytes))
        drop_memory(overflow, (uint32_t)(offset / PAGE_BYTES), pages_for(bytes));
}

bool overflow_claim(struct overflow_area *overflow, uint32_t page, uint64_t bytes)
{
    uint32_t count = pages_for(bytes);
    if (!overflow->base || page >= overflow->pages || count > overflow->pages - page)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (is_used(overflow, page + i))
            return false;
    mark_pages(overflow, page, count, true);
    return true;
}

void overflow_free(struct overflow_area *overflow, uint32_t page, uint64_t bytes, uint64_t keep)
{
    uint32_t kept = pages_for(keep), count = pages_for(bytes) - kept;
    if (count == 0)
        return;
    drop_memory(overflow, page + kept, count); /* release the memory before another thread can allocate the pages */
    pthread_mutex_lock(&overflow->lock);
    mark_pages(overflow, page + kept, count, false);
    pthread_mutex_unlock(&overflow->lock);
}

bool overflow_peek(const struct overflow_area *overflow, uint32_t page, struct overflow_record *record)
{
    return overflow->base && page < overflow->pages &&
           pread(overflow->fd, record, sizeof *record, (off_t)page * PAGE_BYTES) == (ssize_t)sizeof *record;
}

void overflow_trim(struct overflow_area *overflow)
{
    overflow->all_claimed = true;
    if (!overflow->base)
        return;
    for (uint32_t page = 0, end; page < overflow->pages; page = end + 1) {
        for (end = page; end < overflow->pages && !is_used(overflow, end);)
            end++;
        if (end > page)
            drop_memory(overflow, page, end - page);
    }
}

void overflow_clear(struct overflow_area *overflow)
{
    if (!overflow->base)
        return;
    drop_memory(overflow, 0, overflow->pages);
    memset(overflow->used, 0, (overflow->pages + BITS - 1) / BITS * sizeof *overflow->used);
    overflow->pages_used = 0;
}
