/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/ask_all_nodes.h"

#include <stdio.h>
#include <string.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/parallel.h"
#include "config/addresses.h"

struct query_job {
    struct node_query *target;
    const struct config *config;
    const struct exchange_proxy *proxy;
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
    if (!target->exchange.config && target->is_pinned)
        status = (target->is_probe ? exchange_probe_process : exchange_open_process)(
            &target->exchange, query->config, query->proxy, query->node, target->second, deadline_ns, &target->err);
    else if (!target->exchange.config)
        status = exchange_open(&target->exchange, query->config, query->proxy, query->node, deadline_ns, &target->err);
    target->second = target->exchange.second;
    if (status == MCOMP_OK)
        status = exchange_ask(&target->exchange, &query->request, query->result, deadline_ns, &target->response,
                              &target->err);
    if (status != MCOMP_OK)
        exchange_close(&target->exchange);
    return NULL;
}

void query_each_node(struct node_query *node, const struct config *config, const struct exchange_proxy *proxy,
                     const exchange_request *const *requests, Mcomp__Snapshot__V1__Response__ResultCase result,
                     uint64_t timeout_ns)
{
    struct query_job query[GRID_NODES_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < config_node_count(config); i++)
        if (requests[i])
            query[count++] = (struct query_job){.target = &node[i],
                                                .config = config,
                                                .proxy = proxy,
                                                .node = i,
                                                .request = *requests[i],
                                                .result = result,
                                                .timeout_ns = timeout_ns};
    run_parallel(query_node, query, sizeof *query, count);
}

void query_all_nodes(struct node_query *node, const struct config *config, const struct exchange_proxy *proxy,
                     const exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                     uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX] = {0};
    for (uint32_t i = 0; i < config_node_count(config); i++)
        requests[i] = request;
    query_each_node(node, config, proxy, requests, result, timeout_ns);
}

bool node_query_pin_other(struct node_query *asked, struct node_query *other, const struct config_node *node)
{
    if (!node->second_snapshot_address.host[0])
        return false;
    asked->second = asked->exchange.config ? asked->exchange.second : asked->second;
    other->second = !asked->second;
    asked->is_pinned = other->is_pinned = true;
    return true;
}

void query_other_processes(const struct node_query *asked, struct node_query *other, const struct config *config,
                           const struct exchange_proxy *proxy, const exchange_request *request,
                           Mcomp__Snapshot__V1__Response__ResultCase result, uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX] = {0};
    for (uint32_t i = 0; i < config_node_count(config); i++) {
        struct node_query used = asked[i];
        if (node_query_pin_other(&used, &other[i], config_addresses(config, i)))
            requests[i] = request;
    }
    query_each_node(other, config, proxy, requests, result, timeout_ns);
}

static uint64_t history_start(const struct node_query *listed)
{
    return listed->response && listed->response->list->past_since_ns ? listed->response->list->past_since_ns
                                                                     : UINT64_MAX;
}

uint64_t query_history_start(struct node_query *listed, const struct config *config, uint64_t timeout_ns)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list),
                           *requests[GRID_NODES_MAX] = {0};
    uint32_t count = config_node_count(config);
    uint64_t start_ns = 0;
    struct node_query *other = calloc(count, sizeof *other);
    if (!other)
        return 0;
    for (uint32_t i = 0; i < count; i++)
        if (listed[i].response && node_query_pin_other(&listed[i], &other[i], config_addresses(config, i)))
            requests[i] = &request;
    query_each_node(other, config, NULL, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, timeout_ns);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t node_ns = MIN(history_start(&listed[i]), history_start(&other[i]));
        start_ns = MAX(node_ns, start_ns);
    }
    node_query_close(other, count);
    free(other);
    return start_ns == UINT64_MAX ? 0 : start_ns;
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

void exchange_copy_nodes(struct config *copy, const struct config *config)
{
    snprintf(copy->path, sizeof copy->path, "mcomp.cfg");
    memcpy(copy->grid, config->grid, sizeof copy->grid);
    copy->segment_size = config->segment_size;
    copy->nodes = config_node_count(config);
    copy->node = config->node;
    copy->address_table = config->address_table;
}
