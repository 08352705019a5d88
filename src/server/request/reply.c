/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/reply.h"

#include "server/migration/shared.h"
#include "server/request/advertise.h"
#include "server/request/operations.h"
#include "server/request/request.h"

/** Returns the node that owns the first byte of the range that is outside this node, or UINT32_MAX if there is none. */
static uint32_t foreign_node(const struct node *node, uint64_t address, uint64_t length)
{
    if (length == 0)
        return UINT32_MAX;
    if (address < node->base || address >= node->base + node->size)
        return (uint32_t)(address / node->size);
    return length > node->base + node->size - address ? node->number + 1 : UINT32_MAX;
}

static uint32_t foreign_node_of(const struct node *node, const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    if (!txn || txn->has_steps) /* all items of a transaction with steps belong to the node of its first step */
        return foreign_node(node, request->address,
                            request->length +
                                (server_operations[request->op].flags & OP_RESTORES ? request->desired : 0));
    uint32_t found = UINT32_MAX;
    for (uint32_t i = 0; i < txn->item_count && found == UINT32_MAX; i++)
        found = foreign_node(node, txn->items[i].address, txn->items[i].length);
    return found;
}

static void report_missed_parts(const struct node *node, const struct wire_request *request)
{
    bool has_steps = request->op == WIRE_OP_EXECUTE_STEPS || request->op == WIRE_OP_PREPARE_STEPS;
    const Mcomp__V1__Items *items = has_steps && request->full ? wire_steps(request->full) : NULL;
    for (size_t i = 0; items && i < items->n_steps; i++)
        if (items->steps[i]->part && items->steps[i]->step_case != MCOMP__V1__STEP__STEP_JOB_TAKE)
            migration_report_missed_part(node->migration, items->steps[i]->part->id);
}

uint8_t *reply_put_error_for(const struct node *node, const struct caller *caller, uint8_t *out,
                             const struct wire_request *request, enum mcomp_status status, const char *text)
{
    Mcomp__V1__Response response = MCOMP__V1__RESPONSE__INIT;
    Mcomp__V1__WrongNode wrong_node = MCOMP__V1__WRONG_NODE__INIT;
    Mcomp__V1__NewRegionEpochResult epoch = MCOMP__V1__NEW_REGION_EPOCH_RESULT__INIT;
    response.id = request->id;
    response.status = wire_status_put(status);
    response.message = (char *)text;
    if (status == MCOMP_WRONG_NODE) {
        wrong_node.node = foreign_node_of(node, request);
        MC_ASSERT(wrong_node.node < config_node_count(node->config));
        const Mcomp__V1__AddedNode owner = advertise_node(node->config, wrong_node.node, caller && caller->is_outside);
        wrong_node.address = owner.address;
        wrong_node.second_address = owner.second_address;
        response.result_case = MCOMP__V1__RESPONSE__RESULT_WRONG_NODE;
        response.wrong_node = &wrong_node;
    } else if (status == MCOMP_ABORTED) {
        epoch.region_epoch = segment_region_epoch(node->segment);
        response.result_case = MCOMP__V1__RESPONSE__RESULT_NEW_REGION_EPOCH;
        response.new_region_epoch = &epoch;
    } else if (status == MCOMP_NOT_FOUND) {
        report_missed_parts(node, request);
    }
    return wire_put_message_within(out, REPLY_SMALL_BYTES, &response.base);
}

enum execute_result reply_fail(const struct node *node, const struct wire_request *request, struct reply *reply,
                               enum mcomp_status status, const char *text)
{
    reply->status = status;
    return reply_end(reply, reply_put_error_for(node, reply->caller, reply->at, request, status, text));
}

enum execute_result reply_fail_memory(const struct node *node, const struct wire_request *request, struct reply *reply)
{
    return reply_fail(node, request, reply, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
}

enum execute_result reply_put(const struct wire_request *request, struct reply *reply,
                              Mcomp__V1__Response__ResultCase which, void *result)
{
    const Mcomp__V1__Response response = wire_response_ok(request->id, which, result);
    return reply_end(reply,
                     wire_put_message_within(reply->at, server_operations[request->op].reply(request), &response.base));
}

enum execute_result reply_put_long(const struct wire_request *request, struct reply *reply,
                                   Mcomp__V1__Response__ResultCase which, void *result)
{
    const Mcomp__V1__Response response = wire_response_ok(request->id, which, result);
    return reply_end(reply, wire_put_message_within(reply->at, (size_t)(reply->limit - reply->at), &response.base));
}
