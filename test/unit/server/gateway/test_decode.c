/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "api.pb-c.h"
#include "net/wire/arena.h"
#include "server/gateway/decode.h"

#define MINUS_ONE "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"
#define DECODE(type, literal) decode(&mcomp__api__v1__##type##__descriptor, literal, sizeof(literal) - 1)
#define ASSERT_REFUSED(status, message, type, literal) assert_refused(DECODE(type, literal), status, message)

static struct arena arena;
static struct err err;

/** Returns NULL, and sets `err`, if the message is refused. */
static const void *decode(const ProtobufCMessageDescriptor *descriptor, const void *data, size_t bytes)
{
    ProtobufCMessage *message;
    return decode_request(&message, descriptor, data, bytes, &arena.allocator, &err) == MCOMP_OK ? message : NULL;
}

static void assert_refused(const void *message, enum mcomp_status status, const char *text)
{
    assert_null(message);
    assert_int_equal(err.code, status);
    if (!strstr(err.text, text))
        fail_msg("\"%s\" lacks \"%s\"", err.text, text);
}

static void test_bytes_are_not_copied(void **state UNUSED)
{
    static const char encoded[] = "\x0a\x01"
                                  "d"
                                  "\x12\x03"
                                  "a\0b"
                                  "\x22\x02\x18\x05"
                                  "\x48\x02"
                                  "\x40\x00";
    const Mcomp__Api__V1__PutRequest *put = DECODE(put_request, encoded);
    assert_non_null(put);
    assert_ptr_equal(put->key.data, encoded + 5);
    assert_int_equal(put->key.len, 3);
    assert_int_equal(put->value->integer, -3);
    assert_int_equal(put->return_previous, 1);
    assert_int_equal(put->condition_case, MCOMP__API__V1__PUT_REQUEST__CONDITION_IF_VERSION);
}

static void test_repetitions_follow_the_rules_of_protobuf(void **state UNUSED)
{
    const Mcomp__Api__V1__Operation *merged = DECODE(operation, "\x0a\x02\x18\x07"
                                                                "\x0a\x02\x20\x09");
    assert_int_equal(merged->read->offset, 7);
    assert_int_equal(merged->read->length, 9);
    const Mcomp__Api__V1__Operation *replaced = DECODE(operation, "\x0a\x02\x18\x07"
                                                                  "\x12\x00");
    assert_int_equal(replaced->kind_case, MCOMP__API__V1__OPERATION__KIND_WRITE);
    assert_ptr_equal(replaced->write->base.descriptor, &mcomp__api__v1__write_request__descriptor);
    assert_int_equal(replaced->write->offset, 0);
    const Mcomp__Api__V1__RegionOptions *region = DECODE(region_options, "\x1a\x03\x01\x02\x03"
                                                                         "\x18\x04"
                                                                         "\x1a\x01\x05");
    assert_int_equal(region->n_shape, 5);
    assert_memory_equal(region->shape, ((int64_t[]){1, 2, 3, 4, 5}), 5 * sizeof(int64_t));
}

static void test_unknown_fields_and_values(void **state UNUSED)
{
    ASSERT_REFUSED(MCOMP_UNIMPLEMENTED, "field 15 of GetGridRequest: upgrade the servers first", get_grid_request,
                   "\x78\x00");
    ASSERT_REFUSED(MCOMP_UNIMPLEMENTED, "field 15 of Value", batch_request, "\x0a\x06\x2a\x04\x22\x02\x78\x01");
    assert_non_null(DECODE(job, "\x28\x04"));
    ASSERT_REFUSED(MCOMP_UNIMPLEMENTED, "value 99 of Job.state", job, "\x28\x63");
}

static void test_numbers(void **state UNUSED)
{
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "ReadRequest.offset must not be negative", read_request, "\x18" MINUS_ONE);
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "ReadRequest.length must not be negative", read_request, "\x20" MINUS_ONE);
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "RegionOptions.shape must not be negative", region_options,
                   "\x1a\x0a" MINUS_ONE);
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "ReadRequest.length must be between", read_request,
                   "\x20\x80\x80\x80\x80\x08");
    const Mcomp__Api__V1__FetchAdd *add = DECODE(fetch_add, "\x20" MINUS_ONE);
    assert_true(add->delta == INT64_MIN);
}

static void test_only_strings_must_be_utf8(void **state UNUSED)
{
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "GetRequest.key is a string", get_request, "\x12\x01\xff");
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "Value.text is a string", value, "\x12\x03\xed\xa0\x80");
    ASSERT_REFUSED(MCOMP_INVALID_ARGUMENT, "fallback_queues is a string", take_job_request, "\x22\x02\xc0\x80");
    assert_non_null(DECODE(get_request, "\x1a\x01\xff"));
}

static void test_malformed_messages(void **state UNUSED)
{
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid mcomp.api.v1.ReadRequest", read_request, "\x18");
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", read_request, "\x00\x00");
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", read_request, "\x0a\x02x");
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", read_request, "\x0a" MINUS_ONE);
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", read_request, "\x08\x01");
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", read_request, "\x1a\x01\x01");
    ASSERT_REFUSED(MCOMP_INTERNAL, "not a valid", value,
                   "\x21"
                   "1234567");
}

static void test_limits(void **state UNUSED)
{
    static uint8_t operations[2 * (DECODE_FIELDS_MAX + 1)];
    const ProtobufCMessageDescriptor *descriptor = &mcomp__api__v1__batch_request__descriptor;
    for (size_t i = 0; i < sizeof operations; i += 2)
        operations[i] = 0x0a;
    const Mcomp__Api__V1__BatchRequest *batch = decode(descriptor, operations, sizeof operations - 2);
    assert_int_equal(batch->n_operations, DECODE_FIELDS_MAX);
    assert_refused(decode(descriptor, operations, sizeof operations), MCOMP_RESOURCE_EXHAUSTED,
                   "more than 50000 fields");
    for (size_t limit = 0; limit < 512; limit += 8) {
        arena_limit(&arena, limit);
        assert_refused(decode(descriptor, operations, 200), MCOMP_RESOURCE_EXHAUSTED, "no memory");
    }
    arena_limit(&arena, SIZE_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bytes_are_not_copied),
        cmocka_unit_test(test_repetitions_follow_the_rules_of_protobuf),
        cmocka_unit_test(test_unknown_fields_and_values),
        cmocka_unit_test(test_numbers),
        cmocka_unit_test(test_only_strings_must_be_utf8),
        cmocka_unit_test(test_malformed_messages),
        cmocka_unit_test(test_limits),
    };
    arena_init(&arena);
    int failures = cmocka_run_group_tests(tests, NULL, NULL);
    arena_close(&arena);
    return failures;
}
