/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` for added nodes and migrations. */
#ifndef CLI_INSPECT_GROWTH_CHECK_H
#define CLI_INSPECT_GROWTH_CHECK_H

#include "cli/inspect/findings.h"
#include "cli/inspect/growth.h"

/** Reports nodes that have not joined, and running and refused migrations. `nodes` has the
 *  reports of all `count` joined nodes. */
void growth_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                  uint32_t timeout_ms);

/** Returns the setting `migration` that all nodes allow. A server that is too old counts as "off". */
enum config_migration growth_common_mode(const struct node_growth *nodes, uint32_t count);

#endif
