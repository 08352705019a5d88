/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/discover_snapd.h"

#include "client/conn/identify.h"
#include "client/submit.h"
#include "config/endpoint.h"

struct snapd_discovery {
    struct config *config;     /* borrowed */
    struct mcomp_error *error; /* borrowed; may be NULL */
    enum mcomp_status status;  /* of the first failure, until a node responds */
    bool is_done;
    struct identified_process source; /* the process that responded */
};

static void parse_address(struct config_endpoint *endpoint, const char *text)
{
    if (endpoint_parse(endpoint, text, NULL) != MCOMP_OK)
        *endpoint = (struct config_endpoint){0};
}

static bool handle_status(const struct query *query, const Mcomp__V1__Response *response)
{
    struct snapd_discovery *discovery = query->arg;
    const Mcomp__V1__StatusResult *result = response->node_status;
    struct config *config = discovery->config;
    if (discovery->is_done)
        return true;
    if (result->n_snapshot_addresses != config->nodes || result->n_second_snapshot_addresses != config->nodes)
        return false;
    discovery->is_done = true;
    discovery->status = MCOMP_OK;
    discovery->source = identify_parse_status(result);
    for (uint32_t i = 0; i < config->nodes; i++) {
        parse_address(&config->node[i].snapshot_address, result->snapshot_addresses[i]);
        parse_address(&config->node[i].second_snapshot_address, result->second_snapshot_addresses[i]);
    }
    for (uint32_t i = config->nodes; i < config_listed_nodes(config) && i - config->nodes < result->n_added_nodes;
         i++) {
        parse_address(&config->node[i].snapshot_address, result->added_nodes[i - config->nodes]->snapshot_address);
        parse_address(&config->node[i].second_snapshot_address,
                      result->added_nodes[i - config->nodes]->second_snapshot_address);
    }
    return true;
}

static void on_completed(void *arg, const struct mcomp_completion *completion)
{
    struct snapd_discovery *discovery = arg;
    if (discovery->is_done || discovery->status != MCOMP_OK || completion->status == MCOMP_OK)
        return;
    discovery->status = error_set(discovery->error, completion->status, completion->error->sys_errno,
                                  completion->error->node, "%s", completion->error->text);
}

/** Discards the addresses if they are for another network, and lead to another grid in this one. */
static enum mcomp_status check_source(const struct mcomp *grid, const struct snapd_discovery *discovery)
{
    const struct identified_process *source = &discovery->source;
    const struct identify_query query = {.grid = grid, .cancel_fd = -1};
    struct config *config = discovery->config;
    if (discovery->status != MCOMP_OK || source->node >= grid->config.nodes)
        return discovery->status;
    const struct config_endpoint *address =
        config_endpoint_of(config_addresses(&grid->config, source->node), source->process);
    if (identify_compare(&query, address, source, &source->own_address) != IDENTIFY_OTHER_GRID)
        return MCOMP_OK;
    for (uint32_t i = 0; i < config_listed_nodes(config); i++)
        config->node[i].snapshot_address = config->node[i].second_snapshot_address = (struct config_endpoint){0};
    return identify_report_other_grid(address->text, source->own_address.text, discovery->error);
}

enum mcomp_status discover_snapd_addresses(struct mcomp *grid, struct config *config, struct mcomp_error *error)
{
    struct snapd_discovery discovery = {.config = config, .error = error};
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    struct query query = query_create(WIRE_OP_STATUS, &request, handle_status, &discovery);
    struct mcomp_queue *queue;
    request.snapshot_addresses = request.added_nodes = true;
    request.locate_plus_one = 1;
    enum mcomp_status status = mcomp_queue_open(grid, &queue, error);
    if (status != MCOMP_OK)
        return status;
    for (uint32_t i = 0; status == MCOMP_OK && i < config->nodes; i++)
        status = submit_async(queue, &(struct submission){.kind = WIRE_OP_STATUS, .node = i, .query = &query},
                              MCOMP_TIMEOUT_DEFAULT, on_completed, &discovery, error);
    while (status == MCOMP_OK && !discovery.is_done && mcomp_queue_pending(queue) > 0)
        (void)mcomp_queue_run(queue, -1);
    discovery.is_done = true; /* the cancellations that follow are not failures */
    mcomp_queue_cancel(queue);
    mcomp_queue_close(queue);
    return status == MCOMP_OK ? check_source(grid, &discovery) : status;
}
