/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/disk_probe.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/text.h"
#include "server/council/files.h"
#include "server/council/raft/consensus.h"
#include "server/monitor/periodic.h"

#define PROCESS_NAME "disk-probe"
#define SUPERVISE_NS UINT64_C(2000000000)
#define INTERVAL_MS 20000
#define RETRY_MS 1000
#define EXIT_WAIT_MS 100u /* A killed child that takes longer is stuck on a disk, and is left to process 1. */
#define HUNG_NS UINT64_C(25000000000) /* Longer than a sync takes on a disk that is merely busy. */

enum directory { STATE, COUNCIL, JOURNAL, SNAPSHOTS, DIRECTORIES };

struct failure {
    _Alignas(8) enum directory directory;
    int error; /* errno, or 0 if all tests have passed. */
};

/** Memory that the server shares with the child, and with any that replaces it. */
static struct {
    char paths[DIRECTORIES][COUNCIL_PATH_BYTES]; /* Constant. Empty for a directory that is not tested. */
    pid_t server;                                /* Constant. */
    bool was_writable[DIRECTORIES];              /* Used only by the child. */
    _Atomic enum directory current;
    _Atomic uint64_t started_ns;    /* When the test of `current` started, or 0 between rounds. */
    _Atomic struct failure failure; /* From the last round. */
} *shared;
static int shared_fd = -1;
static _Atomic pid_t child; /* 0 if there is none. */

/** Creates a file without a name. Returns -1 and sets errno on failure. */
static int create_file(enum directory directory)
{
    char path[COUNCIL_PATH_BYTES + sizeof "/.probe-XXXXXX"];
    int fd = open(shared->paths[directory], O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd >= 0 || (errno != EOPNOTSUPP && errno != EISDIR))
        return fd;
    snprintf(path, sizeof path, "%.*s/.probe-XXXXXX", (int)COUNCIL_PATH_BYTES, shared->paths[directory]);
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
        return error == ENOENT || (!shared->was_writable[directory] && (error == EACCES || error == EROFS));
    return error == ENOENT && !shared->was_writable[directory];
}

/** Checks that a voter may still write its log, which is in the state directory. Returns 0 or an errno. */
static int test_council_log(void)
{
    char path[COUNCIL_PATH_BYTES + sizeof "/log"];
    snprintf(path, sizeof path, "%s/log", shared->paths[COUNCIL]);
    const int error = access(path, W_OK) == 0 || is_expected(COUNCIL, errno) ? 0 : errno;
    shared->was_writable[COUNCIL] = true; /* The voter creates its log before the next round. */
    return error;
}

/** Creates a file, and writes and syncs it unless it is on the device *synced. Returns 0 or an errno. */
static int test_directory(enum directory directory, dev_t *synced)
{
    struct stat file = {0};
    int fd = create_file(directory), error = 0;
    if (fd < 0)
        return is_expected(directory, errno) ? 0 : errno;
    shared->was_writable[directory] = true;
    if (fstat(fd, &file) != 0 || (file.st_dev != *synced && (write(fd, "\n", 1) < 0 || fdatasync(fd) != 0)))
        error = errno;
    *synced = file.st_dev;
    close(fd);
    return error;
}

/** Tests all directories, and returns the pause before the next round in milliseconds. */
static int run_round(void)
{
    dev_t synced = 0;
    struct failure failure = {0};
    for (enum directory directory = STATE; directory < DIRECTORIES && !failure.error; directory++) {
        shared->started_ns = clock_mono_ns();
        shared->current = failure.directory = directory;
        if (shared->paths[directory][0])
            failure.error = directory == COUNCIL ? test_council_log() : test_directory(directory, &synced);
    }
    shared->failure = failure;
    shared->started_ns = 0;
    return failure.error ? RETRY_MS : INTERVAL_MS;
}

static void close_all_files(void)
{
    DIR *files = opendir("/proc/self/fd");
    if (!files)
        return;
    for (const struct dirent *entry; (entry = readdir(files));) {
        const int fd = (int)strtol(entry->d_name, NULL, 10);
        if (entry->d_name[0] != '.' && fd != dirfd(files))
            close(fd);
    }
    closedir(files);
}

/** Runs in the child, which holds none of the server's files, and is killed when the server exits. */
static _Noreturn void run_child(void)
{
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    if (prctl(PR_SET_PDEATHSIG, (long)SIGKILL, 0L, 0L, 0L) != 0 || getppid() != shared->server)
        _exit(EXIT_FAILURE);
    (void)prctl(PR_SET_NAME, PROCESS_NAME, 0L, 0L, 0L);
    close_all_files();
    for (;;)
        (void)poll(NULL, 0, run_round());
}

static bool map_shared(int fd)
{
    void *memory = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    shared = memory == MAP_FAILED ? NULL : memory;
    return shared != NULL;
}

void disk_probe_run_if_child(int argc, char **argv)
{
    struct stat file;
    if (argc != 1 || strcmp(argv[0], PROCESS_NAME) != 0)
        return;
    if (fstat(STDIN_FILENO, &file) != 0 || file.st_size != sizeof *shared || !map_shared(STDIN_FILENO))
        _exit(EXIT_FAILURE);
    run_child();
}

/* ---- the server's side ---- */

/** Returns true if the child runs. Does not reap it. */
static bool has_child(void)
{
    siginfo_t exited = {0};
    pid_t pid = child;
    return pid && waitid(P_PID, (id_t)pid, &exited, WEXITED | WNOHANG | WNOWAIT) == 0 && !exited.si_pid;
}

/** Replaces a child that has died, or could not be forked. The new one runs the program again, since a fork would now
 *  keep the segment and the server's buffers in memory. */
static uint64_t supervise(void)
{
    char *const arguments[] = {(char *)PROCESS_NAME, NULL};
    posix_spawn_file_actions_t actions;
    if (has_child() || posix_spawn_file_actions_init(&actions) != 0)
        return SUPERVISE_NS;
    pid_t pid = atomic_exchange(&child, 0);
    if (pid) {
        (void)waitpid(pid, NULL, WNOHANG);
        log_line(LOG_WARN, "monitor", "probe", "", "the process that tests the disks has died, and is restarted");
    }
    shared->started_ns = 0;
    if (posix_spawn_file_actions_adddup2(&actions, shared_fd, STDIN_FILENO) == 0 &&
        posix_spawn(&pid, "/proc/self/exe", &actions, NULL, arguments, environ) == 0)
        child = pid;
    posix_spawn_file_actions_destroy(&actions);
    return SUPERVISE_NS;
}

static struct periodic supervisor = {.name = "probe-parent", .run = supervise};

static void choose_directories(const struct config *config, uint32_t node, bool second)
{
    if (config->journal.mode != CONFIG_JOURNAL_OFF)
        snprintf(shared->paths[JOURNAL], COUNCIL_PATH_BYTES, "%s", config->journal.directory);
    if (config->copies < 2) /* A node's only server needs no other disk for serving. */
        return;
    snprintf(shared->paths[STATE], COUNCIL_PATH_BYTES, "%s", config->state);
    if (!second && node < consensus_voters(config) && consensus_voters(config) > 1)
        council_files_directory(config, node, shared->paths[COUNCIL]);
    if (!config->snapshot.shared) /* A failure of shared storage is no fault of this machine. */
        snprintf(shared->paths[SNAPSHOTS], COUNCIL_PATH_BYTES, "%s", config->snapshot.directory);
}

bool disk_probe_start(const struct config *config, uint32_t node, bool second)
{
    if (config->copies < 2 && config->journal.mode == CONFIG_JOURNAL_OFF)
        return true;
    shared_fd = memfd_create(PROCESS_NAME, MFD_CLOEXEC);
    if (shared_fd < 0 || ftruncate(shared_fd, sizeof *shared) != 0 || !map_shared(shared_fd))
        return false;
    choose_directories(config, node, second);
    shared->server = getpid();
    pid_t pid = fork();
    if (pid == 0)
        run_child();
    child = MAX(pid, 0);
    (void)periodic_start(&supervisor); /* Without it, disk_probe_fill() still reports a dead child. */
    return true;
}

void disk_probe_stop(void)
{
    periodic_stop(&supervisor);
    pid_t pid = child;
    if (!pid)
        return;
    if (has_child())
        kill(pid, SIGKILL);
    for (unsigned ms = 0; ms < EXIT_WAIT_MS && waitpid(pid, NULL, WNOHANG) == 0; ms++)
        (void)poll(NULL, 0, 1);
}

void disk_probe_fill(Mcomp__V1__StatusResult *status)
{
    static const char *const names[DIRECTORIES] = {"state", "council", "journal", "snapshot"};
    static _Thread_local char problem[256];
    char path[160];
    if (!shared)
        return;
    if (!has_child()) {
        status->has_probes = false;
        return;
    }
    const uint64_t started_ns = shared->started_ns;
    const struct failure failure = shared->failure;
    status->disk_hangs = started_ns && clock_mono_ns() - started_ns > HUNG_NS;
    if (!status->disk_hangs && !failure.error)
        return;
    const enum directory directory = status->disk_hangs ? shared->current : failure.directory;
    text_show(path, sizeof path, shared->paths[directory], strlen(shared->paths[directory]));
    snprintf(problem, sizeof problem, "%s directory %s: %s", names[directory], path,
             status->disk_hangs                                ? "a write does not return"
             : directory == COUNCIL && failure.error == ENOENT ? "its log is missing, so restart the server"
                                                               : strerror(failure.error));
    status->disk_problem = problem;
    status->disk_reason = reason_to_wire(reason_of_errno(status->disk_hangs ? 0 : failure.error));
}
