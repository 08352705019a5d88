/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/local_file.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "base/text.h"
#include "base/units.h"
#include "cli/output/out.h"

#define NAMES_TRIED 100
#define LINKS_MAX 40 /* as the kernel follows */
#define ACL_NAME "system.posix_acl_access"
#define ACL_BYTES_MAX 4096u
#define COPY_BYTES 65536u

static enum mcomp_status path_error(struct err *err, int reason, const char *what, const char *path)
{
    char quoted[TEXT_QUOTE_BYTES];
    return err_path(err, reason, path, "cannot %s %s", what, text_quote(path, quoted));
}

/** The folder in which the path is, as a path. */
static void folder_of(const char *path, char folder[PATH_MAX])
{
    const char *slash = strrchr(path, '/');
    size_t length = slash ? (size_t)(slash - path) : 0;
    if (!slash)
        snprintf(folder, PATH_MAX, ".");
    else
        snprintf(folder, PATH_MAX, "%.*s", length > 0 ? (int)length : 1, path);
}

/** Where the path leads that does not exist: a symbolic link may stand there, and its target be missing. */
static enum mcomp_status follow_links(const char *path, char end[PATH_MAX], struct err *err)
{
    char target[PATH_MAX], folder[PATH_MAX];
    int length = snprintf(end, PATH_MAX, "%s", path);
    for (int links = 0; length < PATH_MAX && links < LINKS_MAX; links++) {
        ssize_t n = readlink(end, target, sizeof target - 1);
        if (n < 0)
            return MCOMP_OK;
        target[n] = 0;
        folder_of(end, folder);
        length = target[0] == '/' ? snprintf(end, PATH_MAX, "%s", target) : snprintf(end, PATH_MAX, "%s/%s", folder, target);
    }
    return path_error(err, length < PATH_MAX ? ELOOP : ENAMETOOLONG, "create", path);
}

static enum mcomp_status open_temporary(struct output_file *file, mode_t mode, struct err *err)
{
    char folder[PATH_MAX];
    folder_of(file->path, folder);
    const char *slash = strrchr(file->path, '/');
    for (int i = 0; i < NAMES_TRIED; i++) {
        int n = snprintf(file->temporary, sizeof file->temporary, "%s/.%.200s.mcomp-%ld-%d", folder, slash ? slash + 1 : file->path, (long)getpid(), i);
        if (n < 0 || (size_t)n >= sizeof file->temporary)
            return path_error(err, ENAMETOOLONG, "create a file beside", file->path);
        file->fd = open(file->temporary, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, mode);
        if (file->fd >= 0)
            return MCOMP_OK;
        if (errno != EEXIST)
            break;
    }
    return path_error(err, errno, "create a file in folder", folder);
}

/** Reserve the space, where that is possible. */
static enum mcomp_status reserve(struct output_file *file, uint64_t expected, struct err *err)
{
    if (expected == 0 || expected > INT64_MAX)
        return MCOMP_OK;
    int result;
    do {
        result = fallocate(file->fd, FALLOC_FL_KEEP_SIZE, 0, (off_t)expected);
    } while (result < 0 && errno == EINTR);
    if (result == 0 || (errno != ENOSPC && errno != EFBIG && errno != EDQUOT))
        return MCOMP_OK;
    int reason = errno;
    output_file_discard(file);
    return err_sys(err, reason, "cannot reserve %llu bytes for the file", (unsigned long long)expected);
}

/** A pipe is open when somebody reads it, which may take for ever: meanwhile signals end the process as if nobody handled them. */
static enum mcomp_status open_direct(struct output_file *file, const char *path, struct err *err)
{
    sigset_t ending, before;
    sigemptyset(&ending);
    sigaddset(&ending, SIGINT);
    sigaddset(&ending, SIGTERM);
    file->direct = true;
    pthread_sigmask(SIG_UNBLOCK, &ending, &before);
    file->fd = open(path, O_WRONLY | O_CLOEXEC | O_NOCTTY);
    int reason = errno;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return file->fd >= 0 ? MCOMP_OK : path_error(err, reason, "open", path);
}

/** Give the temporary file the access control list of the file that it will replace, or none: it may have got one from its folder. */
static bool copy_acl(const struct output_file *file)
{
    char acl[ACL_BYTES_MAX];
    ssize_t length = getxattr(file->path, ACL_NAME, acl, sizeof acl);
    if (length >= 0)
        return fsetxattr(file->fd, ACL_NAME, acl, (size_t)length, 0) == 0;
    if (errno != ENODATA && errno != ENOTSUP)
        return false;
    return fremovexattr(file->fd, ACL_NAME) == 0 || errno == ENODATA || errno == ENOTSUP;
}

/** Whoever may read and write the old file may do so with the new one, and nobody else. */
static bool copy_access(const struct output_file *file, const struct stat *old)
{
    return fchown(file->fd, old->st_uid, old->st_gid) == 0 && copy_acl(file) && fchmod(file->fd, old->st_mode & 07777) == 0;
}

/** The descriptor of ours that a name stands for, like /dev/stdout and /dev/fd/3; -1: none. */
static int descriptor_of(const char *path)
{
    static const char *const folders[] = {"/dev/fd/", "/proc/self/fd/"};
    if (strcmp(path, "/dev/stdout") == 0 || strcmp(path, "/dev/stderr") == 0)
        return path[strlen("/dev/std")] == 'o' ? STDOUT_FILENO : STDERR_FILENO;
    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        size_t bytes = strlen(folders[i]);
        uint64_t number;
        struct err ignored;
        if (strncmp(path, folders[i], bytes) == 0 && units_parse_integer(path + bytes, &number, &ignored) == MCOMP_OK && number <= INT32_MAX)
            return (int)number;
    }
    return -1;
}

enum mcomp_status output_file_open(struct output_file *file, const char *path, uint64_t expected, mode_t mode, struct err *err)
{
    struct stat st;
    int descriptor = descriptor_of(path);
    *file = (struct output_file){.fd = -1};
    if (strcmp(path, "-") == 0) {
        file->direct = true;
        file->fd = STDOUT_FILENO;
        return MCOMP_OK;
    }
    if (descriptor >= 0) { /* others write there, too: a file behind it must stay the same, and what it has already */
        file->direct = true;
        file->fd = fcntl(descriptor, F_DUPFD_CLOEXEC, 0);
        return file->fd >= 0 ? MCOMP_OK : path_error(err, errno, "write to", path);
    }
    if (!*path)
        return path_error(err, ENOENT, "create", path);
    file->exists = stat(path, &st) == 0;
    if (!file->exists && errno != ENOENT)
        return path_error(err, errno, "look at", path);
    if (file->exists && S_ISDIR(st.st_mode))
        return path_error(err, EISDIR, "write", path);
    if (file->exists && !S_ISREG(st.st_mode))
        return open_direct(file, path, err);
    if (file->exists && access(path, W_OK) != 0)
        return path_error(err, errno, "replace", path);
    if (file->exists && !realpath(path, file->path))
        return path_error(err, errno, "resolve", path);
    enum mcomp_status status = file->exists ? MCOMP_OK : follow_links(path, file->path, err);
    if (status == MCOMP_OK)
        status = open_temporary(file, file->exists ? 0600 : mode, err);
    if (status != MCOMP_OK)
        return status;
    file->in_place = file->exists && !copy_access(file, &st);
    return reserve(file, expected, err);
}

enum mcomp_status output_file_sync(struct output_file *file, struct err *err)
{
    if (fsync(file->fd) == 0)
        return MCOMP_OK;
    /* Not every pipe, terminal or device can be synced; those that can, are. */
    if (file->direct && (errno == EINVAL || errno == EROFS || errno == ENOTSUP))
        return MCOMP_OK;
    return path_error(err, errno, "sync", file->direct ? "the output" : file->temporary);
}

/** Copy the bytes of the temporary file, which is whole, into the old file. */
static enum mcomp_status copy_into_place(struct output_file *file, struct err *err)
{
    char bytes[COPY_BYTES];
    int reason = 0, to = open(file->path, O_WRONLY | O_TRUNC | O_CLOEXEC);
    if (to < 0)
        return path_error(err, errno, "replace", file->path);
    for (off_t at = 0; reason == 0;) {
        ssize_t n = pread(file->fd, bytes, sizeof bytes, at);
        if (n == 0)
            break;
        reason = n < 0 ? errno : out_write_all(to, bytes, (size_t)n);
        at += n;
    }
    if (reason == 0 && fsync(to) != 0)
        reason = errno;
    if (close(to) != 0 && reason == 0)
        reason = errno;
    return reason == 0 ? MCOMP_OK : path_error(err, reason, "write", file->path);
}

enum mcomp_status output_file_commit(struct output_file *file, struct err *err)
{
    if (file->direct) {
        output_file_discard(file);
        return MCOMP_OK;
    }
    enum durable_result result = file->in_place ? DURABLE_NOT_RENAMED : durable_file_publish(file->temporary, file->path, true);
    if (result == DURABLE_NOT_RENAMED) {
        /* A file that is mounted, or another user's in /tmp, cannot be replaced by another. */
        enum mcomp_status status = file->exists ? copy_into_place(file, err) : path_error(err, errno, "rename the temporary file to", file->path);
        output_file_discard(file);
        return status;
    }
    enum mcomp_status status = result == DURABLE_OK ? MCOMP_OK : path_error(err, errno, "sync folder of", file->path);
    if (close(file->fd) != 0 && status == MCOMP_OK)
        status = path_error(err, errno, "close", file->path);
    file->fd = -1;
    return status;
}

void output_file_discard(struct output_file *file)
{
    if (!file->direct && file->temporary[0])
        unlink(file->temporary);
    if (file->fd >= 0 && file->fd != STDOUT_FILENO)
        close(file->fd);
    file->fd = -1;
}

enum mcomp_status input_file_open(const char *path, int *fd, uint64_t *length, struct err *err)
{
    struct stat st;
    bool standard = strcmp(path, "-") == 0;
    const char *name = standard ? "standard input" : path;
    *fd = standard ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    if (*fd < 0) {
        enum mcomp_status code = path_error(err, errno, "open", name);
        err_add_cwd_hint(err, name);
        return code;
    }
    int reason = fstat(*fd, &st) != 0 ? errno : S_ISDIR(st.st_mode) ? EISDIR : 0;
    if (reason != 0) {
        input_file_close(*fd);
        return path_error(err, reason, "read", name);
    }
    *length = UINT64_MAX;
    off_t at = lseek(*fd, 0, SEEK_CUR);
    if (S_ISREG(st.st_mode) && at >= 0) {
        *length = st.st_size > at ? (uint64_t)(st.st_size - at) : 0;
        (void)posix_fadvise(*fd, at, 0, POSIX_FADV_SEQUENTIAL);
    } else if (S_ISBLK(st.st_mode) && at >= 0) {
        off_t end = lseek(*fd, 0, SEEK_END);
        if (end >= at && lseek(*fd, at, SEEK_SET) == at)
            *length = (uint64_t)(end - at);
    }
    return MCOMP_OK;
}

void input_file_close(int fd)
{
    if (fd != STDIN_FILENO)
        close(fd);
}

enum mcomp_status output_file_write_text(const char *path, const char *text, mode_t mode, struct err *err)
{
    struct output_file file;
    enum mcomp_status status = output_file_open(&file, path, strlen(text), mode, err);
    if (status != MCOMP_OK)
        return status;
    status =
        dprintf(file.fd, "%s", text) < 0 ? err_sys(err, errno, "cannot write %s", path) : output_file_sync(&file, err);
    if (status == MCOMP_OK)
        return output_file_commit(&file, err);
    output_file_discard(&file);
    return status;
}
