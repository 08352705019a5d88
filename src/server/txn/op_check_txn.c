/* SPDX-License-Identifier: Apache-2.0 */
/** Validation of minitransaction requests. Each request is checked once on arrival. */
#include <inttypes.h>

#include "core/regions/format.h"
#include "core/txn/participant.h"
#include "net/wire/check.h"
#include "server/request/execute.h"

static enum mcomp_status check_one_id(const struct lane_id *id, struct err *err)
{
    if (id->lane >= LANES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "lane %" PRIu32 ": a session has only lanes 0 to %u", id->lane,
                       LANES - 1);
    if (id->generation == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "generation 0: use the one returned by OpenSession");
    if (id->sequence == 0 || id->sequence > LANE_SEQUENCE_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "sequence %" PRIu64 ": the transactions of a lane are numbered from 1 to %" PRIu64, id->sequence,
                       LANE_SEQUENCE_MAX);
    return MCOMP_OK;
}

enum mcomp_status check_txn_id(const Mcomp__V1__TransactionId *id, struct err *err)
{
    return check_one_id(&(struct lane_id){id->session, id->lane, id->generation, id->sequence}, err);
}

static enum mcomp_status check_id(const struct wire_txn *txn, struct err *err)
{
    if (!txn->has_id)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request has no transaction id");
    return check_one_id(&txn->id, err);
}

/** Validates a Decide or a Resolve. */
enum mcomp_status check_outcome(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    enum mcomp_status code = check_id(txn, err);
    if (code == MCOMP_OK && txn->more_count > MULTI_RANGES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a Decide with %" PRIu32 " more transactions; the maximum is %u",
                       txn->more_count, MULTI_RANGES_MAX);
    if (code == MCOMP_OK && txn->more_count > 0 && txn->want_answer)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "want_answer in a Decide of several transactions: ask for one answer at a time");
    for (uint32_t i = 0; code == MCOMP_OK && i < txn->more_count; i++)
        code = check_one_id(&txn->more[i], err);
    return code;
}

/** Rejects creating a region directory over the end of a disk or array. An existing directory, such as a restored one,
 *  may be changed. */
static enum mcomp_status check_directory_creation(const struct node *node, const struct wire_txn *txn, struct err *err)
{
    uint64_t address = region_header_address(config_grid_bytes(node->config));
    uint8_t header[REGION_HEADER_BYTES];
    struct region_header ignored;
    for (uint32_t i = 0; i < txn->item_count; i++) {
        const struct txn_item *item = &txn->items[i];
        if (item->address == address && item->kind == TXN_ITEM_WRITE && item->length == REGION_HEADER_BYTES &&
            segment_read(node->segment, address - node->base, sizeof header, header, false) == SEGMENT_DONE &&
            region_header_decode(header, node->size, &ignored, err) == MCOMP_NOT_FOUND)
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "a disk takes the last bytes of the grid, or an array of a program, so there is no space for names "
                "of regions and locks: make it smaller, or a region (docs/use/regions.md). If it is not needed any more, run 'mcomp region create' "
                "with --over-disk");
    }
    return MCOMP_OK;
}

enum mcomp_status check_txn_items(const struct node *node, const struct wire_txn *txn, const char *remedy,
                                  struct err *err)
{
    if (txn->item_count > MULTI_RANGES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu32 " ranges; the maximum is %u: %s", txn->item_count,
                       MULTI_RANGES_MAX, remedy);
    for (uint32_t i = 0; i < txn->item_count; i++) {
        enum mcomp_status code = node_check_range(node, txn->items[i].address, txn->items[i].length, err);
        if (code != MCOMP_OK)
            return code;
    }
    if (__builtin_expect(segment_end_is_used(node->segment), 0) && check_directory_creation(node, txn, err) != MCOMP_OK)
        return err->code;
    uint64_t total = wire_txn_payload(txn); /* cannot overflow: there are few items, each within the segment */
    if (total > node->max_message)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the ranges have %" PRIu64 " bytes in total, max_message is %" PRIu64 ": %s", total,
                       node->max_message, remedy);
    bool may_overlap = txn->of_kind[TXN_ITEM_WRITE] + txn->of_kind[TXN_ITEM_ADD] > 1;
    return may_overlap ? wire_check_changes(txn->items, txn->item_count, err) : MCOMP_OK;
}

static enum mcomp_status check_items(const struct node *node, const struct wire_txn *txn, struct err *err)
{
    if (txn->has_steps)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the transaction has a step: send it as execute_steps or prepare_steps");
    return check_txn_items(node, txn, "make the transaction smaller", err);
}

enum mcomp_status check_multi(const struct node *node, const struct wire_request *request, struct err *err)
{
    if (request->txn->problem)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s", request->txn->problem);
    return check_txn_items(node, request->txn, "split the request", err);
}

enum mcomp_status check_execute(const struct node *node, const struct wire_request *request, struct err *err)
{
    enum mcomp_status code = request->txn->has_id ? check_id(request->txn, err) : MCOMP_OK;
    if (code == MCOMP_OK && request->txn->wait_ms > WAIT_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between",
                       request->txn->wait_ms, WAIT_MS_MAX);
    return code == MCOMP_OK ? check_items(node, request->txn, err) : code;
}

enum mcomp_status check_participants(const struct node *node, const struct wire_txn *txn, struct err *err)
{
    uint32_t self;
    enum mcomp_status code = check_id(txn, err);
    if (code == MCOMP_OK && txn->participant_count > GRID_NODES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%" PRIu32 " participants; a transaction has 1 to %" PRIu32 ", each a node of the grid",
                       txn->participant_count, config_node_count(node->config));
    if (code != MCOMP_OK)
        return code;
    return participant_check(txn->participants, txn->participant_count, node->number, config_node_count(node->config),
                             &txn->id, &self, err);
}

enum mcomp_status check_prepare(const struct node *node, const struct wire_request *request, struct err *err)
{
    enum mcomp_status code = check_participants(node, request->txn, err);
    return code == MCOMP_OK ? check_items(node, request->txn, err) : code;
}

enum mcomp_status check_open_session(const struct node *node UNUSED, const struct wire_request *request,
                                     struct err *err)
{
    size_t bytes = request->full->open_session->client.len;
    if (bytes != SEGMENT_CLIENT_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "client has %zu bytes: choose %u at random, the same for all nodes",
                       bytes, SEGMENT_CLIENT_BYTES);
    return MCOMP_OK;
}
