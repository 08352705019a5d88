/* SPDX-License-Identifier: Apache-2.0 */
/** Locks of one node: each rule of docs/protocol.md once. */
#include "node.h"

#include <stdlib.h>
#include <string.h>

#define GRACE (30 * SECOND)

static struct node node;
static struct owners_contact contact[4];

static void taken_cb(void *arg, void *request, enum owners_says says, const struct owners_taken *taken)
{
    struct told *told = request;
    (void)arg;
    told->count++;
    told->says = says;
    told->taken = *taken;
}

static void seen_cb(void *arg, void *request, enum owners_says says, const struct owners_lock *lock)
{
    struct told *told = request;
    static struct owners_holder holders[OWNERS_TOLD_MAX];
    (void)arg;
    told->count++;
    told->says = says;
    owners_look(lock, &told->view, holders);
    memcpy(told->holders, holders, sizeof told->holders);
}

static const struct owners_calls calls = {.taken = taken_cb, .seen = seen_cb};

static int setup(void **state)
{
    (void)state;
    owners_close(node.owners);
    node = (struct node){.now_ns = 5 * SECOND, .memory = 1};
    for (uint64_t i = 0; i < 4; i++)
        contact[i] = (struct owners_contact){.number = i + 1};
    node_start(&node, calls, 0);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    owners_close(node.owners);
    node.owners = NULL;
    return 0;
}

/** Owner i on connection i; tickets tell its requests apart. */
static struct owners_request wish(uint32_t owner, uint64_t ticket, bool shared, uint32_t wait_ms)
{
    struct owners_request request = {.ticket = ticket, .address = 8, .shared = shared, .wait_ms = wait_ms};
    request.id.bytes[0] = (uint8_t)(owner + 1);
    return request;
}

static enum owners_says ask(uint32_t on, const struct owners_request *request, struct told *told)
{
    struct owners_ticket *ticket = NULL;
    *told = (struct told){0};
    enum owners_says says = owners_take(node.owners, &contact[on], request, node.now_ns, &told->taken, &ticket);
    if (says == OWNERS_WAITS)
        owners_attach(ticket, told);
    return says;
}

static enum owners_says take(uint32_t owner, uint64_t ticket, bool shared, uint32_t wait_ms, struct told *told)
{
    struct owners_request request = wish(owner, ticket, shared, wait_ms);
    return ask(owner, &request, told);
}

static bool release(uint32_t owner, uint64_t ticket)
{
    struct owners_request request = wish(owner, ticket, false, 0);
    bool held;
    assert_int_equal(owners_release(node.owners, &contact[owner], &request, node.now_ns, &held), OWNERS_DONE);
    return held;
}

static void keep(uint32_t owner)
{
    struct owners_request request = wish(owner, 0, false, 0);
    uint64_t lost[OWNERS_TOLD_MAX];
    size_t count;
    bool known;
    assert_int_equal(owners_keep(node.owners, &contact[owner], &request.id, false, node.now_ns, &known, lost, &count), OWNERS_DONE);
}

static uint64_t holders(void)
{
    return node.word[1] & OWNERS_ALONE;
}

static void one_holds_it_and_the_next_gets_it_in_the_same_step(void **state)
{
    struct told a, b;
    (void)state;
    assert_int_equal(take(0, 1, false, 0, &a), OWNERS_DONE);
    assert_true(a.taken.taken);
    assert_int_equal(node.word[1], a.taken.value);
    assert_int_equal(holders(), OWNERS_ALONE);
    assert_int_equal(take(1, 1, false, 0, &b), OWNERS_DONE);
    assert_false(b.taken.taken);
    assert_int_equal(take(1, 2, false, OWNERS_NO_LIMIT_MS, &b), OWNERS_WAITS);
    node.changes = 0;
    assert_true(release(0, 1));
    assert_int_equal(b.count, 1);
    assert_true(b.taken.taken);
    assert_int_equal(node.changes, 1);
    assert_int_equal(node.word[1], b.taken.value);
    assert_true(b.taken.value >> 16 > a.taken.value >> 16);
    assert_false(release(0, 1));
    assert_true(release(1, 2));
    assert_int_equal(holders(), 0);
}

static void readers_do_not_pass_a_writer(void **state)
{
    struct told reader[3], writer;
    (void)state;
    assert_int_equal(take(0, 1, true, 0, &reader[0]), OWNERS_DONE);
    assert_int_equal(take(0, 2, true, 0, &reader[1]), OWNERS_DONE);
    assert_int_equal(holders(), 2);
    assert_int_equal(reader[0].taken.value >> 16, reader[1].taken.value >> 16);
    assert_int_equal(take(1, 1, false, 1000, &writer), OWNERS_WAITS);
    assert_int_equal(take(2, 1, true, 5000, &reader[2]), OWNERS_WAITS);
    release(0, 1);
    assert_int_equal(writer.count, 0);
    node_pass(&node, 1000 * MS); /* the writer gives up, and the reader behind it may go on */
    assert_true(writer.count == 1 && !writer.taken.taken);
    assert_true(reader[2].count == 1 && reader[2].taken.taken);
    assert_int_equal(holders(), 2);
}

static void a_lost_connection_frees_after_a_second_unless_the_owner_comes_back(void **state)
{
    struct told a, b, again;
    (void)state;
    take(0, 1, false, 0, &a);
    take(1, 1, false, OWNERS_NO_LIMIT_MS, &b);
    owners_disconnected(node.owners, &contact[0], node.now_ns);
    node_pass(&node, OWNERS_AWAY_NS - 1);
    struct owners_request request = wish(0, 1, false, 0);
    assert_int_equal(ask(2, &request, &again), OWNERS_DONE);
    assert_int_equal(again.taken.value, a.taken.value);
    node_pass(&node, 2 * SECOND);
    keep(1);
    assert_int_equal(b.count, 0);
    owners_disconnected(node.owners, &contact[2], node.now_ns);
    node_pass(&node, OWNERS_AWAY_NS);
    assert_true(b.count == 1 && b.taken.taken);
}

static void silence_frees_after_the_lease(void **state)
{
    struct told a, b;
    struct owners_request request = wish(0, 1, false, 0);
    (void)state;
    request.lease_ms = 2000;
    ask(0, &request, &a);
    assert_int_equal(a.taken.lease_ms, 2000);
    take(1, 1, false, OWNERS_NO_LIMIT_MS, &b);
    for (int i = 0; i < 5; i++) {
        node_pass(&node, 1900 * MS);
        keep(0);
        keep(1);
    }
    assert_int_equal(b.count, 0);
    node_pass(&node, 2000 * MS);
    assert_true(b.count == 1 && b.taken.taken);
    assert_int_equal(owners_count(node.owners).freed, 1);
}

static void a_node_that_stood_still_hears_first(void **state)
{
    struct told a;
    (void)state;
    take(0, 1, false, 0, &a);
    node.now_ns += 60 * SECOND;
    owners_tick(node.owners, node.now_ns);
    assert_int_equal(holders(), OWNERS_ALONE);
    keep(0);
    node_pass(&node, 9 * SECOND);
    assert_int_equal(holders(), OWNERS_ALONE);
    node_pass(&node, 1 * SECOND);
    assert_int_equal(holders(), 0);
}

static void what_comes_late_on_an_old_connection_counts_for_nothing(void **state)
{
    struct told a, late;
    struct owners_request request = wish(0, 1, false, 0);
    (void)state;
    assert_int_equal(ask(0, &request, &a), OWNERS_DONE);
    assert_int_equal(ask(1, &request, &a), OWNERS_DONE); /* the client has connected again, */
    bool held;
    assert_int_equal(owners_release(node.owners, &contact[1], &request, node.now_ns, &held), OWNERS_DONE);
    assert_int_equal(ask(0, &request, &late), OWNERS_MOVED); /* and this was under way all the time */
    assert_int_equal(holders(), 0);
    request.address = 16;
    take(1, 1, false, 0, &a);
    request = wish(1, 1, true, 0);
    assert_int_equal(ask(1, &request, &late), OWNERS_MISUSE);
}

static void a_new_server_waits_for_those_who_held(void **state)
{
    struct told a, b, c;
    struct owners_request mine = wish(0, 1, false, 0);
    (void)state;
    ask(0, &mine, &a);
    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    assert_int_equal(take(1, 1, false, OWNERS_NO_LIMIT_MS, &b), OWNERS_WAITS);
    assert_int_equal(take(1, 2, false, 0, &c), OWNERS_DONE);
    assert_false(c.taken.taken);
    mine.value = a.taken.value;
    mine.memory = node.memory + 1; /* a restore came between */
    assert_int_equal(ask(0, &mine, &c), OWNERS_DONE);
    assert_false(c.taken.taken);
    mine.memory = node.memory;
    assert_int_equal(ask(0, &mine, &c), OWNERS_DONE);
    assert_int_equal(c.taken.value, a.taken.value);
    assert_int_equal(b.count, 0);
    release(0, 1);
    assert_int_equal(b.count, 0); /* others may have waited before it, and come back */
    node_pass(&node, OWNERS_AWAY_NS);
    assert_int_equal(b.count, 1);

    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    take(2, 1, false, OWNERS_NO_LIMIT_MS, &c);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(c.count, 0);
        keep(2);
        node_pass(&node, 7 * SECOND + 500 * MS);
    }
    assert_true(c.count == 1 && c.taken.taken); /* nobody came */
}

static void a_release_that_the_old_server_did_not_answer_counts_once(void **state)
{
    struct told a, b, writer;
    struct owners_request first = wish(0, 1, true, 0), second = wish(1, 1, true, 0);
    bool held;
    (void)state;
    ask(0, &first, &a);
    ask(1, &second, &b);
    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    take(2, 1, false, OWNERS_NO_LIMIT_MS, &writer);
    first.value = a.taken.value;
    first.memory = second.memory = node.memory;
    for (int i = 0; i < 3; i++)
        assert_int_equal(owners_release(node.owners, &contact[0], &first, node.now_ns, &held), OWNERS_DONE);
    assert_int_equal(writer.count, 0);
    assert_int_equal(holders(), 1);
    second.value = b.taken.value;
    assert_int_equal(owners_release(node.owners, &contact[1], &second, node.now_ns, &held), OWNERS_DONE);
    assert_true(held);
    node_pass(&node, OWNERS_AWAY_NS);
    assert_int_equal(writer.count, 1);
}

static void a_word_that_cannot_be_changed_now_is_changed_later(void **state)
{
    struct told a, b;
    (void)state;
    node.frozen = true;
    assert_int_equal(take(0, 1, false, 0, &a), OWNERS_WAITS); /* it is free */
    node_pass(&node, 50 * MS);
    assert_int_equal(a.count, 0);
    node.frozen = false;
    node_pass(&node, 50 * MS);
    assert_true(a.count == 1 && a.taken.taken);
    take(1, 1, false, OWNERS_NO_LIMIT_MS, &b);
    node.frozen = true;
    assert_true(release(0, 1));
    assert_int_equal(b.count, 0);
    assert_int_equal(node.word[1], a.taken.value);
    node.frozen = false;
    node_pass(&node, 50 * MS);
    assert_true(b.count == 1 && b.taken.taken);
}

static size_t lost_by(uint32_t owner, uint64_t lost[OWNERS_TOLD_MAX])
{
    struct owners_request request = wish(owner, 0, false, 0);
    size_t count;
    bool known;
    assert_int_equal(owners_keep(node.owners, &contact[owner], &request.id, false, node.now_ns, &known, lost, &count), OWNERS_DONE);
    return count;
}

static void a_restore_frees_all_locks_and_changes_no_byte(void **state)
{
    struct told a, waits, seen = {0}, late, next;
    uint64_t lost[OWNERS_TOLD_MAX];
    struct owners_request before = wish(2, 2, false, OWNERS_NO_LIMIT_MS);
    (void)state;
    take(0, 1, false, 0, &a);
    take(1, 1, false, OWNERS_NO_LIMIT_MS, &waits);
    owners_watch(node.owners, &contact[3], 8, 1, 60000, node.now_ns, &seen);
    memcpy(&node.word[1], "1000EURO", 8);
    node.changes = 0;
    owners_restored(node.owners, ++node.memory, node.now_ns);
    assert_true(waits.count == 1 && waits.says == OWNERS_REPLACED);
    node_pass(&node, 300 * MS);
    before.waited_ns = 301 * MS; /* the client was cut off for a moment */
    assert_int_equal(ask(2, &before, &late), OWNERS_REPLACED);
    release(1, 1);
    node_pass(&node, 2 * SECOND);
    assert_int_equal(node.changes, 0);
    assert_int_equal(take(2, 3, false, 0, &next), OWNERS_WAITS); /* the holder does not know yet */
    node_pass(&node, 500 * MS);
    assert_int_equal(next.count, 0);
    assert_true(lost_by(0, lost) == 1 && lost[0] == 1);
    node_pass(&node, 100 * MS);
    assert_true(next.count == 1 && next.taken.taken);
    assert_int_equal(lost_by(0, lost), 0);
    assert_false(release(0, 1));
    assert_int_equal(node.word[1], next.taken.value);
}

static void a_new_server_with_other_bytes_refuses_what_waited_for_the_old_ones(void **state)
{
    struct told told;
    struct owners_request request = wish(0, 1, false, OWNERS_NO_LIMIT_MS);
    (void)state;
    node.replaced = true;
    node_start(&node, calls, 0);
    node.now_ns += 200 * MS;
    request.waited_ns = 300 * MS;
    assert_int_equal(ask(0, &request, &told), OWNERS_REPLACED);
    request.waited_ns = 100 * MS;
    assert_int_equal(ask(0, &request, &told), OWNERS_WAITS);
    assert_int_equal(node.changes, 0);
    node_pass(&node, OWNERS_AWAY_NS);
    assert_true(told.count == 1 && told.taken.taken);
}

static void a_lock_whose_word_was_overwritten_is_free_and_goes_to_none_that_waited(void **state)
{
    struct told a, b, c, waits;
    uint64_t lost[OWNERS_TOLD_MAX];
    (void)state;
    take(0, 1, true, 0, &a);
    node.word[1] = 0;
    take(1, 1, true, 0, &b);
    assert_true(b.taken.taken && b.taken.value >> 16 > a.taken.value >> 16);
    assert_int_equal(holders(), 1);
    assert_false(release(0, 1));
    node.word[1] = 5 << 16;
    assert_int_equal(take(2, 2, false, 0, &c), OWNERS_DONE);
    assert_true(c.taken.taken);
    take(2, 1, false, OWNERS_NO_LIMIT_MS, &waits);
    take(3, 1, false, OWNERS_NO_LIMIT_MS, &b);
    owners_disconnected(node.owners, &contact[3], node.now_ns);
    node.word[1] = UINT64_MAX; /* the lock's region was dropped, and something else is there */
    node.changes = 0;
    assert_true(lost_by(2, lost) == 1 && lost[0] == 2);
    assert_true(waits.count == 1 && waits.says == OWNERS_REPLACED);
    struct owners_request again = wish(3, 1, false, OWNERS_NO_LIMIT_MS);
    contact[3].number += 10;
    assert_int_equal(ask(3, &again, &b), OWNERS_REPLACED);
    release(2, 2);
    node_pass(&node, SECOND);
    assert_int_equal(node.changes, 0);
    assert_int_equal(take(0, 7, false, 0, &a), OWNERS_DONE); /* the highest number does no harm */
    assert_true(a.taken.taken);
}

static void watching_changes_no_byte(void **state)
{
    struct told seen = {0};
    (void)state;
    memcpy(&node.word[1], "1000EURO", 8);
    node_start(&node, calls, GRACE);
    contact[3] = (struct owners_contact){.number = 4};
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, 0, 60000, node.now_ns, &seen), OWNERS_WAITS);
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, seen.view.version, 60000, node.now_ns, &seen), OWNERS_WAITS);
    node_pass(&node, 2 * GRACE);
    assert_int_equal(seen.count, 2);
    assert_int_equal(node.changes, 0);
}

static void no_number_is_given_twice(void **state)
{
    struct told told;
    uint64_t last = 0;
    (void)state;
    for (uint64_t i = 1; i <= 20; i++) {
        assert_int_equal(take(0, i, false, 0, &told), OWNERS_DONE);
        assert_true(told.taken.taken && told.taken.value >> 16 > last);
        last = told.taken.value >> 16;
        release(0, i);
        node.word[1] = 0; /* as after a restore, or when the region was made anew */
        if (i % 5 != 0)
            continue;
        node.now_ns = 5 * SECOND; /* the next machine's clock is behind */
        node_start(&node, calls, i % 10 ? GRACE : 0);
        LIST_INIT(&contact[0].owners);
    }
}

/** The server is another one five times a second, and each second time without the memory, or with one that lacks the last changes. */
static void numbers_grow_though_memory_is_lost(void **state)
{
    struct told told;
    uint64_t last = 0;
    (void)state;
    for (uint64_t i = 1; i <= 40; i++) {
        assert_int_equal(take(0, i, false, 0, &told), OWNERS_DONE);
        assert_true(told.taken.taken && told.taken.value >> 16 > last);
        last = told.taken.value >> 16;
        release(0, i);
        node_pass(&node, SECOND / 5);
        if (i % 2 == 0)
            node.numbers = node.word[1] = 0;
        node_start(&node, calls, 0);
        LIST_INIT(&contact[0].owners);
    }
}

static void requests_keep_their_order_when_the_server_is_another(void **state)
{
    enum { WAITING = 100 };
    static struct told told[WAITING];
    struct told holder;
    struct owners_request mine = wish(0, 1, false, 0);
    (void)state;
    ask(0, &mine, &holder);
    owners_end(node.owners);
    node_start(&node, calls, GRACE);
    for (uint32_t i = 0; i < 4; i++)
        contact[i] = (struct owners_contact){.number = i + 1};
    mine.value = holder.taken.value;
    mine.memory = node.memory;
    assert_int_equal(ask(0, &mine, &holder), OWNERS_DONE);
    assert_true(release(0, 1));
    for (uint32_t i = 0; i < WAITING; i++) {
        uint32_t place = i * 37 % WAITING; /* they come back in another order */
        struct owners_request request = wish(1, 1 + place, false, OWNERS_NO_LIMIT_MS);
        request.waited_ns = (WAITING - place) * MS;
        node.now_ns += 1000;
        assert_int_equal(ask(1, &request, &told[place]), OWNERS_WAITS);
    }
    node_pass(&node, OWNERS_AWAY_NS);
    for (uint32_t i = 0; i < WAITING; i++) {
        assert_int_equal(told[i].count, 1);
        assert_true(i + 1 == WAITING || told[i + 1].count == 0);
        assert_true(release(1, 1 + i));
    }
}

static void who_watches_is_told_of_each_holder(void **state)
{
    struct told a, seen, next;
    struct owners_request request = wish(0, 1, false, 0);
    (void)state;
    seen = next = (struct told){0};
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, 0, 60000, node.now_ns, &seen), OWNERS_WAITS);
    assert_true(seen.count == 1 && seen.view.total == 0);
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, seen.view.version, 60000, node.now_ns, &next), OWNERS_WAITS);
    assert_int_equal(next.count, 0);
    request.name = "worker 7";
    ask(0, &request, &a);
    assert_true(next.count == 1 && next.view.total == 1);
    assert_string_equal(next.holders[0].name, "worker 7");
    assert_int_equal(next.holders[0].id, a.taken.holder);
    seen = (struct told){0};
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, next.view.version, 500, node.now_ns, &seen), OWNERS_WAITS);
    node_pass(&node, 500 * MS);
    assert_true(seen.count == 1 && seen.view.version == next.view.version);
    seen = (struct told){0};
    assert_int_equal(owners_watch(node.owners, &contact[3], 8, next.view.version, 60000, node.now_ns, &seen), OWNERS_WAITS);
    owners_disconnected(node.owners, &contact[3], node.now_ns);
    assert_true(seen.count == 1 && seen.says == OWNERS_GONE);
}

static void a_server_that_stops_gives_no_lock(void **state)
{
    struct told a, b, seen = {0};
    (void)state;
    take(0, 1, false, 0, &a);
    take(1, 1, false, OWNERS_NO_LIMIT_MS, &b);
    owners_watch(node.owners, &contact[1], 16, 1, 60000, node.now_ns, &seen);
    owners_end(node.owners);
    assert_true(b.count == 1 && b.says == OWNERS_LATER && seen.count == 1 && seen.says == OWNERS_LATER);
    assert_int_equal(node.word[1], a.taken.value);
    assert_int_equal(take(1, 2, false, OWNERS_NO_LIMIT_MS, &b), OWNERS_LATER);
    assert_int_equal(take(1, 1, false, OWNERS_NO_LIMIT_MS, &b), OWNERS_LATER); /* the same request again */
    assert_true(release(0, 1));
    assert_int_equal(holders(), 0); /* the next server gives it to those that come back */
}

static void memory_has_a_limit(void **state)
{
    struct told *told = calloc(20000, sizeof *told);
    uint32_t i = 0; /* over four owners, who have more room than there is memory */
    (void)state;
    assert_non_null(told);
    while (i < 20000 && take(i % 4, 1 + i, false, OWNERS_NO_LIMIT_MS, &told[i]) != OWNERS_FULL)
        i++;
    assert_in_range(i, 1000, 19999);
    assert_int_equal(owners_count(node.owners).held + owners_count(node.owners).waiting, i);
    for (uint32_t j = 0; j < i; j++)
        assert_true(release(j % 4, 1 + j));
    assert_int_equal(owners_count(node.owners).held + owners_count(node.owners).waiting, 0);
    assert_int_equal(take(0, 30000, false, 0, &told[0]), OWNERS_DONE);
    free(told);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(one_holds_it_and_the_next_gets_it_in_the_same_step, setup),
        cmocka_unit_test_setup(readers_do_not_pass_a_writer, setup),
        cmocka_unit_test_setup(a_lost_connection_frees_after_a_second_unless_the_owner_comes_back, setup),
        cmocka_unit_test_setup(silence_frees_after_the_lease, setup),
        cmocka_unit_test_setup(a_node_that_stood_still_hears_first, setup),
        cmocka_unit_test_setup(what_comes_late_on_an_old_connection_counts_for_nothing, setup),
        cmocka_unit_test_setup(a_new_server_waits_for_those_who_held, setup),
        cmocka_unit_test_setup(a_release_that_the_old_server_did_not_answer_counts_once, setup),
        cmocka_unit_test_setup(a_word_that_cannot_be_changed_now_is_changed_later, setup),
        cmocka_unit_test_setup(a_restore_frees_all_locks_and_changes_no_byte, setup),
        cmocka_unit_test_setup(a_new_server_with_other_bytes_refuses_what_waited_for_the_old_ones, setup),
        cmocka_unit_test_setup(a_lock_whose_word_was_overwritten_is_free_and_goes_to_none_that_waited, setup),
        cmocka_unit_test_setup(watching_changes_no_byte, setup),
        cmocka_unit_test_setup(no_number_is_given_twice, setup),
        cmocka_unit_test_setup(numbers_grow_though_memory_is_lost, setup),
        cmocka_unit_test_setup(requests_keep_their_order_when_the_server_is_another, setup),
        cmocka_unit_test_setup(who_watches_is_told_of_each_holder, setup),
        cmocka_unit_test_setup(a_server_that_stops_gives_no_lock, setup),
        cmocka_unit_test_setup(memory_has_a_limit, setup),
    };
    return cmocka_run_group_tests(tests, NULL, teardown);
}
