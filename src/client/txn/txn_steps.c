/* SPDX-License-Identifier: Apache-2.0 */
#include "client/txn/txn_steps.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/varint.h"
#include "client/split.h"
#include "client/structures/dict_operation.h"
#include "net/wire/wire.h"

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
    if (steps && steps->count == TXN_STEPS_MAX) {
        free(step->message);
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a transaction changes dictionaries and queues at most %u times", TXN_STEPS_MAX);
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

bool txn_steps_add_to_request(struct txn_steps *steps, const struct txn_share *share, struct wire_txn *request,
                              struct arena *arena)
{
    struct txn_item *items = arena_alloc(arena, request->item_count * sizeof *items);
    struct wire_blob *messages = arena_alloc(arena, steps->count * sizeof *messages);
    uint32_t item_count = 0;
    if (!items || !messages)
        return false;
    for (uint32_t i = 0; i < request->item_count; i++)
        if (!txn_is_mark(&request->items[i]))
            items[item_count++] = request->items[i];
    for (uint32_t i = next_step_index(steps, share, 0); i < steps->count; i = next_step_index(steps, share, i + 1)) {
        struct txn_step *step = &steps->step[i];
        step->bytes = wire_replace_part(step->message, step->bytes, &step->part);
        messages[request->step_count++] = (struct wire_blob){step->bytes, step->message};
    }
    request->items = items;
    request->item_count = item_count;
    request->steps = messages;
    return true;
}

/* ---- the response ---- */

static void store_step_result(struct txn_steps *steps, const struct txn_step *step,
                              const struct wire_dict_result *result)
{
    if (step->sum && !dict_copy_value(&result->value, step->sum))
        steps->out_of_memory = true;
    if (step->number)
        *step->number = result->number;
    if (step->result)
        *step->result = *result;
    if (step->added)
        *step->added = !result->found;
}

/** Stores the results of the share's steps from a response that the generated code has decoded. Returns false if their
 * number is wrong. */
static bool store_decoded_results(struct txn_steps *steps, const struct txn_share *share,
                                  const Mcomp__V1__TransactionResult *full)
{
    size_t count = 0;
    for (uint32_t i = next_step_index(steps, share, 0); i < steps->count; i = next_step_index(steps, share, i + 1)) {
        if (count == full->n_steps)
            return false;
        const Mcomp__V1__StepResult *from = full->steps[count++];
        const struct wire_dict_result result = {.found = from->found,
                                                .value = dict_value_from_message(from->sum),
                                                .stored_version = from->version,
                                                .number = from->number};
        store_step_result(steps, &steps->step[i], &result);
    }
    return count == full->n_steps;
}

/** Stores the results of the share's steps, each of which follows its length and, with `has_tags`, a tag. Returns false
 * if they are malformed. */
static bool store_encoded_results(struct txn_steps *steps, const struct txn_share *share, struct varint_cursor in,
                                  bool has_tags)
{
    for (uint32_t i = next_step_index(steps, share, 0); i < steps->count; i = next_step_index(steps, share, i + 1)) {
        struct wire_dict_result result;
        uint64_t tag, bytes;
        if ((has_tags && !varint_take(&in, &tag)) || !varint_take(&in, &bytes) || bytes > (uint64_t)(in.end - in.at) ||
            !wire_decode_step_result(in.at, bytes, &result))
            return false;
        store_step_result(steps, &steps->step[i], &result);
        in.at += bytes;
    }
    return !has_tags || in.at == in.end;
}

bool txn_steps_handle_result(struct mcomp_txn *txn, const struct txn_share *share, const struct wire_txn_result *result,
                             struct wire_blob *answer)
{
    const Mcomp__V1__TransactionResult *full = result->full;
    const struct wire_blob *fields = &result->steps;
    *answer = result->answer;
    if (fields->bytes > 0)
        return store_encoded_results(txn->steps, share,
                                     (struct varint_cursor){fields->data, fields->data + fields->bytes}, true);
    if (full && full->n_steps > 0)
        return store_decoded_results(txn->steps, share, full);
    if (answer->bytes <= share->answer_bytes)
        return false;
    /* The result came in a Resolve response, where the steps' results follow the items' data. */
    const struct varint_cursor in = {answer->data + share->answer_bytes, answer->data + answer->bytes};
    answer->bytes = share->answer_bytes;
    return store_encoded_results(txn->steps, share, in, false);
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
        return "the sum does not fit into 64 bits, or is not finite";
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
