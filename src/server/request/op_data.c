/* SPDX-License-Identifier: Apache-2.0 */
/** Read, Write, FetchAdd and CompareAndSwap. */
#include "server/request/execute.h"
#include "storage/segment/txn/transaction.h"

/** Returns the request's offset in the segment. An empty range may have any address, and maps to 0. */
static uint64_t offset_of(const struct node *node, const struct wire_request *request)
{
    return request->length ? request->address - node->base : 0;
}

uint64_t zero_size(const struct wire_request *request UNUSED)
{
    return 0;
}

uint64_t range_payload_size(const struct wire_request *request)
{
    return request->length;
}

uint64_t header_reply_size(const struct wire_request *request UNUSED)
{
    return WIRE_HEADER_BYTES;
}

uint64_t small_reply_size(const struct wire_request *request UNUSED)
{
    return REPLY_SMALL_BYTES;
}

uint64_t read_reply_size(const struct wire_request *request)
{
    return WIRE_HEADER_BYTES + request->length;
}

static __attribute__((noinline)) enum segment_outcome read_filtered(const struct executor *executor,
                                                                    const struct wire_request *request, uint8_t *data)
{
    const struct txn_item item = {.address = request->address, .length = request->length, .kind = TXN_ITEM_READ};
    struct segment_items items = {
        .items = &item, .count = 1, .base = executor->node->base, .answer = data, .filter = executor->filter};
    struct lane_view view;
    return segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
}

enum execute_result run_read(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    uint8_t *data = wire_put_read_result_header(reply->at, request->id, request->length);
    enum segment_outcome outcome = executor->filter
                                       ? read_filtered(executor, request, data)
                                       : segment_read(executor->node->segment, offset_of(executor->node, request),
                                                      request->length, data, executor->may_sleep);
    return outcome == SEGMENT_DONE ? reply_end(reply, data + request->length) : reply_defer(reply, outcome);
}

enum execute_result run_write(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    enum segment_outcome outcome =
        segment_write(executor->node->segment, executor->writer, offset_of(executor->node, request), request->length,
                      request->data, executor->may_sleep);
    return outcome == SEGMENT_DONE ? reply_end(reply, wire_put_write_result(reply->at, request->id))
                                   : reply_defer(reply, outcome);
}

enum execute_result run_fetch_add(const struct executor *executor, const struct wire_request *request,
                                  struct reply *reply)
{
    uint64_t before;
    enum segment_outcome outcome =
        segment_add(executor->node->segment, executor->writer, offset_of(executor->node, request), request->operand,
                    &before, executor->may_sleep);
    return outcome == SEGMENT_DONE ? reply_end(reply, wire_put_fetch_add_result(reply->at, request->id, before))
                                   : reply_defer(reply, outcome);
}

enum execute_result run_compare_and_swap(const struct executor *executor, const struct wire_request *request,
                                         struct reply *reply)
{
    uint64_t found, expected = request->operand;
    enum segment_outcome outcome =
        segment_cas(executor->node->segment, executor->writer, offset_of(executor->node, request), expected,
                    request->desired, &found, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return reply_defer(reply, outcome);
    return reply_end(reply, wire_put_compare_and_swap_result(reply->at, request->id, found == expected, found));
}
