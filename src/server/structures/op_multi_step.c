/* SPDX-License-Identifier: Apache-2.0 */
/** execute_steps and prepare_steps. If the first has several steps, or other items beside them, request->txn has these items, and the id; else op_steps.c does
 *  it. */
#include <inttypes.h>
#include <string.h>

#include "base/varint.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"
#include "server/structures/long_value/long_value_step.h"

static const Mcomp__V1__Items *items_of(const struct wire_request *request)
{
    return wire_steps(request->full);
}

static bool is_prepare(const struct wire_request *request)
{
    return request->op == WIRE_OP_PREPARE_STEPS;
}

/* ---- checks ---- */

static bool meets(uint64_t address, uint64_t length, const Mcomp__V1__Part *part)
{
    return length > 0 && address < part->address + part->length && part->address < address + length;
}

/** The region of a step lies on this node, and is the same as those of the steps before it, or none of their bytes is in it. */
static enum mcomp_status check_part(const struct node *node, const Mcomp__V1__Items *items, uint32_t step, struct err *err)
{
    const Mcomp__V1__Part *part = items->steps[step]->part;
    enum mcomp_status code = dict_check_part(node, part, err);
    if (code == MCOMP_WRONG_NODE && step > 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "steps 0 and %" PRIu32 " are about structures on nodes %" PRIu32 " and %" PRIu64 ": send each node its own part, as prepare_steps", step,
                       node->number, part->address / node->size);
    for (uint32_t i = 0; code == MCOMP_OK && i < step; i++) {
        const Mcomp__V1__Part *other = items->steps[i]->part;
        if (meets(part->address, part->length, other) && (part->address != other->address || part->length != other->length))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "the regions of steps %" PRIu32 " and %" PRIu32 " overlap: look their names up again", i, step);
    }
    return code;
}

/** The other items lie on this node, and do not change a structure whose steps would not see that. */
static enum mcomp_status check_others(const struct node *node, const struct wire_request *request, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    const Mcomp__V1__Items *items = items_of(request);
    if (txn->item_count > MULTI_STEP_ITEMS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu32 " ranges beside steps; the maximum is %u: make the transaction smaller", txn->item_count,
                       MULTI_STEP_ITEMS_MAX);
    enum mcomp_status code = check_txn_items(node, txn, "make the transaction smaller", err);
    if (code == MCOMP_WRONG_NODE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the steps are about structures on node %" PRIu32 ", and a range is on another node: send each node its "
                       "own part, as prepare_steps or prepare", node->number);
    for (uint32_t i = 0; code == MCOMP_OK && i < txn->item_count; i++)
        for (size_t step = 0; txn_item_changes(&txn->items[i]) && step < items->n_steps; step++)
            if (meets(txn->items[i].address, txn->items[i].length, items->steps[step]->part))
                return err_set(err, MCOMP_INVALID_ARGUMENT, "the range at %#" PRIx64 " lies in the structure of step %zu: change that only with steps",
                               txn->items[i].address, step);
    return code;
}

/** What is stored and what is answered fits into one message. */
static enum mcomp_status check_sizes(const struct node *node, const struct wire_request *request, uint64_t stored, uint64_t answer, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    stored += txn->length[TXN_ITEM_WRITE] + txn->length[TXN_ITEM_ADD];
    answer += wire_txn_answer_bytes(txn);
    if (stored <= node->max_message && answer <= node->max_message)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "the transaction may change %" PRIu64 " bytes and return %" PRIu64 ", max_message is %" PRIu64
                   ": make it smaller", stored, answer, node->max_message);
}

static enum mcomp_status check_all(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Items *items = items_of(request);
    const char *kind = is_prepare(request) ? "prepare" : "execute";
    uint64_t stored = 0, answer = 0, appended = 0;
    if (!items || items->n_steps == 0 || items->n_steps > MULTI_STEP_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%zu steps: %s_steps takes 1 to %u. Send a transaction without steps as %s",
                       items ? items->n_steps : 0, kind, MULTI_STEP_MAX, kind);
    if (!is_prepare(request) && request->full->execute_steps->wait_ms)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms: only a transaction that consists of job_take can wait");
    enum mcomp_status code = MCOMP_OK;
    if (is_prepare(request))
        code = check_participants(node, request->txn, err);
    else if (request->txn->has_id)
        code = check_txn_id(request->full->execute_steps->id, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < items->n_steps; i++) {
        struct job_queue_txn step;
        code = check_part(node, items, i, err);
        if (code == MCOMP_OK)
            code = steps_take(items->steps[i], &step, err);
        if (code == MCOMP_OK)
            code = steps_check_length(node, &step, err);
        if (code != MCOMP_OK)
            return items->n_steps == 1 ? code : err_wrap(err, code, "step %" PRIu32, i);
        if (step.step.kind == JOB_TAKE)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "step %" PRIu32 " is job_take: take a job in a transaction of its own", i);
        appended += step.txn.step.kind == DICT_APPEND ? step.txn.step.value.bytes : 0;
        stored += multi_step_entry_bytes(&step) + MULTI_STEP_STORED_BYTES;
        answer += step.txn.answer_bytes;
    }
    if (appended > EVENTS_VALUE_BYTES_MAX) /* all of it has to fit into one block */
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu64 " bytes are appended to logs: a transaction takes up to %u", appended, EVENTS_VALUE_BYTES_MAX);
    if (code == MCOMP_OK)
        code = check_others(node, request, err);
    return code == MCOMP_OK ? check_sizes(node, request, stored, answer, err) : code;
}

enum mcomp_status check_several(const struct node *node, const struct wire_request *request, struct err *err)
{
    return request->txn ? check_all(node, request, err) : check_steps(node, request, err);
}

/* ---- results ---- */

uint64_t size_several_reply(const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    if (!txn)
        return size_steps_reply(request);
    const Mcomp__V1__Items *items = items_of(request);
    uint64_t answer = wire_txn_answer_bytes(txn), failed = txn->of_kind[TXN_ITEM_COMPARE] * (TXN_FOUND_BYTES_MAX + 8u);
    struct job_queue_txn step;
    struct err err;
    for (size_t i = 0; i < items->n_steps; i++) {
        MC_ASSERT(steps_take(items->steps[i], &step, &err) == MCOMP_OK);
        answer += step.txn.answer_bytes;
    }
    return REPLY_SMALL_BYTES + (failed > answer ? failed : answer);
}

/** The results of the steps, from what their encode() functions have made. False: it is not theirs, or out of memory. */
static bool take_steps(struct arena *arena, const uint8_t *answer, uint64_t bytes, size_t count, Mcomp__V1__TransactionResult *result)
{
    struct varint_cursor in = {answer, answer + bytes};
    result->n_steps = count;
    result->steps = arena_alloc(arena, count * sizeof(void *));
    for (size_t i = 0; result->steps && i < count; i++) {
        uint64_t length;
        if (!varint_take(&in, &length) || length > (uint64_t)(in.end - in.at))
            return false;
        result->steps[i] = mcomp__v1__step_result__unpack(&arena->allocator, length, in.at);
        if (!result->steps[i])
            return false;
        in.at += length;
    }
    return result->steps;
}

/** Which compares failed, and what they found. Of one that was recorded before, no more is known than its number. False: out of memory. */
static bool take_failed(struct arena *arena, const struct multi_step *several, uint32_t first, Mcomp__V1__TransactionResult *result)
{
    uint32_t count = several->said.fresh ? several->difference_count : 1;
    result->failed_compares = arena_alloc(arena, count * sizeof *result->failed_compares);
    result->found = arena_alloc(arena, count * sizeof *result->found);
    if (!result->failed_compares || !result->found)
        return false;
    result->n_failed_compares = result->n_found = count;
    result->failed_compares[0] = first;
    result->found[0] = (ProtobufCBinaryData){0};
    for (uint32_t i = 0; several->said.fresh && i < count; i++) {
        struct segment_difference *difference = &several->differences[i];
        result->failed_compares[i] = difference->compare;
        result->found[i] = (ProtobufCBinaryData){difference->bytes, difference->found};
    }
    return true;
}

/** What a committed or prepared transaction has read, and the results of its steps. False: the record is forgotten, or belongs to
 *  another request; or out of memory. */
static bool take_answer(const struct executor *with, const struct wire_request *request, const struct multi_step *several,
                        Mcomp__V1__TransactionResult *result)
{
    uint64_t bytes = several->answer_bytes, read = wire_txn_answer_bytes(request->txn);
    const uint8_t *answer = several->answer;
    if (!several->said.fresh)
        answer = segment_lane_answer(with->node->segment, several->id->session, several->id->lane, &bytes);
    if (!answer || bytes < several->answer_bytes) /* there are more if it has long values */
        return false;
    result->answer = (ProtobufCBinaryData){read, (uint8_t *)answer};
    return take_steps(with->arena, answer + read, bytes - read, several->step_count, result);
}

/** After the transaction, or its part: tell what became of it. Its session is locked, if it has one. */
static enum executed tell(const struct executor *with, const struct wire_request *request, struct reply *reply, const struct multi_step *several)
{
    const struct txn_answer *says = &several->said.answer;
    Mcomp__V1__TransactionResult result = MCOMP__V1__TRANSACTION_RESULT__INIT;
    result.outcome = (Mcomp__V1__TransactionResult__Outcome)says->says;
    result.reason = (Mcomp__V1__TransactionResult__Reason)says->reason;
    bool is_done = says->says == TXN_COMMITTED || says->says == TXN_PREPARED;
    reply->aborted = !is_done;
    if (is_done && !take_answer(with, request, several, &result)) {
        mcomp__v1__transaction_result__init(&result);
        result.outcome = (Mcomp__V1__TransactionResult__Outcome)TXN_STALE; /* as good as a lane that has gone on */
    } else if (says->says == TXN_ABORTED && says->reason == LANE_COMPARE) {
        if (says->failed_compare & STEP_REFUSAL)
            result.refusal = (Mcomp__V1__Refusal)multi_step_refusal(says->failed_compare, &result.refused_step);
        else if (!take_failed(with->arena, several, says->failed_compare, &result))
            return reply_fail_memory(with->node, request, reply);
    }
    struct err err;
    enum segment_outcome outcome = long_reply_room(reply, REPLY_SMALL_BYTES + protobuf_c_message_get_packed_size(&result.base), &err);
    if (outcome != SEGMENT_DONE)
        return dict_not_done(with->node, request, reply, outcome, &err);
    return reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_TRANSACTION, &result);
}

/* ---- running ---- */

/** False: out of memory. */
static bool take_all(const struct executor *with, const struct wire_request *request, struct multi_step *several)
{
    const struct wire_txn *txn = request->txn;
    const Mcomp__V1__Items *items = items_of(request);
    struct err err;
    several->items = txn->items;
    several->item_count = txn->item_count;
    several->answer_bytes = (uint32_t)wire_txn_answer_bytes(txn);
    several->step_count = (uint32_t)items->n_steps;
    several->step = arena_alloc(with->arena, items->n_steps * sizeof *several->step);
    struct long_refs *meeting = arena_alloc(with->arena, items->n_steps * sizeof *meeting);
    several->differences = arena_alloc(with->arena, txn->of_kind[TXN_ITEM_COMPARE] * sizeof *several->differences);
    for (uint32_t i = 0; several->step && meeting && i < several->step_count; i++) {
        struct job_queue_txn *step = &several->step[i];
        *step = (struct job_queue_txn){.txn = {.at = dict_place(with->node, items->steps[i]->part), .meeting = &meeting[i]}};
        MC_ASSERT(steps_take(items->steps[i], step, &err) == MCOMP_OK); /* it was checked */
        several->answer_bytes += step->txn.answer_bytes;
    }
    several->answer = arena_alloc(with->arena, several->answer_bytes);
    return several->step && meeting && several->differences && several->answer;
}

static enum executed run(const struct executor *with, const struct wire_request *request, struct reply *reply, struct multi_step *several)
{
    struct err err;
    enum segment_outcome outcome = long_steps_do(with, reply, &(struct long_steps){several->step, several->step_count, several}, &err);
    if (several->participants && (outcome == SEGMENT_LOCKED || outcome == SEGMENT_FROZEN))
        outcome = multi_step_give_up(with, several); /* the other nodes do not wait */
    enum txn_message message = several->participants ? TXN_PREPARE : TXN_EXECUTE;
    if (outcome != SEGMENT_DONE && !(outcome == SEGMENT_UNDONE && steps_were_done(with, message, several->id, several->owner, &several->said)))
        return dict_not_done(with->node, request, reply, outcome, &err);
    if (several->id && several->said.answer.says != TXN_NO_SESSION)
        txn_sessions_touch(with->node->sessions, several->id->session, reply->caller->connection, true);
    return tell(with, request, reply, several);
}

enum executed run_several(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = with->node;
    const struct wire_txn *txn = request->txn;
    if (!txn)
        return run_steps(with, request, reply);
    struct multi_step several = {.id = txn->has_id ? &txn->id : NULL,
                              .owner = reply->caller->owner,
                              .participants = is_prepare(request) ? txn->participants : NULL,
                              .participant_count = txn->participant_count};
    if (!take_all(with, request, &several))
        return reply_fail_memory(node, request, reply);
    if (!txn->has_id)
        return run(with, request, reply, &several);
    uint32_t session = txn->id.session;
    if (!txn_sessions_has_session(node->sessions, session)) {
        several.said.answer.says = TXN_NO_SESSION;
        return tell(with, request, reply, &several);
    }
    if (!segment_session_lock_try(node->segment, session)) {
        if (!with->may_sleep)
            return EXECUTED_WORKER;
        segment_session_lock(node->segment, session);
    }
    enum executed executed = run(with, request, reply, &several);
    segment_session_unlock(node->segment, session);
    return executed;
}
