/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/workspace.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/data/temp_file.h"
#include "base/clock.h"
#include "cli/dev/journals.h"
#include "cli/dev/remedy.h"
#include "storage/segment/segment.h"

#define SHARED_MEMORY "/dev/shm"
#define OBJECT_PREFIX "mcomp."
#define OWNER_SUFFIX ".owner"
#define OWNER_PATH_BYTES (GRID_NAME_BYTES_MAX + 32u)
#define DATA_PATH_OFFSET PATH_MAX /* in the owner file, which starts with the path of the temporary directory */
#define DIRECTORY_PREFIX "mcomp-dev-"
#define STOP_WAIT_NS UINT64_C(30000000000) /* for a grid that is stopping */
#define RETRY_MS 10
#define OPEN_DIRECTORIES_MAX 16

enum lock_byte { COMMAND_LOCK, GRID_LOCK };

static void format_owner_path(const char *grid, char path[OWNER_PATH_BYTES])
{
    snprintf(path, OWNER_PATH_BYTES, SHARED_MEMORY "/" OBJECT_PREFIX "%s" OWNER_SUFFIX, grid);
}

static bool try_lock(int fd, enum lock_byte byte)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
    return fcntl(fd, F_OFD_SETLK, &lock) == 0;
}

static bool is_locked(int fd, enum lock_byte byte)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
    return fcntl(fd, F_OFD_GETLK, &lock) != 0 || lock.l_type != F_UNLCK;
}

/** Returns true if the open file is a regular file of this user that has not been removed. */
static bool is_own_file(int fd)
{
    struct stat info;
    return fstat(fd, &info) == 0 && S_ISREG(info.st_mode) && info.st_uid == geteuid() && info.st_nlink > 0;
}

/** Returns the next shared memory object of the grid other than its owner file, or NULL. */
static const char *find_next_object(DIR *listing, const char *grid)
{
    char prefix[OWNER_PATH_BYTES];
    size_t bytes = (size_t)snprintf(prefix, sizeof prefix, OBJECT_PREFIX "%s.", grid);
    for (const struct dirent *entry; listing && (entry = readdir(listing));)
        if (strncmp(entry->d_name, prefix, bytes) == 0 && entry->d_name[bytes] >= '0' && entry->d_name[bytes] <= '9')
            return entry->d_name;
    return NULL;
}

/* ---- removal ---- */

static int remove_entry(const char *path, const struct stat *info UNUSED, int type UNUSED, struct FTW *position UNUSED)
{
    (void)remove(path);
    return 0;
}

void workspace_remove_tree(const char *path)
{
    (void)nftw(path, remove_entry, OPEN_DIRECTORIES_MAX, FTW_DEPTH | FTW_PHYS | FTW_MOUNT);
}

static bool is_own_directory(const char *path)
{
    struct stat info;
    return path[0] == '/' && strncmp(strrchr(path, '/') + 1, DIRECTORY_PREFIX, strlen(DIRECTORY_PREFIX)) == 0 &&
           lstat(path, &info) == 0 && S_ISDIR(info.st_mode) && info.st_uid == geteuid();
}

/** Removes the directory and the owner file. */
static void remove_files(const struct workspace *workspace)
{
    char path[OWNER_PATH_BYTES];
    if (is_own_directory(workspace->directory))
        workspace_remove_tree(workspace->directory);
    format_owner_path(workspace->grid, path);
    (void)unlink(path);
}

bool workspace_remove(const struct workspace *workspace, const struct cli *cli)
{
    const char *data_path = workspace->data_path;
    if (data_path[0] && !data_dir_is_unfinished(data_path) && journals_need_memory(data_path, workspace->grid)) {
        remove_files(workspace);
        cli_message(
            cli,
            "a journal in %s is missing, damaged or incomplete, so the only copy of the data is in " SHARED_MEMORY
            "/" OBJECT_PREFIX "%s.*, "
            "which is kept. Save it before a reboot, or remove these files to discard it",
            data_path, workspace->grid);
        return false;
    }
    DIR *listing = opendir(SHARED_MEMORY);
    if (!listing)
        return true; /* the owner file stays, so the next start tries again */
    for (const char *name; (name = find_next_object(listing, workspace->grid));)
        (void)unlinkat(dirfd(listing), name, 0);
    closedir(listing);
    remove_files(workspace);
    return true;
}

/** Removes the workspace of a locked owner file. */
static void remove_abandoned(struct workspace *found, int fd, const struct cli *cli)
{
    if (pread(fd, found->directory, sizeof found->directory - 1, 0) < 0 ||
        pread(fd, found->data_path, sizeof found->data_path - 1, DATA_PATH_OFFSET) < 0)
        return;
    if (!found->directory[0]) { /* no server has started, so any memory was kept from an earlier run */
        remove_files(found);
    } else if (!workspace_remove(found, cli)) {
        cli_message(cli, "this command shows how to save it:");
        remedy_print_start_command(found->data_path);
    }
}

/** Takes the grid lock of an owner file, waiting while the grid is stopping. Returns false if the grid is live, or has
 *  removed its workspace itself. */
static bool lock_abandoned(int fd)
{
    uint64_t deadline_ns = clock_mono_ns() + STOP_WAIT_NS;
    while (is_own_file(fd) && !is_locked(fd, COMMAND_LOCK) && clock_mono_ns() < deadline_ns) {
        if (try_lock(fd, GRID_LOCK))
            return is_own_file(fd);
        (void)poll(NULL, 0, RETRY_MS);
    }
    return false;
}

/** Extracts the grid's name from the name of an owner file. Returns false for any other file. */
static bool parse_owner_name(const char *name, char grid[GRID_NAME_BYTES_MAX + 1])
{
    if (strncmp(name, OBJECT_PREFIX PLAN_GRID_PREFIX, strlen(OBJECT_PREFIX PLAN_GRID_PREFIX)) != 0)
        return false;
    const char *start = name + strlen(OBJECT_PREFIX), *end = strchr(start, '.');
    return end && strcmp(end, OWNER_SUFFIX) == 0 &&
           snprintf(grid, GRID_NAME_BYTES_MAX + 1, "%.*s", (int)(end - start), start) <= (int)GRID_NAME_BYTES_MAX;
}

void workspace_remove_abandoned(const struct cli *cli)
{
    DIR *listing = opendir(SHARED_MEMORY);
    if (!listing)
        return;
    for (const struct dirent *entry; (entry = readdir(listing));) {
        struct workspace found = {0};
        if (!parse_owner_name(entry->d_name, found.grid))
            continue;
        int fd = openat(dirfd(listing), entry->d_name, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0)
            continue;
        if (lock_abandoned(fd))
            remove_abandoned(&found, fd, cli);
        close(fd);
    }
    closedir(listing);
}

/* ---- creation ---- */

static enum mcomp_status refuse_running_grid(const char *grid, struct err *err)
{
    return err_set(
        err, MCOMP_ALREADY_EXISTS,
        "grid %s is already running, perhaps from a copy of the data directory: stop it first. If it is not, remove " SHARED_MEMORY
        "/" OBJECT_PREFIX "%s.*",
        grid, grid);
}

static bool has_objects(const char *grid)
{
    DIR *listing = opendir(SHARED_MEMORY);
    bool found = find_next_object(listing, grid) != NULL;
    if (listing)
        closedir(listing);
    return found;
}

static bool has_server(const char *grid)
{
    for (uint32_t node = 0; node < PLAN_NODES_MAX; node++)
        if (segment_is_served(grid, node))
            return true;
    return false;
}

/** Creates the owner file and takes its locks. Until it is locked, another start may take it for abandoned and remove
 *  it; then this one tries again. */
static enum mcomp_status create_owner_file(struct workspace *workspace, struct err *err)
{
    char path[OWNER_PATH_BYTES];
    format_owner_path(workspace->grid, path);
    for (;;) {
        int command_fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (command_fd < 0)
            return errno == EEXIST ? refuse_running_grid(workspace->grid, err)
                                   : err_sys(err, errno, "cannot create %s", path);
        struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = GRID_LOCK, .l_len = 1};
        int grid_fd = try_lock(command_fd, COMMAND_LOCK) ? open(path, O_RDWR | O_CLOEXEC) : -1;
        int failure = grid_fd >= 0 && fcntl(grid_fd, F_OFD_SETLKW, &lock) == 0 ? 0 : errno;
        bool exists = is_own_file(command_fd);
        if (exists && !failure) {
            workspace->command_lock_fd = command_fd;
            workspace->grid_lock_fd = grid_fd;
            return MCOMP_OK;
        }
        close(command_fd);
        if (grid_fd >= 0)
            close(grid_fd);
        if (exists)
            return err_sys(err, failure, "cannot lock %s", path);
    }
}

static enum mcomp_status create_directory(struct workspace *workspace, struct err *err)
{
    const char *parent = temp_file_directory("/tmp");
    char absolute[PATH_MAX], path[PATH_MAX + 32];
    if (!realpath(parent, absolute) || snprintf(path, sizeof path, "%s/" DIRECTORY_PREFIX "XXXXXX", absolute) < 0 ||
        !mkdtemp(path))
        return err_sys(err, errno, "cannot create a directory in %s (set TMPDIR to use another)", parent);
    size_t bytes = strlen(path); /* below PATH_MAX, or mkdtemp() would have failed */
    memcpy(workspace->directory, path, bytes + 1);
    /* systemd-tmpfiles deletes old files in /tmp, except in a locked directory. Not all file systems have locks. */
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd >= 0)
        (void)flock(fd, LOCK_SH | LOCK_NB); /* stays open until the process exits */
    size_t data_bytes = strlen(workspace->data_path);
    if (pwrite(workspace->grid_lock_fd, workspace->data_path, data_bytes, DATA_PATH_OFFSET) != (ssize_t)data_bytes ||
        pwrite(workspace->grid_lock_fd, path, bytes, 0) != (ssize_t)bytes)
        return err_sys(err, errno, "cannot write to " SHARED_MEMORY);
    return MCOMP_OK;
}

enum mcomp_status workspace_create(struct workspace *workspace, const char *grid, const char *data_path,
                                   struct err *err)
{
    *workspace = (struct workspace){.command_lock_fd = -1, .grid_lock_fd = -1};
    snprintf(workspace->grid, sizeof workspace->grid, "%s", grid);
    snprintf(workspace->data_path, sizeof workspace->data_path, "%s", data_path);
    /* the memory of servers that were started by hand must not be removed with this workspace */
    if (data_path[0] ? has_server(grid) : has_objects(grid))
        return refuse_running_grid(grid, err);
    enum mcomp_status code = create_owner_file(workspace, err);
    if (code != MCOMP_OK)
        return code;
    code = create_directory(workspace, err);
    if (code != MCOMP_OK) {
        remove_files(workspace);
        close(workspace->command_lock_fd);
        close(workspace->grid_lock_fd);
    }
    return code;
}
