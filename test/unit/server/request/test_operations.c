/* SPDX-License-Identifier: Apache-2.0 */
/** Every protocol operation has a row in the server's table, and its user-visible properties do not change. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

#include "base/varint.h"
#include "server/conn/shared_buffer.h"
#include "server/request/data_read.h"
#include "server/request/operations.h"

/** User-visible properties of an operation: its name in logs, statistics and metrics, its counter in `mcomp status`,
 *  whether it appears in the operation log, and whether docs/reference/protocol.md allows repeating it. */
static const struct expected {
    const char *field; /* field name in Request */
    const char *name, *counter;
    bool logged, repeatable;
} all[] = {
    {"hello", "hello", "other", false, true},
    {"impersonate", "impersonate", "other", false, false},
    {"read", "read", "read", true, true},
    {"write", "write", "write", true, false},
    {"fetch_add", "add", "fetch_add", true, false},
    {"compare_and_swap", "cas", "compare_and_swap", true, false},
    {"multi", "multi", "multi", true, false},
    {"rows", "multi", "multi", true, false},
    {"write_shared", "write", "write", true, false},
    {"update", "update", "transaction", true, false},
    {"reduce", "reduce", "read", true, true},
    {"status", "status", "other", false, true},
    {"restore_begin", "restore-begin", "other", true, true},
    {"restore_data", "restore-data", "other", true, true},
    {"restore_end", "restore-end", "other", true, true},
    {"restore_lost", "restore-begin", "other", true, true},
    {"open_session", "open-session", "other", false, true},
    {"close_session", "close-session", "other", false, true},
    {"execute", "execute", "transaction", true, false},
    {"prepare", "prepare", "transaction", true, true},
    {"decide", "decide", "transaction", false, true},
    {"resolve", "resolve", "transaction", false, true},
    {"list_transactions", "list-transactions", "other", false, true},
    {"map", "map", "other", false, true},
    {"watch", "watch", "other", true, true},
    {"stats", "stats", "other", false, true},
    {"diagnose", "diagnose", "other", false, true},
    {"recover", "recover", "other", false, false},
    {"clients", "clients", "other", false, true},
    {"end_clients", "end-clients", "other", false, false},
    {"reclaim", "reclaim", "other", false, true},
    {"restore", "restore", "other", false, true},
    {"end_copies", "end-copies", "other", false, true},
    {"compare_copies", "compare-copies", "other", false, true},
    {"new_region_epoch", "new-region-epoch", "other", false, true},
    /* these three write their own lines to the operation log */
    {"look_up", "look-up", "other", false, true},
    {"create_region", "create-region", "other", false, true},
    {"grow_region", "grow-region", "other", false, true},
    {"drop_region", "drop-region", "other", false, true},
    {"check_name", "check-name", "other", false, true},
    {"quotas", "quotas", "other", false, true},
    {"list_regions", "list-regions", "other", false, true},
    {"take", "take", "other", true, true},
    {"release", "release", "other", true, true},
    {"keep_owner", "keep-owner", "other", false, true},
    {"holders", "holders", "other", false, true},
    {"execute_steps", "steps", "transaction", true, false},
    {"prepare_steps", "prepare-steps", "transaction", true, true},
    {"open_part", "open-part", "other", true, true},
    {"dict_get", "dict-get", "other", true, true},
    {"dict_get_many", "dict-get-many", "other", true, true},
    {"dict_put_many", "dict-put-many", "other", true, false},
    {"dict_remove_many", "dict-remove-many", "other", true, false},
    {"dict_peek", "dict-peek", "other", true, true},
    {"dict_scan", "dict-scan", "other", true, true},
    {"job_scan", "job-scan", "other", true, true},
    {"job_get", "job-get", "other", true, true},
    {"job_wait", "job-wait", "other", true, true},
    {"job_select", "job-select", "other", true, true},
    {"log_read", "log-read", "other", true, true},
    {"table_gather", "table-gather", "other", true, true},
    {"table_step", "table-step", "transaction", true, false},
    {"table_search", "table-search", "other", true, true},
    {"table_search_extended", "table-search", "other", true, true},
    {"table_scan", "table-scan", "other", true, true},
    {"create_table", "create-region", "other", false, true},
    {"create_tracking_table", "create-region", "other", false, true},
};

static const struct expected *find_expected(const char *field)
{
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (strcmp(all[i].field, field) == 0)
            return &all[i];
    fail_msg("Request has the operation %s, and this test has no row for it", field);
    return NULL;
}

/** Encodes a message that contains only `field`, set to an empty submessage. Returns its length. */
static size_t put_empty(uint8_t *out, const ProtobufCFieldDescriptor *field)
{
    uint8_t *end = varint_put(out, (uint64_t)field->id << 3 | 2);
    *end++ = 0;
    return (size_t)(end - out);
}

static void each_operation_has_a_row(void **state)
{
    const ProtobufCMessageDescriptor *request = &mcomp__v1__request__descriptor,
                                     *status = &mcomp__v1__status_result__descriptor;
    struct arena arena;
    size_t found = 0;
    (void)state;
    arena_init(&arena);
    for (unsigned i = 0; i < request->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &request->fields[i];
        struct wire_request decoded;
        uint8_t body[8];
        if (!(field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF))
            continue;
        const struct expected *expected = find_expected(field->name);
        assert_true(wire_request_decode(&decoded, body, put_empty(body, field), &arena));
        shared_buffer_resolve(body, &decoded);
        const struct operation *operation = &server_operations[decoded.op];
        if (decoded.op == WIRE_OP_NONE || !operation->name)
            fail_msg(
                "the server has no row for the operation %s (src/server/request/operations.c), or src/net/wire/fields.h none for its field",
                field->name);
        assert_string_equal(operation->name, expected->name);
        assert_int_equal(operation->counter,
                         protobuf_c_message_descriptor_get_field_by_name(status, expected->counter)->offset);
        assert_int_equal((operation->flags & OP_LOGGED) != 0, expected->logged);
        assert_int_equal((operation->flags & OP_IDEMPOTENT) != 0, expected->repeatable);
        assert_true(operation->check && operation->payload && operation->reply && operation->run);
        arena_reset(&arena);
        found++;
    }
    assert_int_equal(found, sizeof all / sizeof *all);
    arena_close(&arena);
}

/** A result has the same field number as its request. Transactions share the number of the first transaction
 *  request. */
static void each_result_names_its_operation(void **state)
{
    const ProtobufCMessageDescriptor *request = &mcomp__v1__request__descriptor,
                                     *response = &mcomp__v1__response__descriptor;
    struct arena arena;
    (void)state;
    arena_init(&arena);
    for (unsigned i = 0; i < response->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &response->fields[i];
        struct wire_response reply;
        struct wire_request decoded;
        uint8_t body[8];
        if (!(field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF))
            continue;
        size_t bytes = put_empty(body, field);
        assert_true(wire_response_decode(&reply, body, bytes, &arena));
        if (strcmp(field->name, "wrong_node") == 0) {
            assert_int_equal(reply.result, WIRE_OP_NONE);
            continue;
        }
        assert_non_null(protobuf_c_message_descriptor_get_field(request, field->id));
        assert_true(wire_request_decode(&decoded, body, bytes, &arena));
        assert_int_equal(reply.result, decoded.op);
        assert_int_not_equal(reply.result, WIRE_OP_NONE);
        arena_reset(&arena);
    }
    arena_close(&arena);
}

static void leases_cover_no_change_lock_or_name(void **state)
{
    struct wire_txn txn = {.item_count = 2, .of_kind[TXN_ITEM_READ] = 1};
    (void)state;
    for (enum wire_op op = 0; op < WIRE_OP_COUNT; op++) {
        if (server_operations[op].flags & OP_CHANGES || op == WIRE_OP_KEEP_OWNER || op == WIRE_OP_LOOK_UP)
            assert_false(operation_is_data_read(&(struct wire_request){.op = op, .txn = &txn}));
    }
    txn.item_count = 1;
    assert_true(operation_is_data_read(&(struct wire_request){.op = WIRE_OP_MULTI, .txn = &txn}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_operation_has_a_row),
                                       cmocka_unit_test(leases_cover_no_change_lock_or_name),
                                       cmocka_unit_test(each_result_names_its_operation)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
