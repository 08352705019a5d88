/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/files.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/log.h"
#include "server/council/incarnation_file.h"
#include "server/council/raft/consensus.h"
#include "server/recovery/state_file.h"

void council_files_directory(const struct config *config, uint32_t node, char path[COUNCIL_PATH_BYTES])
{
    snprintf(path, COUNCIL_PATH_BYTES, "%s/%s.%" PRIu32 ".council", config->state, config->grid, node);
}

void council_files_rollback_marker(const struct config *config, uint32_t node, enum council_side side,
                                   char path[COUNCIL_PATH_BYTES])
{
    snprintf(path, COUNCIL_PATH_BYTES, "%s/%s.%" PRIu32 "%s.old-disk", config->state, config->grid, node,
             side == COUNCIL_SECOND ? ".second" : "");
}

static bool has_state_files(const struct config *config)
{
    char path[STATE_PATH_BYTES];
    for (uint32_t node = 0; node < config_listed_nodes(config); node++)
        if (access(state_file_path(path, config->state, config->grid, node), F_OK) == 0 ||
            access(state_file_path(path, config->state, config->grid, node | STATE_FILE_SECOND), F_OK) == 0)
            return true;
    return false;
}

/** Deletes a voter's directory, unless `keep` is set or the voter is running. */
static enum mcomp_status reset_voter(const struct config *config, uint32_t node, bool keep, struct err *err)
{
    char path[COUNCIL_PATH_BYTES];
    enum mcomp_status code = MCOMP_OK;
    council_files_directory(config, node, path);
    DIR *directory = opendir(path);
    if (!directory)
        return errno == ENOENT || errno == ENOTDIR ? MCOMP_OK : err_sys(err, errno, "cannot open %s", path);
    if (keep || flock(dirfd(directory), LOCK_EX | LOCK_NB) != 0) {
        log_line(LOG_INFO, "main", "reset", "",
                 "%s remains, so the node gets its data back from its other process, or counts as lost. "
                 "To start with zeros, stop and reset all processes of the grid",
                 path);
    } else {
        for (const struct dirent *entry; (entry = readdir(directory)) != NULL;)
            if (unlinkat(dirfd(directory), entry->d_name, 0) != 0 && errno != EISDIR && errno != ENOENT)
                code = err_sys(err, errno, "cannot delete %s/%s", path, entry->d_name);
        /* A mount point or a symbolic link stays, without its files. */
        if (code == MCOMP_OK && !durable_file_sync_directory(rmdir(path) == 0 ? config->state : path))
            code = err_sys(err, errno, "cannot delete %s", path);
        if (code == MCOMP_OK)
            log_line(LOG_INFO, "main", "reset", "", "%s is deleted, too", path);
    }
    closedir(directory);
    return code;
}

enum mcomp_status council_files_reset(const struct config *config, uint32_t node, enum council_side side,
                                      struct err *err)
{
    char path[COUNCIL_PATH_BYTES];
    const struct incarnation_file incarnation = {.config = config, .node = node, .side = side};
    enum mcomp_status code = incarnation_file_remove(&incarnation, err);
    council_files_rollback_marker(config, node, side, path);
    (void)unlink(path);
    bool keep = has_state_files(config);
    if (keep && config->copies == 1)
        return code;
    for (uint32_t voter = 0; code == MCOMP_OK && voter < CONSENSUS_VOTERS_MAX; voter++)
        code = reset_voter(config, voter, keep, err);
    return code;
}
