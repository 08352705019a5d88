/* SPDX-License-Identifier: Apache-2.0 */
/** One question to the snapshot processes of all nodes, side by side. */
#ifndef CLI_SNAPSHOT_ASK_ALL_NODES_H
#define CLI_SNAPSHOT_ASK_ALL_NODES_H

#include "cli/snapshot/exchange.h"

/** One node. Zeroed: it has not been asked. */
struct asked_node {
    struct exchange exchange;    /* open after an answer */
    exchange_response *response; /* owned; NULL: there is no answer, as err says */
    struct err err;
};

/** Ask the nodes that have given no answer yet: node[i] is node i of the grid. Blocks until each has answered or timeout_ns (0 = none) is over. */
void ask_node(struct asked_node *node, const struct config *config, const exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                  uint64_t timeout_ns);

/** As ask_node(), with a request of its own for each node. A node whose request is NULL is skipped. */
void ask_each_node(struct asked_node *node, const struct config *config, const exchange_request *const *requests,
                   Mcomp__Snapshot__V1__Response__ResultCase result, uint64_t timeout_ns);

/** Forget all answers, so that another question can be asked. Connections stay open. */
void asked_node_forget(struct asked_node *node, uint32_t nodes);

/** Forget all answers and close all connections. */
void asked_node_close(struct asked_node *node, uint32_t nodes);

#endif
