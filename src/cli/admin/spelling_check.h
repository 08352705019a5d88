/* SPDX-License-Identifier: Apache-2.0 */
/** The check of `mcomp doctor` for the setting strict_names. */
#ifndef CLI_ADMIN_SPELLING_CHECK_H
#define CLI_ADMIN_SPELLING_CHECK_H

#include "cli/inspect/findings.h"
#include "cli/inspect/growth.h"

/** Suggests strict_names if all `count` nodes know that setting and have it off, and the grid has structures or
 *  encoded names. */
void spelling_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                    uint32_t timeout_ms);

#endif
