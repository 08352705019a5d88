/* SPDX-License-Identifier: Apache-2.0 */
/** The counters and latencies of all nodes, asked side by side. */
#ifndef CLI_INSPECT_NODE_STATS_H
#define CLI_INSPECT_NODE_STATS_H

#include <stdbool.h>

#include "mcomp_look.h"

#define NODE_STATS_MAX 128u /* Servers have more kinds of operation than MCOMP_OPERATIONS_MAX. */

struct node_stats {
    uint32_t node;
    enum mcomp_status status;
    struct mcomp_error error;           /* unless OK */
    struct mcomp_operation_stats *list; /* owned */
    size_t count;
};

/** Returns *count elements, one for each node of the grid; the caller frees them with node_stats_free(). Returns NULL if out of memory. */
struct node_stats *node_stats_ask(struct mcomp *grid, uint32_t timeout_ms, uint32_t *count);
void node_stats_free(struct node_stats *nodes, uint32_t count);

/** All nodes that have answered as one; the caller frees sum->list. false: no memory. */
bool node_stats_sum(const struct node_stats *nodes, uint32_t count, struct node_stats *sum);

/** An operation by its name, or NULL. */
struct mcomp_operation_stats *node_stats_find(const struct node_stats *stats, const char *operation);

/** Of what touches bytes. */
uint64_t node_operations(const struct mcomp_node_status *status);
uint64_t node_errors(const struct mcomp_node_status *status);

#endif
