/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/spool.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/log.h"
#include "base/memory.h"

#define BUFFERS 8u
#define BLOCK_WINDOWS 16u
#define ALIGNMENT 4096u                    /* for direct I/O */
#define RESERVE_BYTES (UINT64_C(64) << 20) /* disk space that is left for the state files and the council's log */
#define TRUNCATE_BLOCKS 32u /* popped blocks are freed in batches: the leader's file may need their space */

/** The unit of I/O. Only this process reads it back, so it needs no portable format. */
struct block {
    uint32_t crc; /* of the used bytes after this field, seeded with the block's number */
    uint32_t windows, data_bytes;
    struct captured_window window[BLOCK_WINDOWS]; /* their data pointers stay valid: a block returns to its buffer */
    _Alignas(ALIGNMENT) uint8_t data[4 * SNAPSHOT_CHUNK_BYTES];
};

struct spool {
    char directory[PATH_MAX];
    void (*wake)(void *arg);
    void *arg;
    struct block *buffers; /* block n uses buffer n % BUFFERS */
    int fd;                /* the thread's own */
    uint32_t popped;       /* windows taken from the top block; the caller's own */

    pthread_mutex_t lock; /* guards the rest */
    pthread_cond_t changed;
    uint32_t lowest, top; /* these blocks, and those between them, are in memory */
    uint32_t stored;      /* the blocks below this one were written */
    bool is_popping, is_closed;
    int write_errno, read_errno;
};

/* A disk that hangs must not cost another thread and its buffers in every round. */
static atomic_bool has_thread;

static struct block *find_buffer(const struct spool *spool, uint32_t number)
{
    return &spool->buffers[number % BUFFERS];
}

static void destroy(struct spool *spool)
{
    if (spool->fd >= 0)
        close(spool->fd);
    if (spool->buffers != MAP_FAILED)
        munmap(spool->buffers, BUFFERS * sizeof(struct block));
    pthread_cond_destroy(&spool->changed);
    pthread_mutex_destroy(&spool->lock);
    free(spool);
    atomic_store(&has_thread, false);
}

/* ---- the thread ---- */

static size_t count_used_bytes(const struct block *block)
{
    return offsetof(struct block, data) + block->data_bytes;
}

static uint32_t compute_crc(const struct block *block, uint32_t number)
{
    return crc32c(number, (const uint8_t *)block + sizeof block->crc, count_used_bytes(block) - sizeof block->crc);
}

static off_t locate_block(uint32_t number)
{
    return (off_t)(number * sizeof(struct block));
}

/** Returns 0 or an errno, like the next two functions. */
static int create_file(struct spool *spool)
{
    char path[PATH_MAX];
    if (snprintf(path, sizeof path, "%s/.capture-XXXXXX", spool->directory) >= (int)sizeof path)
        return ENAMETOOLONG;
    if (!durable_file_create_directory(spool->directory))
        return errno;
    spool->fd = mkostemp(path, O_CLOEXEC);
    if (spool->fd < 0)
        return errno;
    (void)unlink(path);
    /* Dirty pages would count against a memory limit, and delay the journal's syncs. */
    (void)fcntl(spool->fd, F_SETFL, O_DIRECT);
    return 0;
}

static int write_block(struct spool *spool, uint32_t number)
{
    struct block *block = find_buffer(spool, number);
    struct statvfs disk;
    int reason = spool->fd < 0 ? create_file(spool) : 0;
    if (reason)
        return reason;
    if (fstatvfs(spool->fd, &disk) == 0 && (uint64_t)disk.f_bavail * disk.f_frsize < RESERVE_BYTES + sizeof *block)
        return ENOSPC;
    block->crc = compute_crc(block, number);
    size_t bytes = (count_used_bytes(block) + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    ssize_t written = pwrite(spool->fd, block, bytes, locate_block(number));
    if (written < 0 && errno == EINVAL && fcntl(spool->fd, F_SETFL, 0) == 0) /* the disk has larger sectors */
        written = pwrite(spool->fd, block, bytes, locate_block(number));
    return written < 0 ? errno : (size_t)written < bytes ? ENOSPC : 0;
}

static int read_block(struct spool *spool, uint32_t number)
{
    struct block *block = find_buffer(spool, number);
    if (pread(spool->fd, block, sizeof *block, locate_block(number)) < 0)
        return errno;
    if (block->data_bytes > sizeof block->data || block->crc != compute_crc(block, number))
        return EIO;
    if (number % TRUNCATE_BLOCKS == 0)
        (void)!ftruncate(spool->fd, locate_block(number));
    return 0;
}

static void store_next_locked(struct spool *spool)
{
    struct err err;
    uint32_t number = spool->stored;
    pthread_mutex_unlock(&spool->lock);
    int reason = write_block(spool, number);
    if (reason) {
        err_sys(&err, reason, "this snapshot may exhaust preserve_limit: cannot write its temporary file in %s",
                spool->directory);
        log_err(LOG_WARN, "member", "spool", "", &err);
    }
    pthread_mutex_lock(&spool->lock);
    spool->write_errno = reason;
    spool->stored += !reason;
}

static void load_next_locked(struct spool *spool)
{
    uint32_t number = spool->lowest - 1;
    pthread_mutex_unlock(&spool->lock);
    int reason = read_block(spool, number);
    pthread_mutex_lock(&spool->lock);
    spool->read_errno = reason;
    spool->lowest -= !reason;
}

static void *spool_main(void *arg)
{
    struct spool *spool = arg;
    pthread_mutex_lock(&spool->lock);
    while (!spool->is_closed) {
        spool->wake(spool->arg);
        if (!spool->is_popping && !spool->write_errno && spool->stored < spool->top)
            store_next_locked(spool);
        else if (spool->is_popping && !spool->read_errno && spool->lowest && spool->top + 1 < spool->lowest + BUFFERS)
            load_next_locked(spool);
        else
            pthread_cond_wait(&spool->changed, &spool->lock);
    }
    pthread_mutex_unlock(&spool->lock);
    destroy(spool);
    return NULL;
}

/* ---- the caller ---- */

struct spool *spool_open(const char *directory, void (*wake)(void *arg), void *arg)
{
    const size_t bytes = BUFFERS * sizeof(struct block);
    struct err ignored;
    pthread_t thread;
    if (atomic_load(&has_thread) || memory_check(bytes, "a snapshot", &ignored) != MCOMP_OK)
        return NULL;
    struct spool *spool = malloc(sizeof *spool);
    if (!spool)
        return NULL;
    *spool = (struct spool){.wake = wake, .arg = arg, .fd = -1};
    snprintf(spool->directory, sizeof spool->directory, "%s", directory);
    pthread_mutex_init(&spool->lock, NULL);
    pthread_cond_init(&spool->changed, NULL);
    atomic_store(&has_thread, true);
    spool->buffers = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (spool->buffers == MAP_FAILED || pthread_create(&thread, NULL, spool_main, spool) != 0) {
        destroy(spool);
        return NULL;
    }
    (void)madvise(spool->buffers, bytes, MADV_HUGEPAGE); /* fewer segments in each request to the disk */
    pthread_detach(thread);
    return spool;
}

void spool_close(struct spool *spool)
{
    if (!spool)
        return;
    pthread_mutex_lock(&spool->lock);
    spool->is_closed = true;
    pthread_cond_signal(&spool->changed);
    pthread_mutex_unlock(&spool->lock);
}

uint8_t *spool_reserve(struct spool *spool)
{
    struct block *block = find_buffer(spool, spool->top);
    if (block->windows < BLOCK_WINDOWS && block->data_bytes + SNAPSHOT_CHUNK_BYTES <= sizeof block->data)
        return block->data + block->data_bytes;
    pthread_mutex_lock(&spool->lock);
    bool has_buffer = spool->top + 1 < spool->stored + BUFFERS;
    if (has_buffer) {
        spool->top++;
        spool->lowest += spool->top >= BUFFERS;
        pthread_cond_signal(&spool->changed);
    }
    pthread_mutex_unlock(&spool->lock);
    if (!has_buffer)
        return NULL;
    block = find_buffer(spool, spool->top);
    block->windows = block->data_bytes = 0;
    return block->data;
}

void spool_push(struct spool *spool, const struct captured_window *window)
{
    struct block *block = find_buffer(spool, spool->top);
    MC_ASSERT(!spool->is_popping && block->windows < BLOCK_WINDOWS);
    block->window[block->windows++] = *window;
    block->data_bytes += window->has_chunk ? (uint32_t)window->chunk.data.len : 0;
}

int spool_get_write_errno(struct spool *spool)
{
    pthread_mutex_lock(&spool->lock);
    int reason = spool->write_errno;
    pthread_mutex_unlock(&spool->lock);
    return reason;
}

/** Moves on to the next lower block. Returns SPOOL_POPPED if that is in memory. */
static enum spool_result pop_block(struct spool *spool, struct err *err)
{
    enum spool_result result = spool->top ? SPOOL_WAIT : SPOOL_EMPTY;
    pthread_mutex_lock(&spool->lock);
    spool->is_popping = true;
    if (spool->top > spool->lowest) {
        spool->top--;
        spool->popped = 0;
        pthread_cond_signal(&spool->changed);
        result = SPOOL_POPPED;
    } else if (spool->read_errno) {
        err_sys(err, spool->read_errno, "check the disk of %s: cannot read back the snapshot's temporary file",
                spool->directory);
        result = SPOOL_FAILED;
    }
    pthread_mutex_unlock(&spool->lock);
    return result;
}

enum spool_result spool_pop(struct spool *spool, struct captured_window *window, uint8_t *data, struct err *err)
{
    if (spool->popped == find_buffer(spool, spool->top)->windows) {
        enum spool_result result = pop_block(spool, err);
        if (result != SPOOL_POPPED)
            return result;
    }
    const struct block *block = find_buffer(spool, spool->top);
    *window = block->window[block->windows - ++spool->popped];
    if (window->has_chunk)
        window->chunk.data.data = memcpy(data, window->chunk.data.data, window->chunk.data.len);
    return SPOOL_POPPED;
}
