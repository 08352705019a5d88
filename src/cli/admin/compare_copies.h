/* SPDX-License-Identifier: Apache-2.0 */
/** Has nodes compare their two copies, reports the results, and resolves differences. See docs/run/two-copies.md. */
#ifndef CLI_ADMIN_COMPARE_COPIES_H
#define CLI_ADMIN_COMPARE_COPIES_H

#include "cli/admin/processes.h"

/** Has all nodes compare their copies, and waits for as long as they respond. Adds a finding for each that fails, and
 *  returns the set of those nodes. */
struct node_set compare_copies_now(struct findings *findings, struct mcomp *grid, uint32_t timeout_ms);

/** Adds findings for the nodes' last comparisons. `failed` is the result of compare_copies_now(), or empty. */
void compare_copies_check(struct findings *findings, const struct process_survey *survey,
                          const struct node_set *failed);

/** Runs `mcomp copies --keep`: makes the node's other copy equal to that of its home or second process. */
enum cli_exit compare_copies_keep(const struct cli *cli, uint32_t node, bool second);

#endif
