/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/filesystem.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/time_units.h"
#include "storage/journal/internal.h"

#ifndef STATX_BTIME /* musl before 1.2.5 */
#include <linux/stat.h>
#include <sys/syscall.h>
#define statx(...) syscall(SYS_statx, __VA_ARGS__)
#endif

#define ZFS_MAGIC 0x2fc12fc1u /* ZFS is not part of Linux, so its headers lack this */

/** Returns the magic number of the file system, or 0 if it is unknown. */
static uint32_t filesystem_type(int fd)
{
    struct statfs info;
    return fstatfs(fd, &info) == 0 ? (uint32_t)info.f_type : 0;
}

/** Returns true if the file system keeps a file's birth time through crashes, repairs and resizes. */
static bool keeps_birth_time(uint32_t type)
{
    return type == EXT4_SUPER_MAGIC || type == XFS_SUPER_MAGIC;
}

/** Returns true if the file system never renumbers an inode. Replaying its log may still lose the birth time. */
static bool keeps_inode(uint32_t type)
{
    return type == BTRFS_SUPER_MAGIC || type == ZFS_MAGIC;
}

struct journal_file_id journal_get_file_id(const struct journal *journal)
{
    struct statx file;
    uint32_t type = filesystem_type(journal->fd);
    if (statx(journal->fd, "", AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &file) != 0)
        return (struct journal_file_id){.inode = UINT64_MAX};
    /* Overlay, network and FUSE file systems may show the same file with another identity after each mount. */
    bool is_stable = file.stx_mask & STATX_BTIME && (keeps_birth_time(type) || keeps_inode(type));
    return (struct journal_file_id){
        .inode = file.stx_ino,
        .birth_ns = is_stable ? (uint64_t)file.stx_btime.tv_sec * NS_PER_S + file.stx_btime.tv_nsec : 0};
}

bool journal_is_unclean_copy(const struct journal *journal)
{
    const struct journal_file_id before = journal->info.opened_as, now = journal_get_file_id(journal);
    /* An equal inode number alone proves nothing, since a restored file often reuses that of the deleted one. */
    return before.birth_ns && now.birth_ns && before.birth_ns != now.birth_ns &&
           (before.inode != now.inode || keeps_birth_time(filesystem_type(journal->fd)));
}

bool journal_get_sync_point(const struct journal *journal, struct journal_sync_point *point)
{
    const struct journal_cursor *synced = &journal->synced;
    *point = (struct journal_sync_point){journal->info.id, synced->next.position, synced->last};
    return synced->last != 0 && !synced->in_gap;
}

bool journal_lacks_sync_point(const struct journal *journal, const struct journal_sync_point *point)
{
    struct journal_block_header block = {0};
    /* A block's space is reused only after a new header, which has a position at or beyond the block's end. */
    if (point->id != journal->info.id || point->position <= journal->header.synced_position ||
        pread(journal->fd, &block, sizeof block, (off_t)point->offset) < 0)
        return false;
    return block.magic != JOURNAL_BLOCK_MAGIC || block.id != point->id ||
           block.position + block.bytes < point->position;
}

bool journal_stat(const struct journal *journal, struct stat *file)
{
    return fstat(journal->fd, file) == 0;
}

bool journal_filesystem_is_volatile(const char *directory)
{
    char path[JOURNAL_PATH_BYTES];
    struct statfs info;
    snprintf(path, sizeof path, "%s", directory);
    for (char *existing = path; statfs(existing, &info) != 0; existing = dirname(existing))
        if (errno != ENOENT || strcmp(existing, ".") == 0 || strcmp(existing, "/") == 0)
            return false;
    return (uint32_t)info.f_type == TMPFS_MAGIC || (uint32_t)info.f_type == RAMFS_MAGIC;
}

/** Returns true if the holes of a sparse file exceed the free space. */
static bool exceeds_free_space(int fd)
{
    struct stat file;
    struct statfs disk;
    return fstat(fd, &file) == 0 && fstatfs(fd, &disk) == 0 && disk.f_blocks > 0 &&
           (uint64_t)file.st_size > (uint64_t)file.st_blocks * 512 + (uint64_t)disk.f_bavail * (uint64_t)disk.f_bsize;
}

static const char *find_warning(int fd)
{
    int flags = 0;
    switch (filesystem_type(fd)) {
    case OVERLAYFS_SUPER_MAGIC:
        return "the journal is on overlayfs, which may be in memory, or be deleted with its container: set journal_directory to a volume on a disk";
    case ZFS_MAGIC:
        return "the journal is on ZFS, which does not reserve a file's space, so a full pool stops all changes: give it a dataset with a reservation";
    case BTRFS_SUPER_MAGIC:
        if (ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 && flags & FS_NOCOW_FL)
            return NULL;
        return "the journal is a copy-on-write file on btrfs, so a full disk stops all changes: restart the server once with journal = \"off\" to replace it";
    default:
        return NULL;
    }
}

const char *journal_filesystem_warning(const char *directory, const char *name)
{
    char path[JOURNAL_PATH_BYTES];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return NULL;
    const char *warning = find_warning(fd);
    if (!warning && exceeds_free_space(fd))
        warning =
            "the journal will outgrow its disk, which stops all changes: free some space or lower journal_size, and restart the server";
    close(fd);
    return warning;
}

void journal_filesystem_disable_cow(int fd)
{
    int flags = 0;
    if (filesystem_type(fd) != BTRFS_SUPER_MAGIC || ioctl(fd, FS_IOC_GETFLAGS, &flags) != 0)
        return;
    /* btrfs rejects NOCOW if either compression flag is set */
    flags = (flags | FS_NOCOW_FL) & ~(FS_COMPR_FL | FS_NOCOMP_FL);
    (void)ioctl(fd, FS_IOC_SETFLAGS, &flags); /* journal_filesystem_warning() reports a failure */
}
