/* SPDX-License-Identifier: Apache-2.0 */
/** Learns of nodes that were added to the grid after the handle's configuration was written. */
#include "client/growth.h"

#include "base/minmax.h"
#include "client/submit.h"
#include "config/endpoint.h"

/** The state of one mcomp_refresh_nodes() call. */
struct refresh {
    struct mcomp *grid;
    struct mcomp_error *error; /* borrowed; may be NULL */
    enum mcomp_status status;  /* the first error, until a node responds */
    bool is_done;
};

/** Parses an address that may be empty. Returns false if it is malformed. */
static bool parse_optional(struct config_endpoint *endpoint, const char *text)
{
    return !*text || endpoint_parse(endpoint, text, NULL) == MCOMP_OK;
}

/** Makes the next node addressable. Returns false if its addresses are malformed. */
static bool append_node_locked(struct mcomp *grid, uint32_t number, const Mcomp__V1__AddedNode *added)
{
    struct config_node node = {0};
    if (endpoint_parse(&node.address, added->address, NULL) != MCOMP_OK ||
        !parse_optional(&node.snapshot_address, added->snapshot_address) ||
        !parse_optional(&node.second_address, added->second_address) ||
        !parse_optional(&node.second_snapshot_address, added->second_snapshot_address))
        return false;
    if (grid->targets_processes)
        grid_select_process(grid, &node);
    if (grid->address_cache)
        address_cache_add_node(grid->address_cache);
    config_set_added_node(&grid->config, number, &node);
    atomic_store(&grid->bytes, (number + 1) * grid->config.segment_size);
    return true;
}

/** Returns false if the result is malformed. */
static bool learn_nodes(struct mcomp *grid, const Mcomp__V1__StatusResult *result)
{
    size_t count = grid->config.nodes + result->n_added_nodes;
    if (count > GRID_NODES_MAX || grid->config.segment_size > (uint64_t)INT64_MAX / count)
        return false;
    LOCK_GUARD(&grid->lock);
    for (uint32_t node = config_listed_nodes(&grid->config); node < count; node++)
        if (!append_node_locked(grid, node, result->added_nodes[node - grid->config.nodes]))
            return false;
    /* a process that does not serve its node reports the count, but no addresses */
    uint32_t listed = config_listed_nodes(&grid->config);
    config_raise_node_count(&grid->config, MIN(result->node_count, listed));
    config_raise_node_count(&grid->config, (uint32_t)count);
    return true;
}

static bool handle_status(const struct query *query, const Mcomp__V1__Response *response)
{
    struct refresh *refresh = query->arg;
    bool is_valid = learn_nodes(refresh->grid, response->node_status);
    refresh->is_done |= is_valid;
    return is_valid;
}

static void on_completed(void *arg, const struct mcomp_completion *completion)
{
    struct refresh *refresh = arg;
    const struct mcomp_error *failure = completion->error;
    if (!refresh->is_done && refresh->status == MCOMP_OK && completion->status != MCOMP_OK)
        refresh->status =
            error_set(refresh->error, completion->status, failure->sys_errno, failure->node, "%s", failure->text);
}

/* Uses the first response. Any will do, since a new node serves only after all others know of it. */
enum mcomp_status mcomp_refresh_nodes(struct mcomp *grid, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct refresh refresh = {.grid = grid, .error = error};
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    struct query query = query_create(WIRE_OP_STATUS, &request, handle_status, &refresh);
    struct mcomp_queue *queue;
    request.added_nodes = true;
    enum mcomp_status status = mcomp_queue_open(grid, &queue, error);
    if (status != MCOMP_OK)
        return status;
    for (uint32_t node = 0, count = mcomp_total_nodes(grid); status == MCOMP_OK && node < count; node++)
        status = submit_async(queue, &(struct submission){.kind = WIRE_OP_STATUS, .node = node, .query = &query},
                              timeout_ms, on_completed, &refresh, error);
    while (status == MCOMP_OK && !refresh.is_done && mcomp_queue_pending(queue) > 0)
        (void)mcomp_queue_run(queue, -1);
    if (status == MCOMP_OK && !refresh.is_done)
        status = refresh.status;
    refresh.is_done = true; /* the cancellations that follow are not failures */
    mcomp_queue_cancel(queue);
    mcomp_queue_close(queue);
    return status;
}

static bool handle_single_status(const struct query *query, const Mcomp__V1__Response *response)
{
    return learn_nodes(query->arg, response->node_status);
}

enum mcomp_status queue_refresh_nodes(struct mcomp_queue *queue, uint32_t node, struct nodes_query *state,
                                      uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                      struct mcomp_error *error)
{
    state->request = (Mcomp__V1__StatusQuery)MCOMP__V1__STATUS_QUERY__INIT;
    state->request.added_nodes = true;
    state->query = query_create(WIRE_OP_STATUS, &state->request, handle_single_status, queue->grid);
    return submit_async(queue, &(struct submission){.kind = WIRE_OP_STATUS, .node = node, .query = &state->query},
                        timeout_ms, callback, arg, error);
}

uint32_t mcomp_total_nodes(const struct mcomp *grid)
{
    return config_node_count(&grid->config);
}

uint64_t mcomp_total_size(const struct mcomp *grid)
{
    return config_total_bytes(&grid->config);
}
