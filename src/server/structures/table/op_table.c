/* SPDX-License-Identifier: Apache-2.0 */
/** The requests TableGather and TableStep. */
#include <float.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/varint.h"
#include "server/migration/seal.h"
#include "server/request/request.h"
#include "server/structures/dict_batch.h"
#include "server/structures/dict_message.h"
#include "server/structures/long_value/long_value_reply.h"
#include "server/structures/multi_step.h"
#include "server/structures/table/table_change.h"
#include "server/structures/table/table_parts.h"

#define LOOKAHEAD 2u /* Distance of the prefetches of whole rows. */

/* ---- validation. What depends on the table's format is checked when that has been read. ---- */

static enum mcomp_status check_ids(const struct node *node, const Mcomp__V1__TableIds *ids, struct err *err)
{
    if (!ids || ids->n_parts == 0 || ids->n_parts > TABLE_PARTS_MAX || ids->n_counts != ids->n_parts)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "name 1 to %u parts, each with a count", TABLE_PARTS_MAX);
    for (size_t i = 0; i < ids->n_parts; i++) {
        const Mcomp__V1__Part *part = ids->parts[i];
        enum mcomp_status status = dict_check_part(node, part, err);
        if (status == MCOMP_WRONG_NODE && i > 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "parts 0 and %zu are on different nodes", i);
        if (status != MCOMP_OK)
            return status;
        if (!part->id || !ids->counts[i])
            return err_set(err, MCOMP_INVALID_ARGUMENT, "part %zu needs its id, and a count of 1 or more", i);
        for (size_t k = 0; k < i; k++)
            if (part->address < ids->parts[k]->address + ids->parts[k]->length &&
                ids->parts[k]->address < part->address + part->length)
                return err_set(err, MCOMP_NOT_FOUND, "parts %zu and %zu overlap: look their names up again", k, i);
    }
    return MCOMP_OK;
}

enum mcomp_status check_table_gather(const struct node *node, const struct wire_request *request, struct err *err)
{
    return check_ids(node, request->full->table_gather->ids, err);
}

enum mcomp_status check_table_step(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__TableStep *step = request->full->table_step;
    const Mcomp__V1__TableChange *change = step->change;
    if (!change || (int)change->operation < TABLE_OPTIMIZE ||
        change->operation > MCOMP__V1__TABLE_CHANGE__OPERATION__OPERATION_REMOVE_IDLE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the step has no operation known to %s", SERVER_NAME);
    if ((change->operation == MCOMP__V1__TABLE_CHANGE__OPERATION__OPERATION_REMOVE_IDLE) != (change->idle_ms > 0))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a step needs idle_ms to remove idle rows, and takes none otherwise");
    if (!step->id && (int)change->operation <= TABLE_ADD)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a step that optimizes or adds needs a transaction id");
    if (!(change->learning_rate >= 0 && change->learning_rate <= FLT_MAX))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the learning rate must be finite, and not negative");
    enum mcomp_status status = step->id ? check_txn_id(step->id, err) : MCOMP_OK;
    return status == MCOMP_OK ? check_ids(node, change->ids, err) : status;
}

/* ---- TableGather ---- */

struct gather {
    const struct executor *executor;
    struct table_format format;
    struct err *err;
    uint32_t floats, stored_bytes; /* Of each row. */
    const uint8_t *next_id;
    uint8_t *next_row, *next_flag;
    uint64_t position; /* In the journal, of the last change to what was read. */
};

/** Reads the next row, optimistically if it has one segment. */
static enum segment_outcome gather_row(struct gather *gather, struct table_part *part, struct dict_batch *batch,
                                       const struct dict_batch_key *key)
{
    const struct table_format *format = &gather->format;
    const struct table_id id = {key->data, key->bytes};
    uint8_t halves[TABLE_WIDTH_MAX * sizeof(uint16_t)];
    uint8_t *stored = format->weight_type == TABLE_FLOAT32 ? gather->next_row : halves;
    bool found;
    if (part->dict.segments > 1 || !dict_batch_try_copy(batch, key, table_row_bytes(format), gather->stored_bytes,
                                                        stored, &found, &gather->position)) {
        enum segment_outcome outcome =
            table_read_row(gather->executor, part, format, id, gather->stored_bytes, stored, &found, gather->err);
        if (outcome != SEGMENT_DONE)
            return outcome;
        gather->position = UINT64_MAX;
    }
    if (!found)
        table_init_row(format, id, gather->floats, (table_float *)gather->next_row);
    else if (stored == halves)
        table_decode(format->weight_type, halves, gather->floats, (table_float *)gather->next_row);
    gather->next_row += gather->floats * sizeof(float);
    *gather->next_flag++ = found;
    return SEGMENT_DONE;
}

static enum segment_outcome gather_part(struct gather *gather, struct table_part *part, uint32_t count)
{
    struct dict_batch_key window[DICT_BATCH_WINDOW];
    struct dict_batch batch;
    enum segment_outcome outcome = dict_batch_begin(&batch, gather->executor, &part->structure, gather->err);
    for (uint32_t length; count > 0 && outcome == SEGMENT_DONE; count -= length) {
        length = MIN(count, DICT_BATCH_WINDOW);
        for (uint32_t i = 0; i < length; i++) {
            const struct table_id id = table_next_id(&gather->format, &gather->next_id);
            window[i] = (struct dict_batch_key){.data = id.data, .bytes = id.bytes};
        }
        if (part->dict.segments == 1)
            dict_batch_prefetch(&batch, window, length, false);
        for (uint32_t i = 0; i < length && outcome == SEGMENT_DONE; i++) {
            if (part->dict.segments == 1 && i + LOOKAHEAD < length)
                dict_batch_prefetch_value(&batch, &window[i + LOOKAHEAD], gather->stored_bytes);
            outcome = gather_row(gather, part, &batch, &window[i]);
        }
    }
    return outcome;
}

/** Writes all of the response except the rows and the flags, and sets their places. Returns its end. */
static uint8_t *put_gather_frame(struct gather *gather, uint8_t *out, uint64_t id, uint64_t count)
{
    uint8_t head[WIRE_HEADER_BYTES], *at = head;
    uint64_t rows_bytes = count * gather->floats * sizeof(float), flags_field_bytes = 1 + varint_size(count) + count;
    at = varint_put(varint_put(at, 1 << 3), id);
    at = varint_put(varint_put(at, 2 << 3), (uint64_t)wire_status_put(MCOMP_OK));
    at = varint_put(at, MCOMP__V1__RESPONSE__RESULT_TABLE_GATHER << 3 | 2);
    at = varint_put(at, 1 + varint_size(rows_bytes) + rows_bytes + flags_field_bytes);
    at = varint_put(varint_put(at, 1 << 3 | 2), rows_bytes);
    size_t head_bytes = (size_t)(at - head);
    gather->next_row = mempcpy(varint_put(out, head_bytes + rows_bytes + flags_field_bytes), head, head_bytes);
    gather->next_flag = varint_put(varint_put(gather->next_row + rows_bytes, 2 << 3 | 2), count);
    return gather->next_flag + count;
}

enum execute_result run_table_gather(const struct executor *executor, const struct wire_request *request,
                                     struct reply *reply)
{
    const Mcomp__V1__TableIds *ids = request->full->table_gather->ids;
    struct table_part parts[TABLE_PARTS_MAX];
    struct err err;
    struct gather gather = {.executor = executor, .err = &err, .next_id = ids->ids.data};
    size_t count;
    enum segment_outcome outcome = table_parts_open(executor, ids, parts, &gather.format, &count, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    gather.floats = request->full->table_gather->with_state ? table_row_floats(&gather.format) : gather.format.width;
    gather.stored_bytes = gather.floats * table_float_bytes(&gather.format);
    uint64_t bytes = count * (gather.floats * sizeof(float) + 1);
    outcome = bytes > executor->node->max_message
                  ? table_fail(&err, MCOMP_INVALID_ARGUMENT, "the rows exceed max_message: ask for fewer")
                  : long_reply_reserve_values(executor, reply, WIRE_HEADER_BYTES + bytes, &err);
    uint8_t *end = outcome == SEGMENT_DONE ? put_gather_frame(&gather, reply->at, request->id, count) : NULL;
    for (size_t i = 0; i < ids->n_parts && outcome == SEGMENT_DONE; i++)
        outcome = gather_part(&gather, &parts[i], ids->counts[i]);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    reply->position = gather.position;
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], bytes);
    return reply_end(reply, end);
}

/* ---- TableStep ---- */

uint64_t table_step_payload_size(const struct wire_request *request)
{
    const Mcomp__V1__TableChange *change = request->full->table_step->change;
    return change->ids->ids.len + change->values.len;
}

/** Removes stale seals from the parts, and sets up the wait for a migration. Returns MIGRATING, or why a seal cannot be
 *  removed now. */
static enum segment_outcome prepare_wait(const struct executor *executor, const Mcomp__V1__TableIds *ids,
                                         uint64_t notifications, struct wait_condition *wait)
{
    uint64_t retry_ns = clock_mono_ns() + WAIT_MIGRATION_NS;
    for (size_t i = 0; i < ids->n_parts; i++) {
        struct structure_ref structure = structure_ref_from_part(executor->node, ids->parts[i]);
        structure.kind = DICTIONARY_TABLE;
        enum segment_outcome outcome = seal_remove_if_stale(executor, &structure, &retry_ns);
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
    wait_for_migration(wait, notifications, retry_ns);
    return SEGMENT_MIGRATING;
}

/** Writes the reply with the transaction's outcome. Its session, if it has one, must be locked. */
static enum execute_result write_outcome(const struct node *node, const struct wire_request *request,
                                         struct reply *reply, const struct step_txn *txn)
{
    struct txn_answer outcome = txn->result.answer;
    uint64_t bytes = txn->answer_bytes;
    const uint8_t *answer = txn->answer;
    if (outcome.says == TXN_COMMITTED && txn->id && !txn->result.fresh) {
        answer = segment_lane_answer(node->segment, txn->id->session, txn->id->lane, &bytes);
        /* The id was that of another kind of transaction. */
        outcome.says = answer && bytes == txn->answer_bytes ? TXN_COMMITTED : TXN_STALE;
    }
    reply->aborted = outcome.says != TXN_COMMITTED;
    if (outcome.says == TXN_COMMITTED)
        return reply_end(
            reply, mempcpy(wire_put_txn_done_header(reply->at, request->id, TXN_COMMITTED, bytes), answer, bytes));
    if (outcome.says == TXN_ABORTED && outcome.reason == LANE_COMPARE && outcome.failed_compare & STEP_REFUSAL) {
        uint32_t part, refusal = multi_step_refusal(outcome.failed_compare, &part);
        return reply_end(reply, wire_put_step_refusal(reply->at, request->id, part, refusal));
    }
    const struct wire_txn_result result = {.outcome = (int)outcome.says, .reason = (int)outcome.reason};
    return reply_end(reply, wire_put_txn_result_header(reply->at, request->id, &result));
}

/** Returns false if the transaction has an outcome already, or its session is gone. The session must be locked. */
static bool is_new(const struct node *node, const struct lane_id *id)
{
    struct lane_view view;
    segment_lane_view(node->segment, id->session, id->lane, &view);
    return view.generation == id->generation && view.sequence < id->sequence;
}

/** A repeated request gets its recorded outcome, wherever its parts are by now. */
static enum execute_result run_step_locked(const struct executor *executor, const struct wire_request *request,
                                           struct reply *reply, struct step_txn *txn)
{
    const struct node *node = executor->node;
    const Mcomp__V1__TableChange *change = request->full->table_step->change;
    uint64_t notifications = waiting_migration_notifications(node->waiting);
    enum segment_outcome outcome = SEGMENT_UNDONE;
    struct err err;
    if (txn->id && !is_new(node, txn->id)) {
        const struct txn_request work = {.message = TXN_EXECUTE, .id = *txn->id, .owner = txn->owner};
        outcome = txn_sessions_apply(node->sessions, executor->writer, executor->may_sleep, &work, &txn->result);
    } else if (executor->refusal) {
        err = *executor->refusal;
    } else {
        outcome = table_change_execute(executor, change, txn, &err);
    }
    if (outcome == SEGMENT_MIGRATING)
        outcome = prepare_wait(executor, change->ids, notifications, &reply->wait);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(node, request, reply, outcome, &err);
    if (txn->id && txn->result.answer.says != TXN_NO_SESSION)
        txn_sessions_touch(node->sessions, txn->id->session, reply->caller->connection, true);
    return write_outcome(node, request, reply, txn);
}

enum execute_result run_table_step(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__TransactionId *sent = request->full->table_step->id;
    struct table_answer answer;
    struct step_txn txn = {.owner = reply->caller->owner, .answer = (uint8_t *)&answer, .answer_bytes = sizeof answer};
    if (!sent)
        return run_step_locked(executor, request, reply, &txn);
    const struct lane_id id = {sent->session, sent->lane, sent->generation, sent->sequence};
    txn.id = &id;
    if (!txn_sessions_has_session(node->sessions, id.session)) {
        txn.result.answer.says = TXN_NO_SESSION;
        return write_outcome(node, request, reply, &txn);
    }
    if (!segment_session_lock_try(node->segment, id.session)) {
        if (!executor->may_sleep)
            return EXECUTED_WORKER;
        segment_session_lock(node->segment, id.session);
    }
    enum execute_result executed = run_step_locked(executor, request, reply, &txn);
    segment_session_unlock(node->segment, id.session);
    return executed;
}
