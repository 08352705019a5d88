/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the server's codec for batches of keys and of a table's rows with the generated protobuf code. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "lib/wire_compare.h"

#define COUNT_MAX (WIRE_BATCH_KEYS_MAX + 1)
#define FRAME_BYTES (1u << 20)

static const size_t counts[] = {0, 1, 2, 7, 100, WIRE_BATCH_KEYS_MAX, COUNT_MAX};
static uint8_t data[600], frame[FRAME_BYTES], expected[FRAME_BYTES];
static Mcomp__V1__Value values[COUNT_MAX];

/** Sets up values of all types, with lengths on both sides of 128. */
static int setup(void **state UNUSED)
{
    for (size_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i * 7 + 1);
    for (size_t i = 0; i < COUNT_MAX; i++) {
        Mcomp__V1__Value *value = &values[i];
        mcomp__v1__value__init(value);
        value->value_case = (Mcomp__V1__Value__ValueCase)(WIRE_VALUE_DATA + i % WIRE_VALUE_LIMITED_UNTIL);
        if (value->value_case == MCOMP__V1__VALUE__VALUE_DATA || value->value_case == MCOMP__V1__VALUE__VALUE_TEXT ||
            value->value_case == MCOMP__V1__VALUE__VALUE_JSON)
            value->data = (ProtobufCBinaryData){i % sizeof data, data};
        else
            value->limited_until = i % 5 == 0 ? 0 : (UINT64_MAX - i) >> i % 64; /* all numbers share one union member */
    }
    return 0;
}

/** Checks that both decoders agree on a request. If it is short, does the same for each truncation and for each byte
 *  with one bit flipped. */
static void compare_request(const Mcomp__V1__Request *request)
{
    struct arena arena;
    size_t bytes = mcomp__v1__request__pack(request, frame);
    arena_init(&arena);
    wire_compare_request(frame, bytes, &arena);
    for (size_t bit = 0; bytes < 200 && bit < 8 * bytes; bit++) {
        wire_compare_request(frame, bit / 8, &arena);
        frame[bit / 8] ^= (uint8_t)(1u << bit % 8);
        wire_compare_request(frame, bytes, &arena);
        frame[bit / 8] ^= (uint8_t)(1u << bit % 8);
        arena_reset(&arena);
    }
    arena_close(&arena);
}

static void table_steps_match(void **state UNUSED)
{
    Mcomp__V1__Part part = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__part__descriptor), .address = 1u << 16,
                            .length = 1u << 20, .id = UINT64_MAX};
    Mcomp__V1__Part *parts[] = {&part};
    uint32_t count = 1;
    Mcomp__V1__TableIds ids = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__table_ids__descriptor),
                               .n_parts = 1,
                               .parts = parts,
                               .n_counts = 1,
                               .counts = &count,
                               .ids = {8, data}};
    Mcomp__V1__TransactionId id = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__transaction_id__descriptor), .sequence = 5};
    for (unsigned fields = 0; fields < 64; fields++) {
        Mcomp__V1__TableChange change = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__table_change__descriptor),
                                         .ids = fields & 1 ? &ids : NULL,
                                         .operation = MCOMP__V1__TABLE_CHANGE__OPERATION__OPERATION_OPTIMIZE,
                                         .learning_rate = fields & 2 ? 0.5 : 0,
                                         .step_number = fields & 4 ? 300 : 0,
                                         .values = {fields & 8 ? 16 : 0, data},
                                         .idle_ms = fields & 16};
        Mcomp__V1__TableStep step = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__table_step__descriptor),
                                     .id = fields & 32 ? &id : NULL, .change = &change};
        const Mcomp__V1__Request request = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__request__descriptor), .id = 7,
                                            .region_epoch = 9, .op_case = MCOMP__V1__REQUEST__OP_TABLE_STEP,
                                            .table_step = &step};
        compare_request(&request);
        if (change.values.len == 0 || change.idle_ms)
            continue;
        struct arena arena;
        struct wire_request decoded;
        size_t bytes = mcomp__v1__request__pack(&request, frame);
        arena_init(&arena);
        assert_true(wire_request_decode(&decoded, frame, bytes, &arena));
        assert_ptr_equal(decoded.full->table_step->change->values.data, frame + bytes - change.values.len);
        arena_close(&arena);
    }
}

static void requests_match(void **state UNUSED)
{
    static ProtobufCBinaryData keys[COUNT_MAX];
    static Mcomp__V1__DictItem items[COUNT_MAX], *item_list[COUNT_MAX];
    Mcomp__V1__Part part = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__part__descriptor), .address = 1u << 16,
                            .length = 1u << 20, .id = UINT64_MAX};
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    request.id = 7;
    request.timeout_ms = 1000;
    for (size_t i = 0; i < COUNT_MAX; i++) {
        keys[i] = (ProtobufCBinaryData){(i + 1) % 200, data};
        /* Clients cannot put that type. */
        Mcomp__V1__Value *value = &values[i - (values[i].value_case == MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL)];
        items[i] = (Mcomp__V1__DictItem){PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_item__descriptor), keys[i], value};
        item_list[i] = &items[i];
    }
    for (size_t i = 0; i < sizeof counts / sizeof *counts; i++) {
        Mcomp__V1__DictGetMany get = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_get_many__descriptor), &part, counts[i],
                                      keys};
        Mcomp__V1__DictRemoveMany remove = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_remove_many__descriptor), &part,
                                            counts[i], keys};
        Mcomp__V1__DictPutMany put = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_put_many__descriptor), &part, counts[i],
                                      item_list, i % 2 * 60000};
        request.op_case = MCOMP__V1__REQUEST__OP_DICT_GET_MANY;
        request.dict_get_many = &get;
        compare_request(&request);
        request.op_case = MCOMP__V1__REQUEST__OP_DICT_REMOVE_MANY;
        request.dict_remove_many = &remove;
        compare_request(&request);
        request.op_case = MCOMP__V1__REQUEST__OP_DICT_PUT_MANY;
        request.dict_put_many = &put;
        compare_request(&request);
    }
}

/** Encodes the response with `count` entries, of which every seventh is missing, with both encoders. */
static void compare_response(uint64_t id, size_t count)
{
    static Mcomp__V1__DictEntry entries[COUNT_MAX], *entry_list[COUNT_MAX];
    Mcomp__V1__DictGetManyResult result = {PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_get_many_result__descriptor), count,
                                           entry_list};
    uint8_t *end = wire_begin_get_many(frame, id);
    for (size_t i = 0; i < count; i++) {
        Mcomp__V1__Value *value = &values[i];
        enum wire_value_type type = (enum wire_value_type)value->value_case;
        bool has_bytes = type == WIRE_VALUE_DATA || type == WIRE_VALUE_TEXT || type == WIRE_VALUE_JSON,
             is_missing = i % 7 == 3;
        const struct wire_dict_entry found = {type, has_bytes ? (uint32_t)value->data.len : 8,
                                              has_bytes ? data : (const uint8_t *)&value->integer, UINT64_MAX >> i % 64,
                                              i % 3 * (UINT64_MAX / 2)};
        entries[i] = (Mcomp__V1__DictEntry){
            PROTOBUF_C_MESSAGE_INIT(&mcomp__v1__dict_entry__descriptor), .value = is_missing ? NULL : value,
            .version = is_missing ? 0 : found.version, .left_ms = is_missing ? 0 : found.left_ms};
        entry_list[i] = &entries[i];
        const uint8_t *begin = end;
        end = wire_put_batch_entry(end, is_missing ? NULL : &found);
        assert_in_range(end - begin, 2, WIRE_ENTRY_EXTRA_BYTES + found.bytes);
    }
    const Mcomp__V1__Response response = wire_response_ok(id, MCOMP__V1__RESPONSE__RESULT_DICT_GET_MANY, &result);
    size_t bytes = (size_t)(wire_put_message(expected, &response.base) - expected);
    assert_int_equal(wire_end_get_many(frame, id, end) - frame, bytes);
    assert_memory_equal(frame, expected, bytes);
}

static void responses_match(void **state UNUSED)
{
    for (size_t count = 1; count <= WIRE_BATCH_KEYS_MAX; count += count < 300 ? 1 : 181) {
        compare_response(1, count);
        compare_response(UINT64_MAX, count);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(requests_match), cmocka_unit_test(responses_match),
                                       cmocka_unit_test(table_steps_match)};
    return cmocka_run_group_tests_name("wire batch", tests, setup, NULL);
}
