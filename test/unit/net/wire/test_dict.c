/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the codec for dictionary messages with the generated protobuf code. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "lib/wire_compare.h"
#include "net/wire/dict.h"

#define FRAME_BYTES 8192u

static const size_t sizes[] = {1, 100, 127, 128, 1024, 4000};
#define SIZES (sizeof sizes / sizeof *sizes)

static uint8_t data[4000];
static bool used_fast_path; /* true if wire_decode_key_request() recognized the layout of the last request */
static const struct lane_id lane = {.session = 300, .lane = 2, .generation = 5, .sequence = 1u << 20};

/** Decodes a request frame with the generated code, and checks that the hand-written decoder agrees. */
static Mcomp__V1__Request *unpack(const uint8_t *frame, const uint8_t *end)
{
    size_t header;
    uint64_t body;
    assert_int_equal(wire_frame_peek(frame, (size_t)(end - frame), UINT32_MAX, &header, &body), WIRE_FRAME_WHOLE);
    assert_int_equal(header + body, end - frame);
    struct arena arena;
    arena_init(&arena);
    wire_compare_request(frame + header, body, &arena);
    arena_close(&arena);
    struct wire_key_request key;
    used_fast_path = wire_decode_key_request(frame + header, end, &key);
    Mcomp__V1__Request *request = mcomp__v1__request__unpack(NULL, body, frame + header);
    assert_non_null(request);
    /* the request has the usual layout and no unknown fields */
    assert_int_equal(protobuf_c_message_get_packed_size(&request->base), body);
    return request;
}

static Mcomp__V1__Request *encode_waiting_step(const struct wire_step *step, uint32_t wait_ms)
{
    uint8_t frame[FRAME_BYTES], message[FRAME_BYTES];
    assert_true(wire_step_max_bytes(step) <= sizeof message);
    uint8_t *end = wire_step_put(message, step);
    assert_true((size_t)(end - message) <= wire_step_max_bytes(step));
    end = wire_put_step(frame, 7, 1000, &lane, message, (size_t)(end - message), wait_ms);
    Mcomp__V1__Request *request = unpack(frame, end);
    assert_int_equal(request->op_case, MCOMP__V1__REQUEST__OP_EXECUTE_STEPS);
    assert_true(request->id == 7 && request->timeout_ms == 1000 &&
                request->execute_steps->id->sequence == lane.sequence);
    assert_int_equal(request->execute_steps->wait_ms, wait_ms);
    assert_int_equal(request->execute_steps->items->n_steps, 1);
    const Mcomp__V1__Part *part = request->execute_steps->items->steps[0]->part;
    assert_true(part->address == step->part.address && part->length == step->part.length && part->id == step->part.id);
    return request;
}

static Mcomp__V1__Request *encode_step(const struct wire_step *step)
{
    return encode_waiting_step(step, 0);
}

static void assert_bytes(const ProtobufCBinaryData *found, const uint8_t *expected, size_t bytes)
{
    assert_int_equal(found->len, bytes);
    assert_memory_equal(found->data, expected, bytes);
}

static struct wire_step step_of(enum wire_step_kind kind, size_t key_bytes)
{
    return (struct wire_step){
        .kind = kind, .part = {(UINT64_C(1) << 56) - 1, 1 << 20, UINT64_MAX}, .key = data, .key_bytes = key_bytes};
}

static void puts_of_any_size_match(void **state)
{
    (void)state;
    for (size_t i = 0; i < SIZES; i++) {
        for (size_t j = 0; j < SIZES; j++) {
            struct wire_step step = step_of(WIRE_STEP_PUT, sizes[i] > 1024 ? 5 : sizes[i]);
            step.value = (struct wire_value){.type = WIRE_VALUE_TEXT, .data = data, .bytes = sizes[j]};
            step.if_present = i % 2;
            step.want_before = j % 2;
            step.expire_ms = j;
            Mcomp__V1__Request *request = encode_step(&step);
            const Mcomp__V1__DictPut *put = request->execute_steps->items->steps[0]->dict_put;
            assert_bytes(&put->key, data, step.key_bytes);
            assert_bytes(&put->value->text, data, sizes[j]);
            assert_int_equal(put->value->value_case, MCOMP__V1__VALUE__VALUE_TEXT);
            assert_true(put->expire_ms == j && (put->want_before != 0) == (j % 2 != 0));
            assert_true((put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_PRESENT) == (i % 2 != 0));
            assert_true(used_fast_path == (j % 2 == 0));
            mcomp__v1__request__free_unpacked(request, NULL);
        }
    }
}

/** The wait field follows the step, and may lengthen the preceding length prefixes. */
static void waiting_steps_match(void **state)
{
    (void)state;
    for (size_t bytes = 1; bytes < 200; bytes++) {
        struct wire_step step = step_of(WIRE_STEP_REMOVE, bytes);
        step.part.address = UINT64_MAX - 1;
        Mcomp__V1__Request *request = encode_waiting_step(&step, 60000);
        assert_bytes(&request->execute_steps->items->steps[0]->dict_remove->key, data, bytes);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
}

static void other_steps_match(void **state)
{
    (void)state;
    static const int64_t integers[] = {0, -1, 63, INT64_MIN, INT64_MAX};
    for (size_t i = 0; i < sizeof integers / sizeof *integers; i++) {
        struct wire_step step = step_of(WIRE_STEP_ADD, 3);
        step.value = (struct wire_value){.type = WIRE_VALUE_INTEGER, .integer = integers[i]};
        Mcomp__V1__Request *request = encode_step(&step);
        const Mcomp__V1__DictAdd *add = request->execute_steps->items->steps[0]->dict_add;
        assert_true(add->delta_case == MCOMP__V1__DICT_ADD__DELTA_INTEGER && add->integer == integers[i]);
        /* the fast path handles varints of up to eight bytes */
        assert_true(used_fast_path || integers[i] == INT64_MIN || integers[i] == INT64_MAX);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
    struct wire_step step = step_of(WIRE_STEP_ADD, 3);
    step.value = (struct wire_value){.type = WIRE_VALUE_REAL, .real = -0.5};
    Mcomp__V1__Request *request = encode_step(&step);
    const Mcomp__V1__DictAdd *add = request->execute_steps->items->steps[0]->dict_add;
    assert_true(add->delta_case == MCOMP__V1__DICT_ADD__DELTA_REAL && add->real == step.value.real);
    mcomp__v1__request__free_unpacked(request, NULL);

    step = step_of(WIRE_STEP_ALLOW, 3);
    step.count = 1;
    step.limit = 300;
    step.period_ms = 60000;
    request = encode_step(&step);
    const Mcomp__V1__DictAllow *allow = request->execute_steps->items->steps[0]->dict_allow;
    assert_true(allow->count == 1 && allow->limit == 300 && allow->period_ms == 60000);
    mcomp__v1__request__free_unpacked(request, NULL);

    step = step_of(WIRE_STEP_RENEW, 3);
    step.expire_ms = 5000;
    request = encode_step(&step);
    assert_int_equal(request->execute_steps->items->steps[0]->dict_renew->expire_ms, 5000);
    mcomp__v1__request__free_unpacked(request, NULL);

    step = step_of(WIRE_STEP_REMOVE, 3);
    step.want_before = true;
    request = encode_step(&step);
    assert_true(request->execute_steps->items->steps[0]->dict_remove->want_before);
    mcomp__v1__request__free_unpacked(request, NULL);
}

/** Both decoders must agree on the frame, and on each variant with one flipped bit or a missing end. */
static void compare_damaged_requests(uint8_t *frame, const uint8_t *end)
{
    struct arena arena;
    uint8_t *body = frame + (*frame < 0x80 ? 1 : 2);
    size_t bytes = (size_t)(end - body);
    arena_init(&arena);
    for (size_t bit = 0; bit < 8 * bytes; bit++) {
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
        wire_compare_request(body, bytes, &arena);
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
        wire_compare_request(body, bit / 8, &arena);
        arena_reset(&arena);
    }
    arena_close(&arena);
}

static void transactions_match(void **state)
{
    (void)state;
    static const enum wire_step_kind kinds[] = {WIRE_STEP_PUT, WIRE_STEP_CHECK, WIRE_STEP_REMOVE,
                                                WIRE_STEP_ADD, WIRE_STEP_ALLOW, WIRE_STEP_APPEND};
    enum { COUNT = sizeof kinds / sizeof *kinds };
    uint8_t frame[FRAME_BYTES], messages[COUNT][2 * WIRE_STEP_OVERHEAD_MAX];
    struct wire_blob steps[COUNT];
    struct lane_participant participants[] = {{0, lane}, {300, lane}};
    for (uint32_t i = 0; i < COUNT; i++) {
        struct wire_step step = step_of(kinds[i], 3);
        step.value = (struct wire_value){.type = WIRE_VALUE_INTEGER, .integer = -300};
        step.version = step.period_ms = step.limit = 200;
        steps[i] = (struct wire_blob){(uint64_t)(wire_step_put(messages[i], &step) - messages[i]), messages[i]};
        const struct wire_txn txn = {.id = lane,
                                     .has_id = true,
                                     .steps = steps,
                                     .step_count = i + 1,
                                     .participants = participants,
                                     .participant_count = i % 2 * 2};
        uint8_t *end = wire_put_txn(frame, 7, 1000, i % 2 ? WIRE_OP_PREPARE : WIRE_OP_EXECUTE, &txn);
        assert_true((size_t)(end - frame) <= wire_txn_bytes_most(&txn));
        Mcomp__V1__Request *request = unpack(frame, end);
        assert_int_equal(request->op_case,
                         i % 2 ? MCOMP__V1__REQUEST__OP_PREPARE_STEPS : MCOMP__V1__REQUEST__OP_EXECUTE_STEPS);
        assert_int_equal(wire_steps(request)->n_steps, i + 1);
        assert_int_equal(used_fast_path, i == 0);
        mcomp__v1__request__free_unpacked(request, NULL);
        compare_damaged_requests(frame, end);
    }
}

static void appends_of_any_size_match(void **state)
{
    (void)state;
    for (size_t i = 0; i < SIZES; i++) {
        struct wire_step step = step_of(WIRE_STEP_APPEND, 0);
        step.value = (struct wire_value){.type = WIRE_VALUE_JSON, .data = data, .bytes = sizes[i]};
        Mcomp__V1__Request *request = encode_step(&step);
        const Mcomp__V1__Value *value = request->execute_steps->items->steps[0]->log_append->value;
        assert_int_equal(value->value_case, MCOMP__V1__VALUE__VALUE_JSON);
        assert_bytes(&value->json, data, sizes[i]);
        assert_true(used_fast_path);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
    struct wire_step step = step_of(WIRE_STEP_APPEND, 0);
    step.value = (struct wire_value){.type = WIRE_VALUE_INTEGER, .integer = -7};
    Mcomp__V1__Request *request = encode_step(&step);
    assert_true(request->execute_steps->items->steps[0]->log_append->value->integer == -7 && used_fast_path);
    mcomp__v1__request__free_unpacked(request, NULL);
}

static void append_responses_match(void **state)
{
    (void)state;
    static const uint64_t numbers[] = {1, 127, 128, UINT64_MAX};
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
        uint8_t wanted[WIRE_STEP_ANSWER_BYTES], found[WIRE_STEP_ANSWER_BYTES], record[WIRE_KEY_RECORD_BYTES];
        struct wire_dict_result answer;
        result.number = numbers[i];
        size_t bytes = mcomp__v1__step_result__pack(&result, wanted);
        assert_ptr_equal(wire_put_step_record(found, &result), found + 1 + bytes);
        wire_put_append_record(record, numbers[i]);
        assert_memory_equal(record, found, 1 + bytes);
        assert_memory_equal(record + 1, wanted, bytes);
        assert_true(wire_decode_step_result(wanted, bytes, &answer) && answer.number == numbers[i]);
    }
}

static void gets_of_any_size_match(void **state)
{
    (void)state;
    const struct wire_part part = {1 << 16, 1 << 20, 99};
    for (size_t i = 0; i < SIZES; i++) {
        uint8_t frame[FRAME_BYTES], message[FRAME_BYTES];
        uint8_t *end = wire_dict_get_put(message, &part, data, sizes[i]);
        Mcomp__V1__Request *request =
            unpack(frame, wire_put_dict_get(frame, 7, 1000, message, (size_t)(end - message)));
        assert_int_equal(request->op_case, MCOMP__V1__REQUEST__OP_DICT_GET);
        assert_bytes(&request->dict_get->key, data, sizes[i]);
        assert_int_equal(request->dict_get->part->id, 99);
        assert_true(used_fast_path);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
}

/** Encodes and decodes a response with both the hand-written and the generated code, and compares the results. */
static void check_response(Mcomp__V1__Response *full, struct wire_response *response, struct arena *arena)
{
    static uint8_t body[FRAME_BYTES + WIRE_SHORT_REQUEST_BYTES], frame[FRAME_BYTES + WIRE_HEADER_BYTES];
    full->id = 7;
    full->status = MCOMP__V1__STATUS__STATUS_OK;
    size_t bytes = protobuf_c_message_pack(&full->base, body), header = varint_size(bytes);
    /* nodes encode this response without generated code */
    if (full->result_case == MCOMP__V1__RESPONSE__RESULT_DICT_GET) {
        assert_int_equal(wire_put_dict_get_result(frame, full->id, full->dict_get->entry) - frame, header + bytes);
        assert_memory_equal(frame + header, body, bytes);
        const Mcomp__V1__DictEntry *entry = full->dict_get->entry;
        struct wire_dict_entry found = {0};
        if (entry)
            found = (struct wire_dict_entry){(enum wire_value_type)entry->value->value_case,
                                             (uint32_t)entry->value->json.len, entry->value->json.data, entry->version,
                                             entry->left_ms};
        if (entry && entry->value->value_case != MCOMP__V1__VALUE__VALUE_JSON)
            found.data = (const uint8_t *)&entry->value->integer;
        memset(frame, 0, sizeof frame);
        assert_int_equal(wire_put_get_response(frame, body, 2, entry ? &found : NULL) - frame, header + bytes);
        assert_memory_equal(frame + header, body, bytes);
    }
    wire_compare_response(body, bytes, arena);
    assert_true(wire_response_decode(response, body, bytes, arena));
}

/** Nodes encode this response without generated code. */
static void step_responses_match(void **state)
{
    (void)state;
    static const uint64_t versions[] = {0,
                                        1,
                                        127,
                                        128,
                                        0x1234567,
                                        0x123456789a,
                                        0x6123456789abc,
                                        0xfedcba98765432,
                                        (UINT64_C(1) << 56) - 1,
                                        UINT64_C(1) << 56,
                                        UINT64_MAX};
    static const int64_t sums[] = {0, -1, 63, 64, INT64_MAX, INT64_MIN};
    for (size_t i = 0; i < sizeof versions / sizeof versions[0]; i++) {
        for (size_t k = 0; k <= sizeof sums / sizeof sums[0] + 1; k++) {
            Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
            Mcomp__V1__Value value = MCOMP__V1__VALUE__INIT;
            uint8_t wanted[WIRE_STEP_ANSWER_BYTES], found[WIRE_STEP_ANSWER_BYTES];
            result.found = i % 2;
            result.version = versions[i];
            result.sum = k > 0 ? &value : NULL;
            value.value_case = k == 1 ? MCOMP__V1__VALUE__VALUE_REAL : MCOMP__V1__VALUE__VALUE_INTEGER;
            if (k == 1)
                value.real = -1.5;
            else if (k > 1)
                value.integer = sums[k - 2];
            size_t bytes = mcomp__v1__step_result__pack(&result, wanted);
            assert_ptr_equal(wire_put_step_record(found, &result), found + 1 + bytes);
            assert_int_equal(found[0], bytes);
            assert_memory_equal(found + 1, wanted, bytes);
            uint8_t record[WIRE_KEY_RECORD_BYTES], usual[128], quick[128];
            static const uint8_t id[16] = {8, 7}; /* the encoded request id field */
            wire_put_key_record(record, result.found, result.version, (enum wire_value_type)value.value_case,
                                k > 0 ? (const uint8_t *)&value.integer : NULL);
            assert_memory_equal(record, found, 1 + bytes);
            for (size_t at = 1 + bytes; at < sizeof record; at++)
                assert_int_equal(record[at], 0);
            const uint8_t *end = wire_put_step_result(
                usual, 7, MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED, wanted, bytes);
            assert_int_equal(wire_put_step_response(quick, id, 2, record) - quick, end - usual);
            assert_memory_equal(quick, usual, (size_t)(end - usual));
        }
    }
}

static void results_match(void **state)
{
    (void)state;
    struct arena arena;
    struct wire_response response;
    struct wire_dict_result answer;
    Mcomp__V1__Value value = MCOMP__V1__VALUE__INIT;
    Mcomp__V1__DictEntry entry = MCOMP__V1__DICT_ENTRY__INIT;
    Mcomp__V1__DictGetResult got = MCOMP__V1__DICT_GET_RESULT__INIT;
    Mcomp__V1__Response full = MCOMP__V1__RESPONSE__INIT;
    arena_init(&arena);
    full.result_case = MCOMP__V1__RESPONSE__RESULT_DICT_GET;
    full.dict_get = &got;
    check_response(&full, &response, &arena);
    assert_int_equal(response.result, WIRE_OP_DICT_GET);
    assert_true(wire_decode_dict_get_result(response.data, response.data_bytes, &answer) && !answer.found);
    got.entry = &entry;
    entry.value = &value;
    entry.version = UINT64_MAX;
    value.value_case = MCOMP__V1__VALUE__VALUE_JSON;
    value.json = (ProtobufCBinaryData){4000, data};
    check_response(&full, &response, &arena);
    assert_true(wire_decode_dict_get_result(response.data, response.data_bytes, &answer) && answer.found);
    assert_true(answer.value.type == WIRE_VALUE_JSON && answer.value.bytes == 4000 &&
                memcmp(answer.value.data, data, 4000) == 0);
    assert_false(wire_decode_dict_get_result(response.data, response.data_bytes - 1, &answer));
    value.value_case = MCOMP__V1__VALUE__VALUE_REAL;
    value.real = -1.5;
    entry.left_ms = 300;
    check_response(&full, &response, &arena);
    for (int64_t integer = -1000; integer < 1000; integer += 62) {
        value.value_case = MCOMP__V1__VALUE__VALUE_INTEGER;
        value.integer = integer;
        entry.version = (uint64_t)(integer + 2000);
        check_response(&full, &response, &arena);
    }

    Mcomp__V1__TransactionResult result = MCOMP__V1__TRANSACTION_RESULT__INIT;
    Mcomp__V1__StepResult step = MCOMP__V1__STEP_RESULT__INIT, *steps = &step;
    Mcomp__V1__Allowance allowance = MCOMP__V1__ALLOWANCE__INIT;
    full.result_case = MCOMP__V1__RESPONSE__RESULT_TRANSACTION;
    full.transaction = &result;
    result.outcome = MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED;
    result.n_steps = 1;
    result.steps = &steps;
    check_response(&full, &response, &arena);
    assert_true(response.txn->step.data && response.txn->step.bytes == 0);
    value.value_case = MCOMP__V1__VALUE__VALUE_INTEGER;
    value.integer = INT64_MIN;
    step.found = true;
    step.sum = &value;
    step.allowance = &allowance;
    allowance = (Mcomp__V1__Allowance){.base = allowance.base, .allowed = true, .left = 300, .retry_after_ms = 70000};
    check_response(&full, &response, &arena);
    assert_true(wire_decode_step_result(response.txn->step.data, response.txn->step.bytes, &answer) && answer.found);
    assert_true(answer.value.type == WIRE_VALUE_INTEGER && answer.value.integer == INT64_MIN);
    assert_true(answer.allowed && answer.remaining == 300 && answer.retry_after_ms == 70000);
    result = (Mcomp__V1__TransactionResult){.base = result.base,
                                            .outcome = MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_ABORTED,
                                            .reason = 2,
                                            .refusal = MCOMP__V1__REFUSAL__REFUSAL_FULL};
    check_response(&full, &response, &arena);
    assert_true(!response.txn->step.data && response.txn->refusal == MCOMP__V1__REFUSAL__REFUSAL_FULL);
    arena_close(&arena);
}

/** Checks that the inline decoders accept a node's response, and never disagree with the general ones if it is cut or
 *  one byte is changed. */
static void check_usual_response(uint8_t *frame, const uint8_t *end)
{
    struct arena arena;
    uint8_t *body = frame + (*frame < 0x80 ? 1 : 2);
    size_t bytes = (size_t)(end - body);
    arena_init(&arena);
    assert_true(wire_compare_usual_response(body, bytes, &arena));
    for (size_t at = 0; at < bytes; at = at == 24 && bytes > 48 ? bytes - 24 : at + 1) {
        assert_false(wire_compare_usual_response(body, at, &arena));
        for (unsigned change = 0; change < 256; change++) { /* the last change restores the byte */
            body[at]++;
            (void)wire_compare_usual_response(body, bytes, &arena);
        }
        arena_reset(&arena);
    }
    arena_close(&arena);
}

static void inline_decoders_agree_with_general_ones(void **state)
{
    (void)state;
    static const uint8_t id[16] = {8, 0x87, 1};
    static const uint32_t lengths[] = {0, 1, 110, 127, 128, 300};
    uint8_t frame[FRAME_BYTES], record[WIRE_KEY_RECORD_BYTES], number[8];
    check_usual_response(frame, wire_put_get_response(frame, id, 3, NULL));
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
        const uint64_t version = UINT64_C(1) << 10 * i;
        le64_put(number, i % 2 ? version : -version);
        check_usual_response(frame, wire_put_get_response(frame, id, 3,
                                                          &(struct wire_dict_entry){WIRE_VALUE_TEXT, lengths[i], data,
                                                                                    version, i % 2 * 999}));
        check_usual_response(
            frame,
            wire_put_get_response(frame, id, 3, &(struct wire_dict_entry){WIRE_VALUE_INTEGER, 8, number, version, 0}));
        wire_put_key_record(record, i % 2, version, WIRE_VALUE_INTEGER, i % 3 ? number : NULL);
        check_usual_response(frame, wire_put_step_response(frame, id, 3, record));
        wire_put_append_record(record, version);
        check_usual_response(frame, wire_put_step_response(frame, id, 3, record));
    }
}

static void numbers_of_any_width_match(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 3 * 64; i++) {
        const uint64_t bit = UINT64_C(1) << i / 3, number = i % 3 == 0 ? bit
                                                            : i % 3 == 1
                                                                ? bit - 1
                                                                : bit | (UINT64_C(0x9e3779b97f4a7c15) & (bit - 1));
        struct wire_step step = step_of(WIRE_STEP_REMOVE, 3);
        step.part = (struct wire_part){number, ~number, 1};
        mcomp__v1__request__free_unpacked(encode_step(&step), NULL);
    }
}

/** A long message is not copied into its frame. The lengths take three bytes from 16,384 on. */
static void headers_of_long_steps_match(void **state)
{
    (void)state;
    static uint8_t value[16400], message[sizeof value + 200], frame[sizeof message + WIRE_HEADER_BYTES];
    for (size_t bytes = 16280; bytes <= sizeof value; bytes++) {
        struct wire_step step = step_of(WIRE_STEP_PUT, 3);
        step.value = (struct wire_value){.type = WIRE_VALUE_DATA, .data = value, .bytes = bytes};
        size_t size = (size_t)(wire_step_put(message, &step) - message);
        uint8_t *end = wire_put_step(frame, 7, 1000, &lane, NULL, size, 0);
        memcpy(end, message, size);
        Mcomp__V1__Request *request = unpack(frame, end + size);
        assert_int_equal(request->execute_steps->items->steps[0]->dict_put->value->data.len, bytes);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
}

static void batches_of_any_size_match(void **state)
{
    (void)state;
    const struct wire_part part = {(UINT64_C(1) << 56) - 1, 1 << 20, UINT64_MAX};
    const struct wire_value number = {.type = WIRE_VALUE_INTEGER, .integer = INT64_MIN};
    for (size_t bytes = 0; bytes <= WIRE_BATCH_VALUE_BYTES_MAX; bytes += bytes < 200 ? 1 : 100) {
        uint8_t frame[FRAME_BYTES], message[FRAME_BYTES];
        const struct wire_value text = {.type = WIRE_VALUE_TEXT, .data = data, .bytes = bytes};
        uint8_t *first = wire_batch_begin(message, &part), *second = wire_batch_put_item(first, data, 3, &text);
        uint8_t *end = wire_batch_put_item(second, data, 1 + bytes % 1024, &number);
        assert_true((size_t)(second - first) <= WIRE_BATCH_ITEM_OVERHEAD + 3 + bytes &&
                    (size_t)(end - second) <= WIRE_BATCH_ITEM_OVERHEAD + 1 + bytes % 1024);
        size_t size = (size_t)(wire_batch_end(end, bytes) - message);
        end = wire_put_batch_header(frame, 7, 1000, MCOMP__V1__REQUEST__OP_DICT_PUT_MANY, size);
        memcpy(end, message, size);
        Mcomp__V1__Request *request = unpack(frame, end + size);
        assert_int_equal(request->op_case, MCOMP__V1__REQUEST__OP_DICT_PUT_MANY);
        const Mcomp__V1__DictPutMany *batch = request->dict_put_many;
        assert_true(batch->n_items == 2 && batch->expire_ms == bytes && batch->part->id == part.id &&
                    batch->items[1]->value->integer == INT64_MIN);
        assert_bytes(&batch->items[0]->value->text, data, bytes);
        assert_bytes(&batch->items[1]->key, data, 1 + bytes % 1024);
        mcomp__v1__request__free_unpacked(request, NULL);
    }
}

static void batch_results_are_decoded_unless_cut(void **state)
{
    (void)state;
    /* a missing key, an unknown field, and "x" with version 9 */
    static const uint8_t message[] = {0x0a, 0, 0x10, 5, 0x0a, 7, 0x12, 3, 0x12, 1, 'x', 0x18, 9};
    for (size_t cut = 0; cut <= 1; cut++) {
        const uint8_t *at = message, *end = message + sizeof message - cut;
        struct wire_dict_result entry;
        assert_true(wire_batch_next_entry(&at, end, &entry) && !entry.found);
        assert_int_equal(wire_batch_next_entry(&at, end, &entry), !cut);
        assert_true(cut || (entry.found && entry.version == 9 && entry.value.bytes == 1 && entry.value.data[0] == 'x'));
        assert_false(wire_batch_next_entry(&at, end, &entry));
        assert_int_equal(at == end, !cut);
    }
}

static int setup(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i * 7 + 1);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(puts_of_any_size_match),     cmocka_unit_test(inline_decoders_agree_with_general_ones),
        cmocka_unit_test(numbers_of_any_width_match), cmocka_unit_test(headers_of_long_steps_match),
        cmocka_unit_test(waiting_steps_match),        cmocka_unit_test(other_steps_match),
        cmocka_unit_test(transactions_match),         cmocka_unit_test(appends_of_any_size_match),
        cmocka_unit_test(append_responses_match),     cmocka_unit_test(gets_of_any_size_match),
        cmocka_unit_test(step_responses_match),       cmocka_unit_test(results_match),
        cmocka_unit_test(batches_of_any_size_match),  cmocka_unit_test(batch_results_are_decoded_unless_cut),
    };
    return cmocka_run_group_tests_name("wire dict", tests, setup, NULL);
}
