/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/grid_nodes.h"

#include "base/minmax.h"
#include "base/parallel.h"
#include "base/units.h"
#include "cli/snapshot/snapshot.h"
#include "client/handle.h"

#define SERVER_WAIT_MS 1000u /* snapshots must stay accessible while all servers are down */

struct node_queries {
    struct mcomp *grid;
    const struct config *config; /* may be NULL */
    uint32_t timeout_ms;
    node_query_fn *query;
    void *arg;
    uint32_t known, count; /* nodes before and after the grid was asked */
};

struct node_task {
    struct node_queries *queries;
    uint32_t node; /* MCOMP_NO_NODE for the task that finds and queries further nodes */
};

static void *run_query(void *arg)
{
    const struct node_task *task = arg;
    task->queries->query(task->queries->arg, task->node);
    return NULL;
}

/** Returns the number of nodes that the handle knows, after copying them to the caller's configuration. */
static uint32_t count_known_nodes(const struct node_queries *queries)
{
    if (!queries->config)
        return mcomp_total_nodes(queries->grid);
    config_copy_added_nodes(queries->config, &queries->grid->config);
    return config_node_count(queries->config);
}

static void query_further_nodes(struct node_queries *queries)
{
    struct node_task tasks[GRID_NODES_MAX];
    /* if no node responds, the queries report it */
    (void)!mcomp_refresh_nodes(queries->grid, queries->timeout_ms, NULL);
    queries->count = count_known_nodes(queries);
    for (uint32_t node = queries->known; node < queries->count; node++)
        tasks[node - queries->known] = (struct node_task){queries, node};
    if (queries->count > queries->known)
        run_parallel(run_query, tasks, sizeof *tasks, queries->count - queries->known);
}

static void *run_task(void *arg)
{
    const struct node_task *task = arg;
    if (task->node != MCOMP_NO_NODE)
        return run_query(arg);
    query_further_nodes(task->queries);
    return NULL;
}

uint32_t grid_nodes_query_all(struct mcomp *grid, const struct config *config, uint32_t timeout_ms,
                              node_query_fn *query, void *arg)
{
    struct node_queries queries = {
        .grid = grid, .config = config, .timeout_ms = timeout_ms, .query = query, .arg = arg};
    struct node_task tasks[GRID_NODES_MAX + 1];
    queries.known = count_known_nodes(&queries);
    for (uint32_t i = 0; i <= queries.known; i++)
        tasks[i] = (struct node_task){&queries, i < queries.known ? i : MCOMP_NO_NODE};
    run_parallel(run_task, tasks, sizeof *tasks, queries.known + 1);
    return queries.count;
}

void grid_nodes_cover(const struct cli *cli, struct mcomp *grid, uint64_t end)
{
    struct mcomp_error error;
    if (end > mcomp_total_size(grid) && mcomp_refresh_nodes(grid, cli_timeout_ms(cli), &error) == MCOMP_UNAUTHENTICATED)
        cli_message(cli, "cannot check for added nodes: %s", error.text);
}

enum cli_exit grid_nodes_pick(const struct cli *cli, struct mcomp *grid, const struct config *config, const char *text,
                              uint32_t *node)
{
    uint64_t number;
    if (units_parse_integer(text, &number, NULL) == MCOMP_OK && number >= config_listed_nodes(config) &&
        number < GRID_NODES_MAX && mcomp_refresh_nodes(grid, cli_timeout_ms(cli), NULL) == MCOMP_OK)
        config_copy_added_nodes(config, &grid->config);
    return snapshot_pick_node(cli, config, text, node);
}

void grid_nodes_update_config(const struct cli *cli, const struct config *config)
{
    const struct mcomp_options options = {.client_name = "mcomp/" MCOMP_VERSION, .max_sessions = 1};
    uint32_t timeout_ms = MIN(cli_timeout_ms(cli), SERVER_WAIT_MS);
    struct mcomp *grid = NULL;
    if (mcomp_open(&grid, config->path, &options, NULL) == MCOMP_OK &&
        mcomp_refresh_nodes(grid, timeout_ms, NULL) == MCOMP_OK)
        config_copy_added_nodes(config, &grid->config);
    else
        config_raise_node_count(config, config_listed_nodes(config));
    mcomp_close(grid);
}
