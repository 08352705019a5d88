/* SPDX-License-Identifier: Apache-2.0 */
/** Each client's requests and bytes are counted by kind, and per-user totals outlive the connections. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <cmocka.h>

#include "server/conn/connected_users.h"

#define SECOND UINT64_C(1000000000)

static void assert_traffic(const struct traffic *traffic, uint64_t reads, uint64_t read_bytes, uint64_t writes,
                           uint64_t written_bytes, uint64_t others)
{
    const uint64_t expected[TRAFFIC_KINDS] = {reads, read_bytes, writes, written_bytes, others};
    for (uint32_t i = 0; i < TRAFFIC_KINDS; i++)
        assert_int_equal(stat_get(&traffic->count[i]), expected[i]);
}

static void requests_are_counted_by_kind(void **state)
{
    (void)state;
    struct traffic traffic = {0};
    struct wire_txn txn = {.item_count = 4, .of_kind = {1, 1, 1, 1}, .length = {100, 20, 3, 8}},
                    reads_only = {.item_count = 2, .of_kind = {1, 1}, .length = {100, 20}}, nothing = {.item_count = 0};
    const struct wire_request read = {.op = WIRE_OP_READ}, swap = {.op = WIRE_OP_COMPARE_AND_SWAP},
                              map = {.op = WIRE_OP_MAP}, changing = {.op = WIRE_OP_EXECUTE, .txn = &txn},
                              reading = {.op = WIRE_OP_MULTI, .txn = &reads_only},
                              deciding = {.op = WIRE_OP_DECIDE, .txn = &nothing};
    traffic_count_request(&traffic, &read, true, 10);
    assert_traffic(&traffic, 1, 10, 0, 0, 0);
    traffic_count_request(&traffic, &read, false, 10); /* rejected, so no bytes are counted */
    assert_traffic(&traffic, 2, 10, 0, 0, 0);
    traffic_count_request(&traffic, &swap, true, 8);
    assert_traffic(&traffic, 2, 10, 1, 8, 0);
    traffic_count_request(&traffic, &map, true, 4096);
    assert_traffic(&traffic, 2, 10, 1, 8, 1);
    traffic_count_request(&traffic, &changing, true, 131);
    assert_traffic(&traffic, 2, 30, 2, 19, 1);
    traffic_count_request(&traffic, &changing, false, 131); /* aborted, so no bytes are counted */
    assert_traffic(&traffic, 2, 30, 3, 19, 1);
    traffic_count_request(&traffic, &reading, true, 120);
    assert_traffic(&traffic, 3, 50, 3, 19, 1);
    traffic_count_request(&traffic, &deciding, true, 0);
    assert_traffic(&traffic, 3, 50, 3, 19, 2);
}

static void rate_covers_the_last_seconds(void **state)
{
    (void)state;
    struct traffic traffic = {0};
    struct traffic_meter meter = {0};
    uint64_t now = 1000 * SECOND;
    traffic_update_rates(&meter, &traffic, now);
    assert_traffic(&meter.rate, 0, 0, 0, 0, 0);
    for (int i = 0; i < 30; i++) {
        traffic_count(&traffic, TRAFFIC_WRITES, 10, 4096);
        traffic_update_rates(&meter, &traffic, now += SECOND);
        assert_traffic(&meter.rate, 0, 0, 10, 4096, 0);
    }
    for (int i = 0; i < 11; i++) /* idle for ten seconds */
        traffic_update_rates(&meter, &traffic, now += SECOND);
    assert_traffic(&meter.rate, 0, 0, 0, 0, 0);
}

static bool append_program_initial(struct connected_user *user, void *arg)
{
    char *seen = arg;
    strncat(seen, user->program, 1);
    return strcmp(user->program, "c") != 0;
}

static void connections_are_listed_in_order(void **state)
{
    (void)state;
    static struct connected_user users[4];
    const struct oplog_client client = {0};
    char seen[64] = "";
    for (int i = 0; i < 4; i++) {
        char name[2] = {(char)('a' + i), 0};
        Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
        hello.program = name;
        connected_users_add(&users[i], &client);
        connected_users_set_hello(&users[i], &hello);
    }
    connected_users_for_each(users[0].connection, append_program_initial, seen);
    assert_string_equal(seen, "bc"); /* the callback stops the iteration at "c" */
    connected_users_remove(&users[1]);
    connected_users_remove(&users[1]);
    seen[0] = 0;
    connected_users_for_each(0, append_program_initial, seen);
    assert_string_equal(seen, "ac");
    for (int i = 0; i < 4; i++)
        connected_users_remove(&users[i]);
}

static void client_strings_are_sanitized(void **state)
{
    (void)state;
    struct connected_user user = {0};
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    char longest[200];
    memset(longest, 'x', sizeof longest);
    longest[sizeof longest - 1] = 0;
    hello.program = (char *)"\033[31mred\n\xff";
    hello.client = longest; /* old clients send only this field */
    connected_users_set_hello(&user, &hello);
    assert_string_equal(user.program, "\\x1b[31mred\\n\\xff");
    assert_int_equal(strlen(user.library), CLIENT_TEXT_BYTES - 1);
    assert_string_equal(user.library + CLIENT_TEXT_BYTES - 4, "...");
}

static const struct user_totals *find(const struct user_totals *sums, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(sums[i].name, name) == 0)
            return &sums[i];
    return NULL;
}

static void user_totals_persist_and_are_bounded(void **state)
{
    (void)state;
    static struct user_totals sums[USERS_COUNTED_MAX + 2];
    assert_int_equal(connected_users_get_totals(sums), 0); /* connections without TLS have no user */
    for (uint32_t i = 0; i < 2 * USERS_COUNTED_MAX; i++) {
        struct identity who = {.role = i % 2 ? IDENTITY_NODE : IDENTITY_USER, .node = i};
        struct connected_user user = {0};
        snprintf(who.name, sizeof who.name, "u%u", i);
        connected_users_add(&user, &(struct oplog_client){.who = connected_users_assign_number(&who)});
        traffic_count(&user.traffic, TRAFFIC_READS, 1, 10);
        connected_users_remove(&user);
        /* a worker finishes after the connection has closed */
        connected_users_add_traffic(&user, &(struct traffic){{1, 10}});
    }
    size_t count = connected_users_get_totals(sums);
    assert_int_equal(count, USERS_COUNTED_MAX + 2);
    assert_int_equal(find(sums, count, "nodes")->count[TRAFFIC_READ_BYTES], 20 * USERS_COUNTED_MAX);
    assert_int_equal(find(sums, count, "user u0")->count[TRAFFIC_READS], 2);
    assert_int_equal(find(sums, count, "others")->count[TRAFFIC_READS], 0);
    struct connected_user late = {0};
    const struct identity who = {.role = IDENTITY_USER, .name = "late"};
    connected_users_add(&late, &(struct oplog_client){.who = connected_users_assign_number(&who)});
    traffic_count(&late.traffic, TRAFFIC_READS, 1, 10);
    assert_int_equal(connected_users_get_totals(sums), count);
    assert_int_equal(find(sums, count, "others")->count[TRAFFIC_READS], 1);
    assert_int_equal(find(sums, count, "others")->connections, 1);
    connected_users_remove(&late);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(requests_are_counted_by_kind),        cmocka_unit_test(rate_covers_the_last_seconds),
        cmocka_unit_test(connections_are_listed_in_order),     cmocka_unit_test(client_strings_are_sanitized),
        cmocka_unit_test(user_totals_persist_and_are_bounded),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
