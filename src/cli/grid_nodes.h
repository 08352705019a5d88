/* SPDX-License-Identifier: Apache-2.0 */
/** Finds all nodes of a grid, including those that were added after mcomp.cfg was written, or while a command runs. */
#ifndef CLI_GRID_NODES_H
#define CLI_GRID_NODES_H

#include "cli/cli.h"
#include "config/config.h"

typedef void node_query_fn(void *arg, uint32_t node);

/** Calls `query` for each node that has joined, in parallel, and returns the number of these nodes. Nodes that are
 *  already known do not wait while the grid is asked for others, so a grid that is down costs only one timeout. If
 *  `config` is not NULL, it gets each added node before that node is queried. */
uint32_t grid_nodes_query_all(struct mcomp *grid, const struct config *config, uint32_t timeout_ms,
                              node_query_fn *query, void *arg);

/** Asks the grid for added nodes if the handle knows of fewer than `end` bytes. A failure is left to the call that then
 *  uses these bytes, but a refused certificate is also reported. */
void grid_nodes_cover(const struct cli *cli, struct mcomp *grid, uint64_t end);

/** Parses the value of --node, as snapshot_pick_node() does. First asks the grid for added nodes if `config` lacks the
 *  number. */
MUST_CHECK enum cli_exit grid_nodes_pick(const struct cli *cli, struct mcomp *grid, const struct config *config,
                                         const char *text, uint32_t *node);

/** Adds the nodes that have joined to a configuration, for commands that otherwise talk only to snapshot processes. If
 *  no server responds soon, all nodes that the configuration lists count as joined. */
void grid_nodes_update_config(const struct cli *cli, const struct config *config);

#endif
