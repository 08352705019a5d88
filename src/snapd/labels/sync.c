/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/labels/sync.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/parallel.h"
#include "config/addresses.h"
#include "snapclient/ask_all_nodes.h"
#include "snapd/exchange.h"
#include "snapd/labels/store.h"

#define PROBE_NS UINT64_C(2000000000) /* timeout of the first attempt, which is all that a hung standby costs */

/** The queries for each node's home and second process. */
struct queries {
    const struct config *config;
    const struct exchange_proxy *proxy;
    uint32_t nodes;
    bool has_retry; /* a process that times out is asked again if it is needed */
    struct node_query side[2][GRID_NODES_MAX];
};

static int count_processes(const struct queries *queries, uint32_t node)
{
    return config_addresses(queries->config, node)->second_snapshot_address.host[0] ? 2 : 1;
}

static bool is_covered(const struct queries *queries, uint32_t node)
{
    int responses = 0;
    for (int side = 0; side < count_processes(queries, node); side++) {
        const exchange_response *response = queries->side[side][node].response;
        if (response && response->sync_labels->is_acting)
            return true;
        responses += response != NULL;
    }
    return responses == count_processes(queries, node);
}

/** The requests for all home processes, or for all second processes. */
struct side_requests {
    struct queries *queries;
    int side;
    uint64_t timeout_ns;
    const exchange_request *request[GRID_NODES_MAX]; /* by node; NULL to skip it */
};

static void *query_side(void *arg)
{
    const struct side_requests *requests = arg;
    struct queries *queries = requests->queries;
    query_each_node(queries->side[requests->side], queries->config, queries->proxy, requests->request,
                    MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_SYNC_LABELS, requests->timeout_ns);
    return NULL;
}

/** Sends the request to all processes, or for a retry, to those that have timed out and are needed. All are queried at
 *  once, because a dead machine has a process on each side, and would otherwise cost two timeouts. */
static void send_requests(struct queries *queries, const exchange_request *request, bool is_retry, uint64_t timeout_ns)
{
    struct side_requests requests[2];
    for (int side = 0; side < 2; side++) {
        requests[side] = (struct side_requests){.queries = queries, .side = side, .timeout_ns = timeout_ns};
        for (uint32_t node = 0; node < queries->nodes; node++) {
            struct node_query *query = &queries->side[side][node];
            query->is_pinned = true;
            query->is_probe = queries->has_retry && !is_retry && count_processes(queries, node) == 2;
            query->second = side;
            if (side < count_processes(queries, node) &&
                (!is_retry || (query->err.code == MCOMP_DEADLINE_EXCEEDED && !is_covered(queries, node))))
                requests[side].request[node] = request;
        }
    }
    run_parallel(query_side, requests, sizeof *requests, 2);
}

/** Merges the tables of a node's processes into sync->table, and records their errors. */
static void collect_node(struct label_sync *sync, struct queries *queries, uint32_t node)
{
    const struct err *failure = NULL;
    for (int side = 0; side < count_processes(queries, node); side++) {
        struct node_query *query = &queries->side[side][node];
        const char *records = query->response ? query->response->sync_labels->records : "";
        if (records[0] && label_table_merge_text(&sync->table, records, &query->err) != MCOMP_OK)
            node_query_reset(query, 1);
        if (!query->response)
            failure = &query->err;
    }
    sync->is_any_covered |= is_covered(queries, node);
    if (failure && !is_covered(queries, node)) {
        sync->is_complete = false;
        sync->failure = *failure;
    }
}

static bool is_settled(const struct queries *queries, uint32_t digest)
{
    for (uint32_t node = 0; node < queries->nodes; node++)
        for (int side = 0; side < count_processes(queries, node); side++) {
            const exchange_response *response = queries->side[side][node].response;
            if ((response ? response->sync_labels->digest : 0) != digest)
                return false;
        }
    return true;
}

static bool needs_retry(const struct label_sync *sync, const struct queries *queries)
{
    bool is_known = sync->lookup && label_table_find(&sync->table, sync->lookup);
    for (uint32_t node = 0; is_known && node < queries->nodes; node++)
        if (is_covered(queries, node))
            return false;
    return sync->retry_ns > 0;
}

static void exchange_tables(struct label_sync *sync, struct queries *queries, char *records)
{
    Mcomp__Snapshot__V1__SyncLabels message = MCOMP__SNAPSHOT__V1__SYNC_LABELS__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_SYNC_LABELS, &message);
    message.records = records;
    message.digest = label_table_digest(&sync->table);
    message.sets_hold = sync->sets_hold;
    message.hold_round = sync->hold_round;
    send_requests(queries, &request, false, PROBE_NS);
    if (needs_retry(sync, queries))
        send_requests(queries, &request, true, sync->retry_ns);
    sync->is_complete = true;
    for (uint32_t node = 0; node < queries->nodes; node++)
        collect_node(sync, queries, node);
    sync->is_settled = is_settled(queries, label_table_digest(&sync->table));
    for (int side = 0; side < 2; side++)
        node_query_close(queries->side[side], queries->nodes);
}

void label_sync_run(struct label_sync *sync, struct snapd *snapd, const struct exchange_proxy *proxy)
{
    const struct label_table change = {(struct label *)sync->change, sync->change ? 1 : 0};
    struct err err;
    uint64_t ticket;
    uint32_t nodes;
    if (snapd_follow_node_count(snapd, &nodes, &err) != MCOMP_OK)
        log_err(LOG_DEBUG, "labels", "nodes", "", &err);
    /* This process is among those that are asked, and reports any trouble with its files then. */
    (void)!label_store_read(snapd->labels, &sync->table, &err);
    (void)label_store_needs_sync(snapd->labels, &ticket);
    struct queries *queries = calloc(1, sizeof *queries);
    char *records = sync->change ? label_table_format(&change) : NULL;
    if (queries && (records || !sync->change) && label_table_merge(&sync->table, &change, &err) == MCOMP_OK) {
        queries->config = snapd->config;
        queries->proxy = proxy;
        queries->has_retry = sync->retry_ns > 0;
        queries->nodes = config_node_count(snapd->config);
        exchange_tables(sync, queries, records);
    } else {
        err_set(&sync->failure, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    }
    free(records);
    free(queries);
    if (sync->is_any_covered && label_store_merge(snapd->labels, &sync->table, &err) == MCOMP_OK && sync->is_complete)
        label_store_confirm(snapd->labels, ticket);
}

void label_sync_answer(struct snapd *snapd, struct task *task)
{
    const Mcomp__Snapshot__V1__SyncLabels *request = task->request->sync_labels;
    Mcomp__Snapshot__V1__SyncLabelsResult result = MCOMP__SNAPSHOT__V1__SYNC_LABELS_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    struct label_table change = {0}, table = {0};
    struct err err;
    enum mcomp_status status = request->records[0] ? label_table_merge_text(&change, request->records, &err) : MCOMP_OK;
    if (status == MCOMP_OK && change.count > 0)
        status = label_store_merge(snapd->labels, &change, &err);
    if (status == MCOMP_OK)
        status = label_store_read(snapd->labels, &table, &err);
    if (status == MCOMP_OK && request->sets_hold)
        label_store_hold(snapd->labels, request->hold_round);
    result.digest = label_table_digest(&table);
    result.is_acting = snapd_acts(snapd);
    result.records = NULL;
    if (status == MCOMP_OK && result.digest != request->digest) {
        label_store_compare(snapd->labels, request->digest);
        if (!(result.records = label_table_format(&table)))
            status = err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    }
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_SYNC_LABELS;
    response.sync_labels = &result;
    if (status == MCOMP_OK)
        task->reply = exchange_result(task->id, &response);
    else
        task_answer(task, status, err.text);
    free(result.records);
    label_table_free(&table);
    label_table_free(&change);
}
