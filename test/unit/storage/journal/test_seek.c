/* SPDX-License-Identifier: Apache-2.0 */
/** Point-in-time reads: another process reads the journal up to a given time while the server is writing it. */
#include "journal_fixture.h"

#include <string.h>

#include "base/clock.h"

#define BASE 50000u
#define OTHER 30000u

/** Returns a timestamp later than every block written so far. */
static uint64_t now(void)
{
    uint64_t begin_ns = clock_utc_ns(), end_ns;
    do
        end_ns = clock_utc_ns();
    while (end_ns == begin_ns);
    return end_ns;
}

/** Writes a base that consists of one block. Returns the time at which it was complete. */
static uint64_t write_base(struct fixture *fixture, uint64_t seed)
{
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    info.base = *journal_next_location(fixture->journal);
    info.base_end = info.base.position + BASE;
    fixture_append(fixture, 0, seed, BASE);
    fixture_sync(fixture);
    const struct journal_checkpoint start = {
        .base = info.base, .end = info.base_end, .since_ns = now(), .served_ns = now()};
    journal_info_add_base(&info, &start);
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    return start.served_ns;
}

/** Like fixture_expect(), but reads from the given journal. */
static void expect_block(struct journal *journal, uint64_t seed, size_t bytes)
{
    struct journal_block block;
    struct err err;
    bool end;
    assert_ok(journal_read(journal, &block, &end, &err), err);
    assert_false(end);
    assert_int_equal(block.bytes, bytes);
    assert_memory_equal(block.records, fixture_records(seed, bytes), bytes);
}

static void expect_end(struct journal *journal)
{
    struct journal_block block;
    struct err err;
    bool end;
    assert_ok(journal_read(journal, &block, &end, &err), err);
    assert_true(end);
}

static struct journal *open_past(const struct fixture *fixture, uint64_t until_ns)
{
    struct journal *past;
    struct err err;
    assert_ok(journal_open_at_time(&past, fixture->directory, FIXTURE_NAME, until_ns, &err), err);
    return past;
}

static void reader_sees_blocks_up_to_requested_time(void **state)
{
    struct fixture *fixture = *state;
    uint64_t time_ns[6];
    struct journal *past;
    struct err err;
    assert_int_equal(journal_open_at_time(&past, fixture->directory, FIXTURE_NAME, now(), &err), MCOMP_NOT_FOUND);
    uint64_t before_ns = now();
    write_base(fixture, 100);
    for (unsigned i = 0; i < 6; i++) {
        if (i == 3)
            write_base(fixture, 101);
        fixture_append(fixture, 0, i, 800);
        time_ns[i] = now();
    }
    fixture_sync(fixture);
    for (unsigned i = 0; i < 6; i++) {
        past = open_past(fixture, time_ns[i]);
        expect_block(past, i < 3 ? 100 : 101, BASE);
        for (unsigned j = i < 3 ? 0 : 3; j <= i; j++)
            expect_block(past, j, 800);
        expect_end(past);
        journal_close(past);
    }
    assert_int_equal(journal_open_at_time(&past, fixture->directory, FIXTURE_NAME, before_ns, &err),
                     MCOMP_OUT_OF_RANGE);
    assert_non_null(strstr(err.text, "has had all data since"));
}

/** After a kill, the server acknowledges no change until the gap in its journal is filled. */
static void time_in_gap_returns_state_before_gap(void **state)
{
    struct fixture *fixture = *state;
    write_base(fixture, 100);
    fixture_append(fixture, 0, 1, 800);
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 2, 800);
    uint64_t within_ns = now();
    fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, 3, 800);
    uint64_t after_ns = now();
    fixture_sync(fixture);
    struct journal *past = open_past(fixture, within_ns);
    expect_block(past, 100, BASE);
    expect_block(past, 1, 800);
    expect_end(past);
    journal_close(past);
    past = open_past(fixture, after_ns);
    expect_block(past, 100, BASE);
    for (unsigned i = 1; i <= 3; i++)
        expect_block(past, i, 800);
    expect_end(past);
    journal_close(past);
}

static void reader_sees_blocks_appended_after_open(void **state)
{
    struct fixture *fixture = *state;
    write_base(fixture, 100);
    struct journal *past = open_past(fixture, UINT64_MAX);
    expect_block(past, 100, BASE);
    for (unsigned i = 0; i < 20; i++) {
        expect_end(past);
        fixture_append(fixture, 0, 2 * i, 800);
        fixture_append(fixture, 0, 2 * i + 1, 8000);
        fixture_sync(fixture);
        expect_block(past, 2 * i, 800);
        expect_block(past, 2 * i + 1, 8000);
    }
    journal_close(past);
}

/** The file is a ring. Every time since the oldest surviving base can be read; earlier times are rejected. */
static void old_bases_are_readable_until_overwritten(void **state)
{
    struct fixture *fixture = *state;
    uint64_t since_ns[40], seen_ns, refused = 0, served = 0, seed = 0;
    struct err err;
    for (unsigned lap = 0; lap < 40; lap++) {
        since_ns[lap] = write_base(fixture, 1000 + lap);
        for (unsigned i = 0; i < 6; i++)
            fixture_append(fixture, 0, seed++, OTHER);
        fixture_sync(fixture);
        assert_ok(journal_get_history_start(fixture->directory, FIXTURE_NAME, false, clock_utc_ns(), &seen_ns, &err),
                  err);
        for (unsigned i = 0; i <= lap; i++) {
            struct journal *past;
            if (since_ns[i] < seen_ns) {
                assert_int_equal(journal_open_at_time(&past, fixture->directory, FIXTURE_NAME, since_ns[i], &err),
                                 MCOMP_OUT_OF_RANGE);
                assert_non_null(strstr(err.text, "A larger journal_size keeps more"));
                refused++;
                continue;
            }
            past = open_past(fixture, since_ns[i]);
            expect_block(past, 1000 + i, BASE);
            expect_end(past);
            journal_close(past);
            served++;
        }
    }
    assert_true(refused > 0 && served >= 3 * 37); /* the file holds four bases and the changes between them */
}

static void reader_detects_overwritten_blocks(void **state)
{
    struct fixture *fixture = *state;
    struct journal_block block;
    struct err err;
    enum mcomp_status code = MCOMP_OK;
    bool end = false;
    write_base(fixture, 100);
    for (unsigned i = 0; i < 6; i++)
        fixture_append(fixture, 0, i, OTHER);
    uint64_t until_ns = now();
    fixture_sync(fixture);
    struct journal *past = open_past(fixture, until_ns);
    expect_block(past, 100, BASE);
    for (unsigned lap = 0; lap < 8; lap++) {
        write_base(fixture, 200 + lap);
        for (unsigned i = 0; i < 6; i++)
            fixture_append(fixture, 0, 100 + i, OTHER);
        fixture_sync(fixture);
    }
    while (code == MCOMP_OK && !end) /* some blocks may already be buffered */
        code = journal_read(past, &block, &end, &err);
    if (code != MCOMP_OK)
        assert_int_equal(code, MCOMP_OUT_OF_RANGE);
    journal_close(past);
}

static void append_marked(struct fixture *fixture, uint64_t seed, struct journal_mark mark)
{
    journal_add_mark(fixture->journal, &mark);
    fixture_append(fixture, 0, seed, 800);
}

static void expect_mark(const struct fixture *fixture, uint64_t until_ns, uint64_t expected_ns, uint64_t base,
                        size_t bytes)
{
    struct journal *past;
    struct journal_mark found;
    struct journal_block block;
    struct err err;
    size_t seen = 0;
    bool is_final;
    assert_ok(
        journal_open_at_last_mark(&past, fixture->directory, FIXTURE_NAME, NULL, until_ns, &found, &is_final, &err),
        err);
    assert_int_equal(found.last_ns, expected_ns);
    expect_block(past, base, BASE);
    for (bool end = false; !end;) {
        assert_ok(journal_read(past, &block, &end, &err), err);
        seen += end ? 0 : block.bytes;
    }
    assert_int_equal(seen, bytes);
    journal_close(past);
}

static void reading_to_mark_returns_earlier_records(void **state)
{
    struct fixture *fixture = *state;
    struct journal_mark found;
    struct journal *past;
    struct err err;
    write_base(fixture, 100);
    uint64_t begin = journal_next_location(fixture->journal)->position, t = now();
    append_marked(fixture, 1, (struct journal_mark){t + 10, t + 10, begin}); /* before the block's first record */
    append_marked(fixture, 2, (struct journal_mark){t + 20, t + 20, begin + 1200}); /* in the middle of the block */
    append_marked(fixture, 3, (struct journal_mark){t + 30, t + 50, begin + 2400}); /* nothing changed from 30 to 50 */
    fixture_append(fixture, 0, 4, 800);
    fixture_sync(fixture);
    expect_mark(fixture, t + 10, t + 10, 100, 0);
    expect_mark(fixture, t + 19, t + 10, 100, 0);
    expect_mark(fixture, t + 29, t + 20, 100, 1200);
    expect_mark(fixture, t + 40, t + 40, 100, 2400);
    expect_mark(fixture, t + 999, t + 50, 100, 2400);
    assert_int_equal(
        journal_open_at_last_mark(&past, fixture->directory, FIXTURE_NAME, NULL, t + 9, &found, &(bool){false}, &err),
        MCOMP_OUT_OF_RANGE);
    uint64_t since_ns = write_base(fixture, 101);
    fixture_append(fixture, 0, 5, 800);
    fixture_sync(fixture);
    expect_mark(fixture, since_ns, t + 50, 100, 2400); /* uses the previous base, which is older than the mark */
}

static void newest_marks_are_listed_for_recovery(void **state)
{
    struct fixture *fixture = *state;
    struct journal_mark_entry marks[JOURNAL_LISTED_MARKS];
    struct journal_block block;
    struct journal *past;
    struct err err;
    uint64_t age_ns;
    uint32_t count;
    assert_int_equal(journal_get_marks(fixture->directory, FIXTURE_NAME, marks, &count, &age_ns, &err),
                     MCOMP_NOT_FOUND);
    write_base(fixture, 100);
    uint64_t begin = journal_next_location(fixture->journal)->position;
    for (uint32_t i = 1; i <= 2 * JOURNAL_LISTED_MARKS; i++) /* each mark points to the start of its block */
        append_marked(fixture, i, (struct journal_mark){i * 10, i * 10, begin + (i - 1) * 800});
    write_base(fixture, 101);
    uint64_t end = journal_next_location(fixture->journal)->position;
    append_marked(fixture, 5, (struct journal_mark){900, 900, end});
    journal_add_mark(fixture->journal, &(struct journal_mark){900, 950, end}); /* extends the same mark */
    fixture_append(fixture, 0, 6, 800);
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 7, 800);
    fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, 8, 800); /* does not count as a change */
    fixture_sync(fixture);
    assert_ok(journal_get_marks(fixture->directory, FIXTURE_NAME, marks, &count, &age_ns, &err), err);
    assert_int_equal(count, JOURNAL_LISTED_MARKS);
    assert_true(age_ns > 0);
    assert_int_equal(marks[0].mark.first_ns, 900);
    assert_int_equal(marks[0].mark.last_ns, 950);
    assert_int_equal(marks[0].later_ns, 0); /* the mark's block is the last one with changes */
    for (uint32_t i = 1; i < count; i++) {
        assert_int_equal(marks[i].mark.last_ns, (2 * JOURNAL_LISTED_MARKS + 1 - i) * 10);
        assert_true(marks[i].later_ns > 0);
    }
    for (uint32_t i = 0, blocks = 0; i < count; i++, blocks = 0) {
        assert_ok(journal_open_at_mark(&past, fixture->directory, FIXTURE_NAME, &marks[i].mark, &err), err);
        expect_block(past, i == 0 ? 101 : 100, BASE);
        for (bool end_comes = false; !end_comes; blocks++)
            assert_ok(journal_read(past, &block, &end_comes, &err), err);
        assert_int_equal(blocks - 1, i == 0 ? 0 : 2 * JOURNAL_LISTED_MARKS - i);
        journal_close(past);
    }
}

/** A long block makes the writer wrap around early. A base near the end of the file then survives, but the records
 *  after it do not. */
static void base_that_the_writer_skipped_is_not_offered(void **state)
{
    struct fixture *fixture = *state;
    uint64_t end = journal_bytes(fixture->journal), seen_ns;
    struct err err;
    write_base(fixture, 100);
    for (unsigned lap = 0; lap < 2; lap++) {
        while (journal_next_location(fixture->journal)->offset < end / 2)
            fixture_append(fixture, 0, 1, 8000);
        uint64_t middle_ns = write_base(fixture, 101);
        while (journal_next_location(fixture->journal)->offset < end - (lap ? 4 : 2) * BASE)
            fixture_append(fixture, 0, 2, 8000);
        if (lap == 0)
            write_base(fixture, 102);
        fixture_append(fixture, 0, 3, 5 * BASE);
        fixture_sync(fixture);
        assert_true(journal_next_location(fixture->journal)->offset < end / 2);
        assert_ok(journal_get_history_start(fixture->directory, FIXTURE_NAME, false, clock_utc_ns(), &seen_ns, &err),
                  err);
        assert_int_equal(seen_ns, middle_ns);
    }
}

static void blocks_written_during_restore_do_not_count_as_lost(void **state)
{
    struct fixture *fixture = *state;
    struct journal_mark_entry marks[JOURNAL_LISTED_MARKS];
    struct err err;
    uint64_t age_ns;
    uint32_t count;
    write_base(fixture, 100);
    append_marked(fixture, 1, (struct journal_mark){10, 10, journal_next_location(fixture->journal)->position});
    journal_set_paused(fixture->journal, true);
    fixture_append(fixture, 0, 2, 800);
    fixture_append(fixture, 0, 3, 800);
    journal_set_paused(fixture->journal, false);
    fixture_append(fixture, 0, 4, 800);
    fixture_sync(fixture);
    assert_ok(journal_get_marks(fixture->directory, FIXTURE_NAME, marks, &count, &age_ns, &err), err);
    assert_int_equal(count, 1);
    assert_int_equal(marks[0].later_ns, 0);
}

static void disabled_journal_rejects_later_times(void **state)
{
    struct fixture *fixture = *state;
    struct journal_block block;
    struct err err;
    bool end;
    uint64_t since_ns = write_base(fixture, 100);
    fixture_append(fixture, 0, 1, 800);
    fixture_sync(fixture);
    struct journal_info info = *journal_get_info(fixture->journal);
    info.outdated = true;
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    struct journal *past = open_past(fixture, since_ns);
    expect_block(past, 100, BASE);
    expect_end(past);
    journal_close(past);
    past = open_past(fixture, now());
    expect_block(past, 100, BASE);
    expect_block(past, 1, 800);
    assert_int_equal(journal_read(past, &block, &end, &err), MCOMP_OUT_OF_RANGE);
    journal_close(past);
}

static void only_an_intact_idle_block_is_extended(void **state)
{
    enum { IDLE, PLAIN_MARK, CHANGED, SALVAGED, STALE, ROLLBACK, CASES };
    struct journal_mark_entry listed[JOURNAL_LISTED_MARKS];
    struct fixture *fixture = *state;
    struct journal_mark found;
    struct journal *past;
    struct err err;
    for (uint32_t i = 0; i < CASES; i++) {
        uint64_t time_ns = write_base(fixture, i);
        const struct journal_mark mark = {time_ns, time_ns, journal_next_location(fixture->journal)->position};
        (i == PLAIN_MARK ? journal_add_mark : journal_add_idle_mark)(fixture->journal, &mark);
        fixture_append(fixture, 0, i, i == CHANGED ? 8 : 0);
        fixture_sync(fixture);
        struct journal_info info = *journal_get_info(fixture->journal);
        info.salvaged = i == SALVAGED;
        info.stale = i == STALE;
        assert_ok(journal_write_info(fixture->journal, &info, &err), err);
        uint64_t last = journal_synced_offset(fixture->journal);
        fixture_close(fixture);
        fixture_open(fixture);
        assert_ok(journal_resume(fixture->journal, last, &err), err);
        journal_set_paused(fixture->journal, i == ROLLBACK);
        journal_extend_idle_mark(fixture->journal);
        fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, i, 8);
        assert_ok(journal_open_at_last_mark(&past, fixture->directory, FIXTURE_NAME, NULL, UINT64_MAX, &found,
                                            &(bool){false}, &err),
                  err);
        journal_close(past);
        assert_int_equal(found.position, mark.position);
        assert_int_equal(found.last_ns > time_ns, i == IDLE || i == ROLLBACK);
        /* a rollback must not add marks that a second rollback could choose */
        assert_ok(journal_get_marks(fixture->directory, FIXTURE_NAME, listed, &(uint32_t){0}, &(uint64_t){0}, &err),
                  err);
        assert_int_equal(listed[0].mark.last_ns > time_ns, i == IDLE);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(only_an_intact_idle_block_is_extended, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(base_that_the_writer_skipped_is_not_offered, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(blocks_written_during_restore_do_not_count_as_lost, fixture_setup,
                                        fixture_teardown),
        cmocka_unit_test_setup_teardown(disabled_journal_rejects_later_times, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reader_sees_blocks_up_to_requested_time, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(time_in_gap_returns_state_before_gap, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reader_sees_blocks_appended_after_open, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(old_bases_are_readable_until_overwritten, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reader_detects_overwritten_blocks, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(newest_marks_are_listed_for_recovery, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reading_to_mark_returns_earlier_records, fixture_setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
