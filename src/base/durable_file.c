/* SPDX-License-Identifier: Apache-2.0 */
#include "base/durable_file.h"
#include "base/file_permissions.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <linux/fs.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define PATH_BYTES 4352u

bool durable_file_sync_directory(const char *directory)
{
    int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* EINVAL means that this file system cannot sync directories. */
    bool ok = fd >= 0 && (fsync(fd) == 0 || errno == EINVAL);
    int reason = errno;
    if (fd >= 0)
        close(fd);
    errno = reason;
    return ok;
}

bool durable_file_create_directory(const char *directory)
{
    char path[PATH_BYTES];
    if (access(directory, F_OK) == 0) /* mkdir() would block if the disk of a parent hangs */
        return true;
    snprintf(path, sizeof path, "%s", directory);
    for (char *at = path + 1;; at++) {
        char end = *at;
        if (end != '/' && end != 0)
            continue;
        *at = 0;
        if (mkdir(path, end == 0 ? 0700 : 0755) == 0) {
            char *name = strrchr(path, '/');
            char saved = name ? *name : 0;
            if (name)
                *name = 0;
            bool ok = durable_file_sync_directory(!name ? "." : path[0] ? path : "/");
            if (name)
                *name = saved;
            if (!ok)
                return false;
        } else if (errno != EEXIST && end == 0) {
            return false; /* failures on parents are ignored: the next mkdir fails too if they matter */
        }
        if (end == 0)
            return true;
        *at = end;
    }
}

static int rename_without_replacing(const char *temporary, const char *path)
{
#ifdef __GLIBC__
    int rc = renameat2(AT_FDCWD, temporary, AT_FDCWD, path, RENAME_NOREPLACE);
#else /* musl has no wrapper before 1.2.6. */
    int rc = (int)syscall(SYS_renameat2, AT_FDCWD, temporary, AT_FDCWD, path, RENAME_NOREPLACE);
#endif
    if (rc == 0 || (errno != EINVAL && errno != ENOSYS))
        return rc;
    if (access(path, F_OK) != 0) /* the file system lacks the flag; a racy check is the best that all of them support */
        return rename(temporary, path);
    errno = EEXIST;
    return -1;
}

enum durable_result durable_file_publish(const char *temporary, const char *path, bool replace)
{
    char directory[PATH_BYTES];
    if ((replace ? rename(temporary, path) : rename_without_replacing(temporary, path)) != 0)
        return DURABLE_NOT_RENAMED;
    snprintf(directory, sizeof directory, "%s", path);
    return durable_file_sync_directory(dirname(directory)) ? DURABLE_OK : DURABLE_NOT_SYNCED;
}

static bool write_file(const char *path, const void *content, size_t bytes)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return false;
    errno = ENOSPC; /* reported for a short write */
    bool ok = write(fd, content, bytes) == (ssize_t)bytes && fsync(fd) == 0;
    int reason = errno;
    if (close(fd) != 0 && ok) {
        reason = errno;
        ok = false;
    }
    errno = reason;
    return ok;
}

enum mcomp_status durable_file_write(const char *directory, const char *name, const void *content, size_t bytes,
                                     struct err *err)
{
    char path[PATH_BYTES], temporary[PATH_BYTES + 8];
    if (snprintf(path, sizeof path, "%s/%s", directory, name) >= (int)sizeof path)
        return err_sys(err, ENAMETOOLONG, "cannot write %s in %s", name, directory);
    snprintf(temporary, sizeof temporary, "%s.tmp", path);
    if (!durable_file_create_directory(directory))
        return err_path(err, errno, directory, "cannot create the directory %s", directory);
    if (write_file(temporary, content, bytes) && durable_file_publish(temporary, path, true) == DURABLE_OK)
        return MCOMP_OK;
    int reason = errno;
    (void)unlink(temporary);
    return err_path(err, reason, path, "cannot write %s", path);
}
