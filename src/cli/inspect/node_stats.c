/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/node_stats.h"

#include <stdlib.h>
#include <string.h>

#include "cli/grid_nodes.h"
#include "net/wire/wire.h"

static_assert(WIRE_OP_COUNT <= NODE_STATS_MAX, "the last operations would be missing from all figures");

struct stats_query {
    struct node_stats *nodes;
    struct mcomp *grid;
    uint32_t timeout_ms;
};

static void query_node(void *arg, uint32_t node)
{
    const struct stats_query *query = arg;
    struct node_stats *stats = &query->nodes[node];
    stats->node = node;
    stats->list = calloc(NODE_STATS_MAX, sizeof *stats->list);
    if (stats->list)
        stats->status = mcomp_node_stats(query->grid, node, stats->list, NODE_STATS_MAX, &stats->count, query->timeout_ms, &stats->error);
}

struct node_stats *node_stats_ask(struct mcomp *grid, uint32_t timeout_ms, uint32_t *count)
{
    struct stats_query query = {.nodes = calloc(GRID_NODES_MAX, sizeof *query.nodes), .grid = grid, .timeout_ms = timeout_ms};
    *count = query.nodes ? grid_nodes_query_all(grid, NULL, timeout_ms, query_node, &query) : 0;
    for (uint32_t i = 0; i < *count; i++) {
        if (!query.nodes[i].list) {
            node_stats_free(query.nodes, *count);
            return NULL;
        }
    }
    return query.nodes;
}

void node_stats_free(struct node_stats *nodes, uint32_t count)
{
    for (uint32_t i = 0; nodes && i < count; i++)
        free(nodes[i].list);
    free(nodes);
}

struct mcomp_operation_stats *node_stats_find(const struct node_stats *stats, const char *operation)
{
    for (size_t i = 0; i < stats->count; i++)
        if (strcmp(stats->list[i].operation, operation) == 0)
            return &stats->list[i];
    return NULL;
}

bool node_stats_sum(const struct node_stats *nodes, uint32_t count, struct node_stats *sum)
{
    *sum = (struct node_stats){.list = calloc(NODE_STATS_MAX, sizeof *sum->list)};
    if (!sum->list)
        return false;
    for (uint32_t i = 0; i < count; i++)
        for (size_t at = 0; at < nodes[i].count; at++) {
            const struct mcomp_operation_stats *from = &nodes[i].list[at];
            struct mcomp_operation_stats *to = node_stats_find(sum, from->operation);
            if (!to && sum->count < NODE_STATS_MAX) {
                to = &sum->list[sum->count++];
                memcpy(to->operation, from->operation, sizeof to->operation);
            }
            if (!to)
                continue;
            to->count.count += from->count.count;
            to->count.errors += from->count.errors;
            to->count.bytes += from->count.bytes;
            mcomp_latency_add(&to->latency, &from->latency);
        }
    return true;
}

uint64_t node_operations(const struct mcomp_node_status *status)
{
    return status->read.count + status->write.count + status->fetch_add.count + status->compare_and_swap.count + status->multi.count +
           status->transaction.count;
}

uint64_t node_errors(const struct mcomp_node_status *status)
{
    return status->read.errors + status->write.errors + status->fetch_add.errors + status->compare_and_swap.errors + status->multi.errors +
           status->transaction.errors;
}
