/* SPDX-License-Identifier: Apache-2.0 */
/** Damaged journals: a reader gets all synced records or an error, the file stays untouched, and salvage yields an
 *  exact prefix. */
#include "journal_fixture.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "storage/journal/salvage.h"

#define SECTOR 512u
#define BLOCKS_MAX 400u
#define COPY_NAME "copy" JOURNAL_SUFFIX

/** What was written to a journal. Block i has the records of seed i. */
struct history {
    uint64_t position[BLOCKS_MAX + 1];
    unsigned count;
};

static void append(struct fixture *fixture, struct history *history, uint32_t flags, size_t bytes)
{
    assert_true(history->count < BLOCKS_MAX);
    fixture_append(fixture, flags, history->count, bytes);
    history->position[++history->count] = journal_next_location(fixture->journal)->position;
}

static void append_random(struct fixture *fixture, struct history *history, uint32_t flags, uint64_t *seed)
{
    append(fixture, history, flags, 8 + fixture_random(seed) % (fixture_random(seed) % 8 ? 3000 : 30000) / 8 * 8);
    if (fixture_random(seed) % 2)
        fixture_sync(fixture);
}

static void update_header(struct fixture *fixture)
{
    struct err err;
    fixture_sync(fixture);
    assert_ok(journal_write_info(fixture->journal, journal_get_info(fixture->journal), &err), err);
}

static void add_base(struct fixture *fixture, struct history *history, uint64_t *seed)
{
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    fixture_sync(fixture);
    info.base = *journal_next_location(fixture->journal);
    for (unsigned i = 0; i < 3; i++)
        append_random(fixture, history, 0, seed);
    fixture_sync(fixture);
    info.base_end = journal_next_location(fixture->journal)->position;
    journal_info_add_base(&info, &(struct journal_checkpoint){.base = info.base, .end = info.base_end, .since_ns = 1});
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
}

/** Writes bases, changes and gaps, and closes the journal as a server does. With enough bases, the ring wraps. */
static void write_history(struct fixture *fixture, struct history *history, unsigned bases, uint64_t *seed)
{
    *history = (struct history){0};
    for (unsigned base = 0; base < bases; base++) {
        add_base(fixture, history, seed);
        for (unsigned i = 0; i < 20; i++)
            append_random(fixture, history, 0, seed);
        append_random(fixture, history, JOURNAL_GAP_BEGIN, seed);
        append_random(fixture, history, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END, seed);
        append_random(fixture, history, 0, seed);
    }
    update_header(fixture);
    fixture_close(fixture);
}

/** Reads a journal and checks each block against the history. *position is the end of the last block. */
static enum mcomp_status replay(const struct fixture *fixture, const char *name, const struct history *history,
                                uint64_t *position)
{
    struct journal *journal;
    struct journal_block block;
    struct err err;
    bool end = false;
    unsigned i = 0;
    enum mcomp_status code = journal_open(&journal, fixture->directory, name, &err);
    if (code != MCOMP_OK)
        return code;
    *position = journal_get_info(journal)->base.position;
    while (i < history->count && history->position[i] != *position)
        i++;
    for (; (code = journal_read(journal, &block, &end, &err)) == MCOMP_OK && !end; i++) {
        assert_true(i < history->count);
        assert_int_equal(block.bytes, history->position[i + 1] - history->position[i]);
        assert_memory_equal(block.records, fixture_records(i, block.bytes), block.bytes);
        *position = history->position[i + 1];
    }
    journal_close(journal);
    return code;
}

/** Applies one random corruption to `content`. Returns the new file size. */
static size_t damage(uint8_t *content, size_t bytes, size_t used, uint64_t *seed)
{
    size_t at = fixture_random(seed) % (fixture_random(seed) % 8 ? used : JOURNAL_FIRST_BLOCK_AT),
           sector = at / SECTOR * SECTOR;
    switch (fixture_random(seed) % 6) {
    case 0:
        content[at] ^= (uint8_t)(1u << fixture_random(seed) % 8);
        return bytes;
    case 1:
        memset(content + sector, 0, SECTOR);
        return bytes;
    case 2: /* a misdirected write */
        memmove(content + at / JOURNAL_PAGE * JOURNAL_PAGE,
                content + fixture_random(seed) % used / JOURNAL_PAGE * JOURNAL_PAGE, JOURNAL_PAGE);
        return bytes;
    case 3: /* an unfinished copy into a preallocated file */
        memset(content + at, 0, bytes - at);
        return bytes;
    case 4:
        return at / JOURNAL_PAGE * JOURNAL_PAGE;
    default:
        return at;
    }
}

/** Salvages the damaged journal and checks the result. Returns true if a prefix was usable. */
static bool check_salvage(struct fixture *fixture, const struct history *history)
{
    struct journal_scan scan;
    struct err err;
    uint64_t position = 0;
    assert_ok(journal_scan(&scan, fixture->directory, FIXTURE_NAME, 0, 0, &err), err);
    assert_int_equal(scan.damage.code, MCOMP_DATA_LOSS);
    if (scan.start.base.offset) {
        assert_ok(journal_copy_usable(&scan, fixture->directory, COPY_NAME, 99, &err), err);
        assert_int_equal(replay(fixture, COPY_NAME, history, &position), MCOMP_OK);
        assert_true(position >= scan.start.end);
        assert_true(position + scan.lost_bytes >= history->position[history->count]);
    }
    journal_close(scan.file);
    return scan.start.base.offset != 0;
}

static void check_random_damage(struct fixture *fixture, unsigned bases, uint64_t seed)
{
    struct history history;
    unsigned exact = 0, refused = 0, salvaged = 0;
    size_t bytes, size, size_after;
    write_history(fixture, &history, bases, &seed);
    uint8_t *intact = fixture_read_file(fixture, &bytes), *damaged = malloc(bytes);
    size_t used = bytes;
    while (intact[used - 1] == 0)
        used--;
    for (unsigned round = 0; round < 200; round++) {
        uint64_t position = 0;
        memcpy(damaged, intact, bytes);
        size = damage(damaged, bytes, used, &seed);
        fixture_write_file(fixture, damaged, size);
        enum mcomp_status code = replay(fixture, FIXTURE_NAME, &history, &position);
        if (code == MCOMP_OK) {
            assert_int_equal(position, history.position[history.count]);
            exact++;
        } else {
            assert_int_equal(code, MCOMP_DATA_LOSS);
            refused++;
            salvaged += check_salvage(fixture, &history);
        }
        uint8_t *after = fixture_read_file(fixture, &size_after);
        assert_true(size_after == size && memcmp(after, damaged, size) == 0);
        free(after);
    }
    print_message("%u exact, %u refused, %u salvaged\n", exact, refused, salvaged);
    assert_true(exact > 0 && salvaged > 0 && refused > salvaged);
    free(intact);
    free(damaged);
}

static void random_damage_in_a_new_journal(void **state)
{
    check_random_damage(*state, 1, 101);
}

static void random_damage_in_a_wrapped_journal(void **state)
{
    check_random_damage(*state, 9, 202);
}

static void damage_in_the_newest_base_is_salvaged_from_an_older_one(void **state)
{
    struct fixture *fixture = *state;
    struct history history;
    uint64_t seed = 3;
    size_t bytes;
    write_history(fixture, &history, 2, &seed);
    uint8_t *content = fixture_read_file(fixture, &bytes);
    content[((struct journal_header *)(void *)content)->base_offset + 200] ^= 1;
    fixture_write_file(fixture, content, bytes);
    free(content);
    assert_true(check_salvage(fixture, &history));
}

/** The header is not updated here, as in the last second before a power cut. */
static void lost_header_of_a_long_block_is_found_by_later_blocks(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct history history = {0};
    struct err err;
    uint64_t position;
    size_t bytes;
    info.redo_bytes = 6u << 20;
    assert_ok(journal_resize(fixture->journal, 24 * JOURNAL_BYTES_MIN, JOURNAL_RESERVED, &err), err);
    assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    for (unsigned i = 0; i < 3; i++) /* one sync covers all three, so none proves that another is durable */
        append(fixture, &history, 0, 6u << 20);
    fixture_sync(fixture);
    append(fixture, &history, 0, 8);
    fixture_close(fixture);
    uint8_t *content = fixture_read_file(fixture, &bytes);
    memset(content + JOURNAL_FIRST_BLOCK_AT, 0, SECTOR);
    fixture_write_file(fixture, content, bytes);
    free(content);
    assert_int_equal(replay(fixture, FIXTURE_NAME, &history, &position), MCOMP_DATA_LOSS);
}

/** Rewrites both header pages in the format of version 0.3.0. */
static void downgrade_header(uint8_t *content)
{
    struct journal_header *pages = (void *)content;
    for (unsigned i = 0; i < 2; i++) {
        pages[i].file_bytes = pages[i].synced_position = pages[i].synced_ns = 0;
        pages[i].sequence += i;
        pages[i].checksum = crc32c(0, (uint8_t *)&pages[i] + JOURNAL_CHECKED_FROM, JOURNAL_PAGE - JOURNAL_CHECKED_FROM);
    }
}

static void old_format_opens_and_damage_is_detected(void **state)
{
    struct fixture *fixture = *state;
    struct history history;
    uint64_t seed = 4, position = 0;
    size_t bytes;
    write_history(fixture, &history, 1, &seed);
    uint8_t *content = fixture_read_file(fixture, &bytes);
    downgrade_header(content);
    fixture_write_file(fixture, content, bytes);
    assert_int_equal(replay(fixture, FIXTURE_NAME, &history, &position), MCOMP_OK);
    assert_int_equal(position, history.position[history.count]);
    for (size_t size = JOURNAL_FIRST_BLOCK_AT; size < JOURNAL_FIRST_BLOCK_AT + history.count * JOURNAL_PAGE;
         size += JOURNAL_PAGE) {
        fixture_write_file(fixture, content, size);
        assert_int_equal(replay(fixture, FIXTURE_NAME, &history, &position), MCOMP_DATA_LOSS);
    }
    content[JOURNAL_PAGE + 2000] ^= 1;
    fixture_write_file(fixture, content, bytes);
    assert_int_equal(replay(fixture, FIXTURE_NAME, &history, &position), MCOMP_DATA_LOSS);
    assert_true(check_salvage(fixture, &history));
    free(content);
}

static void external_changes_to_open_file_are_detected(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    size_t bytes;
    uint8_t *old = fixture_read_file(fixture, &bytes);
    update_header(fixture);
    uint8_t *current = fixture_read_file(fixture, &bytes);
    fixture_write_file(fixture, old, bytes);
    assert_int_equal(journal_verify_file(fixture->journal, &err), MCOMP_DATA_LOSS);
    fixture_write_file(fixture, current, bytes - JOURNAL_PAGE);
    assert_int_equal(journal_verify_file(fixture->journal, &err), MCOMP_DATA_LOSS);
    fixture_write_file(fixture, current, bytes);
    assert_ok(journal_verify_file(fixture->journal, &err), err);
    assert_int_equal(unlink(fixture->path), 0);
    assert_int_equal(journal_verify_file(fixture->journal, &err), MCOMP_DATA_LOSS);
    free(old);
    free(current);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
    const struct CMUnitTest tests[] = {TEST(random_damage_in_a_new_journal),
                                       TEST(random_damage_in_a_wrapped_journal),
                                       TEST(damage_in_the_newest_base_is_salvaged_from_an_older_one),
                                       TEST(lost_header_of_a_long_block_is_found_by_later_blocks),
                                       TEST(old_format_opens_and_damage_is_detected),
                                       TEST(external_changes_to_open_file_are_detected)};
    return cmocka_run_group_tests_name("journal-damage", tests, NULL, NULL);
}
