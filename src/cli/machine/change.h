/* SPDX-License-Identifier: Apache-2.0 */
/** Carries out `mcomp machine add`, `replace`, `remove`, `revoke` and `cancel` on the operator's files. */
#ifndef CLI_MACHINE_CHANGE_H
#define CLI_MACHINE_CHANGE_H

#include "cli/cli.h"

enum change_kind { CHANGE_ADD, CHANGE_REPLACE, CHANGE_REMOVE, CHANGE_REVOKE, CHANGE_CANCEL };

struct change_settings {
    enum change_kind kind;
    struct arg_list hosts; /* to add */
    const char *old_host, *new_host, *outside;
    bool dry_run, force, new_node, no_certificates, quiet;
};

/** The `run` function of these commands. `opaque` is a struct change_settings. */
enum cli_exit change_run(const struct cli *cli, const void *opaque);

#endif
