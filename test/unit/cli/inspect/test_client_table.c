/* SPDX-License-Identifier: Apache-2.0 */
/** Tests that `mcomp clients` sums the connections of each program and lists the busiest first. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/inspect/client_table.h"

static const struct mcomp_client clients[] = {
    {.user = "user ana",
     .program = "fill",
     .process_id = 7,
     .address = "10.0.0.7:1",
     .connected_ms = 5,
     .requests = 1,
     .total = {1, 10, 2, 20, 3}},
    {.user = "user ana", .program = "fill", .process_id = 8, .address = "10.0.0.7:2", .total = {.read_bytes = 1000}},
    {.user = "user ana",
     .program = "fill",
     .process_id = 7,
     .address = "10.0.0.7:3",
     .connected_ms = 9,
     .requests = 2,
     .total = {1, 10, 2, 20, 3},
     .rate = {.written_bytes = 1}},
    {.user = "user ana", .program = "fill", .process_id = 7, .address = "10.0.0.70:1"}, /* another machine */
    {.user = "user bo", .program = "fill", .process_id = 7, .address = "10.0.0.7:4"},
};
#define COUNT (sizeof clients / sizeof *clients)

static void connections_of_a_program_are_added_up(void **state)
{
    (void)state;
    struct client_row rows[COUNT];
    for (size_t i = 0; i < COUNT; i++)
        rows[i] = client_row_from_client(&clients[i], (uint32_t)i);
    assert_int_equal(client_rows_merge(rows, COUNT), 4);
    client_rows_sort(rows, 4);
    /* this client comes first because it is writing now, if only one byte */
    assert_int_equal(rows[0].client->process_id, 7);
    assert_int_equal(rows[0].connections, 2);
    assert_int_equal(rows[0].connected_ms, 9);
    assert_int_equal(rows[0].requests, 3);
    assert_int_equal(rows[0].total.writes, 4);
    assert_int_equal(rows[0].total.read_bytes, 20);
    assert_int_equal(rows[0].node, CLIENT_ANY_NODE);
    assert_int_equal(rows[1].client->process_id, 8);
    assert_ptr_equal(rows[2].client, &clients[3]);
    assert_ptr_equal(rows[3].client, &clients[4]);
}

static void connections_can_be_listed_separately(void **state)
{
    (void)state;
    struct client_row rows[COUNT];
    for (size_t i = 0; i < COUNT; i++)
        rows[i] = client_row_from_client(&clients[i], (uint32_t)i);
    client_rows_sort(rows, COUNT);
    assert_int_equal(rows[0].node, 2);
    assert_int_equal(rows[1].node, 1);
    assert_int_equal(rows[2].node, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(connections_of_a_program_are_added_up),
                                       cmocka_unit_test(connections_can_be_listed_separately)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
