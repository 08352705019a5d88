/* SPDX-License-Identifier: Apache-2.0 */
/** The journal file: appending and reading, wraparound, bases, resizing, and invalid files. */
#include "journal_fixture.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"

static void appended_blocks_are_read_back(void **state)
{
    struct fixture *fixture = *state;
    const size_t bytes[] = {8, 0, 4096 - 128, 4096 - 120, 300000, 64, 16};
    struct stat st;
    for (unsigned i = 0; i < 7; i++)
        fixture_append(fixture, 0, i, bytes[i]);
    fixture_sync(fixture);
    assert_int_equal(journal_next_location(fixture->journal)->position, 8 + 3968 + 3976 + 300000 + 64 + 16);
    fixture_close(fixture);
    assert_true(stat(fixture->path, &st) == 0 && (st.st_mode & 0777) == 0600 &&
                (uint64_t)st.st_size == JOURNAL_BYTES_MIN);
    for (unsigned pass = 0; pass < 2; pass++) { /* new blocks are appended after those that were read */
        fixture_open(fixture);
        assert_int_equal(journal_get_info(fixture->journal)->bytes_id, 7);
        assert_string_equal((const char *)journal_get_info(fixture->journal)->segment, "the segment");
        for (unsigned i = 0; i < 7; i++)
            fixture_expect(fixture, i, bytes[i]);
        if (pass == 1)
            fixture_expect(fixture, 7, 100000);
        fixture_expect_end(fixture);
        if (pass == 0)
            fixture_append(fixture, 0, 7, 100000);
        fixture_close(fixture);
    }
}

static void expect_base(struct fixture *fixture, uint64_t seed)
{
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, seed, 50000);
}

static void wraparound_preserves_the_base(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    uint64_t seed = 0, first = 0;
    for (unsigned lap = 0; lap < 20; lap++) {
        struct journal_info info = *journal_get_info(fixture->journal);
        fixture_sync(fixture);
        info.base = *journal_next_location(fixture->journal);
        info.base_end = info.base.position + 50000;
        first = seed;
        fixture_append(fixture, 0, seed++, 50000);
        fixture_sync(fixture);
        assert_ok(journal_write_info(fixture->journal, &info, &err), err);
        while (journal_free_bytes(fixture->journal) > 150000) /* leave space for the next base */
            fixture_append(fixture, 0, seed++, 30000 + 8 * lap);
        fixture_sync(fixture);
        fixture_close(fixture);
        fixture_open(fixture);
        fixture_expect(fixture, first, 50000);
        for (uint64_t i = first + 1; i < seed; i++)
            fixture_expect(fixture, i, 30000 + 8 * lap);
        fixture_expect_end(fixture);
    }
    assert_true(seed - first > 20); /* most of the file is used */
    enum mcomp_status code = MCOMP_OK;
    while (code == MCOMP_OK)
        code = journal_append(fixture->journal, 0, fixture_records(1, 30000), 30000, &err);
    assert_int_equal(code, MCOMP_RESOURCE_EXHAUSTED);
    assert_int_equal(err.sys_errno, 0);
    assert_non_null(strstr(err.text, "is full"));
    expect_base(fixture, first);
}

static void replay_stops_before_incomplete_gap_fill(void **state)
{
    struct fixture *fixture = *state;
    fixture_append(fixture, 0, 1, 104);
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 2, 200);
    fixture_append(fixture, 0, 3, 5000);
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 4, 200); /* killed again */
    fixture_append(fixture, 0, 5, 5000);
    fixture_sync(fixture);
    struct journal_location next = *journal_next_location(fixture->journal);
    uint64_t last = journal_synced_offset(fixture->journal);
    struct err err;
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, 1, 104);
    fixture_expect_end(fixture);
    assert_ok(journal_resume(fixture->journal, last, &err), err);
    assert_int_equal(journal_next_location(fixture->journal)->position, next.position);
    fixture_append(fixture, JOURNAL_GAP_END, 6, 8);
    fixture_append(fixture, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, 7, 8);
    fixture_append(fixture, JOURNAL_GAP_BEGIN, 8, 8);
    fixture_close(fixture);
    fixture_open(fixture);
    const size_t bytes[] = {104, 200, 5000, 200, 5000, 8, 8};
    for (unsigned i = 0; i < 7; i++)
        fixture_expect(fixture, i + 1, bytes[i]);
    fixture_expect_end(fixture);
}

static void incomplete_base_is_data_loss(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct journal_block block;
    struct err err;
    bool end;
    fixture_append(fixture, 0, 1, 104);
    fixture_sync(fixture);
    info.base = *journal_next_location(fixture->journal);
    info.base_end = info.base.position + 208;
    fixture_append(fixture, 0, 2, 104);
    fixture_sync(fixture);
    /* a real server writes the header only once the base is complete */
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, 2, 104);
    assert_int_equal(journal_read(fixture->journal, &block, &end, &err), MCOMP_DATA_LOSS);
}

static void journal_can_be_resized(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    uint64_t seed = 0;
    while (journal_append(fixture->journal, 0, fixture_records(seed, 50000), 50000, &err) == MCOMP_OK)
        seed++;
    assert_ok(journal_resize(fixture->journal, 3 * JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err), err);
    for (unsigned i = 0; i < 20; i++)
        fixture_append(fixture, 0, seed++, 50000);
    assert_ok(journal_resize(fixture->journal, JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err), err); /* cannot shrink yet */
    assert_int_equal(journal_bytes(fixture->journal), 3 * JOURNAL_BYTES_MIN - JOURNAL_FIRST_BLOCK_AT);
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_open(fixture);
    for (unsigned i = 0; i < seed; i++)
        fixture_expect(fixture, i, 50000);
    fixture_expect_end(fixture);
    info.base = *journal_next_location(fixture->journal);
    info.base_end = info.base.position;
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    uint64_t first = seed;
    do
        fixture_append(fixture, 0, seed++, 50000);
    while (journal_next_location(fixture->journal)->offset > info.base.offset);
    fixture_sync(fixture);
    info.base = *journal_next_location(fixture->journal);
    info.base_end = info.base.position;
    assert_true(seed > first + 5);
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    assert_ok(journal_resize(fixture->journal, JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err), err);
    assert_int_equal(journal_bytes(fixture->journal), JOURNAL_BYTES_MIN - JOURNAL_FIRST_BLOCK_AT);
    fixture_append(fixture, 0, 5, 50000);
    fixture_close(fixture);
    fixture_open(fixture);
    fixture_expect(fixture, 5, 50000);
    fixture_expect_end(fixture);
}

static void journal_shrinks_from_beyond_its_new_end(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    uint64_t seed = 0;
    assert_ok(journal_resize(fixture->journal, 8 * JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err), err);
    while (seed < 30)
        fixture_append(fixture, 0, seed++, 50000);
    for (bool needs_base = true; needs_base;) {
        assert_true(seed < 33);
        info.base = *journal_next_location(fixture->journal);
        info.base_end = info.base.position;
        fixture_append(fixture, 0, seed++, 50000);
        fixture_sync(fixture);
        assert_ok(journal_write_info(fixture->journal, &info, &err), err);
        assert_ok(journal_shrink_step(fixture->journal, JOURNAL_BYTES_MIN, 200000, &needs_base, &err), err);
    }
    fixture_close(fixture);
    fixture_open(fixture);
    assert_int_equal(journal_bytes(fixture->journal), JOURNAL_BYTES_MIN - JOURNAL_FIRST_BLOCK_AT);
    fixture_expect(fixture, seed - 1, 50000);
    fixture_expect_end(fixture);
}

/* ---- invalid files ---- */

static void expect_open_error(struct fixture *fixture, enum mcomp_status code, const char *text)
{
    struct journal *journal;
    struct err err;
    assert_int_equal(journal_open(&journal, fixture->directory, FIXTURE_NAME, &err), code);
    assert_null(journal);
    assert_non_null(strstr(err.text, text));
}

static void change_header(struct fixture *fixture, size_t at, uint8_t value)
{
    size_t bytes;
    uint8_t *content = fixture_read_file(fixture, &bytes);
    struct journal_header *header = (void *)content; /* the first page wins if both have the same sequence */
    ((uint8_t *)header)[at] = value;
    header->checksum = crc32c(0, (uint8_t *)header + JOURNAL_CHECKED_FROM, sizeof *header - JOURNAL_CHECKED_FROM);
    fixture_write_file(fixture, content, bytes);
    free(content);
}

static void invalid_files_are_rejected(void **state)
{
    struct fixture *fixture = *state;
    size_t bytes;
    expect_open_error(fixture, MCOMP_FAILED_PRECONDITION, "another process uses");
    fixture_close(fixture);
    uint8_t *content = fixture_read_file(fixture, &bytes);
    change_header(fixture, offsetof(struct journal_header, format), 2);
    expect_open_error(fixture, MCOMP_UNIMPLEMENTED, "later version");
    fixture_write_file(fixture, content, bytes);
    change_header(fixture, offsetof(struct journal_header, required_features), 128);
    expect_open_error(fixture, MCOMP_UNIMPLEMENTED, "later version");
    fixture_write_file(fixture, content, bytes);
    change_header(fixture, offsetof(struct journal_header, base_offset), 1);
    expect_open_error(fixture, MCOMP_DATA_LOSS, "is damaged");
    fixture_write_file(fixture, content, 5000);
    expect_open_error(fixture, MCOMP_DATA_LOSS, "too short");
    memset(content, 1, 2 * JOURNAL_PAGE);
    fixture_write_file(fixture, content, bytes);
    expect_open_error(fixture, MCOMP_DATA_LOSS, "header");
    assert_int_equal(unlink(fixture->path), 0);
    expect_open_error(fixture, MCOMP_NOT_FOUND, fixture->path);
    free(content);
}

static void block_from_newer_version_is_rejected(void **state)
{
    struct fixture *fixture = *state;
    struct journal_block block;
    struct err err;
    bool end;
    fixture_append(fixture, 64, 1, 104);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_int_equal(journal_read(fixture->journal, &block, &end, &err), MCOMP_UNIMPLEMENTED);
}

static void journal_can_be_removed(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    assert_ok(journal_remove(fixture->directory, FIXTURE_NAME, &err), err);
    assert_int_not_equal(access(fixture->path, F_OK), 0);
    assert_ok(journal_remove(fixture->directory, FIXTURE_NAME, &err), err);
}

static void missing_last_block_is_detected(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    fixture_append(fixture, 0, 1, 104);
    fixture_sync(fixture);
    uint64_t last = journal_synced_offset(fixture->journal);
    assert_int_equal(journal_resume(fixture->journal, last + JOURNAL_PAGE, &err), MCOMP_DATA_LOSS);
    assert_int_equal(journal_resume(fixture->journal, last + 1, &err), MCOMP_DATA_LOSS);
    assert_int_equal(journal_resume(fixture->journal, UINT64_MAX / JOURNAL_PAGE * JOURNAL_PAGE, &err), MCOMP_DATA_LOSS);
    assert_ok(journal_resume(fixture->journal, last, &err), err);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
    const struct CMUnitTest tests[] = {
        TEST(appended_blocks_are_read_back),
        TEST(wraparound_preserves_the_base),
        TEST(replay_stops_before_incomplete_gap_fill),
        TEST(incomplete_base_is_data_loss),
        TEST(journal_can_be_resized),
        TEST(journal_shrinks_from_beyond_its_new_end),
        TEST(invalid_files_are_rejected),
        TEST(block_from_newer_version_is_rejected),
        TEST(journal_can_be_removed),
        TEST(missing_last_block_is_detected),
    };
    return cmocka_run_group_tests_name("journal-file", tests, NULL, NULL);
}
