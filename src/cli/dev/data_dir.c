/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/data_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/units.h"
#include "cli/dev/journals.h"
#include "cli/dev/workspace.h"
#include "storage/journal/filesystem.h"
#include "storage/journal/journal.h"

#define LOCK_ATTEMPTS 50 /* killed processes may need a moment to release the lock */
#define RETRY_MS 10
#define ENTRY_PATH_BYTES (PATH_MAX + 16)
#define FIRST_START_FILE ".first-start" /* exists until the grid has been ready once */

static bool is_missing(int directory_fd, const char *name)
{
    return faccessat(directory_fd, name, F_OK, 0) != 0 && errno == ENOENT;
}

static enum mcomp_status lock_directory(const struct data_dir *data, struct err *err)
{
    for (int attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
        if (flock(data->lock_fd, LOCK_EX | LOCK_NB) == 0)
            return MCOMP_OK;
        if (errno != EWOULDBLOCK)
            return err_sys(err, errno, "cannot lock %s", data->path);
        (void)poll(NULL, 0, RETRY_MS);
    }
    return err_set(err, MCOMP_FAILED_PRECONDITION, "another mcomp dev is using %s: stop it, or name another directory",
                   data->path);
}

/** Returns true if the directory has a configuration file that `mcomp dev` wrote. */
static bool has_own_config(const struct data_dir *data)
{
    char header[sizeof PLAN_CONFIG_HEADER] = "";
    int fd = openat(data->lock_fd, PLAN_CONFIG_FILE, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool matches = read(fd, header, sizeof header - 1) > 0 && strcmp(header, PLAN_CONFIG_HEADER) == 0;
    close(fd);
    return matches;
}

/** Refuses a directory with files. Hidden files, lost+found, and the scratch file of an interrupted first start do not
 *  count. */
static enum mcomp_status check_empty(const struct data_dir *data, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    DIR *listing = opendir(data->path);
    if (!listing)
        return err_sys(err, errno, "cannot read %s", data->path);
    for (const struct dirent *entry; code == MCOMP_OK && (entry = readdir(listing));)
        if (entry->d_name[0] != '.' && strcmp(entry->d_name, "lost+found") != 0 &&
            strcmp(entry->d_name, PLAN_CONFIG_FILE ".tmp") != 0)
            code = err_set(err, MCOMP_FAILED_PRECONDITION,
                           "%s is not empty, and has no " PLAN_CONFIG_FILE
                           " from mcomp dev: name a new or empty directory",
                           data->path);
    closedir(listing);
    return code;
}

/** Reads the name, nodes and size of the grid from its configuration file. */
static enum mcomp_status read_config(const struct data_dir *data, struct plan *stored, struct err *err)
{
    char path[ENTRY_PATH_BYTES];
    struct config config;
    snprintf(path, sizeof path, "%s/" PLAN_CONFIG_FILE, data->path);
    enum mcomp_status code = config_load(&config, path, NULL, err);
    if (code != MCOMP_OK)
        return code;
    if (!plan_is_local_grid(config.grid, config.nodes))
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "%s was edited: undo the change, or run the grid with mcompd",
                       path);
    memcpy(stored->grid, config.grid, sizeof stored->grid);
    stored->nodes = config.nodes;
    stored->copies = config.copies;
    stored->segment_size = config.segment_size;
    stored->reserves_journal = config.journal.reserve;
    stored->has_one_io_thread = config.server.io_threads == 1;
    config_free(&config);
    return code;
}

/** Copies the directory's grid into the plan. Sets data->is_new if it holds none. */
static enum mcomp_status adopt_grid(struct data_dir *data, struct plan *plan, struct err *err)
{
    char size[UNITS_TEXT_BYTES];
    struct plan stored = {0};
    if (has_own_config(data)) {
        if (read_config(data, &stored, err) != MCOMP_OK)
            return err->code;
    } else if (!is_missing(data->lock_fd, PLAN_CONFIG_FILE) || !journals_read_plan(data->path, &stored)) {
        enum mcomp_status code = check_empty(data, err);
        data->is_new = code == MCOMP_OK;
        return code;
    }
    if ((plan->nodes && plan->nodes != stored.nodes) ||
        (plan->segment_size && plan->segment_size != stored.segment_size))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s holds a grid with --nodes %" PRIu32 " and --size %s, which cannot change: leave out these "
                       "options, or name another directory",
                       data->path, stored.nodes, units_format_bytes(stored.segment_size, size));
    if (plan->copies && plan->copies != stored.copies)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s holds a grid with --copies %" PRIu32 ", which cannot change: leave out this option, or name "
                       "another directory",
                       data->path, stored.copies);
    plan->copies = stored.copies;
    memcpy(plan->grid, stored.grid, sizeof plan->grid);
    plan->nodes = stored.nodes;
    plan->segment_size = stored.segment_size;
    plan->reserves_journal = stored.reserves_journal;
    plan->has_one_io_thread = stored.has_one_io_thread;
    return MCOMP_OK;
}

enum mcomp_status data_dir_open(struct data_dir *data, const char *path, struct plan *plan, struct err *err)
{
    *data = (struct data_dir){.lock_fd = -1};
    if (durable_file_create_directory(path) && realpath(path, data->path))
        data->lock_fd = open(data->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (data->lock_fd < 0)
        return err_sys(err, errno, "cannot use %s as the data directory", path);
    enum mcomp_status code = lock_directory(data, err);
    if (code == MCOMP_OK && journal_filesystem_is_volatile(data->path))
        code = err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s is in memory (tmpfs), which a reboot empties: name a directory on a disk", data->path);
    if (code == MCOMP_OK)
        code = adopt_grid(data, plan, err);
    if (code != MCOMP_OK)
        data_dir_close(data);
    return code;
}

enum mcomp_status data_dir_begin_first_start(const struct data_dir *data, struct err *err)
{
    return data->is_new ? durable_file_write(data->path, FIRST_START_FILE, "", 0, err) : MCOMP_OK;
}

enum mcomp_status data_dir_finish_first_start(const struct data_dir *data, struct err *err)
{
    if (data->lock_fd < 0 || is_missing(data->lock_fd, FIRST_START_FILE))
        return MCOMP_OK;
    if (unlinkat(data->lock_fd, FIRST_START_FILE, 0) != 0 || !durable_file_sync_directory(data->path))
        return err_sys(err, errno, "cannot remove %s/" FIRST_START_FILE, data->path);
    return MCOMP_OK;
}

bool data_dir_is_unfinished(const char *path)
{
    char marker[ENTRY_PATH_BYTES];
    snprintf(marker, sizeof marker, "%s/" FIRST_START_FILE, path);
    return access(marker, F_OK) == 0;
}

bool data_dir_lacks_node(const struct data_dir *data, const char *grid, uint32_t node)
{
    static const char *const files[][2] = {{PLAN_JOURNAL_DIRECTORY, JOURNAL_SUFFIX},
                                           {PLAN_JOURNAL_DIRECTORY, ".second" JOURNAL_SUFFIX},
                                           {PLAN_STATE_DIRECTORY, ".memory"},
                                           {PLAN_STATE_DIRECTORY, ".reset"}};
    char name[ENTRY_PATH_BYTES];
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        snprintf(name, sizeof name, "%s/%s.%" PRIu32 "%s", files[i][0], grid, node, files[i][1]);
        if (!is_missing(data->lock_fd, name))
            return false;
    }
    return true;
}

void data_dir_discard_new(const struct data_dir *data)
{
    static const char *const names[] = {PLAN_JOURNAL_DIRECTORY, "snapshots", PLAN_STATE_DIRECTORY, PLAN_CONFIG_FILE,
                                        FIRST_START_FILE};
    char path[ENTRY_PATH_BYTES];
    for (size_t i = 0; data->is_new && i < sizeof names / sizeof *names; i++) {
        snprintf(path, sizeof path, "%s/%s", data->path, names[i]);
        workspace_remove_tree(path);
    }
}

void data_dir_close(struct data_dir *data)
{
    if (data->lock_fd >= 0)
        close(data->lock_fd);
    data->lock_fd = -1;
}
