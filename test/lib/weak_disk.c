/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library that lets tests simulate the loss of a server's unsynced journal writes.
 *
 * Before each write, the old bytes are appended to the undo log $MCOMP_TEST_DISK/PID, as a 64-bit offset, a 64-bit
 * length and the data. A sync empties the undo log. $MCOMP_TEST_DISK_MS is added to the duration of each sync. Files in
 * $MCOMP_TEST_DISK switch on faults while they exist:
 *
 *   broken   syncs fail with EIO
 *   full     writes fail with ENOSPC, as on a copy-on-write file system
 *   fatal    the process exits instead of writing a block; it can still write the header
 *   stuck    syncs block
 *   slow     syncs take longer, by the milliseconds in the file or else by SLOW_MS
 *   shared   these faults also hit the syncs of all other files, such as the council's log and the state file
 *   spared   they do not hit the syncs of journals */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define EXPORTED __attribute__((visibility("default")))
#define SUFFIX ".mcjournal"
#define BLOCK_MAGIC "MCJBLK1\n"
#define SLOW_MS 150

static int undo_log = -1;
static int delay_ms;
static int controls = -1; /* the directory $MCOMP_TEST_DISK */

/** Reports errno first, because a silent abort would look like a crash of the server under test. */
static _Noreturn void abort_on_undo_error(void)
{
    perror("weak_disk: cannot update the undo log in $MCOMP_TEST_DISK; check its free space");
    abort();
}

__attribute__((constructor)) static void open_undo_log(void)
{
    const char *directory = getenv("MCOMP_TEST_DISK");
    char path[4096];
    if (!directory)
        return;
    const char *delay = getenv("MCOMP_TEST_DISK_MS");
    delay_ms = delay ? (int)strtol(delay, NULL, 10) : 0;
    controls = open(directory, O_PATH | O_CLOEXEC);
    snprintf(path, sizeof path, "%s/%d", directory, (int)getpid());
    undo_log = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

static int has_fault(const char *name)
{
    return controls >= 0 && faccessat(controls, name, F_OK, 0) == 0;
}

static int is_journal(int fd)
{
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t bytes = undo_log < 0 ? -1 : readlink(link, path, sizeof path - 1);
    if (bytes < (ssize_t)sizeof SUFFIX)
        return 0;
    path[bytes] = 0;
    return strcmp(path + bytes - (sizeof SUFFIX - 1), SUFFIX) == 0;
}

static void save_old_bytes(int journal, uint64_t offset, uint64_t length)
{
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", journal);
    int fd = open(link, O_RDONLY | O_CLOEXEC); /* the journal's descriptor may be write-only */
    uint64_t *record = malloc(2 * sizeof *record + length);
    if (!record)
        abort_on_undo_error();
    record[0] = offset;
    record[1] = length;
    if (pread(fd, record + 2, length, (off_t)offset) != (ssize_t)length ||
        write(undo_log, record, 2 * sizeof *record + length) != (ssize_t)(2 * sizeof *record + length))
        abort_on_undo_error();
    close(fd);
    free(record);
}

EXPORTED ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
    uint64_t length = 0;
    for (int i = 0; i < count; i++)
        length += parts[i].iov_len;
    int journal = is_journal(fd);
    if (journal && has_fault("full")) {
        errno = ENOSPC;
        return -1;
    }
    if (journal && count > 0 && parts[0].iov_len >= strlen(BLOCK_MAGIC) &&
        memcmp(parts[0].iov_base, BLOCK_MAGIC, strlen(BLOCK_MAGIC)) == 0 && has_fault("fatal"))
        syscall(SYS_exit_group, EXIT_FAILURE); /* ThreadSanitizer takes _exit() for an orderly end */
    if (journal)
        save_old_bytes(fd, (uint64_t)offset, length);
    return syscall(SYS_pwritev, fd, parts, count, offset, 0);
}

/** Blocks without using CPU time, as a thread does on a real disk. Falls back to polling if inotify is exhausted. */
static void wait_while_stuck(void)
{
    char events[4096], directory[64];
    int fd = inotify_init1(IN_CLOEXEC);
    snprintf(directory, sizeof directory, "/proc/self/fd/%d", controls);
    int is_watched = fd >= 0 && inotify_add_watch(fd, directory, IN_DELETE) >= 0;
    while (has_fault("stuck"))
        if (!is_watched || read(fd, events, sizeof events) < 0)
            (void)poll(NULL, 0, 10);
    if (fd >= 0)
        close(fd);
}

static int read_slow_ms(void)
{
    char text[16] = "";
    int fd = openat(controls, "slow", O_RDONLY | O_CLOEXEC);
    ssize_t bytes = fd < 0 ? 0 : read(fd, text, sizeof text - 1);
    if (fd >= 0)
        close(fd);
    return bytes > 0 ? (int)strtol(text, NULL, 10) : SLOW_MS;
}

static int sync_file(long call, int fd)
{
    int journal = is_journal(fd), affected = journal ? !has_fault("spared") : has_fault("shared");
    if (affected && (has_fault("broken") || (!journal && has_fault("full")))) {
        errno = has_fault("broken") ? EIO : ENOSPC;
        return -1;
    }
    if (affected && has_fault("stuck"))
        wait_while_stuck();
    if (affected && has_fault("slow"))
        (void)poll(NULL, 0, read_slow_ms());
    if (journal && delay_ms > 0)
        (void)poll(NULL, 0, delay_ms);
    int rc = (int)syscall(call, fd);
    if (journal && rc == 0 && ftruncate(undo_log, 0) != 0)
        abort_on_undo_error();
    return rc;
}

EXPORTED int fdatasync(int fd)
{
    return sync_file(SYS_fdatasync, fd);
}

EXPORTED int fsync(int fd)
{
    return sync_file(SYS_fsync, fd);
}
