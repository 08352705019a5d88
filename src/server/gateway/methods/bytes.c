/* SPDX-License-Identifier: Apache-2.0 */
/** Read, Write and GetGrid.
 *
 *  A read that fits one request to one node is atomic by itself. Other reads are transactions, and so are all writes,
 *  since libmcomp can resend a transaction without applying it twice. */
#include <string.h>

#include "api.pb-c.h"
#include "client/engine.h"
#include "client/regions/range.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/ranges.h"

struct transfer {
    struct rpc *rpc;
    struct range range;
    bool is_write;
    uint8_t *data;
    struct mcomp_txn *txn; /* NULL until one is needed */
};

static void start_transfer(void *arg);

static void respond(const struct transfer *transfer)
{
    Mcomp__Api__V1__WriteResponse written = MCOMP__API__V1__WRITE_RESPONSE__INIT;
    Mcomp__Api__V1__ReadResponse read = MCOMP__API__V1__READ_RESPONSE__INIT;
    read.data = (ProtobufCBinaryData){transfer->range.length, transfer->data};
    rpc_respond(transfer->rpc, transfer->is_write ? &written.base : &read.base);
}

/* ---- as a transaction ---- */

static void on_committed(void *arg, const struct mcomp_completion *completion)
{
    struct transfer *transfer = arg;
    enum mcomp_txn_outcome outcome = mcomp_txn_outcome(transfer->txn).outcome;
    if (completion->status == MCOMP_OK)
        respond(transfer);
    else if (completion->status == MCOMP_ABORTED && outcome == MCOMP_TXN_NOT_DONE && transfer->range.region)
        range_resolve(transfer->rpc, &transfer->range, start_transfer, transfer);
    else
        rpc_fail_with(transfer->rpc, completion->error,
                      transfer->is_write && outcome == MCOMP_TXN_UNKNOWN ? MCOMP_MAYBE : MCOMP_NOT_DONE);
}

static enum mcomp_status submit_transaction(struct transfer *transfer, struct mcomp_error *error)
{
    const struct range *range = &transfer->range;
    enum mcomp_status status = MCOMP_OK;
    if (transfer->txn)
        mcomp_txn_reset(transfer->txn);
    else
        status = mcomp_txn_begin(rpc_grid(transfer->rpc), &transfer->txn, error);
    if (status != MCOMP_OK)
        return status;
    if (range->region)
        region_guard(range->region->region, transfer->txn);
    status = transfer->is_write ? mcomp_txn_write(transfer->txn, range->address, transfer->data, range->length, error)
                                : mcomp_txn_read(transfer->txn, range->address, transfer->data, range->length, error);
    if (status != MCOMP_OK)
        return status;
    return mcomp_queue_txn(rpc_queue(transfer->rpc), transfer->txn, rpc_time_left_ms(transfer->rpc), on_committed,
                           transfer, error);
}

/* ---- as a single read ---- */

/** Returns true if one request can read the range. A node may have a smaller max_message than the gateway, which is
 *  known only once it is connected. */
static bool fits_one_request(const struct transfer *transfer)
{
    const struct mcomp_queue *queue = rpc_queue(transfer->rpc);
    const struct range *range = &transfer->range;
    if (split_on_node(&queue->grid->segment, range->address, range->length) != range->length)
        return false;
    const struct conn *conn = queue->conns[split_node(&queue->grid->segment, range->address)];
    return !conn || conn->state != CONN_READY || range->length <= conn->max_message;
}

static void on_read(void *arg, const struct mcomp_completion *completion)
{
    struct transfer *transfer = arg;
    if (completion->status == MCOMP_OK && fits_one_request(transfer))
        respond(transfer);
    else if (completion->status == MCOMP_OK) /* libmcomp has split it */
        start_transfer(transfer);
    else if (completion->status == MCOMP_ABORTED && transfer->range.region)
        range_resolve(transfer->rpc, &transfer->range, start_transfer, transfer);
    else
        rpc_fail_with(transfer->rpc, completion->error, MCOMP_NOT_DONE);
}

static enum mcomp_status submit_read(struct transfer *transfer, struct mcomp_error *error)
{
    const struct range *range = &transfer->range;
    struct mcomp_queue *queue = rpc_queue(transfer->rpc);
    uint32_t timeout_ms = rpc_time_left_ms(transfer->rpc);
    if (range->region)
        return mcomp_queue_region_read(queue, range->region->region, range->offset, transfer->data, range->length,
                                       timeout_ms, on_read, transfer, error);
    return mcomp_queue_read(queue, range->address, transfer->data, range->length, timeout_ms, on_read, transfer, error);
}

/* ---- the methods ---- */

static void start_transfer(void *arg)
{
    struct transfer *transfer = arg;
    struct mcomp_error error;
    if (transfer->range.length == 0) {
        respond(transfer);
        return;
    }
    if (!transfer->data && !(transfer->data = rpc_alloc_buffer(transfer->rpc, transfer->range.length))) {
        rpc_fail_no_memory(transfer->rpc);
        return;
    }
    bool is_single_read = !transfer->is_write && fits_one_request(transfer);
    if ((is_single_read ? submit_read(transfer, &error) : submit_transaction(transfer, &error)) != MCOMP_OK)
        rpc_fail_with(transfer->rpc, &error, MCOMP_NOT_DONE);
}

static void free_transfer(void *arg)
{
    const struct transfer *transfer = arg;
    mcomp_txn_end(transfer->txn);
}

static void run_transfer(struct transfer spec)
{
    struct transfer *transfer = rpc_alloc_buffer(spec.rpc, sizeof *transfer);
    if (!transfer || !rpc_defer(spec.rpc, free_transfer, transfer)) {
        rpc_fail_no_memory(spec.rpc);
        return;
    }
    *transfer = spec;
    range_resolve(spec.rpc, &transfer->range, start_transfer, transfer);
}

void handle_read(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__ReadRequest *request = (const Mcomp__Api__V1__ReadRequest *)message;
    run_transfer((struct transfer){.rpc = rpc, .range = RANGE_OF(request, request->length)});
}

void handle_write(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__WriteRequest *request = (const Mcomp__Api__V1__WriteRequest *)message;
    run_transfer((struct transfer){
        .rpc = rpc, .range = RANGE_OF(request, request->data.len), .is_write = true, .data = request->data.data});
}

static ProtobufCBinaryData string_field(const char *text)
{
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)text};
}

static void on_grid_refreshed(void *arg, const struct mcomp_completion *completion)
{
    struct rpc *rpc = arg;
    const struct mcomp *grid = rpc_grid(rpc);
    Mcomp__Api__V1__GetGridResponse response = MCOMP__API__V1__GET_GRID_RESPONSE__INIT;
    if (completion->status != MCOMP_OK) {
        rpc_fail_with(rpc, completion->error, MCOMP_NOT_DONE);
        return;
    }
    response.name = string_field(mcomp_name(grid));
    response.node_count = (int32_t)mcomp_total_nodes(grid);
    response.node_size_bytes = (int64_t)mcomp_segment_size(grid);
    response.size_bytes = response.node_count * response.node_size_bytes;
    response.max_transfer_bytes = (int32_t)range_transfer_bytes_max(rpc);
    response.server_version = string_field(mcomp_version());
    rpc_respond(rpc, &response.base);
}

void handle_get_grid(struct rpc *rpc, const ProtobufCMessage *message UNUSED)
{
    range_refresh_nodes(rpc, on_grid_refreshed, rpc);
}
