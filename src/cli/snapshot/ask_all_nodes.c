/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/ask_all_nodes.h"

#include "base/parallel.h"

struct query_job {
    struct node_query *target;
    const struct config *config;
    uint32_t node;
    exchange_request request;
    Mcomp__Snapshot__V1__Response__ResultCase result;
    uint64_t timeout_ns;
};

static void *query_node(void *arg)
{
    struct query_job *query = arg;
    struct node_query *target = query->target;
    if (target->response)
        return NULL;
    uint64_t deadline_ns = exchange_deadline(query->timeout_ns);
    enum mcomp_status status = MCOMP_OK;
    if (!target->exchange.config)
        status = exchange_open(&target->exchange, query->config, query->node, deadline_ns, &target->err);
    if (status == MCOMP_OK)
        status = exchange_ask(&target->exchange, &query->request, query->result, deadline_ns, &target->response, &target->err);
    if (status != MCOMP_OK)
        exchange_close(&target->exchange);
    return NULL;
}

void query_each_node(struct node_query *node, const struct config *config, const exchange_request *const *requests,
                   Mcomp__Snapshot__V1__Response__ResultCase result, uint64_t timeout_ns)
{
    struct query_job query[GRID_NODES_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < config_node_count(config); i++)
        if (requests[i])
            query[count++] = (struct query_job){.target = &node[i], .config = config, .node = i, .request = *requests[i], .result = result,
                                                .timeout_ns = timeout_ns};
    run_parallel(query_node, query, sizeof *query, count);
}

void query_all_nodes(struct node_query *node, const struct config *config, const exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                  uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX] = {0};
    for (uint32_t i = 0; i < config_node_count(config); i++)
        requests[i] = request;
    query_each_node(node, config, requests, result, timeout_ns);
}

void node_query_reset(struct node_query *node, uint32_t nodes)
{
    for (uint32_t i = 0; i < nodes; i++) {
        mcomp__snapshot__v1__response__free_unpacked(node[i].response, NULL);
        node[i].response = NULL;
    }
}

void node_query_close(struct node_query *node, uint32_t nodes)
{
    node_query_reset(node, nodes);
    for (uint32_t i = 0; i < nodes; i++)
        exchange_close(&node[i].exchange);
}
