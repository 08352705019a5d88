/* SPDX-License-Identifier: Apache-2.0 */
/** Batch: runs each operation as a nested call of its own method.
 *
 *  Results are encoded as they arrive. Before anything starts, each operation gets a slot in memory and in the response
 *  that is large enough for the result of any write, and for an error with a short message. So only reads and gets can
 *  fail for lack of space, and the outcome of a write is never lost. */
#include <string.h>

#include "base/text.h"
#include "base/varint.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/ranges.h"
#include "server/gateway/methods/transaction.h"

#define OPERATIONS_MAX 1000u
#define IN_FLIGHT_MAX 32u
#define RESPONSE_BYTES_MAX ((4u << 20) - 1)
#define SLOT_BYTES 160u
#define RESULT_OVERHEAD_BYTES 24u /* tags and lengths around the data of a read, or the message of an error */
/* an error with a message of this length fits into its slot */
#define SHORT_MESSAGE_BYTES (SLOT_BYTES - RESULT_OVERHEAD_BYTES)
#define RESULTS_FIELD 1u /* number of BatchResponse.results */

struct slot {
    struct batch *batch;
    uint8_t *buffer; /* holds the encoded result: `inline_buffer`, or memory of the call */
    size_t capacity;
    uint8_t inline_buffer[SLOT_BYTES];
};

struct batch {
    struct rpc *rpc;
    const Mcomp__Api__V1__BatchRequest *request;
    struct slot *slots;
    /* protobuf-c copies unknown fields to its output, so they can hold messages that are already encoded */
    ProtobufCMessageUnknownField *results;
    size_t started, in_flight;
    size_t reserved_bytes; /* upper bound of the response's size */
};

/* ---- FetchAdd, which is no method of its own ---- */

static void respond_fetch_add(struct rpc *rpc, const Mcomp__Api__V1__TransactResponse *response)
{
    MC_ASSERT(response->committed);
    rpc_respond(rpc, &response->results[0]->fetch_add->base);
}

/** The request is the Operation. */
static void handle_fetch_add(struct rpc *rpc, const ProtobufCMessage *request)
{
    Mcomp__Api__V1__Operation **operations = rpc_alloc(rpc, sizeof(void *));
    if (!operations) {
        rpc_fail_no_memory(rpc);
        return;
    }
    operations[0] = (Mcomp__Api__V1__Operation *)request;
    transaction_run(rpc, &(struct transaction_args){
                             .operations = operations, .count = 1, .is_single = true, .done = respond_fetch_add});
}

/* ---- results ---- */

static size_t index_of(const struct slot *slot)
{
    return (size_t)(slot - slot->batch->slots);
}

/** Enlarges a slot if needed. Returns NULL, or a message that says why it is not possible. */
static const char *grow_slot(struct slot *slot, size_t bytes)
{
    struct batch *batch = slot->batch;
    if (bytes <= slot->capacity)
        return NULL;
    size_t reserved_bytes = batch->reserved_bytes + (bytes - slot->capacity);
    if (reserved_bytes > RESPONSE_BYTES_MAX)
        return "the result does not fit into the response, which is limited to 4 MiB: repeat this operation in another call";
    uint8_t *buffer = rpc_alloc_buffer(batch->rpc, bytes);
    if (!buffer || !rpc_reserve_response(batch->rpc, reserved_bytes))
        return "the gateway has no memory for the result now: repeat this operation in another call";
    slot->buffer = buffer;
    slot->capacity = bytes;
    batch->reserved_bytes = reserved_bytes;
    return NULL;
}

/** Encodes a result into its slot. Returns NULL, or a message that says why there is no space. */
static const char *store_result(struct slot *slot, const Mcomp__Api__V1__OperationResult *result)
{
    uint8_t prefix[VARINT_BYTES_MAX];
    size_t bytes = protobuf_c_message_get_packed_size(&result->base),
           prefix_bytes = (size_t)(varint_put(prefix, bytes) - prefix);
    const char *problem = grow_slot(slot, 1 + prefix_bytes + bytes); /* 1: the tag, which protobuf-c adds */
    if (problem)
        return problem;
    memcpy(slot->buffer, prefix, prefix_bytes);
    protobuf_c_message_pack(&result->base, slot->buffer + prefix_bytes);
    slot->batch->results[index_of(slot)] = (ProtobufCMessageUnknownField){
        RESULTS_FIELD, PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, prefix_bytes + bytes, slot->buffer};
    return NULL;
}

static void store_error(struct slot *slot, enum mcomp_status status, const char *message, bool not_applied)
{
    Mcomp__Api__V1__OperationError error = MCOMP__API__V1__OPERATION_ERROR__INIT;
    Mcomp__Api__V1__OperationResult result = MCOMP__API__V1__OPERATION_RESULT__INIT;
    error.code = (int32_t)status;
    error.message = (ProtobufCBinaryData){text_utf8_prefix(message, strlen(message)), (uint8_t *)message};
    error.not_applied = not_applied;
    result.kind_case = MCOMP__API__V1__OPERATION_RESULT__KIND_ERROR;
    result.error = &error;
    if (!store_result(slot, &result))
        return;
    error.message.len = text_utf8_prefix(message, SHORT_MESSAGE_BYTES);
    const char *problem = store_result(slot, &result);
    MC_ASSERT(!problem);
}

static void store_response(struct slot *slot, const ProtobufCMessage *response)
{
    Mcomp__Api__V1__Operation__KindCase kind = slot->batch->request->operations[index_of(slot)]->kind_case;
    Mcomp__Api__V1__OperationResult result = MCOMP__API__V1__OPERATION_RESULT__INIT;
    /* an operation and its result have the same field number */
    result.kind_case = (Mcomp__Api__V1__OperationResult__KindCase)kind;
    result.read = (Mcomp__Api__V1__ReadResponse *)response; /* all members of the oneof are pointers to messages */
    const char *problem = store_result(slot, &result);
    if (!problem)
        return;
    MC_ASSERT(kind == MCOMP__API__V1__OPERATION__KIND_READ || kind == MCOMP__API__V1__OPERATION__KIND_GET);
    store_error(slot, MCOMP_RESOURCE_EXHAUSTED, problem, true);
}

/* ---- running ---- */

/** Returns NULL, or a message that says why the operation cannot be part of a batch. */
static const char *check_operation(const Mcomp__Api__V1__Operation *operation)
{
    static const char no_previous[] = "return_previous is not available in Batch: use a single call";
    switch (operation->kind_case) {
    case MCOMP__API__V1__OPERATION__KIND__NOT_SET:
        return "the operation is empty: set one of its fields";
    case MCOMP__API__V1__OPERATION__KIND_PUT:
        return operation->put->return_previous ? no_previous : NULL;
    case MCOMP__API__V1__OPERATION__KIND_DELETE:
        return operation->delete_->return_previous ? no_previous : NULL;
    case MCOMP__API__V1__OPERATION__KIND_CHECK_BYTES:
    case MCOMP__API__V1__OPERATION__KIND_CHECK_KEY:
    case MCOMP__API__V1__OPERATION__KIND_CHECK_LOCK:
        return "a check has no effect in Batch, whose operations are independent: use Transact";
    default:
        return NULL;
    }
}

static void start_operations(struct batch *batch);

static void on_operation_done(void *arg, const struct rpc_result *result)
{
    struct slot *slot = arg;
    if (result->response)
        store_response(slot, result->response);
    else
        store_error(slot, result->status, result->message, result->not_applied);
    slot->batch->in_flight--;
    start_operations(slot->batch);
}

static bool start_nested(struct slot *slot, const Mcomp__Api__V1__Operation *operation)
{
    static rpc_handler *const handlers[] = {
        [MCOMP__API__V1__OPERATION__KIND_READ] = handle_read,
        [MCOMP__API__V1__OPERATION__KIND_WRITE] = handle_write,
        [MCOMP__API__V1__OPERATION__KIND_FETCH_ADD] = handle_fetch_add,
        [MCOMP__API__V1__OPERATION__KIND_GET] = handle_get,
        [MCOMP__API__V1__OPERATION__KIND_PUT] = handle_put,
        [MCOMP__API__V1__OPERATION__KIND_DELETE] = handle_delete,
        [MCOMP__API__V1__OPERATION__KIND_INCREMENT] = handle_increment,
        [MCOMP__API__V1__OPERATION__KIND_PUT_JOB] = handle_put_job,
        [MCOMP__API__V1__OPERATION__KIND_FINISH_JOB] = handle_finish_job,
        [MCOMP__API__V1__OPERATION__KIND_RETRY_JOB] = handle_retry_job,
        [MCOMP__API__V1__OPERATION__KIND_APPEND_LOG] = handle_append_log,
    };
    MC_ASSERT(operation->kind_case < sizeof handlers / sizeof *handlers);
    rpc_handler *handler = handlers[operation->kind_case];
    const ProtobufCMessage *request =
        handler == handle_fetch_add ? &operation->base : (const ProtobufCMessage *)operation->read;
    return rpc_start_nested(slot->batch->rpc, handler, request, on_operation_done, slot);
}

/** Starts an operation, or stores the reason why it was not started. */
static void start_operation(struct slot *slot)
{
    struct batch *batch = slot->batch;
    const Mcomp__Api__V1__Operation *operation = batch->request->operations[index_of(slot)];
    bool is_read = operation->kind_case == MCOMP__API__V1__OPERATION__KIND_READ;
    size_t read_bytes = is_read && (uint32_t)operation->read->length <= range_transfer_bytes_max(batch->rpc)
                            ? (size_t)operation->read->length
                            : 0;
    const char *problem = check_operation(operation);
    if (problem)
        store_error(slot, MCOMP_INVALID_ARGUMENT, problem, true);
    else if (rpc_is_cancelled(batch->rpc))
        store_error(slot, MCOMP_CANCELLED, "the call was cancelled", true);
    else if (rpc_time_left_ms(batch->rpc) <= 1)
        store_error(slot, MCOMP_DEADLINE_EXCEEDED,
                    "the deadline passed while earlier operations ran: repeat this one in another call", true);
    else if ((problem = grow_slot(slot, read_bytes + RESULT_OVERHEAD_BYTES))) /* do not read what cannot be returned */
        store_error(slot, MCOMP_RESOURCE_EXHAUSTED, problem, true);
    else if (!start_nested(slot, operation))
        store_error(slot, MCOMP_RESOURCE_EXHAUSTED,
                    "the gateway has no memory for this operation now: repeat it in another call", true);
    else
        batch->in_flight++;
}

/** Starts as many operations as may run at once. Finishes the call if none is left. */
static void start_operations(struct batch *batch)
{
    while (batch->in_flight < IN_FLIGHT_MAX && batch->started < batch->request->n_operations)
        start_operation(&batch->slots[batch->started++]);
    if (batch->in_flight > 0)
        return;
    Mcomp__Api__V1__BatchResponse response = MCOMP__API__V1__BATCH_RESPONSE__INIT;
    response.base.unknown_fields = batch->results;
    response.base.n_unknown_fields = (unsigned)batch->request->n_operations;
    rpc_respond(batch->rpc, &response.base);
}

void handle_batch(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__BatchRequest *request = (const Mcomp__Api__V1__BatchRequest *)message;
    size_t count = request->n_operations;
    if (count > OPERATIONS_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "the batch has %zu operations: send at most %u in one call", count,
                 OPERATIONS_MAX);
        return;
    }
    struct batch *batch = rpc_alloc(rpc, sizeof *batch);
    struct slot *slots = rpc_alloc_buffer(rpc, count * sizeof *slots);
    ProtobufCMessageUnknownField *results = rpc_alloc_buffer(rpc, count * sizeof *results);
    if (!batch || !slots || !results || !rpc_reserve_response(rpc, count * SLOT_BYTES)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    *batch = (struct batch){
        .rpc = rpc, .request = request, .slots = slots, .results = results, .reserved_bytes = count * SLOT_BYTES};
    for (struct slot *slot = slots; slot < slots + count; slot++) {
        slot->batch = batch;
        slot->buffer = slot->inline_buffer;
        slot->capacity = SLOT_BYTES;
    }
    start_operations(batch);
}
