/* SPDX-License-Identifier: Apache-2.0 */
/** Holds the codec of wire/ against generated code on one message body; used by unit tests and by the fuzzer. Aborts on a difference. */
#ifndef TEST_LIB_WIRE_COMPARE_H
#define TEST_LIB_WIRE_COMPARE_H

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "net/wire/dict_response.h"
#include "net/wire/key.h"
#include "net/wire/plain.h"
#include "net/wire/wire.h"

#define WIRE_SAME(left, right) ((left) == (right) ? (void)0 : abort())

static inline void wire_same_bytes(const void *left, uint64_t left_bytes, const void *right, uint64_t right_bytes)
{
    WIRE_SAME(left_bytes, right_bytes);
    WIRE_SAME(left_bytes == 0 || memcmp(left, right, left_bytes) == 0, 1);
}

static inline void wire_same_id(const struct lane_id *left, const struct lane_id *right)
{
    WIRE_SAME(left->session, right->session);
    WIRE_SAME(left->lane, right->lane);
    WIRE_SAME(left->generation, right->generation);
    WIRE_SAME(left->sequence, right->sequence);
}

/** The next item of this kind from *at on; NULL: there is none. */
static inline const struct txn_item *wire_next_of_kind(const struct wire_txn *txn, enum txn_item_kind kind, uint32_t *at)
{
    while (*at < txn->item_count && txn->items[*at].kind != kind)
        ++*at;
    return *at < txn->item_count ? &txn->items[(*at)++] : NULL;
}

/** Generated code sorts items by kind; among those of one kind the order is the frame's. */
static inline void wire_same_items(const struct wire_txn *left, const struct wire_txn *right)
{
    WIRE_SAME(left->item_count, right->item_count);
    for (unsigned kind = 0; kind < TXN_ITEM_KINDS; kind++) {
        uint32_t left_at = 0, right_at = 0;
        const struct txn_item *a;
        while ((a = wire_next_of_kind(left, (enum txn_item_kind)kind, &left_at))) {
            const struct txn_item *b = wire_next_of_kind(right, (enum txn_item_kind)kind, &right_at);
            WIRE_SAME(b != NULL, true);
            WIRE_SAME(a->address, b->address);
            WIRE_SAME(a->length, b->length);
            if (kind == TXN_ITEM_ADD)
                WIRE_SAME(a->delta, b->delta);
            else if (kind != TXN_ITEM_READ)
                wire_same_bytes(a->data, a->length, b->data, b->length);
        }
    }
}

static inline void wire_same_update(const struct wire_txn *left, const struct wire_txn *right)
{
    const struct wire_update *a = left->update, *b = right->update;
    WIRE_SAME(a == NULL, b == NULL);
    if (!a)
        return;
    WIRE_SAME(a->arithmetic.op, b->arithmetic.op);
    WIRE_SAME(a->arithmetic.type, b->arithmetic.type);
    WIRE_SAME(a->arithmetic.operand_type, b->arithmetic.operand_type);
    wire_same_bytes(a->arithmetic.operands, a->arithmetic.operand_bytes, b->arithmetic.operands, b->arithmetic.operand_bytes);
    wire_same_bytes(a->arithmetic.mask, a->mask_bytes, b->arithmetic.mask, b->mask_bytes);
    const struct axes *axes = a->arithmetic.axes, *other = b->arithmetic.axes;
    WIRE_SAME(axes ? axes->count : 0, other ? other->count : 0);
    for (uint32_t i = 0; axes && i < axes->count; i++) {
        WIRE_SAME(axes->axis[i].count, other->axis[i].count);
        WIRE_SAME(axes->axis[i].stride, other->axis[i].stride);
        WIRE_SAME(axes->axis[i].is_marked, other->axis[i].is_marked);
    }
    WIRE_SAME(a->length, b->length);
    WIRE_SAME(a->address_count, b->address_count);
    WIRE_SAME(a->has_too_many, b->has_too_many);
    for (uint32_t i = 0; i < left->item_count; i++) {
        WIRE_SAME(left->items[i].address, right->items[i].address);
        WIRE_SAME(left->items[i].repeats, right->items[i].repeats);
    }
}

static inline void wire_same_txn(const struct wire_txn *left, const struct wire_txn *right)
{
    WIRE_SAME(left == NULL, right == NULL);
    if (!left)
        return;
    WIRE_SAME(left->has_id, right->has_id);
    wire_same_id(&left->id, &right->id);
    WIRE_SAME(left->commit, right->commit);
    WIRE_SAME(left->wait_ms, right->wait_ms);
    WIRE_SAME(left->want_answer, right->want_answer);
    WIRE_SAME(left->owner, right->owner);
    WIRE_SAME(left->more_count, right->more_count);
    for (uint32_t i = 0; i < left->more_count; i++)
        wire_same_id(&left->more[i], &right->more[i]);
    wire_same_items(left, right);
    wire_same_update(left, right);
    WIRE_SAME(left->is_rows, right->is_rows);
    WIRE_SAME(left->problem == right->problem, true);
    WIRE_SAME(left->participant_count, right->participant_count);
    for (uint32_t i = 0; i < left->participant_count; i++) {
        WIRE_SAME(left->participants[i].node, right->participants[i].node);
        wire_same_id(&left->participants[i].id, &right->participants[i].id);
    }
}

/** What a decoder has counted. */
static inline void wire_same_counts(const struct wire_txn *left, const struct wire_txn *right)
{
    for (unsigned kind = 0; left && kind < TXN_ITEM_KINDS; kind++) {
        WIRE_SAME(left->of_kind[kind], right->of_kind[kind]);
        WIRE_SAME(left->length[kind], right->length[kind]);
    }
}

static inline void wire_same_txn_result(const struct wire_txn_result *left, const struct wire_txn_result *right)
{
    WIRE_SAME(left == NULL, right == NULL);
    if (!left)
        return;
    WIRE_SAME(left->outcome, right->outcome);
    WIRE_SAME(left->reason, right->reason);
    WIRE_SAME(left->failed_count, right->failed_count);
    for (uint32_t i = 0; i < left->failed_count; i++)
        WIRE_SAME(left->failed[i], right->failed[i]);
    WIRE_SAME(left->found_count, right->found_count);
    for (uint32_t i = 0; i < left->found_count; i++)
        wire_same_bytes(left->found[i].data, left->found[i].bytes, right->found[i].data, right->found[i].bytes);
    wire_same_bytes(left->answer.data, left->answer.bytes, right->answer.data, right->answer.bytes);
    wire_same_bytes(left->more.data, left->more.bytes, right->more.data, right->more.bytes);
    wire_same_bytes(left->step.data, left->step.bytes, right->step.data, right->step.bytes);
    WIRE_SAME(left->step.data == NULL, right->step.data == NULL);
    WIRE_SAME(left->refusal, right->refusal);
}

/** Where one decoder makes a message as the other does, both are written alike. */
static inline void wire_same_message(const ProtobufCMessage *left, const ProtobufCMessage *right)
{
    size_t bytes = protobuf_c_message_get_packed_size(left);
    WIRE_SAME(bytes, protobuf_c_message_get_packed_size(right));
    uint8_t *packed = malloc(2 * bytes + 1);
    WIRE_SAME(packed != NULL, true);
    protobuf_c_message_pack(left, packed);
    protobuf_c_message_pack(right, packed + bytes);
    WIRE_SAME(memcmp(packed, packed + bytes, bytes), 0);
    free(packed);
}

/** The answer to a short request is the one that is made with its id as a number. */
static inline void wire_compare_short_result(const uint8_t *field, uint32_t field_bytes, const struct wire_request *request)
{
    uint8_t quick[WIRE_HEADER_BYTES], usual[WIRE_HEADER_BYTES];
    if (field_bytes != field_size(request->id)) /* it was longer than it had to be, and so is the answer */
        return;
    const uint8_t *quick_end = wire_put_short_result(quick, field, field_bytes, request);
    const uint8_t *usual_end =
        request->op == WIRE_OP_READ ? wire_put_read_result_header(usual, request->id, request->length) : wire_put_write_result(usual, request->id);
    wire_same_bytes(quick, (uint64_t)(quick_end - quick), usual, (uint64_t)(usual_end - usual));
}

/** What wire_decode_short_request() finds in a frame is what generated code finds in its body. Returns whether it found something. */
static inline bool wire_compare_short_request(const uint8_t *body, size_t bytes, const struct wire_request *request)
{
    struct wire_request taken;
    if (bytes >= 0x80)
        return false;
    size_t room = bytes + 1 < WIRE_SHORT_REQUEST_BYTES ? WIRE_SHORT_REQUEST_BYTES : bytes + 1; /* no more, for sanitizers to notice */
    uint8_t *frame = malloc(room);
    WIRE_SAME(frame != NULL, true);
    memset(frame, (int)request->address, room); /* what follows may be anything */
    *frame = (uint8_t)bytes;
    if (bytes)
        memcpy(frame + 1, body, bytes);
    uint32_t id_bytes = wire_decode_short_request(frame, &taken);
    if (id_bytes) {
        WIRE_SAME(taken.op, request->op);
        WIRE_SAME(taken.address, request->address);
        WIRE_SAME(taken.length, request->length);
        WIRE_SAME(taken.txn == NULL && taken.region_epoch == 0, true);
        if (taken.op == WIRE_OP_WRITE)
            wire_same_bytes(taken.data, taken.length, request->data, request->length);
        wire_compare_short_result(frame + 1, id_bytes, request);
    }
    free(frame);
    return id_bytes;
}

static inline void wire_same_value(const struct wire_key_request *key, const Mcomp__V1__Value *value)
{
    WIRE_SAME((int)value->value_case, (int)key->value_type);
    if (key->value_type == WIRE_VALUE_INTEGER || key->value_type == WIRE_VALUE_REAL)
        wire_same_bytes(key->value, key->value_bytes, &value->integer, sizeof value->integer);
    else
        wire_same_bytes(key->value, key->value_bytes, value->data.data, value->data.len);
}

/** A step says the same in both forms. */
static inline void wire_same_step(const struct wire_key_request *key, const Mcomp__V1__Execute *execute)
{
    const Mcomp__V1__Step *step = execute->items->steps[0];
    const struct lane_id id = {execute->id->session, execute->id->lane, execute->id->generation, execute->id->sequence};
    WIRE_SAME(execute->items->n_steps == 1 && execute->wait_ms == 0, true);
    wire_same_id(&key->lane, &id);
    if (key->kind == WIRE_STEP_ADD) {
        WIRE_SAME(step->dict_add->delta_case == MCOMP__V1__DICT_ADD__DELTA_INTEGER && key->value_type == WIRE_VALUE_INTEGER, true);
        WIRE_SAME(step->dict_add->expire_ms, key->expire_ms);
        wire_same_bytes(key->value, key->value_bytes, &step->dict_add->integer, sizeof step->dict_add->integer);
        return;
    }
    const Mcomp__V1__Value *value = key->kind == WIRE_STEP_APPEND ? step->log_append->value : step->dict_put->value;
    if (key->kind == WIRE_STEP_PUT) {
        WIRE_SAME((int)step->dict_put->only_case == (int)key->condition && !step->dict_put->want_before, true);
        if (key->condition != WIRE_ALWAYS) /* if_absent and if_present share a union */
            WIRE_SAME(key->condition == WIRE_IF_VERSION ? key->version == step->dict_put->if_version : step->dict_put->if_absent, true);
        WIRE_SAME(step->dict_put->expire_ms, key->expire_ms);
    }
    wire_same_value(key, value);
}

static inline void wire_same_job(const struct wire_job_request *job, const Mcomp__V1__Execute *execute)
{
    const Mcomp__V1__Step *step = execute->items->steps[0];
    const struct wire_part *part = &job->common.part;
    struct wire_job_request expected = {0};
    wire_same_id(&job->common.lane, &(struct lane_id){execute->id->session, execute->id->lane, execute->id->generation, execute->id->sequence});
    WIRE_SAME(execute->items->n_steps == 1 && execute->wait_ms == (uint32_t)job->wait_ms && (int)step->step_case == (int)job->kind, true);
    WIRE_SAME(step->part->address == part->address && step->part->length == part->length && step->part->id == part->id, true);
    if (job->kind == WIRE_JOB_PUT) {
        wire_same_value(&job->common, step->job_put->value);
        expected.after_ms = step->job_put->delay_ms;
    } else if (job->kind == WIRE_JOB_TAKE) {
        expected.after_ms = step->job_take->lease_ms;
    } else if (job->kind == WIRE_JOB_KEEP) {
        expected = (struct wire_job_request){.number = step->job_keep->number, .token = step->job_keep->token, .after_ms = step->job_keep->lease_ms};
    } else if (job->kind == WIRE_JOB_DONE) {
        expected = (struct wire_job_request){.number = step->job_done->number, .token = step->job_done->token};
    } else {
        const Mcomp__V1__JobRetry *retry = step->job_retry;
        expected = (struct wire_job_request){.number = retry->number, .token = retry->token, .after_ms = retry->delay_ms, .refund_attempt = retry->unused};
        WIRE_SAME(retry->error.len, 0);
    }
    bool is_lease = job->kind == WIRE_JOB_TAKE || job->kind == WIRE_JOB_KEEP; /* generated code truncates a lease, while the fast path declines it */
    WIRE_SAME(is_lease ? (uint32_t)job->after_ms : job->after_ms, expected.after_ms);
    WIRE_SAME(job->number == expected.number && job->token == expected.token && job->refund_attempt == expected.refund_attempt, true);
}

/** What wire_decode_key_request() finds in a body is what generated code finds there. slow NULL: that is no request. Returns whether it found something. */
static inline bool wire_compare_key(const uint8_t *body, size_t bytes, const struct wire_request *slow)
{
    struct wire_key_request key;
    uint8_t *copy = malloc(bytes + WIRE_SHORT_REQUEST_BYTES); /* no more, for sanitizers to notice */
    WIRE_SAME(copy != NULL, true);
    memset(copy, (int)bytes, bytes + WIRE_SHORT_REQUEST_BYTES); /* what follows may be anything */
    if (bytes)
        memcpy(copy, body, bytes);
    bool found = wire_decode_key_request(copy, copy + bytes, &key);
    if (found) {
        WIRE_SAME(slow != NULL && slow->full != NULL && slow->region_epoch == 0, true);
        const Mcomp__V1__Request *full = slow->full;
        bool gets = key.kind == WIRE_STEP_GET;
        WIRE_SAME(slow->op, gets ? WIRE_OP_DICT_GET : WIRE_OP_EXECUTE_STEPS);
        const Mcomp__V1__Step *step = gets ? NULL : full->execute_steps->items->steps[0];
        const Mcomp__V1__Part *part = gets ? full->dict_get->part : step->part;
        WIRE_SAME(gets || (int)step->step_case == (int)key.kind, true);
        WIRE_SAME(part->address == key.part.address && part->length == key.part.length && part->id == key.part.id, true);
        const ProtobufCBinaryData *same = gets ? &full->dict_get->key : key.kind == WIRE_STEP_PUT ? &step->dict_put->key : &step->dict_add->key;
        if (key.kind != WIRE_STEP_APPEND)
            wire_same_bytes(key.key, key.key_bytes, same->data, same->len);
        if (!gets)
            wire_same_step(&key, full->execute_steps);
    }
    struct wire_job_request job;
    if (wire_decode_job_request(copy, copy + bytes, &job)) {
        WIRE_SAME(slow != NULL && slow->op == WIRE_OP_EXECUTE_STEPS && slow->txn == NULL && slow->region_epoch == 0 && slow->id == job.id, true);
        wire_same_job(&job, slow->full->execute_steps);
    }
    free(copy);
    return found;
}

/** Both decoders accept or refuse the body alike, and find the same in it. */
static inline void wire_compare_request(const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct wire_request fast, slow;
    bool fast_ok = wire_request_decode(&fast, body, bytes, arena);
    bool slow_ok = wire_request_decode_generated(&slow, body, bytes, arena);
    WIRE_SAME(fast_ok, slow_ok);
    WIRE_SAME(fast.id, slow.id);
    bool is_short = wire_compare_short_request(body, bytes, &slow);
    WIRE_SAME(is_short && !slow_ok, false);
    (void)wire_compare_key(body, bytes, slow_ok ? &slow : NULL);
    if (!fast_ok)
        return;
    WIRE_SAME(fast.timeout_ms, slow.timeout_ms);
    WIRE_SAME(fast.op, slow.op);
    WIRE_SAME(fast.full == NULL, slow.full == NULL);
    wire_same_txn(fast.txn, slow.txn);
    wire_same_counts(fast.txn, slow.txn);
    if (fast.op == WIRE_OP_TAKE || fast.op == WIRE_OP_RELEASE || fast.op == WIRE_OP_DICT_GET || fast.op == WIRE_OP_EXECUTE_STEPS ||
        fast.op == WIRE_OP_PREPARE_STEPS || fast.op == WIRE_OP_DICT_GET_MANY || fast.op == WIRE_OP_DICT_PUT_MANY || fast.op == WIRE_OP_DICT_REMOVE_MANY ||
        fast.op == WIRE_OP_TABLE_STEP) {
        WIRE_SAME(fast.address, slow.address);
        WIRE_SAME(fast.length, slow.length);
        wire_same_message(&fast.full->base, &slow.full->base);
    }
    if (fast.op == WIRE_OP_READ || fast.op == WIRE_OP_WRITE || fast.op == WIRE_OP_FETCH_ADD || fast.op == WIRE_OP_COMPARE_AND_SWAP) {
        WIRE_SAME(fast.address, slow.address);
        WIRE_SAME(fast.length, slow.length);
    }
    if (fast.op == WIRE_OP_WRITE)
        wire_same_bytes(fast.data, fast.length, slow.data, slow.length);
    if (fast.op == WIRE_OP_FETCH_ADD || fast.op == WIRE_OP_COMPARE_AND_SWAP)
        WIRE_SAME(fast.operand, slow.operand);
    if (fast.op == WIRE_OP_COMPARE_AND_SWAP)
        WIRE_SAME(fast.desired, slow.desired);
    if (fast.op == WIRE_OP_RESTORE_DATA) {
        WIRE_SAME(fast.address, slow.address);
        WIRE_SAME(fast.operand, slow.operand);
        WIRE_SAME(fast.desired, slow.desired);
        WIRE_SAME(fast.crc32c, slow.crc32c);
        wire_same_bytes(fast.data, fast.length, slow.data, slow.length);
    }
}

/** What wire_response_plain() recognises is what the whole decoder finds. */
static inline void wire_compare_plain(const uint8_t *body, size_t bytes, const struct wire_response *response)
{
    const uint8_t *data = NULL;
    uint64_t id, data_bytes = 0;
    enum wire_op plain = wire_response_plain(body, bytes, &id, &data, &data_bytes);
    if (plain == WIRE_OP_NONE)
        return;
    WIRE_SAME(response->result, plain);
    WIRE_SAME(response->status, MCOMP_OK);
    WIRE_SAME(response->id, id);
    WIRE_SAME(response->message == NULL, 1);
    WIRE_SAME(response->data == data && response->data_bytes == data_bytes, 1);
}

/** The same for wire_decode_short_response(), which sees whole frames. */
static inline void wire_compare_short(const uint8_t *body, size_t bytes, const struct wire_response *response)
{
    struct wire_short_response answer;
    if (bytes >= 0x80)
        return;
    size_t room = bytes + 1 < WIRE_SHORT_RESPONSE_BYTES ? WIRE_SHORT_RESPONSE_BYTES : bytes + 1; /* no more, for sanitizers to notice */
    uint8_t *frame = calloc(1, room);
    WIRE_SAME(frame != NULL, true);
    *frame = (uint8_t)bytes;
    if (bytes)
        memcpy(frame + 1, body, bytes);
    size_t taken = wire_decode_short_response(frame, &answer);
    if (taken) {
        WIRE_SAME(taken, bytes + 1);
        WIRE_SAME(response->id, answer.id);
        WIRE_SAME(response->status, MCOMP_OK);
        WIRE_SAME(response->message == NULL, true);
        WIRE_SAME(response->result, answer.data ? WIRE_OP_READ : WIRE_OP_WRITE);
        wire_same_bytes(response->data, response->data_bytes, answer.data, answer.data_bytes);
    }
    free(frame);
}

static inline void wire_same_dict_result(const struct wire_dict_result *left, const struct wire_dict_result *right)
{
    WIRE_SAME(left->found, right->found);
    WIRE_SAME(left->value.type, right->value.type);
    WIRE_SAME(left->value.integer, right->value.integer);
    wire_same_bytes(left->value.data, left->value.bytes, right->value.data, right->value.bytes);
    WIRE_SAME(left->version, right->version);
    WIRE_SAME(left->left_ms, right->left_ms);
    WIRE_SAME(left->stored_version, right->stored_version);
    WIRE_SAME(left->allowed, right->allowed);
    WIRE_SAME(left->number, right->number);
}

/** Checks that the decoders of dict_response.h agree with the general ones. Returns true if they accepted both the response and its result. */
static inline bool wire_compare_usual_response(const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct wire_usual_response usual;
    struct wire_response general;
    struct wire_dict_result quick, slow;
    size_t frame_bytes = varint_size(bytes) + bytes;
    uint8_t *frame = malloc(frame_bytes + WIRE_RESPONSE_PADDING_BYTES); /* no more, for sanitizers to notice */
    WIRE_SAME(frame != NULL, true);
    memset(frame, bytes ? body[bytes - 1] : 0, frame_bytes + WIRE_RESPONSE_PADDING_BYTES); /* the padding may be anything */
    uint8_t *start = varint_put(frame, bytes);
    if (bytes)
        memcpy(start, body, bytes);
    WIRE_SAME(wire_decode_usual_response(frame, frame + frame_bytes - 1, &usual), false);
    bool accepted = wire_decode_usual_response(frame, frame + frame_bytes, &usual);
    if (accepted) {
        bool is_get = usual.request == WIRE_OP_DICT_GET;
        size_t result_bytes = (size_t)(usual.end - usual.result);
        WIRE_SAME(wire_response_decode(&general, body, bytes, arena), true);
        WIRE_SAME(general.id, usual.id);
        WIRE_SAME(general.status, MCOMP_OK);
        WIRE_SAME(general.result, is_get ? WIRE_OP_DICT_GET : WIRE_OP_EXECUTE);
        WIRE_SAME(is_get || general.txn->outcome == MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED, true);
        wire_same_bytes(usual.result, result_bytes, is_get ? general.data : general.txn->step.data, is_get ? general.data_bytes : general.txn->step.bytes);
        accepted = is_get ? wire_decode_usual_get_result(usual.result, usual.end, &quick) : wire_decode_usual_step_result(usual.result, usual.end, &quick);
        if (accepted) {
            WIRE_SAME((is_get ? wire_decode_dict_get_result : wire_decode_step_result)(usual.result, result_bytes, &slow), true);
            wire_same_dict_result(&quick, &slow);
        }
    }
    free(frame);
    return accepted;
}

static inline void wire_compare_response(const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct wire_response fast, slow;
    (void)wire_compare_usual_response(body, bytes, arena);
    bool fast_ok = wire_response_decode(&fast, body, bytes, arena);
    bool slow_ok = wire_response_decode_generated(&slow, body, bytes, arena);
    if (fast_ok && !slow_ok && (wire_result_is_raw(fast.result) || (fast.txn && fast.txn->step.data)))
        return; /* what is said of dictionaries is only taken apart by net/wire/dict.h */
    WIRE_SAME(fast_ok, slow_ok);
    wire_compare_plain(body, bytes, &fast);
    wire_compare_short(body, bytes, &fast);
    if (!fast_ok)
        return;
    WIRE_SAME(fast.id, slow.id);
    WIRE_SAME(fast.status, slow.status);
    WIRE_SAME(fast.result, slow.result);
    WIRE_SAME(fast.value, slow.value);
    WIRE_SAME(fast.swapped, slow.swapped);
    WIRE_SAME(fast.full == NULL, slow.full == NULL);
    wire_same_bytes(fast.message, fast.message_bytes, slow.message, slow.message_bytes);
    wire_same_bytes(fast.data, fast.data_bytes, slow.data, slow.data_bytes);
    wire_same_txn_result(fast.txn, slow.txn);
}

#endif
