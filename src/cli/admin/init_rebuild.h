/* SPDX-License-Identifier: Apache-2.0 */
/** Prepares the files of a lost grid for new machines, for `mcomp init --rebuild`. */
#ifndef CLI_ADMIN_INIT_REBUILD_H
#define CLI_ADMIN_INIT_REBUILD_H

#include "config/config.h"

/** Edits the allocated text of `old`, so that each machine has its new host. Ports and all other settings stay. `hosts`
 *  are in the order of struct machines. Errors: INVALID_ARGUMENT, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status init_rebuild_move_machines(const struct config *old, char *const *hosts, size_t count,
                                                        char **text, struct err *err);

/** Issues new keys for all nodes, and revokes the old ones in `*text`, from which `moved` was parsed. Does nothing
 *  without TLS. Can be repeated after an error. */
MUST_CHECK enum mcomp_status init_rebuild_replace_keys(const struct config *old, const struct config *moved,
                                                       char **text, struct err *err);

#endif
