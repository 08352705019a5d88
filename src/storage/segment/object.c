/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/object.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/madvise.h"
#include "base/memory.h"
#include "base/signals.h"
#include "base/units.h"
#include "storage/segment/prefault.h"
#include "storage/segment/segment.h"

#define OBJECT_FOLDER "/dev/shm"
#define MAP_ALIGNMENT (2u << 20) /* a huge page */
#define ALLOCATE_STEP_BYTES (UINT64_C(1) << 30) /* a signal that interrupts an allocation costs one step, not all */

/* ---- opening ---- */

void object_name(char name[OBJECT_NAME_BYTES], const char *grid, uint32_t node, const char *end)
{
    int n = snprintf(name, OBJECT_NAME_BYTES, "/mcomp.%s.%" PRIu32 "%s%s", grid, node & ~SEGMENT_SECOND, node & SEGMENT_SECOND ? ".second" : "", end);
    MC_ASSERT(n > 0 && n < (int)OBJECT_NAME_BYTES);
}

bool object_lock(int fd, int byte, bool *held)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
    bool ours = fcntl(fd, F_OFD_SETLK, &lock) == 0;
    int failed = errno;
    if (held)
        *held = ours;
    if (ours)
        return true;
    bool by_reader = (failed == EAGAIN || failed == EACCES) && fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type == F_RDLCK;
    errno = failed;
    return by_reader;
}

bool object_range_is_locked(int fd, uint64_t start, uint64_t length)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = (off_t)start, .l_len = (off_t)length};
    return fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

bool object_is_locked(int fd, int byte)
{
    return object_range_is_locked(fd, (uint64_t)byte, 1);
}

bool object_process_is_here(uint32_t pid)
{
    return pid != (uint32_t)getpid() && (kill((pid_t)pid, 0) == 0 || errno == EPERM);
}

enum mcomp_status object_refuse_owner(const char *name, uid_t owner, struct err *err)
{
    char theirs[FORMAT_USER_BYTES], ours[FORMAT_USER_BYTES];
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "segment %s belongs to %s, this process runs as %s: run it as that user, or let root give the segment with all its bytes to this one: "
                   "chown %u " OBJECT_FOLDER "%s*", name, format_user(owner, theirs), format_user(geteuid(), ours), (unsigned)geteuid(), name);
}

/* What failed with an object of the segment `name`. */
static enum mcomp_status error_of(const char *name, const char *object_name, int sys_errno, const char *text, struct err *err)
{
    char path[sizeof OBJECT_FOLDER + OBJECT_NAME_BYTES];
    struct stat st;
    snprintf(path, sizeof path, OBJECT_FOLDER "%s", object_name);
    if (sys_errno == EACCES && stat(path, &st) == 0 && st.st_uid != geteuid())
        return object_refuse_owner(name, st.st_uid, err);
    return err_path(err, sys_errno, path, "%s %s", text, object_name);
}

enum mcomp_status object_error(const char *name, int sys_errno, const char *text, struct err *err)
{
    return error_of(name, name, sys_errno, text, err);
}

static enum mcomp_status refuse_locked(const struct object *object, uint64_t pid_offset, struct err *err)
{
    uint32_t pid = 0;
    int fd = object->fd >= 0 ? object->fd : shm_open(object->name, O_RDONLY, 0);
    bool known = fd >= 0 && pread(fd, &pid, sizeof pid, (off_t)pid_offset) == sizeof pid && pid != 0;
    if (fd >= 0 && fd != object->fd)
        close(fd);
    if (!known)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "segment %s is being opened by another process; a node runs one server at a time", object->name);
    return err_set(err, MCOMP_FAILED_PRECONDITION, "segment %s is in use by process %" PRIu32 "%s; a node runs one server at a time, stop that one first",
                   object->name, pid, object_process_is_here(pid) ? "" : " of another container");
}

static void lock_name(const struct object *object, char name[OBJECT_NAME_BYTES])
{
    int n = snprintf(name, OBJECT_NAME_BYTES, "%s" OBJECT_LOCK, object->name);
    MC_ASSERT(n > 0 && n < (int)OBJECT_NAME_BYTES);
}

/* Take the lock by which servers exclude each other. *gone: its object lost its name before that, so there is a newer one or none. */
static enum mcomp_status take_lock(struct object *object, uint64_t pid_offset, bool *gone, struct err *err)
{
    char name[OBJECT_NAME_BYTES];
    struct stat st;
    lock_name(object, name);
    int fd = shm_open(name, O_RDWR | O_CREAT, 0600);
    if (fd < 0)
        return error_of(object->name, name, errno, "open shared memory", err);
    enum mcomp_status code = MCOMP_OK;
    if (flock(fd, LOCK_EX | LOCK_NB) != 0)
        code = errno == EWOULDBLOCK ? refuse_locked(object, pid_offset, err) : err_sys(err, errno, "lock shared memory %s", name);
    else if (fstat(fd, &st) != 0)
        code = err_sys(err, errno, "examine shared memory %s", name);
    else if (st.st_uid != geteuid())
        code = object_refuse_owner(object->name, st.st_uid, err);
    *gone = code == MCOMP_OK && st.st_nlink == 0;
    if (code == MCOMP_OK && !*gone)
        object->lock_fd = fd;
    else
        close(fd);
    return code;
}

/* Take the locks that servers of release 0.1 know: both lie on the segment. Who may only read it can hold the first, and prevent the second, so neither may
 * keep us out; but a server of that release has the second, too, and for that it takes the right to write. */
static enum mcomp_status take_old_locks(struct object *object, uint64_t pid_offset, struct err *err)
{
    bool whole = flock(object->fd, LOCK_EX | LOCK_NB) == 0, byte;
    if (!object_lock(object->fd, OBJECT_LOCK_SERVER, &byte))
        return errno == EAGAIN || errno == EACCES ? refuse_locked(object, pid_offset, err) : err_sys(err, errno, "lock shared memory %s", object->name);
    object->keeps_old_out = whole || byte;
    return MCOMP_OK;
}

/* Open and lock what bears the name now. *gone: it lost its name before it was locked, so there is a newer one or none. */
static enum mcomp_status open_once(struct object *object, bool create, uint64_t pid_offset, bool *gone, struct err *err)
{
    enum mcomp_status code = take_lock(object, pid_offset, gone, err);
    if (code != MCOMP_OK || *gone)
        return code;
    object->fd = shm_open(object->name, O_RDWR | (create ? O_CREAT : 0), 0600); /* closes on exec */
    if (object->fd < 0)
        return object_error(object->name, errno, "open shared memory", err);
    code = take_old_locks(object, pid_offset, err);
    if (code != MCOMP_OK)
        return code;
    struct stat st;
    if (fstat(object->fd, &st) != 0)
        return err_sys(err, errno, "examine shared memory %s", object->name);
    if (st.st_uid != geteuid())
        return object_refuse_owner(object->name, st.st_uid, err);
    *gone = st.st_nlink == 0;
    return MCOMP_OK;
}

enum mcomp_status object_open(struct object *object, const char *grid, uint32_t node, bool create, uint64_t pid_offset, struct err *err)
{
    *object = (struct object)OBJECT_CLOSED;
    object_name(object->name, grid, node, "");
    for (;;) {
        bool gone = false;
        enum mcomp_status code = open_once(object, create, pid_offset, &gone, err);
        if (code == MCOMP_OK && !gone)
            return MCOMP_OK;
        object_close(object);
        if (code != MCOMP_OK)
            return code;
    }
}

enum mcomp_status object_size(const struct object *object, uint64_t *bytes, struct err *err)
{
    struct stat st;
    if (fstat(object->fd, &st) != 0)
        return err_sys(err, errno, "examine shared memory %s", object->name);
    *bytes = (uint64_t)st.st_size;
    return MCOMP_OK;
}

enum mcomp_status object_peek(const struct object *object, void *to, size_t bytes, struct err *err)
{
    ssize_t got = pread(object->fd, to, bytes, 0);
    if (got < 0)
        return err_sys(err, errno, "read shared memory %s", object->name);
    memset((uint8_t *)to + got, 0, bytes - (size_t)got);
    return MCOMP_OK;
}

enum mcomp_status object_resize(const struct object *object, uint64_t bytes, struct err *err)
{
    if (ftruncate(object->fd, (off_t)bytes) != 0)
        return err_sys(err, errno, "set the size of shared memory %s to %" PRIu64 " bytes", object->name, bytes);
    return MCOMP_OK;
}

/* ---- space ---- */

/* Bytes that the file system of the object can still take, UINT64_MAX when it has no limit. */
static uint64_t filesystem_free_bytes(int fd)
{
    struct statvfs fs;
    if (fstatvfs(fd, &fs) != 0 || fs.f_blocks == 0)
        return UINT64_MAX;
    return (uint64_t)fs.f_bavail * fs.f_frsize;
}

bool object_has_room(int fd, uint64_t bytes, uint64_t margin)
{
    return filesystem_free_bytes(fd) >= bytes && memory_free_now().bytes >= bytes + margin;
}

/* /dev/shm must grow; by how much, in the words of those who make it. */
static enum mcomp_status refuse_filesystem(const struct object *object, uint64_t needed, uint64_t has, struct err *err)
{
    char needed_text[UNITS_TEXT_BYTES], free_text[UNITS_TEXT_BYTES];
    struct statvfs fs;
    uint64_t size = fstatvfs(object->fd, &fs) == 0 ? (uint64_t)fs.f_blocks * fs.f_frsize : has;
    uint64_t taken = size > has ? size - has : 0, mib = (needed >> 20) + (taken >> 20) + 2; /* each rounded up */
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "segment %s needs %" PRIu64 " bytes (%s) more than it has, /dev/shm has %" PRIu64 " (%s) free: make segment_size smaller, or /dev/shm "
                   "at least %" PRIu64 " MiB (mount -o remount,size=%" PRIu64 "m /dev/shm; docker run --shm-size=%" PRIu64 "m; in compose shm_size, or "
                   "size= of the volume)",
                   object->name, needed, units_format_bytes(needed, needed_text), has, units_format_bytes(has, free_text), mib, mib, mib);
}

static enum mcomp_status refuse_memory(const struct object *object, uint64_t needed, const struct memory_free *memory, struct err *err)
{
    char needed_text[UNITS_TEXT_BYTES], free_text[UNITS_TEXT_BYTES];
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "segment %s needs %" PRIu64 " bytes (%s) more than it has, %s %" PRIu64 " (%s) free: make segment_size smaller%s", object->name,
                   needed, units_format_bytes(needed, needed_text), memory->by_limit ? "the memory limit of this process leaves" : "this machine's memory has",
                   memory->bytes, units_format_bytes(memory->bytes, free_text),
                   memory->by_limit ? ", or the limit higher (docker run --memory=…, mem_limit, MemoryMax=)" : "");
}

/* Refuse what cannot fit before a byte is allocated: the kernel would notice late, and might end processes to make room. */
static enum mcomp_status check_space(const struct object *object, const struct stat *st, uint64_t bytes, struct err *err)
{
    uint64_t has = (uint64_t)st->st_blocks * 512;
    uint64_t needed = bytes > has ? bytes - has : 0;
    if (needed == 0)
        return MCOMP_OK;
    uint64_t filesystem = filesystem_free_bytes(object->fd);
    struct memory_free memory = memory_free_now();
    if (needed <= filesystem && needed <= memory.bytes && bytes <= INT64_MAX)
        return MCOMP_OK;
    return memory.bytes < filesystem ? refuse_memory(object, needed, &memory, err) : refuse_filesystem(object, needed, filesystem, err);
}

/* Up to where each page has memory, if not further. Counting them is enough, unless huge pages reach beyond the end. */
static uint64_t allocated_bytes(const struct object *object, const struct stat *st)
{
    if ((uint64_t)st->st_blocks * 512 == (uint64_t)st->st_size)
        return (uint64_t)st->st_size;
    off_t hole = lseek(object->fd, 0, SEEK_HOLE);
    return hole < 0 ? 0 : (uint64_t)hole;
}

/* Does a new object get huge pages? The first use of a page tells: then it has the memory of a whole one. */
static bool gets_huge_pages(const struct object *object)
{
    struct stat st;
    return madvise(object->base, PAGE_BYTES, MADV_POPULATE_WRITE) == 0 && fstat(object->fd, &st) == 0 && (uint64_t)st.st_blocks * 512 >= MAP_ALIGNMENT;
}

/* Allocate what lies behind the first `has` bytes. Huge pages come only to memory that is first used through the mapping, and so does the speed of several
 * processors; but a kernel may refuse that. It also clears them, in vain if they are about to be filled: then small pages are not used yet. */
static enum mcomp_status allocate(const struct object *object, uint64_t has, uint64_t bytes, struct err *err)
{
    uint64_t at = has / MAP_ALIGNMENT * MAP_ALIGNMENT;
    bool uses = !object->is_filled_next || has > 0 || gets_huge_pages(object);
    struct stat st; /* Some of Oracle's kernels give the number of MADV_POPULATE_WRITE another meaning, and succeed without allocating. */
    if (has >= bytes || (uses && prefault_allocate(object->base + at, bytes - at) && fstat(object->fd, &st) == 0 && (uint64_t)st.st_blocks * 512 >= bytes))
        return MCOMP_OK;
    while (at < bytes) {
        uint64_t step = bytes - at < ALLOCATE_STEP_BYTES ? bytes - at : ALLOCATE_STEP_BYTES;
        if (signals_stop_pending())
            return err_set(err, MCOMP_ABORTED, "the process was asked to end before segment %s had all of its memory", object->name);
        int failed = posix_fallocate(object->fd, (off_t)at, (off_t)step);
        if (failed == ENOSPC)
            return refuse_filesystem(object, bytes - at, filesystem_free_bytes(object->fd), err);
        if (failed && failed != EINTR)
            return err_sys(err, failed, "allocate %" PRIu64 " bytes for shared memory %s", bytes, object->name);
        if (!failed)
            at += step;
    }
    return MCOMP_OK;
}

void object_write(const struct object *object, uint64_t offset, const void *from, uint64_t bytes)
{
    ssize_t n;
    do
        n = pwrite(object->fd, from, bytes, (off_t)offset);
    while (n < 0 && errno == EINTR);
    uint64_t done = n > 0 ? (uint64_t)n : 0;
    memcpy(object->base + offset + done, (const uint8_t *)from + done, bytes - done); /* what the kernel did not take */
}

/* ---- mapping ---- */

static void unmap(struct object *object)
{
    if (object->base)
        munmap(object->base, object->mapped_bytes);
    object->base = NULL;
    object->mapped_bytes = 0;
}

/* What object_park() has kept. Its object cannot get lost, nor its number go to another one, while it is mapped. */
static pthread_mutex_t parking = PTHREAD_MUTEX_INITIALIZER; /* guards: */
static struct parked {
    uint8_t *base; /* owned; NULL: nothing is kept */
    uint64_t bytes;
    dev_t device;
    ino_t inode;
} parked;

void object_park(struct object *object)
{
    struct flock none = {.l_type = F_UNLCK, .l_whence = SEEK_SET};
    struct stat st;
    if (!object->base || fstat(object->fd, &st) != 0)
        return;
    (void)flock(object->fd, LOCK_UN); /* locks live as long as a mapping */
    (void)fcntl(object->fd, F_OFD_SETLK, &none);
    pthread_mutex_lock(&parking);
    struct parked last = parked;
    parked = (struct parked){object->base, object->mapped_bytes, st.st_dev, st.st_ino};
    pthread_mutex_unlock(&parking);
    if (last.base)
        munmap(last.base, last.bytes);
    object->base = NULL;
    object->mapped_bytes = 0;
}

/* False: this object is not mapped, or not as long. */
static bool take_parked(struct object *object, uint64_t bytes)
{
    struct stat st;
    if (fstat(object->fd, &st) != 0)
        return false;
    pthread_mutex_lock(&parking);
    struct parked found = parked;
    bool is_same = found.base && found.device == st.st_dev && found.inode == st.st_ino;
    if (is_same)
        parked.base = NULL;
    pthread_mutex_unlock(&parking);
    if (!is_same)
        return false;
    object->base = found.base;
    object->mapped_bytes = found.bytes;
    if (found.bytes != bytes || (uint64_t)st.st_size < bytes)
        unmap(object);
    return object->base != NULL;
}

/* Map at a multiple of MAP_ALIGNMENT, so that offsets which are aligned to a huge page are addresses which are. */
static enum mcomp_status map_aligned(struct object *object, uint64_t bytes, struct err *err)
{
    size_t reserved = bytes + MAP_ALIGNMENT;
    uint8_t *space = mmap(NULL, reserved, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (space == MAP_FAILED)
        return err_sys(err, errno, "find %zu bytes of address space", reserved);
    size_t before = (MAP_ALIGNMENT - (uintptr_t)space % MAP_ALIGNMENT) % MAP_ALIGNMENT;
    uint8_t *base = space + before;
    if (mmap(base, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, object->fd, 0) == MAP_FAILED) {
        int failed = errno;
        munmap(space, reserved);
        return err_sys(err, failed, "map %" PRIu64 " bytes of shared memory %s", bytes, object->name);
    }
    if (before)
        munmap(space, before);
    munmap(base + bytes, MAP_ALIGNMENT - before);
    object->base = base;
    object->mapped_bytes = bytes;
    return MCOMP_OK;
}

enum mcomp_status object_map(struct object *object, uint64_t bytes, struct err *err)
{
    struct stat st;
    unmap(object);
    if (take_parked(object, bytes))
        return MCOMP_OK;
    if (fstat(object->fd, &st) != 0)
        return err_sys(err, errno, "examine shared memory %s", object->name);
    uint64_t has = allocated_bytes(object, &st);
    enum mcomp_status code = has < bytes ? check_space(object, &st, bytes, err) : MCOMP_OK;
    if (code == MCOMP_OK && (uint64_t)st.st_size < bytes)
        code = object_resize(object, bytes, err);
    if (code == MCOMP_OK)
        code = map_aligned(object, bytes, err);
    if (code != MCOMP_OK)
        return code;
    /* Favours that the kernel may refuse. */
    madvise(object->base, bytes, MADV_HUGEPAGE);
    madvise(object->base, bytes, MADV_DONTDUMP);
    code = allocate(object, has, bytes, err);
    if (code != MCOMP_OK)
        unmap(object);
    return code;
}

void object_unlink(const struct object *object)
{
    shm_unlink(object->name);
}

void object_close(struct object *object)
{
    unmap(object);
    if (object->fd >= 0)
        close(object->fd);
    object->fd = -1;
    if (object->lock_fd < 0)
        return;
    char name[OBJECT_NAME_BYTES];
    lock_name(object, name);
    shm_unlink(name); /* while it is locked: whoever has it open already sees that it lost its name */
    close(object->lock_fd);
    object->lock_fd = -1;
}
