/* SPDX-License-Identifier: Apache-2.0 */
/** Decides which daemons of a grid belong on this machine. */
#ifndef CLI_RUN_PLACEMENT_H
#define CLI_RUN_PLACEMENT_H

#include "cli/run/process.h"

struct placement {
    bool is_local[DAEMONS_MAX]; /* indexed like process_get_daemon() */
    bool is_isolated;           /* see placement_check_isolation() */
};

/** Marks the daemons whose host is `host`, alone or followed by a domain. If `host` is NULL, marks those that have an
 *  address of this machine instead, which blocks on DNS; a daemon whose name cannot be resolved keeps its entry. */
void placement_update(struct placement *placement, const struct config *config, const char *host);

/** Sets is_isolated if a local daemon's host name resolves to loopback, although the grid has other machines. Debian's
 *  installer and cloud-init map a machine's own name that way. Blocks on DNS. */
void placement_check_isolation(struct placement *placement, const struct config *config);

bool placement_is_empty(const struct placement *placement);

/** Sets an error that explains an empty placement, and returns NOT_FOUND. `host` is as for placement_update(). */
enum mcomp_status placement_explain_empty(const char *config_path, const char *host, struct err *err);

#endif
