/* SPDX-License-Identifier: Apache-2.0 */
/** The requests execute_steps and prepare_steps. request->txn holds the id and the other items; it is NULL if
 *  execute_steps has one step and nothing else. */
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/hot_path.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/varint.h"
#include "core/structures/stored_length.h"
#include "server/migration/seal.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"
#include "server/migration/shared.h"
#include "server/request/job_wait.h"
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

static bool overlaps(uint64_t address, uint64_t length, const Mcomp__V1__Part *part)
{
    return length > 0 && address < part->address + part->length && part->address < address + length;
}

/** Checks that a step's region is on this node, and is identical to or disjoint from the region of each earlier
 *  step. If two opened structures overlap, one has moved or shrunk since, and NOT_FOUND makes the client follow it. */
static enum mcomp_status check_part(const struct node *node, const Mcomp__V1__Items *items, uint32_t step,
                                    struct err *err)
{
    const Mcomp__V1__Part *part = items->steps[step]->part;
    enum mcomp_status code = dict_check_part(node, part, err);
    if (code == MCOMP_WRONG_NODE && step > 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "steps 0 and %" PRIu32 " are about structures on nodes %" PRIu32 " and %" PRIu64
                       ": send each node its own part, as prepare_steps",
                       step, node->number, part->address / node->size);
    for (uint32_t i = 0; code == MCOMP_OK && i < step; i++) {
        const Mcomp__V1__Part *other = items->steps[i]->part;
        if (overlaps(part->address, part->length, other) &&
            (part->address != other->address || part->length != other->length))
            return err_set(err, part->id && other->id ? MCOMP_NOT_FOUND : MCOMP_INVALID_ARGUMENT,
                           "the regions of steps %" PRIu32 " and %" PRIu32 " overlap: look their names up again", i,
                           step);
    }
    return code;
}

/** Returns true if the structure may have moved or shrunk since the client opened it. */
static __attribute__((cold)) bool may_be_stale(const struct node *node, const Mcomp__V1__Part *part)
{
    uint64_t offset = part->address - node->base;
    uint8_t header[DICT_HEADER_BYTES];
    struct stored_length stored;
    struct dict dict;
    struct err ignored;
    if (!part->id || part->length < STORED_LENGTH_AT + sizeof stored)
        return false;
    if (segment_read(node->segment, offset, sizeof header, header, false) != SEGMENT_DONE ||
        segment_read(node->segment, offset + STORED_LENGTH_AT, sizeof stored, &stored, false) != SEGMENT_DONE ||
        dict_parse_header(header, part->length, &dict, &ignored) != MCOMP_OK || dict.id != part->id)
        return true;
    uint64_t length = stored_length_get(&stored, part->address);
    return length > 0 && length < part->length;
}

/** Checks that the address items are on this node, and that none writes to the region of a step. */
static enum mcomp_status check_address_items(const struct node *node, const struct wire_request *request,
                                             uint32_t max_items, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    const Mcomp__V1__Items *items = items_of(request);
    if (txn->item_count > max_items)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%" PRIu32 " ranges besides the steps; the maximum is %" PRIu32 ": make the transaction smaller",
                       txn->item_count, max_items);
    enum mcomp_status code = check_txn_items(node, txn, "make the transaction smaller", err);
    if (code == MCOMP_WRONG_NODE)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the steps are about structures on node %" PRIu32
                       ", and a range is on another node: send each node its "
                       "own part, as prepare_steps or prepare",
                       node->number);
    for (uint32_t i = 0; code == MCOMP_OK && i < txn->item_count; i++)
        for (size_t step = 0; txn_item_changes(&txn->items[i]) && step < items->n_steps; step++)
            if (overlaps(txn->items[i].address, txn->items[i].length, items->steps[step]->part))
                return err_set(
                    err, may_be_stale(node, items->steps[step]->part) ? MCOMP_NOT_FOUND : MCOMP_INVALID_ARGUMENT,
                    "the range at %#" PRIx64 " is inside the structure of step %zu: change that only with steps",
                    txn->items[i].address, step);
    return code;
}

/** Checks that the changes and the reply each fit into one message. */
static enum mcomp_status check_sizes(const struct node *node, const struct wire_request *request, uint64_t stored,
                                     uint64_t answer, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    stored += txn->length[TXN_ITEM_WRITE] + txn->length[TXN_ITEM_ADD];
    answer += wire_txn_answer_bytes(txn);
    if (stored <= node->max_message && answer <= node->max_message)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the transaction may change %" PRIu64 " bytes and return %" PRIu64 ", max_message is %" PRIu64
                   ": make it smaller",
                   stored, answer, node->max_message);
}

static enum mcomp_status check_transaction(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Items *items = items_of(request);
    const char *kind = is_prepare(request) ? "prepare" : "execute";
    uint64_t stored = 0, answer = 0, appended = 0;
    uint32_t keys = 0;
    if (!items || items->n_steps == 0 || items->n_steps > MULTI_STEP_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%zu steps: %s_steps takes 1 to %u. Send a transaction without steps as %s",
                       items ? items->n_steps : 0, kind, MULTI_STEP_MAX, kind);
    if (!is_prepare(request) && request->full->execute_steps->wait_ms)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms: only a transaction that consists of job_take can wait");
    enum mcomp_status code = MCOMP_OK;
    if (is_prepare(request))
        code = check_participants(node, request->txn, err);
    else if (request->txn->has_id)
        code = check_txn_id(request->full->execute_steps->id, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < items->n_steps; i++) {
        struct step step;
        code = check_part(node, items, i, err);
        if (code == MCOMP_OK)
            code = step_parse(node, items->steps[i], &step, err);
        if (code != MCOMP_OK)
            return items->n_steps == 1 ? code : err_wrap(err, code, "step %" PRIu32, i);
        if (step.job.kind == JOB_TAKE)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "step %" PRIu32 " is job_take: take a job in a transaction of its own", i);
        if (step.dict.kind == DICT_CLEAR || step.job.kind == JOB_CLEAR)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "step %" PRIu32 " is %s_clear: it must be the only content of execute_steps", i,
                           step.job.kind ? "job" : "dict");
        appended += step.dict.kind == DICT_APPEND ? step.dict.value.bytes : 0;
        keys += step_has_job_key(&step);
        stored += multi_step_stored_bytes(&step);
        answer += step.answer_bytes;
    }
    if (appended > EVENTS_VALUE_BYTES_MAX) /* The appended entries must fit into one block. */
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%" PRIu64 " bytes are appended to logs: a transaction takes up to %u", appended,
                       EVENTS_VALUE_BYTES_MAX);
    if (code == MCOMP_OK && request->txn->item_count > 0)
        code = check_address_items(node, request, MULTI_STEP_ITEMS_MAX - keys * MULTI_STEP_ITEMS_OF_KEY, err);
    return code == MCOMP_OK ? check_sizes(node, request, stored, answer, err) : code;
}

static enum mcomp_status check_single_step(const struct node *node, const Mcomp__V1__Execute *execute, struct err *err)
{
    const Mcomp__V1__Step *message = execute->items->steps[0];
    struct step step;
    enum mcomp_status code = execute->id ? check_txn_id(execute->id, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = dict_check_part(node, message->part, err);
    if (code == MCOMP_OK)
        code = step_parse(node, message, &step, err);
    if (code == MCOMP_OK && execute->wait_ms && step.job.kind != JOB_TAKE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms: only job_take can wait");
    return code == MCOMP_OK ? job_wait_check_time(execute->wait_ms, err) : code;
}

HOT_PATH enum mcomp_status check_steps(const struct node *node, const struct wire_request *request, struct err *err)
{
    return request->txn ? check_transaction(node, request, err)
                        : check_single_step(node, request->full->execute_steps, err);
}

/* ---- results ---- */

uint64_t steps_reply_size(const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    const Mcomp__V1__Items *items = items_of(request);
    if (!txn)
        return REPLY_SMALL_BYTES + (step_returns_value(items->steps[0]) ? DICT_VALUE_BYTES_MAX : 0);
    uint64_t answer = wire_txn_answer_bytes(txn), failed = txn->of_kind[TXN_ITEM_COMPARE] * (TXN_FOUND_BYTES_MAX + 8u);
    for (size_t i = 0; i < items->n_steps; i++)
        answer += STEP_RESULT_BYTES + (step_returns_value(items->steps[i]) ? DICT_VALUE_BYTES_MAX : 0);
    return REPLY_SMALL_BYTES + MAX(failed, answer);
}

/** Decodes the results of the steps from the answer. Returns false if it is malformed or memory runs out. */
static bool decode_results(struct arena *arena, const uint8_t *answer, uint64_t bytes, size_t count,
                           Mcomp__V1__TransactionResult *result)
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

/** Adds the failed compares and the bytes they found to the result. For a replayed transaction only the first index is
 *  known. Returns false if memory runs out. */
static bool add_failed_compares(struct arena *arena, const struct step_txn *txn, uint32_t first,
                                Mcomp__V1__TransactionResult *result)
{
    uint32_t count = txn->result.fresh ? txn->difference_count : 1;
    result->failed_compares = arena_alloc(arena, count * sizeof *result->failed_compares);
    result->found = arena_alloc(arena, count * sizeof *result->found);
    if (!result->failed_compares || !result->found)
        return false;
    result->n_failed_compares = result->n_found = count;
    result->failed_compares[0] = first;
    result->found[0] = (ProtobufCBinaryData){0};
    for (uint32_t i = 0; txn->result.fresh && i < count; i++) {
        struct segment_difference *difference = &txn->differences[i];
        result->failed_compares[i] = difference->compare;
        result->found[i] = (ProtobufCBinaryData){difference->bytes, difference->found};
    }
    return true;
}

/** Adds the bytes read and the steps' results to the result of a repeated transaction. Returns false if
 *  the recorded answer is gone or belongs to another request, or if memory runs out. */
static bool add_answer(const struct executor *executor, const struct wire_request *request, const struct step_txn *txn,
                       Mcomp__V1__TransactionResult *result)
{
    uint64_t bytes = 0, read = request->txn ? wire_txn_answer_bytes(request->txn) : 0;
    const uint8_t *answer = segment_lane_answer(executor->node->segment, txn->id->session, txn->id->lane, &bytes);
    /* Long values enlarge the recorded answer. */
    bool may_be_longer = request->txn || txn->answer_bytes > STEP_RESULT_BYTES;
    uint64_t min_bytes = txn->steps->job.kind == JOB_TAKE ? JOB_TAKE_RECORD_BYTES_MIN : txn->answer_bytes;
    if (!answer || bytes < min_bytes || (bytes > txn->answer_bytes && !may_be_longer))
        return false;
    result->answer = (ProtobufCBinaryData){read, (uint8_t *)answer};
    return decode_results(executor->arena, answer + read, bytes - read, txn->step_count, result);
}

/** Like write_outcome(), for failed compares, and for a recorded answer, which may belong to any request. */
static __attribute__((noinline)) enum execute_result write_decoded_outcome(const struct executor *executor,
                                                                           const struct wire_request *request,
                                                                           struct reply *reply,
                                                                           const struct step_txn *txn)
{
    const struct txn_answer *outcome_code = &txn->result.answer;
    Mcomp__V1__TransactionResult result = MCOMP__V1__TRANSACTION_RESULT__INIT;
    result.outcome = (Mcomp__V1__TransactionResult__Outcome)outcome_code->says;
    result.reason = (Mcomp__V1__TransactionResult__Reason)outcome_code->reason;
    bool is_done = outcome_code->says == TXN_COMMITTED || outcome_code->says == TXN_PREPARED;
    if (is_done && !add_answer(executor, request, txn, &result)) {
        reply->aborted = true;
        mcomp__v1__transaction_result__init(&result);
        /* Report it like an outcome whose record was overwritten by a later transaction. */
        result.outcome = (Mcomp__V1__TransactionResult__Outcome)TXN_STALE;
    } else if (!is_done && !add_failed_compares(executor->arena, txn, outcome_code->failed_compare, &result)) {
        return reply_fail_memory(executor->node, request, reply);
    }
    struct err err;
    bool is_small = result.n_steps == 0 && result.n_found == 0;
    enum segment_outcome outcome =
        is_small
            ? SEGMENT_DONE
            : long_reply_reserve(reply, REPLY_SMALL_BYTES + protobuf_c_message_get_packed_size(&result.base), &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    return reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_TRANSACTION, &result);
}

/** Writes the reply with the transaction's outcome. Its session, if it has one, must be locked. */
static enum execute_result write_outcome(const struct executor *executor, const struct wire_request *request,
                                         struct reply *reply, const struct step_txn *txn)
{
    const struct txn_answer *outcome = &txn->result.answer;
    bool is_done = outcome->says == TXN_COMMITTED || outcome->says == TXN_PREPARED;
    bool is_refused = outcome->says == TXN_ABORTED && outcome->reason == LANE_COMPARE;
    reply->aborted = !is_done;
    if (is_done && txn->result.fresh) {
        const struct wire_blob record = {txn->answer_bytes, txn->answer};
        uint64_t read_bytes = request->txn ? wire_txn_answer_bytes(request->txn) : 0;
        return reply_end(reply, wire_put_steps_result(reply->at, request->id, (int)outcome->says, record, read_bytes,
                                                      txn->step_count));
    }
    if (is_refused && outcome->failed_compare & STEP_REFUSAL) {
        uint32_t step, refusal = multi_step_refusal(outcome->failed_compare, &step);
        return reply_end(reply, wire_put_step_refusal(reply->at, request->id, step, refusal));
    }
    if (is_done || is_refused)
        return write_decoded_outcome(executor, request, reply, txn);
    const struct wire_txn_result result = {.outcome = (int)outcome->says, .reason = (int)outcome->reason};
    return reply_end(reply, wire_put_txn_result_header(reply->at, request->id, &result));
}
_Static_assert(WIRE_HEADER_BYTES + MULTI_STEP_MAX <= REPLY_SMALL_BYTES, "a reply has space for the tags of all steps");

/* ---- running ---- */

/** Returns true, and sets txn->result, if the session has a record of this transaction. A client may resend one after
 *  its reply was lost, and get the recorded outcome although the steps would fail now, for example because the region
 *  has grown. The session must be locked. */
static bool find_recorded_outcome(const struct executor *executor, struct step_txn *txn)
{
    struct lane_view view;
    if (!txn->id)
        return false;
    const struct txn_request work = {
        .message = txn->participants ? TXN_PREPARE : TXN_EXECUTE, .id = *txn->id, .owner = txn->owner};
    segment_lane_view(executor->node->segment, txn->id->session, txn->id->lane, &view);
    return view.generation == txn->id->generation && view.sequence >= txn->id->sequence &&
           txn_sessions_apply(executor->node->sessions, executor->writer, executor->may_sleep, &work, &txn->result) ==
               SEGMENT_DONE;
}

/** Removes stale seals from the steps' structures, and sets up the wait for a migration. Returns MIGRATING, or why a
 *  seal cannot be removed now. */
static __attribute__((noinline)) enum segment_outcome prepare_migration_wait(const struct executor *executor,
                                                                             const struct step_txn *txn,
                                                                             uint64_t notifications,
                                                                             struct wait_condition *wait)
{
    uint64_t retry_ns = clock_mono_ns() + WAIT_MIGRATION_NS;
    for (uint32_t i = 0; i < txn->step_count; i++) {
        enum segment_outcome outcome = seal_remove_if_stale(executor, &txn->steps[i].structure, &retry_ns);
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
    wait_for_migration(wait, notifications, retry_ns);
    return SEGMENT_MIGRATING;
}

/** Runs the transaction and writes the reply. Its session, if it has one, must be locked. */
static enum execute_result run_locked(const struct executor *executor, const struct wire_request *request,
                                      struct reply *reply, struct step_txn *txn)
{
    struct err err;
    uint64_t notifications = waiting_migration_notifications(executor->node->waiting);
    if (executor->refusal)
        err = *executor->refusal;
    enum segment_outcome outcome =
        executor->refusal ? SEGMENT_UNDONE : execute_with_long_values(executor, reply, txn, &err);
    bool lacks_session = outcome == SEGMENT_DONE && txn->result.answer.says == TXN_NO_SESSION;
    if (txn->steps->job.kind == JOB_TAKE)
        outcome = job_wait_after_take(executor, txn, outcome, reply, &err);
    if (outcome == SEGMENT_MIGRATING)
        outcome = prepare_migration_wait(executor, txn, notifications, &reply->wait);
    if (txn->must_wait)
        return EXECUTED_WAIT;
    if (txn->participants && (outcome == SEGMENT_LOCKED || outcome == SEGMENT_FROZEN || outcome == SEGMENT_MIGRATING))
        outcome = multi_step_abort(executor, txn); /* Waiting would hold up the other nodes. */
    if (outcome != SEGMENT_DONE && !(outcome == SEGMENT_UNDONE && find_recorded_outcome(executor, txn)))
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    if (txn->id && !lacks_session && txn->result.answer.says != TXN_NO_SESSION)
        txn_sessions_touch(executor->node->sessions, txn->id->session, reply->caller->connection, true);
    return write_outcome(executor, request, reply, txn);
}

/** Returns true if earlier requests wait for a job of the same queue, and so go first. */
static bool has_earlier_waiters(const struct executor *executor, const struct step_txn *txn, const struct reply *reply)
{
    return !job_wait_was_woken(reply) &&
           waiting_has_job_waiters(executor->node->waiting, job_queue_header_offset(&txn->steps->structure)) &&
           (!txn->id || txn_is_new(executor->node, txn->id));
}

static enum execute_result run_txn(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply, struct step_txn *txn)
{
    const struct node *node = executor->node;
    if (txn->id && !txn_sessions_has_session(node->sessions, txn->id->session)) {
        txn->result = (struct txn_sessions_result){.answer.says = TXN_NO_SESSION};
        return write_outcome(executor, request, reply, txn);
    }
    if (txn->may_wait && !executor->refusal && has_earlier_waiters(executor, txn, reply)) {
        reply->wait.kind = WAIT_JOB;
        reply->wait.job = (struct job_wait){.location = job_queue_header_offset(&txn->steps->structure), .due_ns = 1};
        if (txn->id)
            txn_sessions_mark_waiting(node->sessions, txn->id->session);
        return EXECUTED_WAIT;
    }
    if (txn->id && !segment_session_lock_try(node->segment, txn->id->session)) {
        if (!executor->may_sleep)
            return EXECUTED_WORKER;
        segment_session_lock(node->segment, txn->id->session);
    }
    enum execute_result executed = run_locked(executor, request, reply, txn);
    if (txn->id)
        segment_session_unlock(node->segment, txn->id->session);
    return executed;
}

/** Returns true if the request's wait time has not run out. The first call sets the deadline. */
static bool may_wait(const Mcomp__V1__Execute *execute, struct wait_condition *wait)
{
    uint64_t now_ns = clock_mono_ns();
    if (!wait->until_ns)
        wait->until_ns = now_ns + execute->wait_ms * NS_PER_MS;
    return now_ns < wait->until_ns;
}

/** Runs an execute_steps request that has one step and nothing else. Most need no memory from the arena. */
static enum execute_result run_single_step(const struct executor *executor, const struct wire_request *request,
                                           struct reply *reply)
{
    const Mcomp__V1__Execute *execute = request->full->execute_steps;
    uint8_t answer[STEP_RESULT_BYTES + DICT_VALUE_BYTES_MAX];
    struct step step;
    struct lane_id id;
    struct err err;
    /* check_steps() has accepted it. */
    MC_ASSERT(step_parse(executor->node, execute->items->steps[0], &step, &err) == MCOMP_OK);
    step.dict.accepts_real_sum = !reply->caller->has_typed_sums;
    struct step_txn txn = {.steps = &step,
                           .step_count = 1,
                           .owner = reply->caller->owner,
                           .answer = answer,
                           .answer_bytes = step.answer_bytes};
    if (execute->id) {
        id = (struct lane_id){execute->id->session, execute->id->lane, execute->id->generation, execute->id->sequence};
        txn.id = &id;
    }
    txn.may_wait = execute->wait_ms && may_wait(execute, &reply->wait);
    const Mcomp__V1__Step *sent = execute->items->steps[0];
    if (txn.may_wait && !executor->refusal)
        migration_report_wait(executor->node->migration, sent->part, reply->wait.until_ns, execute->wait_ms,
                              sent->step_case == MCOMP__V1__STEP__STEP_JOB_TAKE && sent->job_take->tolerates_drop);
    return run_txn(executor, request, reply, &txn);
}

HOT_PATH enum execute_result run_steps(const struct executor *executor, const struct wire_request *request,
                                       struct reply *reply)
{
    const struct wire_txn *wire = request->txn;
    if (!wire)
        return run_single_step(executor, request, reply);
    const Mcomp__V1__Items *items = items_of(request);
    struct err err;
    struct step_txn txn = {.step_count = (uint32_t)items->n_steps,
                           .items = wire->items,
                           .item_count = wire->item_count,
                           .participants = is_prepare(request) ? wire->participants : NULL,
                           .participant_count = wire->participant_count,
                           .id = wire->has_id ? &wire->id : NULL,
                           .owner = reply->caller->owner,
                           .answer_bytes = (uint32_t)wire_txn_answer_bytes(wire)};
    txn.steps = arena_alloc(executor->arena, txn.step_count * sizeof *txn.steps);
    txn.differences = arena_alloc(executor->arena, wire->of_kind[TXN_ITEM_COMPARE] * sizeof *txn.differences);
    for (uint32_t i = 0; txn.steps && i < txn.step_count; i++) {
        /* check_steps() has accepted it. */
        MC_ASSERT(step_parse(executor->node, items->steps[i], &txn.steps[i], &err) == MCOMP_OK);
        txn.steps[i].dict.accepts_real_sum = !reply->caller->has_typed_sums;
        txn.answer_bytes += txn.steps[i].answer_bytes;
    }
    txn.answer = arena_alloc(executor->arena, txn.answer_bytes);
    return txn.steps && txn.differences && txn.answer ? run_txn(executor, request, reply, &txn)
                                                      : reply_fail_memory(executor->node, request, reply);
}
