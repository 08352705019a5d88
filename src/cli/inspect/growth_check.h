/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` for added nodes, migrations and legacy clients. */
#ifndef CLI_INSPECT_GROWTH_CHECK_H
#define CLI_INSPECT_GROWTH_CHECK_H

#include "cli/inspect/findings.h"
#include "cli/inspect/growth.h"

/** Reports nodes that have not joined, running and refused migrations, and connected legacy clients. `nodes` has the
 *  reports of all `count` joined nodes. */
void growth_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                  uint32_t timeout_ms);

/** Suggests protect_structures if all nodes know that setting, and have it off. */
void growth_check_protection(struct findings *findings, const struct node_growth *nodes, uint32_t count);

/** Suggests the setting `defaults` if the nodes' `file` lacks it, and all of them would accept it. */
void growth_check_defaults(struct findings *findings, const struct config *file, const struct node_growth *nodes,
                           uint32_t count);

/** Returns the setting `migration` that all nodes allow. A server that is too old counts as "off". */
enum config_migration growth_common_mode(const struct node_growth *nodes, uint32_t count);

#endif
