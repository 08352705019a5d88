/* SPDX-License-Identifier: Apache-2.0 */
/** execute_steps: a transaction that consists of a step on a dictionary or a queue. op_multi_step.c has those with several steps, or with other items. */
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/varint.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_step.h"

/* ---- checks ---- */

static enum mcomp_status take_expiry(uint64_t expire_ms, struct dict_step *step, struct err *err)
{
    step->expire_ms = expire_ms;
    if (expire_ms <= DICT_EXPIRE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "expire_ms %" PRIu64 " is more than a hundred years: use 0 for an entry without an end", expire_ms);
}

enum mcomp_status dict_take_value(const Mcomp__V1__Value *value, uint32_t bytes_max, struct dict_value *to, struct err *err)
{
    if (!value || value->value_case == MCOMP__V1__VALUE__VALUE__NOT_SET || value->value_case == MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the step has no value that can be stored: use data, text, integer, real or json");
    *to = (struct dict_value){(enum dict_type)value->value_case, DICT_NUMBER_BYTES, (const uint8_t *)&value->integer};
    if (to->type == DICT_INTEGER || to->type == DICT_REAL) /* they have the same place */
        return MCOMP_OK;
    if (value->data.len > bytes_max)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a value of %zu bytes: values have up to %u. Store it in parts, or in a region of its own", value->data.len,
                       bytes_max);
    to->bytes = (uint32_t)value->data.len;
    to->data = value->data.data;
    return MCOMP_OK;
}
_Static_assert(offsetof(Mcomp__V1__Value, integer) == offsetof(Mcomp__V1__Value, real) &&
                   offsetof(Mcomp__V1__Value, data) == offsetof(Mcomp__V1__Value, text) && offsetof(Mcomp__V1__Value, data) == offsetof(Mcomp__V1__Value, json),
               "they are a union");

static enum mcomp_status take_put(const Mcomp__V1__DictPut *put, struct dict_step *step, struct err *err)
{
    step->if_absent = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_ABSENT && put->if_absent;
    step->if_present = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_PRESENT && put->if_present;
    step->if_version = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_VERSION ? put->if_version : 0;
    step->want_before = put->want_before;
    enum mcomp_status code = take_expiry(put->expire_ms, step, err);
    return code == MCOMP_OK ? dict_take_value(put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
}

static enum mcomp_status take_add(const Mcomp__V1__DictAdd *add, struct dict_step *step, struct err *err)
{
    bool is_real = add->delta_case == MCOMP__V1__DICT_ADD__DELTA_REAL;
    step->value = (struct dict_value){is_real ? DICT_REAL : DICT_INTEGER, DICT_NUMBER_BYTES, (const uint8_t *)&add->integer};
    return take_expiry(add->expire_ms, step, err);
}
_Static_assert(offsetof(Mcomp__V1__DictAdd, integer) == offsetof(Mcomp__V1__DictAdd, real), "they are a union");

static enum mcomp_status take_allow(const Mcomp__V1__DictAllow *allow, struct dict_step *step, struct err *err)
{
    step->count = allow->count;
    step->limit = allow->limit;
    step->period_ms = allow->period_ms;
    if (allow->count == 0 || allow->count > allow->limit)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "count %" PRIu32 " and limit %" PRIu32 ": at least 1, and at most the limit, can be allowed at once",
                       allow->count, allow->limit);
    if (allow->period_ms == 0 || allow->period_ms > DICT_EXPIRE_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "period_ms %" PRIu64 ": use 1 to %" PRIu64, allow->period_ms, DICT_EXPIRE_MS_MAX);
    return MCOMP_OK;
}

/* Check the step, and take it from the message; all is borrowed. */
static enum mcomp_status take_step(const Mcomp__V1__Step *from, struct dict_step *step, struct err *err)
{
    const ProtobufCBinaryData *key;
    enum mcomp_status code = MCOMP_OK;
    *step = (struct dict_step){.kind = (enum dict_step_kind)from->step_case};
    switch (from->step_case) {
    case MCOMP__V1__STEP__STEP_LOG_APPEND:
        return dict_take_value(from->log_append->value, EVENTS_VALUE_BYTES_MAX, &step->value, err);
    case MCOMP__V1__STEP__STEP_DICT_PUT:
        key = &from->dict_put->key;
        code = take_put(from->dict_put, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_REMOVE:
        key = &from->dict_remove->key;
        step->if_version = from->dict_remove->if_version;
        step->want_before = from->dict_remove->want_before;
        break;
    case MCOMP__V1__STEP__STEP_DICT_ADD:
        key = &from->dict_add->key;
        code = take_add(from->dict_add, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_ALLOW:
        key = &from->dict_allow->key;
        code = take_allow(from->dict_allow, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_ALLOW_STRICT:
        key = &from->dict_allow_strict->key;
        code = take_allow(from->dict_allow_strict, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_RENEW:
        key = &from->dict_renew->key;
        code = take_expiry(from->dict_renew->expire_ms, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_CHECK:
        key = &from->dict_check->key;
        step->if_version = from->dict_check->if_version;
        step->if_absent = step->if_version == 0;
        break;
    default:
        return err_set(err, MCOMP_UNIMPLEMENTED, "%s does not know this step", SERVER_NAME);
    }
    step->key = key->data;
    step->key_bytes = (uint32_t)key->len;
    return code == MCOMP_OK ? dict_check_key(key, err) : code;
}
_Static_assert((int)MCOMP__V1__STEP__STEP_DICT_PUT == (int)DICT_PUT && (int)MCOMP__V1__STEP__STEP_DICT_REMOVE == (int)DICT_REMOVE &&
                   (int)MCOMP__V1__STEP__STEP_DICT_ADD == (int)DICT_ADD && (int)MCOMP__V1__STEP__STEP_DICT_ALLOW == (int)DICT_ALLOW &&
                   (int)MCOMP__V1__STEP__STEP_DICT_RENEW == (int)DICT_RENEW && (int)MCOMP__V1__STEP__STEP_DICT_CHECK == (int)DICT_CHECK &&
                   (int)MCOMP__V1__STEP__STEP_LOG_APPEND == (int)DICT_APPEND && (int)MCOMP__V1__STEP__STEP_DICT_ALLOW_STRICT == (int)DICT_ALLOW_STRICT,
               "steps have the same numbers in messages and in src/core/structures");
_Static_assert((int)MCOMP__V1__REFUSAL__REFUSAL_PRESENT == (int)DICT_PRESENT && (int)MCOMP__V1__REFUSAL__REFUSAL_ABSENT == (int)DICT_ABSENT &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_VERSION == (int)DICT_VERSION && (int)MCOMP__V1__REFUSAL__REFUSAL_FULL == (int)DICT_FULL &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_TYPE == (int)DICT_TYPE && (int)MCOMP__V1__REFUSAL__REFUSAL_RANGE == (int)DICT_RANGE,
               "so have refusals");

/** What the request wants: one of them. */
struct wanted {
    struct dict_step dict;
    struct job_step job; /* kind 0: it is about a dictionary */
};

/** Of the structure that it is for. */
static enum dictionary_kind kind_of(const struct wanted *wanted)
{
    return wanted->job.kind ? DICTIONARY_QUEUE : wanted->dict.kind == DICT_APPEND ? DICTIONARY_LOG : DICTIONARY_PLAIN;
}

static enum mcomp_status take_wanted(const Mcomp__V1__Step *from, struct wanted *wanted, struct err *err)
{
    *wanted = (struct wanted){0}; /* a job's step has no kind of a dictionary's */
    enum mcomp_status code = jobs_take_step(from, &wanted->job, err);
    return code == MCOMP_UNIMPLEMENTED ? take_step(from, &wanted->dict, err) : code;
}

enum mcomp_status steps_check_length(const struct node *node, const struct job_queue_txn *txn, struct err *err)
{
    const struct dict_value *value = txn->step.kind ? &txn->step.value : &txn->txn.step.value;
    if (txn->txn.step.kind == DICT_APPEND || value->bytes <= DICT_VALUE_BYTES_MAX || value->bytes <= long_value_most(node))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "a value of %" PRIu32 " bytes: with server.max_message = %" PRIu64 ", values have up to %" PRIu64
                   ". Use 2MiB or more", value->bytes, node->max_message, long_value_most(node));
}

enum mcomp_status check_steps(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Execute *execute = request->full->execute_steps;
    const Mcomp__V1__Items *items = execute->items;
    struct wanted wanted;
    enum mcomp_status code = execute->id ? check_txn_id(execute->id, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = dict_check_part(node, items->steps[0]->part, err);
    if (code == MCOMP_OK)
        code = take_wanted(items->steps[0], &wanted, err);
    if (code == MCOMP_OK)
        code = steps_check_length(node, &(struct job_queue_txn){.txn.step = wanted.dict, .step = wanted.job}, err);
    if (code == MCOMP_OK && execute->wait_ms && wanted.job.kind != JOB_TAKE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms: only job_take can wait");
    if (code == MCOMP_OK && execute->wait_ms > WAIT_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between", execute->wait_ms, WAIT_MS_MAX);
    return code;
}

/* ---- results ---- */

#define RESULT_BYTES 64u /* of an encoded StepResult but for a value that is no number; with its length */
_Static_assert(WIRE_STEP_ANSWER_BYTES <= RESULT_BYTES, "it has room");

/** Does the step answer with an entry or a job? */
static bool has_value(const Mcomp__V1__Step *step)
{
    switch (step->step_case) {
    case MCOMP__V1__STEP__STEP_DICT_PUT: return step->dict_put->want_before;
    case MCOMP__V1__STEP__STEP_DICT_REMOVE: return step->dict_remove->want_before;
    case MCOMP__V1__STEP__STEP_DICT_RENEW:
    case MCOMP__V1__STEP__STEP_JOB_TAKE: return true;
    default: return false;
    }
}

static uint64_t size_step(const Mcomp__V1__Step *step)
{
    const Mcomp__V1__Value *value = step->step_case == MCOMP__V1__STEP__STEP_DICT_PUT  ? step->dict_put->value
                                    : step->step_case == MCOMP__V1__STEP__STEP_JOB_PUT ? step->job_put->value
                                    : step->step_case == MCOMP__V1__STEP__STEP_LOG_APPEND ? step->log_append->value
                                                                                       : NULL;
    uint64_t key = step->step_case == MCOMP__V1__STEP__STEP_DICT_PUT ? step->dict_put->key.len : 0;
    if (!value)
        return sizeof(uint64_t);
    switch (value->value_case) {
    case MCOMP__V1__VALUE__VALUE_DATA: return key + value->data.len;
    case MCOMP__V1__VALUE__VALUE_TEXT: return key + value->text.len;
    case MCOMP__V1__VALUE__VALUE_JSON: return key + value->json.len;
    default: return key + sizeof(uint64_t);
    }
}

/** Bytes that the client gives, as the sum of what it writes is to say how much it changes. */
uint64_t size_steps(const struct wire_request *request)
{
    const Mcomp__V1__Items *items = wire_steps(request->full);
    uint64_t bytes = request->txn ? wire_txn_payload(request->txn) : 0;
    for (size_t i = 0; i < items->n_steps; i++)
        bytes += size_step(items->steps[i]);
    return bytes;
}

uint64_t size_steps_reply(const struct wire_request *request)
{
    return REPLY_SMALL_BYTES + (has_value(request->full->execute_steps->items->steps[0]) ? DICT_VALUE_BYTES_MAX : 0);
}

/** Fill the answer of a transaction with the result, preceded by its length as a varint, and followed by zeros. */
static void put_answer(const struct dictionary_txn *txn, const Mcomp__V1__StepResult *result)
{
    size_t bytes = mcomp__v1__step_result__get_packed_size(result);
    MC_ASSERT(varint_size(bytes) + bytes <= txn->answer_bytes);
    uint8_t *at = varint_put(txn->answer, bytes);
    at += mcomp__v1__step_result__pack(result, at);
    memset(at, 0, (size_t)(txn->answer + txn->answer_bytes - at));
}

static void encode_job(const struct job_queue_txn *txn, const struct job *job)
{
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    struct jobs_shown shown;
    Mcomp__V1__Job *jobs = &shown.job;
    result.number = txn->step.kind == JOB_PUT ? job->number : 0;
    if (txn->step.kind == JOB_TAKE) {
        jobs_show(&shown, job, job->due_us - txn->step.after_ms * 1000);
        result.n_jobs = 1;
        result.jobs = &jobs;
    }
    put_answer(&txn->txn, &result);
}

static void encode(const struct dictionary_txn *txn, const struct dict_answer *answer)
{
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    Mcomp__V1__DictEntry entry = MCOMP__V1__DICT_ENTRY__INIT;
    Mcomp__V1__Allowance allowance = MCOMP__V1__ALLOWANCE__INIT;
    Mcomp__V1__Value value;
    result.found = answer->found;
    result.version = answer->version;
    result.number = answer->number;
    if (answer->has_value)
        dict_put_entry_value(&value, &answer->value, &txn->time);
    if (answer->has_value && txn->step.kind == DICT_ADD) {
        result.sum = &value;
    } else if (answer->has_value) {
        entry.value = &value;
        entry.version = answer->value_version;
        entry.left_ms = answer->value_left_ms;
        result.entry = &entry;
    }
    if (!result.entry && !dict_step_is_allow(&txn->step)) { /* as most steps: without generated code */
        uint8_t *end = wire_put_step_answer(txn->answer, &result);
        memset(end, 0, (size_t)(txn->answer + txn->answer_bytes - end));
        return;
    }
    if (dict_step_is_allow(&txn->step)) {
        allowance.allowed = answer->allowed;
        allowance.left = answer->left;
        allowance.retry_after_ms = answer->retry_ms;
        result.allowance = &allowance;
    }
    put_answer(txn, &result);
}

enum mcomp_status steps_take(const Mcomp__V1__Step *from, struct job_queue_txn *txn, struct err *err)
{
    struct wanted wanted;
    enum mcomp_status code = take_wanted(from, &wanted, err);
    if (code != MCOMP_OK)
        return code;
    txn->step = wanted.job;
    txn->encode = encode_job;
    txn->txn.step = wanted.dict;
    txn->txn.encode = encode;
    txn->txn.at.kind = kind_of(&wanted);
    txn->txn.answer_bytes = RESULT_BYTES + (has_value(from) ? DICT_VALUE_BYTES_MAX : 0);
    return MCOMP_OK;
}

/** What put_answer() made. NULL: it did not make this, or out of memory. */
static Mcomp__V1__StepResult *decode(struct arena *arena, const struct dictionary_txn *txn, const uint8_t *answer)
{
    struct varint_cursor in = {answer, answer + txn->answer_bytes};
    uint64_t bytes;
    if (!varint_take(&in, &bytes) || bytes > (uint64_t)(in.end - in.at))
        return NULL;
    return mcomp__v1__step_result__unpack(&arena->allocator, bytes, in.at);
}

/** step: NULL, there is none. */
static enum executed put_result(const struct wire_request *request, struct reply *reply, const struct txn_answer *says, Mcomp__V1__StepResult *step)
{
    Mcomp__V1__TransactionResult result = MCOMP__V1__TRANSACTION_RESULT__INIT;
    result.outcome = (Mcomp__V1__TransactionResult__Outcome)says->says;
    result.reason = (Mcomp__V1__TransactionResult__Reason)says->reason;
    reply->aborted = says->says != TXN_COMMITTED;
    if (says->says == TXN_ABORTED && says->reason == LANE_COMPARE)
        result.refusal = (Mcomp__V1__Refusal)(says->failed_compare & ~STEP_REFUSAL);
    result.n_steps = step != NULL;
    result.steps = &step;
    return reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_TRANSACTION, &result);
}

/* ---- running ---- */

/** The answer on record, which the session's lock protects. NULL: it is forgotten, or belongs to another request. */
static const uint8_t *recorded_answer(const struct node *node, struct dictionary_txn *txn)
{
    uint64_t bytes;
    const uint8_t *answer = segment_lane_answer(node->segment, txn->id->session, txn->id->lane, &bytes);
    bool has_long = txn->answer_bytes > RESULT_BYTES && bytes > txn->answer_bytes;
    txn->answer_bytes = answer && has_long ? (uint32_t)bytes : txn->answer_bytes;
    return answer && bytes == txn->answer_bytes ? answer : NULL;
}

/** After a transaction: tell what became of it. */
static enum executed tell(const struct executor *with, const struct wire_request *request, struct reply *reply, struct dictionary_txn *txn)
{
    const struct node *node = with->node;
    struct txn_answer *says = &txn->said.answer;
    Mcomp__V1__StepResult *step = NULL;
    if (txn->id && says->says != TXN_NO_SESSION)
        txn_sessions_touch(node->sessions, txn->id->session, reply->caller->connection, true);
    if (says->says == TXN_COMMITTED && txn->said.fresh) { /* what encode() made is sent as it is */
        struct varint_cursor in = {txn->answer, txn->answer + txn->answer_bytes};
        uint64_t bytes = 0;
        MC_ASSERT(varint_take(&in, &bytes));
        return reply_end(reply, wire_put_step_result(reply->at, request->id, TXN_COMMITTED, in.at, bytes));
    }
    if (says->says == TXN_COMMITTED) {
        const uint8_t *answer = recorded_answer(node, txn);
        struct err err;
        enum segment_outcome outcome = long_reply_room(reply, REPLY_SMALL_BYTES + (uint64_t)txn->answer_bytes, &err);
        if (outcome != SEGMENT_DONE)
            return dict_not_done(node, request, reply, outcome, &err);
        step = answer ? decode(with->arena, txn, answer) : NULL;
        says->says = step ? TXN_COMMITTED : TXN_STALE; /* as good as a lane that has gone on */
    }
    return put_result(request, reply, says, step);
}

bool steps_were_done(const struct executor *with, enum txn_message message, const struct lane_id *id, uint64_t owner, struct txn_said *said)
{
    const struct txn_work work = {.message = message, .id = id ? *id : (struct lane_id){0}, .owner = owner};
    struct lane_view view;
    if (!id)
        return false;
    segment_lane_view(with->node->segment, id->session, id->lane, &view);
    return view.generation == id->generation && view.sequence >= id->sequence &&
           txn_sessions_act(with->node->sessions, with->writer, with->may_sleep, &work, said) == SEGMENT_DONE;
}

/** err: why, if nothing was done now. */
static enum executed finish(const struct executor *with, const struct wire_request *request, struct reply *reply, struct dictionary_txn *txn,
                            enum segment_outcome outcome, const struct err *err)
{
    if (outcome == SEGMENT_DONE || (outcome == SEGMENT_UNDONE && steps_were_done(with, TXN_EXECUTE, txn->id, txn->owner, &txn->said)))
        return tell(with, request, reply, txn);
    return dict_not_done(with->node, request, reply, outcome, err);
}

/** What is known of the queue by now, as the waiting requests need it. */
static void note_news(const struct job_queue_txn *txn, struct wait_for *wait)
{
    const struct job_queue_news *news = &txn->news;
    wait->kind = WAIT_JOB;
    wait->place = job_queue_place(&txn->txn.at);
    wait->seen = news->seen;
    wait->due_ns = news->due_us == 0 ? 0 : clock_mono_ns() + (news->due_us > news->now_us ? (news->due_us - news->now_us) * 1000 : 0);
}

/** Other requests that wait for the same queue have come earlier. */
static bool has_to_stand_in_row(const struct executor *with, const struct job_queue_txn *txn, const struct reply *reply)
{
    bool has_turn = reply->grow && reply->kept->waiter.row; /* without grow() nothing was kept */
    return txn->waits && !has_turn && waiting_has_row(with->node->waiting, job_queue_place(&txn->txn.at)) &&
           (!txn->txn.id || txn_is_new(with->node, txn->txn.id));
}

static enum executed run_job(const struct executor *with, const struct wire_request *request, struct reply *reply, struct job_queue_txn *txn)
{
    struct err err;
    enum segment_outcome outcome = long_steps_do(with, reply, &(struct long_steps){txn, 1, NULL}, &err);
    if (txn->has_to_wait || (outcome == SEGMENT_DONE && txn->step.kind == JOB_TAKE && txn->txn.said.fresh))
        note_news(txn, &reply->wait);
    if (txn->has_to_wait)
        return EXECUTED_WAIT;
    return finish(with, request, reply, &txn->txn, outcome, &err);
}

static enum executed run(const struct executor *with, const struct wire_request *request, struct reply *reply, struct job_queue_txn *txn)
{
    struct err err;
    if (txn->step.kind)
        return run_job(with, request, reply, txn);
    enum segment_outcome outcome = txn->txn.step.kind == DICT_APPEND ? event_log_append(with, &txn->txn, &err)
                                                                     : long_steps_do(with, reply, &(struct long_steps){txn, 1, NULL}, &err);
    return finish(with, request, reply, &txn->txn, outcome, &err);
}

/** May the request wait, and how long? */
static bool may_wait(const Mcomp__V1__Execute *execute, struct wait_for *wait)
{
    uint64_t now_ns = clock_mono_ns();
    if (!wait->until_ns)
        wait->until_ns = now_ns + execute->wait_ms * UINT64_C(1000000);
    return now_ns < wait->until_ns;
}

enum executed run_steps(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = with->node;
    const Mcomp__V1__Execute *execute = request->full->execute_steps;
    const Mcomp__V1__Step *step = execute->items->steps[0];
    uint8_t answer[RESULT_BYTES + DICT_VALUE_BYTES_MAX];
    struct job_queue_txn txn = {.txn = {.at = dict_place(node, step->part), .owner = reply->caller->owner, .answer = answer, .encode = encode},
                            .encode = encode_job};
    struct long_refs meeting;
    struct wanted wanted;
    struct lane_id id;
    struct err err;
    MC_ASSERT(take_wanted(step, &wanted, &err) == MCOMP_OK); /* it was checked */
    txn.txn.meeting = &meeting;
    txn.txn.step = wanted.dict;
    txn.step = wanted.job;
    txn.txn.at.kind = kind_of(&wanted);
    txn.txn.answer_bytes = has_value(step) ? sizeof answer : RESULT_BYTES;
    if (execute->id) {
        id = (struct lane_id){execute->id->session, execute->id->lane, execute->id->generation, execute->id->sequence};
        txn.txn.id = &id;
        if (!txn_sessions_has_session(node->sessions, id.session))
            return put_result(request, reply, &(struct txn_answer){.says = TXN_NO_SESSION}, NULL);
    }
    txn.waits = execute->wait_ms && may_wait(execute, &reply->wait);
    if (has_to_stand_in_row(with, &txn, reply)) {
        reply->wait = (struct wait_for){.kind = WAIT_JOB, .place = job_queue_place(&txn.txn.at), .until_ns = reply->wait.until_ns, .due_ns = 1};
        return EXECUTED_WAIT;
    }
    if (!execute->id)
        return run(with, request, reply, &txn);
    if (!segment_session_lock_try(node->segment, id.session)) {
        if (!with->may_sleep)
            return EXECUTED_WORKER;
        segment_session_lock(node->segment, id.session);
    }
    enum executed executed = run(with, request, reply, &txn);
    segment_session_unlock(node->segment, id.session);
    return executed;
}
