/* SPDX-License-Identifier: Apache-2.0 */
#include "client/txn/txn_steps.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/varint.h"
#include "client/regions/region_io.h"
#include "client/split.h"
#include "client/structures/dict_operation.h"
#include "net/wire/wire.h"

#define STEPS_MAX 100u
#define FRAME_HEADER_BYTES 16u

/** Appends a step, taking ownership of its message even on failure. A NULL message means that its allocation failed. */
static enum mcomp_status add_step(struct mcomp_txn *txn, const struct txn_step *step, struct mcomp_error *error)
{
    struct txn_steps *steps = txn->steps;
    MC_ASSERT(!txn->under_way);
    enum mcomp_status status = location_check_grid(step->location, txn->grid, error);
    if (status != MCOMP_OK) {
        free(step->message);
        return status;
    }
    if (!steps)
        steps = txn->steps = calloc(1, sizeof *steps);
    if (steps && steps->count == STEPS_MAX) {
        free(step->message);
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a transaction changes dictionaries and queues at most %u times", STEPS_MAX);
    }
    if (steps && steps->count == steps->capacity) {
        uint32_t capacity = steps->capacity ? steps->capacity * 2 : 4;
        struct txn_step *grown = reallocarray(steps->step, capacity, sizeof *grown);
        steps->step = grown ? grown : steps->step;
        steps->capacity = grown ? capacity : steps->capacity;
    }
    if (!steps || steps->count == steps->capacity || !step->message) {
        free(step->message);
        return error_memory(error);
    }
    steps->step[steps->count++] = *step;
    txn_forget(txn);
    return MCOMP_OK;
}

enum mcomp_status dict_add_to_txn(struct mcomp_txn *txn, struct structure_location *location,
                                  const struct wire_step *step, const struct dict_outputs *outputs,
                                  struct mcomp_error *error)
{
    struct txn_step added = {.location = location,
                             .hash = location_hash_key(step->key, step->key_bytes),
                             .sum = outputs->value,
                             .number = outputs->number,
                             .result = outputs->result,
                             .has_version = step->has_version,
                             .message = malloc(wire_step_max_bytes(step))};
    added.bytes = added.message ? (size_t)(wire_step_put(added.message, step) - added.message) : 0;
    return add_step(txn, &added, error);
}

enum mcomp_status jobs_add_to_txn(struct mcomp_txn *txn, struct structure_location *location,
                                  const struct jobs_step *step, struct mcomp_error *error)
{
    struct txn_step added = {
        .location = location, .number = step->results.number, .added = step->results.added, .part_id = step->queue_id};
    added.message = jobs_pack_step(step, &added.bytes);
    return add_step(txn, &added, error);
}

/* ---- locating the steps ---- */

static bool is_first_in_region(const struct txn_steps *steps, uint32_t number)
{
    for (uint32_t i = 0; i < number; i++)
        if (steps->step[i].part.address == steps->step[number].part.address)
            return false;
    return true;
}

/** Computes the size of each node's steps, and checks the size of each request. A node closes the connection of a
 *  client that sends more than max_message. */
static enum mcomp_status check_request_sizes(struct mcomp_txn *txn, struct mcomp_error *error)
{
    const struct txn_steps *steps = txn->steps;
    uint64_t max_message = txn->grid->config.server.max_message;
    for (struct txn_share *share = txn->shares; share < txn->shares + txn->share_count; share++) {
        share->step_bytes = 0;
        for (uint32_t i = 0; i < steps->count; i++)
            share->step_bytes += steps->step[i].node == share->node ? steps->step[i].bytes : 0;
        uint64_t bytes = share->bytes + share->step_bytes;
        if (bytes > max_message)
            return error_set(error, MCOMP_INVALID_ARGUMENT, 0, share->node,
                             "the transaction has %" PRIu64 " bytes on node %" PRIu32 "; the maximum is %" PRIu64
                             " (max_message)",
                             bytes, share->node, max_message);
    }
    return MCOMP_OK;
}

enum mcomp_status txn_steps_locate(struct mcomp_txn *txn, struct mcomp_error *error)
{
    struct txn_steps *steps = txn->steps;
    steps->refusal = 0;
    steps->out_of_memory = false;
    txn_unmark_regions(txn);
    for (uint32_t i = 0; i < steps->count; i++) {
        struct txn_step *step = &steps->step[i];
        step->part = location_part_for_hash(step->location, step->hash);
        if (step->part_id)
            step->part.id = step->part_id;
        step->node = split_node(&txn->grid->segment, step->part.address);
        if (is_first_in_region(steps, i) && !txn_mark_region(txn, step->part.address, step->part.length))
            return error_memory(error);
    }
    if (txn->wait_ms)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a transaction that changes dictionaries or queues cannot wait");
    return check_request_sizes(txn, error);
}

/** Returns the index of the next step on the share's node, at or after `number`, or steps->count if there is none. */
static uint32_t next_step_index(const struct txn_steps *steps, const struct txn_share *share, uint32_t number)
{
    while (number < steps->count && steps->step[number].node != share->node)
        number++;
    return number;
}

bool txn_steps_in_share(const struct txn_steps *steps, const struct txn_share *share)
{
    return next_step_index(steps, share, 0) < steps->count;
}

bool txn_steps_are_stale(struct mcomp_txn *txn, enum mcomp_status status)
{
    const struct txn_steps *steps = txn->steps;
    bool is_full = status == MCOMP_ABORTED && steps->refusal == (int)MCOMP__V1__REFUSAL__REFUSAL_FULL;
    if (!is_full && status != MCOMP_NOT_FOUND)
        return false;
    for (uint32_t i = is_full ? steps->refused : 0; i < (is_full ? steps->refused + 1 : steps->count); i++)
        location_mark_stale(steps->step[i].location, &steps->step[i].part, is_full);
    return true;
}

/* ---- the request ---- */

/** The protobuf request for one node's share of a transaction, with storage for its submessages. */
struct share_request {
    Mcomp__V1__Request request;
    Mcomp__V1__Execute execute;
    Mcomp__V1__Prepare prepare;
    Mcomp__V1__TransactionId id;
    struct participant_message {
        Mcomp__V1__Participant participant;
        Mcomp__V1__TransactionId id;
    } *participant_messages;
    Mcomp__V1__Participant **participants;
    Mcomp__V1__Items items;
    Mcomp__V1__Part part[STEPS_MAX];
    Mcomp__V1__Step *steps[STEPS_MAX];
    struct item_message {
        union {
            Mcomp__V1__Compare compare;
            Mcomp__V1__Read read;
            Mcomp__V1__Write write;
            Mcomp__V1__FetchAdd add;
        };
    } *item_messages;
    void **list; /* pointers into `item_messages`, grouped by kind */
};

static void put_item(struct item_message *output, const struct txn_item *item)
{
    const ProtobufCBinaryData data = {item->length, (uint8_t *)(uintptr_t)item->data};
    if (item->kind == TXN_ITEM_COMPARE) {
        output->compare = (Mcomp__V1__Compare)MCOMP__V1__COMPARE__INIT;
        output->compare.address = item->address;
        output->compare.expected = data;
    } else if (item->kind == TXN_ITEM_READ) {
        output->read = (Mcomp__V1__Read)MCOMP__V1__READ__INIT;
        output->read.address = item->address;
        output->read.length = item->length;
    } else if (item->kind == TXN_ITEM_WRITE) {
        output->write = (Mcomp__V1__Write)MCOMP__V1__WRITE__INIT;
        output->write.address = item->address;
        output->write.data = data;
    } else {
        output->add = (Mcomp__V1__FetchAdd)MCOMP__V1__FETCH_ADD__INIT;
        output->add.address = item->address;
        output->add.delta = item->delta;
    }
}

/** Converts all items of one kind. Returns their list, and sets *count to its length. */
static void *put_items_of_kind(struct share_request *message, struct txn_share *share, enum txn_item_kind kind,
                               uint32_t *used, size_t *count)
{
    void **list = message->list + *used;
    const struct txn_item *items = share_items(share);
    for (uint32_t i = 0; i < share->item_count; i++) {
        if (items[i].kind != kind || txn_is_mark(&items[i]))
            continue;
        put_item(&message->item_messages[*used], &items[i]);
        message->list[*used] = &message->item_messages[*used];
        ++*used;
        ++*count;
    }
    return list;
}

/** Adds the steps on the share's node to the request. Returns false if out of memory. */
static bool put_steps(struct share_request *message, const struct txn_steps *steps, const struct txn_share *share)
{
    for (uint32_t i = next_step_index(steps, share, 0); i < steps->count; i = next_step_index(steps, share, i + 1)) {
        Mcomp__V1__Step *step = mcomp__v1__step__unpack(NULL, steps->step[i].bytes, steps->step[i].message);
        if (!step)
            return false;
        if (step->part)
            mcomp__v1__part__free_unpacked(step->part, NULL);
        message->part[i] = dict_part_to_message(&steps->step[i].part);
        step->part = &message->part[i];
        message->steps[message->items.n_steps++] = step;
    }
    message->items.steps = message->steps;
    return true;
}

static void free_request(struct share_request *message)
{
    for (size_t i = 0; i < message->items.n_steps; i++) {
        message->steps[i]->part = NULL;
        mcomp__v1__step__free_unpacked(message->steps[i], NULL);
    }
    free(message->item_messages);
    free(message->list);
    free(message->participant_messages);
    free(message->participants);
    free(message);
}

static bool put_share(struct share_request *message, const struct mcomp_txn *txn, struct txn_share *share)
{
    uint32_t used = 0;
    Mcomp__V1__Items *items = &message->items;
    message->item_messages = calloc(share->item_count, sizeof *message->item_messages);
    message->list = calloc(share->item_count, sizeof *message->list);
    if (!message->item_messages || !message->list || !put_steps(message, txn->steps, share))
        return false;
    items->compares = put_items_of_kind(message, share, TXN_ITEM_COMPARE, &used, &items->n_compares);
    items->reads = put_items_of_kind(message, share, TXN_ITEM_READ, &used, &items->n_reads);
    items->writes = put_items_of_kind(message, share, TXN_ITEM_WRITE, &used, &items->n_writes);
    items->adds = put_items_of_kind(message, share, TXN_ITEM_ADD, &used, &items->n_adds);
    return true;
}

static void put_id(Mcomp__V1__TransactionId *to, const struct lane_id *id)
{
    *to = (Mcomp__V1__TransactionId)MCOMP__V1__TRANSACTION_ID__INIT;
    to->session = id->session;
    to->lane = id->lane;
    to->generation = id->generation;
    to->sequence = id->sequence;
}

/** Sets up the request as an Execute or a Prepare. Returns false if out of memory. */
static bool build_vote_request(struct share_request *message, const struct txn_vote *vote)
{
    uint32_t count = vote->participant_count;
    put_id(&message->id, &vote->id);
    if (count == 0) {
        message->request.op_case = MCOMP__V1__REQUEST__OP_EXECUTE_STEPS;
        message->request.execute_steps = &message->execute;
        return true;
    }
    message->request.op_case = MCOMP__V1__REQUEST__OP_PREPARE_STEPS;
    message->request.prepare_steps = &message->prepare;
    message->participant_messages = calloc(count, sizeof *message->participant_messages);
    message->participants = calloc(count, sizeof(void *));
    for (uint32_t i = 0; message->participant_messages && message->participants && i < count; i++) {
        struct participant_message *participant_messages = &message->participant_messages[i];
        participant_messages->participant = (Mcomp__V1__Participant)MCOMP__V1__PARTICIPANT__INIT;
        participant_messages->participant.node = vote->participants[i].node;
        participant_messages->participant.id = &participant_messages->id;
        put_id(&participant_messages->id, &vote->participants[i].id);
        message->participants[i] = &participant_messages->participant;
    }
    message->prepare.participants = message->participants;
    message->prepare.n_participants = count;
    return message->participant_messages && message->participants;
}

uint8_t *txn_steps_encode(const struct mcomp_txn *txn, struct txn_share *share, const struct txn_vote *vote,
                          uint32_t *bytes)
{
    struct share_request *message = calloc(1, sizeof *message);
    uint8_t *frame = NULL;
    if (!message)
        return NULL;
    message->request = (Mcomp__V1__Request)MCOMP__V1__REQUEST__INIT;
    message->execute = (Mcomp__V1__Execute)MCOMP__V1__EXECUTE__INIT;
    message->prepare = (Mcomp__V1__Prepare)MCOMP__V1__PREPARE__INIT;
    message->items = (Mcomp__V1__Items)MCOMP__V1__ITEMS__INIT;
    message->request.id = vote->request;
    message->request.timeout_ms = vote->timeout_ms;
    message->request.region_epoch = region_io_epoch_to_send(txn, share->node);
    message->execute.id = message->prepare.id = &message->id;
    message->execute.items = message->prepare.items = &message->items;
    if (build_vote_request(message, vote) && put_share(message, txn, share))
        frame = malloc(FRAME_HEADER_BYTES + mcomp__v1__request__get_packed_size(&message->request));
    if (frame)
        *bytes = (uint32_t)(wire_put_message(frame, &message->request.base) - frame);
    free_request(message);
    return frame;
}

/* ---- the response ---- */

static void store_step_result(struct txn_steps *steps, const struct txn_step *step, const Mcomp__V1__StepResult *result)
{
    const struct wire_value sum = dict_value_from_message(result->sum);
    if (step->sum && !dict_copy_value(&sum, step->sum))
        steps->out_of_memory = true;
    if (step->number)
        *step->number = result->number;
    if (step->result)
        *step->result = (struct wire_dict_result){
            .found = result->found, .value = sum, .stored_version = result->version, .number = result->number};
    if (step->added)
        *step->added = !result->found;
}

static bool decode_step_result(struct txn_steps *steps, uint32_t number, const uint8_t *message, size_t bytes)
{
    Mcomp__V1__StepResult *result = mcomp__v1__step_result__unpack(NULL, bytes, message);
    if (result)
        store_step_result(steps, &steps->step[number], result);
    mcomp__v1__step_result__free_unpacked(result, NULL);
    return result;
}

static uint32_t count_share_steps(const struct txn_steps *steps, const struct txn_share *share)
{
    uint32_t count = 0;
    for (uint32_t i = next_step_index(steps, share, 0); i < steps->count; i = next_step_index(steps, share, i + 1))
        count++;
    return count;
}

bool txn_steps_handle_result(struct mcomp_txn *txn, const struct txn_share *share, const struct wire_txn_result *result,
                             struct wire_blob *answer)
{
    struct txn_steps *steps = txn->steps;
    const Mcomp__V1__TransactionResult *full = result->full;
    uint32_t first = next_step_index(steps, share, 0), number = first;
    *answer = result->answer;
    if (full && full->n_steps > 0) {
        for (size_t i = 0; i < full->n_steps && number < steps->count;
             i++, number = next_step_index(steps, share, number + 1))
            store_step_result(steps, &steps->step[number], full->steps[i]);
        return count_share_steps(steps, share) == full->n_steps;
    }
    if (result->step.data)
        return count_share_steps(steps, share) == 1 &&
               decode_step_result(steps, first, result->step.data, result->step.bytes);
    if (answer->bytes < share->answer_bytes)
        return false;
    /* The result came in a Resolve response, where the steps' results follow the items' data. */
    struct varint_cursor in = {answer->data + share->answer_bytes, answer->data + answer->bytes};
    answer->bytes = share->answer_bytes;
    for (; number < steps->count; number = next_step_index(steps, share, number + 1)) {
        uint64_t bytes;
        if (!varint_take(&in, &bytes) || bytes > (uint64_t)(in.end - in.at) ||
            !decode_step_result(steps, number, in.at, bytes))
            return false;
        in.at += bytes;
    }
    return true;
}

static const char *describe_refusal(int refusal)
{
    switch (refusal) {
    case MCOMP__V1__REFUSAL__REFUSAL_PRESENT:
        return "there is such a key";
    case MCOMP__V1__REFUSAL__REFUSAL_ABSENT:
        return "there is no such key";
    case MCOMP__V1__REFUSAL__REFUSAL_VERSION:
        return "the key has another version";
    case MCOMP__V1__REFUSAL__REFUSAL_FULL:
        return "there is no room";
    case MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST:
        return "the job is done, or was given to another worker after its lease had ended";
    case MCOMP__V1__REFUSAL__REFUSAL_TYPE:
        return "the value is not a number of this type";
    case MCOMP__V1__REFUSAL__REFUSAL_RANGE:
        return "the sum does not fit into 64 bits";
    default:
        return "the node does not say why";
    }
}

bool txn_steps_handle_refusal(struct txn_steps *steps, const struct txn_share *share,
                              const struct wire_txn_result *result)
{
    uint32_t number = next_step_index(steps, share, 0);
    for (uint32_t i = 0; i < result->refused_step && number < steps->count; i++)
        number = next_step_index(steps, share, number + 1);
    steps->refusal = dict_normalize_refusal(result->refusal, number < steps->count && steps->step[number].has_version);
    steps->refused = number;
    steps->refusal_text = describe_refusal(steps->refusal);
    return number < steps->count;
}

/* ---- public API ---- */

enum mcomp_status mcomp_txn_refused(const struct mcomp_txn *txn, size_t *step)
{
    const struct txn_steps *steps = txn->steps;
    int refusal = steps && txn->result.failed_compares == 0 ? steps->refusal : 0;
    if (step && refusal)
        *step = steps->refused;
    switch (refusal) {
    case 0:
        return MCOMP_OK;
    case MCOMP__V1__REFUSAL__REFUSAL_PRESENT:
        return MCOMP_ALREADY_EXISTS;
    case MCOMP__V1__REFUSAL__REFUSAL_ABSENT:
    case MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST:
        return MCOMP_NOT_FOUND;
    case MCOMP__V1__REFUSAL__REFUSAL_VERSION:
        return MCOMP_ABORTED;
    case MCOMP__V1__REFUSAL__REFUSAL_FULL:
        return MCOMP_RESOURCE_EXHAUSTED;
    case MCOMP__V1__REFUSAL__REFUSAL_RANGE:
        return MCOMP_INVALID_ARGUMENT;
    default:
        return MCOMP_FAILED_PRECONDITION;
    }
}
