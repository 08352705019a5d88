/* SPDX-License-Identifier: Apache-2.0 */
/** Writes are counted page by page, with their time and the cut before them; the numbers outlive the server. */
#include "txn.h"

static struct segment_writes of(const struct fixture *fixture, uint64_t page, uint64_t pages, uint32_t since_round)
{
    struct segment_writes writes;
    segment_get_writes(fixture->segment, page * PAGE_BYTES, pages * PAGE_BYTES, since_round, &writes);
    return writes;
}

static void each_way_of_writing_counts(void **state)
{
    struct fixture *fixture = *state;
    struct segment *segment = fixture->segment;
    static const uint8_t data[3 * PAGE_BYTES] = {1};
    uint64_t before;
    segment_set_time(segment, 1000);
    assert_int_equal(of(fixture, 0, FIXTURE_BYTES / PAGE_BYTES, 0).count, 0);
    DONE(segment_write(segment, 0, 8, 8, data, true));                       /* one store */
    DONE(segment_write(segment, 0, 3, 100, data, true));                     /* with a record */
    DONE(segment_write(segment, 0, PAGE_BYTES - 1, PAGE_BYTES, data, true)); /* pages 0 and 1 */
    DONE(segment_write(segment, 0, 2 * PAGE_BYTES, 2 * PAGE_BYTES, data, true)); /* pages 2 and 3, to the last byte */
    DONE(segment_add(segment, 0, 4 * PAGE_BYTES, 1, &before, true));
    DONE(segment_cas(segment, 0, 4 * PAGE_BYTES, 1, 2, &before, true));
    DONE(segment_cas(segment, 0, 4 * PAGE_BYTES, 77, 2, &before, true)); /* changes nothing */
    DONE(segment_write(segment, 0, 5 * PAGE_BYTES, 0, data, true));      /* neither */
    segment_set_time(segment, 1007);
    struct write_range writes[] = {{6 * PAGE_BYTES, 1, data}, {8 * PAGE_BYTES, 0, data}, {9 * PAGE_BYTES, 5000, data}};
    DONE(multi(segment, 0, NULL, 0, NULL, writes, 3));
    static const uint64_t expected[] = {3, 1, 1, 1, 2, 0, 1, 0, 0, 1, 1, 0};
    for (uint64_t page = 0; page < sizeof expected / sizeof expected[0]; page++) {
        struct segment_writes writes_of_page = of(fixture, page, 1, 0);
        assert_int_equal(writes_of_page.count, expected[page]);
        assert_int_equal(segment_page_writes(segment, page * PAGE_BYTES + 17), expected[page]);
        assert_int_equal(writes_of_page.last_s, expected[page] == 0 ? 0 : page < 6 ? 1000 : 1007);
    }
    struct segment_writes all = of(fixture, 0, 12, 0);
    assert_int_equal(all.count, 11);
    assert_int_equal(all.written, 8);
    assert_int_equal(all.last_s, 1007);
}

static void changes_since_a_cut_are_told(void **state)
{
    struct fixture *fixture = *state;
    uint8_t byte = 1;
    DONE(segment_write(fixture->segment, 0, 0, 1, &byte, true));
    DONE(segment_write(fixture->segment, 0, PAGE_BYTES, 1, &byte, true));
    fixture_cut(fixture, 0x100);
    assert_int_equal(of(fixture, 0, 3, 0).changed, 2);
    assert_int_equal(of(fixture, 0, 3, 0x100).changed, 0);
    DONE(segment_write(fixture->segment, 0, PAGE_BYTES, 1, &byte, true));
    fixture_cut(fixture, 0x200);
    DONE(segment_write(fixture->segment, 0, 2 * PAGE_BYTES, 1, &byte, true));
    assert_int_equal(of(fixture, 0, 3, 0x100).changed, 2);
    assert_int_equal(of(fixture, 0, 3, 0x200).changed, 1);
    assert_int_equal(of(fixture, 0, 3, 0x200).written, 3);
}

static void the_numbers_outlive_the_server(void **state)
{
    struct fixture *fixture = *state;
    uint8_t byte = 1;
    segment_set_time(fixture->segment, 1234);
    DONE(segment_write(fixture->segment, 0, PAGE_BYTES, 1, &byte, true));
    fixture_close(fixture);
    fixture_open(fixture);
    assert_int_equal(of(fixture, 1, 1, 0).count, 1);
    assert_int_equal(of(fixture, 1, 1, 0).last_s, 1234);
}

static void reopen(struct fixture *fixture)
{
    fixture_close(fixture);
    fixture_open(fixture);
}

static void one_that_changed_nothing_since_a_snapshot_says_so(void **state)
{
    struct fixture *fixture = *state;
    uint8_t byte = 1;
    assert_int_equal(segment_unchanged_since(fixture->segment), 0); /* there is no snapshot */
    DONE(segment_write(fixture->segment, 0, 0, 1, &byte, true));
    for (uint32_t round = 0x100; round < 0x300; round += 0x100) {
        fixture_cut(fixture, round);
        assert_int_equal(segment_unchanged_since(fixture->segment), round);
        reopen(fixture);
        assert_int_equal(segment_unchanged_since(fixture->segment), round);
        DONE(segment_write(fixture->segment, 0, FIXTURE_BYTES - 1, 1, &byte, true)); /* the same byte: the segment does not know what was there before */
        assert_int_equal(segment_unchanged_since(fixture->segment), 0);
        reopen(fixture);
        assert_int_equal(segment_unchanged_since(fixture->segment), 0);
    }
}

static void a_prepared_transaction_may_change_it(void **state)
{
    struct fixture *fixture = *state;
    uint8_t byte = 1;
    for (int commit = 0; commit < 2; commit++) {
        const struct txn_item write[] = {WRITE(PAGE_BYTES, 1, &byte)};
        struct segment_items items = ITEMS(write, NULL);
        struct lane_view view;
        struct lane_id id = txn_open(fixture->segment, (uint8_t)(1 + commit));
        fixture_cut(fixture, 0x100 + (uint32_t)commit);
        DONE(txn_prepare(fixture->segment, 0, &id, &items, &view));
        assert_int_equal(segment_unchanged_since(fixture->segment), 0);
        txn_decide(fixture->segment, 0, &id, commit);
        assert_int_equal(segment_unchanged_since(fixture->segment), commit ? 0 : 0x100);
    }
}

/** A server of an earlier release may have done anything in between. */
static void what_another_kind_of_server_left_is_not_known(void **state)
{
    struct fixture *fixture = *state;
    fixture_cut(fixture, 0x100);
    fixture_close(fixture);
    struct layout_header *header = fixture_map(fixture);
    atomic_fetch_add(&header->attach_count, 1);
    fixture_unmap(fixture);
    fixture_open(fixture);
    assert_int_equal(segment_unchanged_since(fixture->segment), 0);
    fixture_cut(fixture, 0x200);
    assert_int_equal(segment_unchanged_since(fixture->segment), 0x200);
}

static void restore(struct segment *segment, const struct segment_restore *from)
{
    segment_restore_begin(segment, from);
    assert_int_equal(segment_unchanged_since(segment), 0);
    assert_true(segment_restore_write(segment, 0, 0, NULL, FIXTURE_BYTES, false));
    segment_restore_complete(segment);
    segment_raise_max_round(segment, from->round);
    segment_restored(segment);
}

static void lost_memory_has_the_bytes_that_it_got(void **state)
{
    struct fixture *fixture = *state;
    uint8_t byte = 1;
    fixture->options.lost = true;
    fixture_open(fixture);
    assert_int_equal(segment_unchanged_since(fixture->segment), 0);
    restore(fixture->segment, &(struct segment_restore){.id = 1, .file = 2, .round = 0x300});
    assert_int_equal(segment_unchanged_since(fixture->segment), 0x300);
    DONE(segment_write(fixture->segment, 0, 0, 1, &byte, true));
    assert_int_equal(segment_unchanged_since(fixture->segment), 0);
    fixture_cut(fixture, 0x400);
    restore(fixture->segment, &(struct segment_restore){.id = 2}); /* zeros are of no snapshot */
    assert_int_equal(segment_unchanged_since(fixture->segment), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(each_way_of_writing_counts, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(changes_since_a_cut_are_told, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(the_numbers_outlive_the_server, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(one_that_changed_nothing_since_a_snapshot_says_so, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(a_prepared_transaction_may_change_it, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(what_another_kind_of_server_left_is_not_known, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(lost_memory_has_the_bytes_that_it_got, fixture_setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
