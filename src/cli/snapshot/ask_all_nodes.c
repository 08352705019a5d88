/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/ask_all_nodes.h"

#include "base/parallel.h"

struct question {
    struct asked_node *to;
    const struct config *config;
    uint32_t node;
    exchange_request request;
    Mcomp__Snapshot__V1__Response__ResultCase result;
    uint64_t timeout_ns;
};

static void *ask(void *arg)
{
    struct question *question = arg;
    struct asked_node *to = question->to;
    if (to->response)
        return NULL;
    uint64_t deadline_ns = exchange_deadline(question->timeout_ns);
    enum mcomp_status status = MCOMP_OK;
    if (!to->exchange.config)
        status = exchange_open(&to->exchange, question->config, question->node, deadline_ns, &to->err);
    if (status == MCOMP_OK)
        status = exchange_ask(&to->exchange, &question->request, question->result, deadline_ns, &to->response, &to->err);
    if (status != MCOMP_OK)
        exchange_close(&to->exchange);
    return NULL;
}

void ask_each_node(struct asked_node *node, const struct config *config, const exchange_request *const *requests,
                   Mcomp__Snapshot__V1__Response__ResultCase result, uint64_t timeout_ns)
{
    struct question question[GRID_NODES_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->nodes; i++)
        if (requests[i])
            question[count++] = (struct question){.to = &node[i], .config = config, .node = i, .request = *requests[i], .result = result,
                                                  .timeout_ns = timeout_ns};
    run_parallel(ask, question, sizeof *question, count);
}

void ask_node(struct asked_node *node, const struct config *config, const exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                  uint64_t timeout_ns)
{
    const exchange_request *requests[GRID_NODES_MAX];
    for (uint32_t i = 0; i < config->nodes; i++)
        requests[i] = request;
    ask_each_node(node, config, requests, result, timeout_ns);
}

void asked_node_forget(struct asked_node *node, uint32_t nodes)
{
    for (uint32_t i = 0; i < nodes; i++) {
        mcomp__snapshot__v1__response__free_unpacked(node[i].response, NULL);
        node[i].response = NULL;
    }
}

void asked_node_close(struct asked_node *node, uint32_t nodes)
{
    asked_node_forget(node, nodes);
    for (uint32_t i = 0; i < nodes; i++)
        exchange_close(&node[i].exchange);
}
