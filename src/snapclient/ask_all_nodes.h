/* SPDX-License-Identifier: Apache-2.0 */
/** Sends a request to the snapshot processes of all nodes in parallel. */
#ifndef SNAPCLIENT_ASK_ALL_NODES_H
#define SNAPCLIENT_ASK_ALL_NODES_H

#include "snapclient/exchange.h"

/** Copies what is needed to reach the snapshot processes into a zeroed configuration, which then owns nothing. Its
 *  node count is fixed even if nodes join, so that arrays can be sized by it. */
void exchange_copy_nodes(struct config *copy, const struct config *config);

/** Connection to one node, and its response. Zero-initialize it before the first request. */
struct node_query {
    struct exchange exchange;    /* Stays open after a response. */
    exchange_response *response; /* Owned. NULL if there is no response, in which case `err` has the reason. */
    struct err err;
    bool second;    /* The last request went to the snapshot process of the node's second process. */
    bool is_pinned; /* Requests go to that process, and not to the one that acts for the node. */
    bool is_probe;  /* With is_pinned: give up quickly if the machine does not respond at all. */
};

/** Sends the request to every node that has not responded yet. `node` has one element per grid node. Blocks until all
 *  have responded or `timeout_ns` expires (0 for no timeout). */
void query_all_nodes(struct node_query *node, const struct config *config, const struct exchange_proxy *proxy,
                     const exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                     uint64_t timeout_ns);

/** Like query_all_nodes(), but with a separate request for each node. Skips nodes whose request is NULL. */
void query_each_node(struct node_query *node, const struct config *config, const struct exchange_proxy *proxy,
                     const exchange_request *const *requests, Mcomp__Snapshot__V1__Response__ResultCase result,
                     uint64_t timeout_ns);

/** Pins `other` to the snapshot process that `asked` did not use, and `asked` to its own. Returns false if the node has
 *  only one. */
bool node_query_pin_other(struct node_query *asked, struct node_query *other, const struct config_node *node);

/** Sends the request to the snapshot process of each node that `asked` did not use, if the node has two. That process
 *  has another machine's files. `other` must be zeroed. Leaves `asked` free to change its process. */
void query_other_processes(const struct node_query *asked, struct node_query *other, const struct config *config,
                           const struct exchange_proxy *proxy, const exchange_request *request,
                           Mcomp__Snapshot__V1__Response__ResultCase result, uint64_t timeout_ns);

/** Returns the earliest time that the journals of all nodes have, in nanoseconds since 1970, or 0. `listed`
 *  has each node's response to List. With two copies, either journal may reach back further, so this
 *  also asks the other snapshot processes. */
uint64_t query_history_start(struct node_query *listed, const struct config *config, uint64_t timeout_ns);

/** Frees all responses so that another request can be sent. Connections stay open. */
void node_query_reset(struct node_query *node, uint32_t nodes);

/** Frees all responses and closes all connections. */
void node_query_close(struct node_query *node, uint32_t nodes);

#endif
