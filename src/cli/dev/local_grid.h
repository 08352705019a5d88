/* SPDX-License-Identifier: Apache-2.0 */
/** Everything that `mcomp dev` prepares before it starts any process. */
#ifndef CLI_DEV_LOCAL_GRID_H
#define CLI_DEV_LOCAL_GRID_H

#include "cli/cli.h"
#include "cli/dev/data_dir.h"
#include "cli/dev/plan.h"
#include "cli/dev/ports.h"
#include "cli/dev/workspace.h"
#include "cli/run/process.h"
#include "cli/web/web.h"

struct local_grid {
    const struct cli *cli; /* borrowed */
    struct plan plan;
    struct ports ports;
    struct workspace workspace;
    struct data_dir data;
    char config_path[PATH_MAX + 16];
    struct daemon_programs programs;
    char web_token[WEB_TOKEN_TEXT_BYTES];
    bool is_private;             /* the daemons serve only root and this user */
    bool has_requested_recovery; /* the user has been told to run mcomp recover */
    /* if the default size did not fit into /dev/shm: the size of one into which it would; else 0 */
    uint64_t wanted_shm_mib;
};

#endif
