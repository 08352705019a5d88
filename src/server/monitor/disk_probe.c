/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/disk_probe.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/text.h"
#include "server/council/files.h"
#include "server/monitor/periodic.h"

#define INTERVAL_NS UINT64_C(20000000000)
#define RETRY_NS UINT64_C(1000000000)
#define HUNG_NS UINT64_C(25000000000) /* Longer than a sync takes on a disk that is merely busy. */

enum directory { STATE, COUNCIL, JOURNAL, SNAPSHOTS, DIRECTORIES };

static char paths[DIRECTORIES][COUNCIL_PATH_BYTES]; /* Empty for a directory that is not tested. */
static bool was_writable[DIRECTORIES];              /* Used only by the probe's thread. */

static struct {
    pthread_mutex_t lock; /* Guards the fields below. */
    enum directory current, failed;
    uint64_t started_ns; /* When the test of `current` started, or 0 between rounds. */
    int error;           /* errno from `failed` in the last round, or 0. */
} probe = {.lock = PTHREAD_MUTEX_INITIALIZER};

/** Creates a file without a name. Returns -1 and sets errno on failure. */
static int create_file(enum directory directory)
{
    char path[COUNCIL_PATH_BYTES + sizeof "/.probe-XXXXXX"];
    int fd = open(paths[directory], O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd >= 0 || (errno != EOPNOTSUPP && errno != EISDIR))
        return fd;
    snprintf(path, sizeof path, "%.*s/.probe-XXXXXX", (int)COUNCIL_PATH_BYTES, paths[directory]);
    fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0)
        (void)unlink(path);
    return fd;
}

/** Returns true if a failure to create a file is no fault. Directories are created when they are first needed, and the
 *  snapshot process may have rights that the server lacks. */
static bool is_expected(enum directory directory, int error)
{
    if (error == EMFILE || error == ENFILE || error == ENOMEM)
        return true;
    if (directory == SNAPSHOTS)
        return error == ENOENT || (!was_writable[directory] && (error == EACCES || error == EROFS));
    return error == ENOENT && !was_writable[directory];
}

/** Checks that a voter may still write its log, which is in the state directory. Returns 0 or an errno. */
static int test_council_log(void)
{
    char path[COUNCIL_PATH_BYTES + sizeof "/log"];
    snprintf(path, sizeof path, "%s/log", paths[COUNCIL]);
    return access(path, W_OK) == 0 || is_expected(COUNCIL, errno) ? 0 : errno;
}

/** Creates a file, and writes and syncs it unless it is on the device *synced. Returns 0 or an errno. */
static int test_directory(enum directory directory, dev_t *synced)
{
    struct stat file = {0};
    int fd = create_file(directory), error = 0;
    if (fd < 0)
        return is_expected(directory, errno) ? 0 : errno;
    was_writable[directory] = true;
    if (fstat(fd, &file) != 0 || (file.st_dev != *synced && (write(fd, "\n", 1) < 0 || fdatasync(fd) != 0)))
        error = errno;
    *synced = file.st_dev;
    close(fd);
    return error;
}

static uint64_t run_round(void)
{
    dev_t synced = 0;
    int error = 0;
    for (enum directory directory = STATE; directory < DIRECTORIES && !error; directory++) {
        pthread_mutex_lock(&probe.lock);
        probe.current = directory;
        probe.started_ns = clock_mono_ns();
        pthread_mutex_unlock(&probe.lock);
        if (paths[directory][0])
            error = directory == COUNCIL ? test_council_log() : test_directory(directory, &synced);
    }
    LOCK_GUARD(&probe.lock);
    probe.started_ns = 0;
    probe.failed = probe.current;
    probe.error = error;
    return error ? RETRY_NS : INTERVAL_NS;
}

static struct periodic task = {.name = "disk-probe", .run = run_round};

bool disk_probe_start(const struct config *config, uint32_t node, bool second)
{
    if (config->journal.mode != CONFIG_JOURNAL_OFF)
        snprintf(paths[JOURNAL], sizeof *paths, "%s", config->journal.directory);
    /* A write that hangs keeps its process from exiting. A node's only server must be able to restart while a disk
     * that it does not need for serving hangs. */
    if (config->copies < 2)
        return !paths[JOURNAL][0] || periodic_start(&task);
    snprintf(paths[STATE], sizeof *paths, "%s", config->state);
    if (!second)
        council_files_directory(config, node, paths[COUNCIL]);
    if (!config->snapshot.shared) /* Shared storage would hold up the servers of all machines at once. */
        snprintf(paths[SNAPSHOTS], sizeof *paths, "%s", config->snapshot.directory);
    return periodic_start(&task);
}

void disk_probe_stop(void)
{
    periodic_stop(&task);
}

void disk_probe_fill(Mcomp__V1__StatusResult *status)
{
    static const char *const names[DIRECTORIES] = {"state", "council", "journal", "snapshot"};
    static _Thread_local char problem[256];
    char path[160];
    LOCK_GUARD(&probe.lock);
    status->disk_hangs = probe.started_ns && clock_mono_ns() - probe.started_ns > HUNG_NS;
    if (!status->disk_hangs && !probe.error)
        return;
    const enum directory directory = status->disk_hangs ? probe.current : probe.failed;
    text_show(path, sizeof path, paths[directory], strlen(paths[directory]));
    snprintf(problem, sizeof problem, "%s directory %s: %s", names[directory], path,
             status->disk_hangs ? "a write does not return" : strerror(probe.error));
    status->disk_problem = problem;
    status->disk_reason = reason_to_wire(reason_of_errno(status->disk_hangs ? 0 : probe.error));
}
