/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/rescue.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/log.h"
#include "base/minmax.h"
#include "storage/segment/internal.h"

#define SHARED_MEMORY "/dev/shm"
#define PROBE_SUFFIX ".probe"
#define STEP_BYTES ((off_t)2 << 20) /* a huge page */

bool rescue_is_needed(int fd)
{
    struct stat st;
    return fd >= 0 && fstat(fd, &st) == 0 && st.st_nlink == 0;
}

/** Copies all but the holes. Frees the source's memory as it goes, unless a program would then see zeros there and both
 *  files fit. Returns false and sets errno on failure. */
static bool move_contents(int from, int to, off_t size)
{
    /* Idle readers and the snapshot process learn from the first page that they must open the file again. */
    const off_t kept = PAGE_BYTES;
    bool is_viewed = object_is_locked(from, OBJECT_LOCK_VIEW) && object_has_room(to, (uint64_t)size, (uint64_t)size);
    for (off_t at = 0; (at = lseek(from, at, SEEK_DATA)) >= 0;) {
        off_t end = (at / STEP_BYTES + 1) * STEP_BYTES;
        end = MIN(end, size);
        if (lseek(to, at, SEEK_SET) < 0)
            return false;
        while (at < end) {
            errno = EIO;
            if (sendfile(to, from, &at, (size_t)(end - at)) <= 0 && errno != EINTR)
                return false;
        }
        if (!is_viewed)
            (void)fallocate(from, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, kept, end - kept);
    }
    return errno == ENXIO;
}

static bool link_file(int fd, const char *path)
{
    char self[32];
    snprintf(self, sizeof self, "/proc/self/fd/%d", fd);
    return linkat(AT_FDCWD, self, AT_FDCWD, path, AT_SYMLINK_FOLLOW) == 0;
}

bool rescue_is_possible(int fd, const char *name)
{
    char path[sizeof SHARED_MEMORY + OBJECT_NAME_BYTES + sizeof PROBE_SUFFIX];
    snprintf(path, sizeof path, SHARED_MEMORY "%s", name);
    if (rescue_is_needed(fd) && access(path, F_OK) == 0)
        return false;
    snprintf(path, sizeof path, SHARED_MEMORY "%s" PROBE_SUFFIX, name);
    (void)unlink(path);
    int probe = open(SHARED_MEMORY, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (probe < 0)
        return false;
    bool works = fallocate(probe, 0, 0, 2 * STEP_BYTES) == 0 && link_file(probe, path);
    (void)unlink(path);
    close(probe);
    return works;
}

/** Returns false and sets errno on failure. The new file gets its name last, so that it is never found incomplete. */
static bool fill_and_link(int from, int to, const char *path)
{
    struct stat st;
    if (fstat(from, &st) != 0 || ftruncate(to, st.st_size) != 0)
        return false;
    if (fchown(to, (uid_t)-1, st.st_gid) == 0) /* an operator may have let a group read it */
        (void)fchmod(to, st.st_mode & 0777);
    return move_contents(from, to, st.st_size) && link_file(to, path);
}

void rescue_file(int fd, const char *name)
{
    char path[sizeof SHARED_MEMORY + OBJECT_NAME_BYTES];
    struct err err;
    snprintf(path, sizeof path, SHARED_MEMORY "%s", name);
    int copy = open(SHARED_MEMORY, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (copy >= 0 && fill_and_link(fd, copy, path)) {
        log_line(LOG_WARN, "segment", "rescue", "",
                 "%s had been deleted, and was created again with all its data: see RemoveIPC in docs/run/install.md",
                 path);
    } else {
        err_sys(&err, errno, "%s had been deleted, and its data is lost because it cannot be created again", path);
        log_err(LOG_ERROR, "segment", "rescue", "", &err);
    }
    if (copy >= 0)
        close(copy);
}
