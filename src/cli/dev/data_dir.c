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
#include "cli/dev/workspace.h"

#define LOCK_ATTEMPTS 50 /* killed processes may need a moment to release the lock */
#define RETRY_MS 10
#define ENTRY_PATH_BYTES (PATH_MAX + 16)

static enum mcomp_status lock_directory(const struct data_dir *data, struct err *err)
{
    for (int attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
        if (flock(data->lock_fd, LOCK_EX | LOCK_NB) == 0)
            return MCOMP_OK;
        if (errno != EWOULDBLOCK)
            return err_sys(err, errno, "cannot lock %s", data->path);
        (void)poll(NULL, 0, RETRY_MS);
    }
    return err_set(err, MCOMP_FAILED_PRECONDITION, "another mcomp dev is using %s: stop it, or name another directory", data->path);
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

/** Refuses a directory with files. Hidden files, lost+found, and the scratch file of an interrupted first start do not count. */
static enum mcomp_status check_empty(const struct data_dir *data, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    DIR *listing = opendir(data->path);
    if (!listing)
        return err_sys(err, errno, "cannot read %s", data->path);
    for (const struct dirent *entry; code == MCOMP_OK && (entry = readdir(listing));)
        if (entry->d_name[0] != '.' && strcmp(entry->d_name, "lost+found") != 0 && strcmp(entry->d_name, PLAN_CONFIG_FILE ".tmp") != 0)
            code = err_set(err, MCOMP_FAILED_PRECONDITION, "%s is not empty, and has no " PLAN_CONFIG_FILE " from mcomp dev: name a new or empty directory",
                           data->path);
    closedir(listing);
    return code;
}

static enum mcomp_status adopt_grid(const struct data_dir *data, struct plan *plan, struct err *err)
{
    char path[ENTRY_PATH_BYTES], size[UNITS_TEXT_BYTES];
    struct config config;
    snprintf(path, sizeof path, "%s/" PLAN_CONFIG_FILE, data->path);
    enum mcomp_status code = config_load(&config, path, NULL, err);
    if (code != MCOMP_OK)
        return code;
    if (config.nodes > PLAN_NODES_MAX || strncmp(config.grid, PLAN_GRID_PREFIX, strlen(PLAN_GRID_PREFIX)) != 0 || strchr(config.grid, '.'))
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "%s was edited: undo the change, or run the grid with mcompd", path);
    else if ((plan->nodes && plan->nodes != config.nodes) || (plan->segment_size && plan->segment_size != config.segment_size))
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "%s holds a grid with --nodes %" PRIu32 " and --size %s, which cannot change: leave out these "
                       "options, or name another directory", data->path, config.nodes, units_format_bytes(config.segment_size, size));
    if (code == MCOMP_OK) {
        memcpy(plan->grid, config.grid, sizeof plan->grid);
        plan->nodes = config.nodes;
        plan->segment_size = config.segment_size;
    }
    config_free(&config);
    return code;
}

enum mcomp_status data_dir_open(struct data_dir *data, const char *path, struct plan *plan, struct err *err)
{
    *data = (struct data_dir){.lock_fd = -1};
    if (durable_file_create_directory(path) && realpath(path, data->path))
        data->lock_fd = open(data->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (data->lock_fd < 0)
        return err_sys(err, errno, "cannot use %s as the data directory", path);
    enum mcomp_status code = lock_directory(data, err);
    bool is_new = !has_own_config(data);
    if (code == MCOMP_OK)
        code = is_new ? check_empty(data, err) : adopt_grid(data, plan, err);
    if (code == MCOMP_OK)
        data->is_new = is_new;
    else
        data_dir_close(data);
    return code;
}

void data_dir_discard_new(const struct data_dir *data)
{
    static const char *const names[] = {"journal", "snapshots", "state", PLAN_CONFIG_FILE};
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
