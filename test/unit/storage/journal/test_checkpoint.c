/* SPDX-License-Identifier: Apache-2.0 */
/* An unfinished checkpoint can be resumed after a kill or a power cut, and never claims a stripe whose block is
 * missing. */
#include "journal_fixture.h"
#include "storage/journal/checkpoint.h"

#define STRIPE_RECORD_BYTES 20000u

/** Appends one block per stripe, as the writer does. */
static void append_stripes(struct fixture *fixture, uint32_t flags, uint32_t from, uint32_t to)
{
    for (uint32_t stripe = from; stripe < to; stripe++) {
        fixture_append(fixture, flags, stripe + 1, STRIPE_RECORD_BYTES);
        journal_checkpoint_advance(fixture->journal, stripe + 1);
    }
}

static void complete_checkpoint(struct fixture *fixture)
{
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    uint32_t stripe;
    fixture_sync(fixture);
    assert_true(journal_checkpoint_get(fixture->journal, &info.base, &stripe));
    info.base_end = journal_next_location(fixture->journal)->position;
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
}

static int setup(void **state)
{
    int rc = fixture_setup(state);
    struct fixture *fixture = *state;
    journal_checkpoint_begin(fixture->journal);
    append_stripes(fixture, 0, 0, 8);
    complete_checkpoint(fixture);
    return rc;
}

static void restart_after_kill(struct fixture *fixture)
{
    struct err err;
    uint64_t last = journal_synced_offset(fixture->journal);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_ok(journal_resume(fixture->journal, last, &err), err);
}

static void restart_with_replay(struct fixture *fixture)
{
    struct journal_block block;
    struct err err;
    fixture_open(fixture);
    for (bool end = false; !end;)
        assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
    assert_ok(journal_resume(fixture->journal, journal_synced_offset(fixture->journal), &err), err);
}

static void expect_no_checkpoint(const struct fixture *fixture)
{
    struct journal_location begin;
    uint32_t stripe;
    assert_false(journal_checkpoint_get(fixture->journal, &begin, &stripe));
    assert_int_equal(stripe, 0);
}

static void test_resumes_after_each_kill(void **state)
{
    struct fixture *fixture = *state;
    const struct journal_location first = *journal_next_location(fixture->journal);
    struct journal_location begin;
    uint32_t stripe = 0;
    journal_checkpoint_begin(fixture->journal);
    for (uint32_t kills = 1; kills <= 3; kills++) {
        append_stripes(fixture, 0, stripe, stripe + 3);
        fixture_sync(fixture);
        append_stripes(fixture, 0, stripe + 3, stripe + 5);
        restart_after_kill(fixture);
        assert_true(journal_checkpoint_get(fixture->journal, &begin, &stripe));
        assert_int_equal(begin.offset, first.offset);
        assert_int_equal(begin.previous_checksum, first.previous_checksum);
        assert_int_equal(stripe, 2 * kills); /* a block vouches only for earlier blocks */
        fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, 99, 8);
    }
    complete_checkpoint(fixture);
    expect_no_checkpoint(fixture);
    restart_after_kill(fixture);
    expect_no_checkpoint(fixture);
}

static void test_power_cuts_skip_no_stripe(void **state)
{
    struct fixture *fixture = *state;
    uint64_t seed = 7;
    for (int round = 0; round < 30; round++) { /* the ring wraps several times */
        struct journal_location begin;
        uint32_t stripe;
        journal_checkpoint_begin(fixture->journal);
        append_stripes(fixture, 0, 0, 3);
        fixture_sync(fixture);
        fixture_mark_durable(fixture);
        append_stripes(fixture, 0, 3, 8);
        fixture_close(fixture);
        fixture_cut_power(fixture, &seed);
        restart_with_replay(fixture);
        assert_true(journal_checkpoint_get(fixture->journal, &begin, &stripe));
        assert_in_range(stripe, 2,
                        (journal_next_location(fixture->journal)->position - begin.position) / STRIPE_RECORD_BYTES);
        fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, 99, 8);
        complete_checkpoint(fixture);
    }
}

static void test_ignores_the_progress_of_an_earlier_checkpoint(void **state)
{
    struct fixture *fixture = *state;
    journal_checkpoint_begin(fixture->journal);
    append_stripes(fixture, 0, 0, 1); /* this writes the header, but the block is not synced */
    restart_after_kill(fixture);
    expect_no_checkpoint(fixture);
}

static void test_header_never_points_into_an_open_gap(void **state)
{
    struct fixture *fixture = *state;
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 98, 8);
    fixture_sync(fixture);
    journal_checkpoint_begin(fixture->journal);
    append_stripes(fixture, JOURNAL_GAP_BEGIN, 0, 3);
    fixture_sync(fixture);
    restart_after_kill(fixture);
    expect_no_checkpoint(fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_resumes_after_each_kill, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(test_power_cuts_skip_no_stripe, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(test_ignores_the_progress_of_an_earlier_checkpoint, setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(test_header_never_points_into_an_open_gap, setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
