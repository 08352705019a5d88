/* SPDX-License-Identifier: Apache-2.0 */
/** A reader with an index must get the same selected blocks and marks as one without, whatever happens to the file. */
#include "journal_fixture.h"

#include <stdlib.h>
#include <string.h>

#include "storage/journal/index.h"

#define KEYS 40u

struct history {
    struct fixture *fixture;
    uint64_t seed;
    uint64_t mark_ns;      /* time of the last mark */
    uint64_t block_ns[64]; /* times of recent blocks */
    uint8_t *old_copy;     /* an earlier state of the file, or NULL */
    uint64_t old_last;     /* offset of the last block in that copy */
};

struct result {
    enum mcomp_status code;
    uint64_t digest; /* hash of the blocks that have the key */
    uint64_t blocks; /* number of blocks whose records were returned */
    struct journal_mark mark;
    bool is_final;
};

static uint64_t first_word(const uint8_t *records)
{
    uint64_t word;
    memcpy(&word, records, sizeof word);
    return word;
}

static void find_keys(const struct journal_info *info, const uint8_t *records, size_t bytes, struct journal_keys *keys)
{
    (void)info;
    if (bytes)
        journal_keys_add(keys, first_word(records) % KEYS);
}

static uint64_t pick(struct history *history, uint64_t count)
{
    return (fixture_random(&history->seed) >> 8) % count;
}

static void append(struct history *history, uint32_t flags)
{
    struct journal *journal = history->fixture->journal;
    if (!flags && pick(history, 3) == 0) {
        history->mark_ns += 3;
        journal_add_mark(journal, &(struct journal_mark){history->mark_ns - 1, history->mark_ns,
                                                         journal_next_location(journal)->position});
    }
    fixture_append(history->fixture, flags, pick(history, UINT32_MAX), 6000 * pick(history, 3));
    history->block_ns[pick(history, 64)] = journal_now(journal);
}

static void write_base(struct history *history)
{
    struct journal *journal = history->fixture->journal;
    struct journal_info info = *journal_get_info(journal);
    struct err err;
    info.base = *journal_next_location(journal);
    info.base_end = info.base.position + 8;
    fixture_append(history->fixture, 0, history->seed, 8);
    fixture_sync(history->fixture);
    journal_info_add_base(
        &info, &(struct journal_checkpoint){.base = info.base, .end = info.base_end, .since_ns = journal_now(journal)});
    assert_ok(journal_write_info(journal, &info, &err), err);
}

static struct result read_past(const struct fixture *fixture, struct journal_index *index, uint64_t key, bool by_marks,
                               uint64_t until_ns)
{
    struct result result = {0};
    struct journal_keys keys = {0};
    struct journal_block block;
    struct journal *past;
    struct err err;
    bool end;
    result.code = by_marks ? journal_open_at_last_mark(&past, fixture->directory, FIXTURE_NAME, index, until_ns,
                                                       &result.mark, &result.is_final, &err)
                           : journal_open_at_time(&past, fixture->directory, FIXTURE_NAME, until_ns, &err);
    if (result.code != MCOMP_OK)
        return result;
    journal_keys_add(&keys, key);
    journal_set_index(past, index, &keys);
    while ((result.code = journal_read(past, &block, &end, &err)) == MCOMP_OK && !end) {
        result.blocks += block.bytes > 0;
        if (block.bytes && first_word(block.records) % KEYS == key)
            result.digest = result.digest * 31 + first_word(block.records);
    }
    journal_close(past);
    return result;
}

/** Continues the journal after the block at offset `last`, as a restarted server does. */
static void resume(struct history *history, uint64_t last)
{
    struct err err;
    fixture_close(history->fixture);
    fixture_open(history->fixture);
    assert_ok(journal_resume(history->fixture->journal, last, &err), err);
    for (uint64_t i = pick(history, 2) * pick(history, 20); i > 0; i--)
        append(history, JOURNAL_GAP_BEGIN);
    append(history, JOURNAL_GAP_BEGIN | JOURNAL_GAP_END);
}

static void change_file(struct history *history, struct journal_index *index)
{
    struct fixture *fixture = history->fixture;
    uint64_t event = pick(history, 30);
    struct err err;
    if (journal_free_bytes(fixture->journal) < JOURNAL_BYTES_MIN / 3)
        write_base(history);
    if (event == 0) {
        assert_ok(journal_reset(fixture->journal, 0, &err), err);
        write_base(history);
    } else if (event < 6 && !history->old_copy) {
        history->old_copy = fixture_read_file(fixture, &(size_t){0});
        history->old_last = journal_synced_offset(fixture->journal);
    } else if (event < 6) {
        fixture_write_file(fixture, history->old_copy, JOURNAL_BYTES_MIN);
        free(history->old_copy);
        history->old_copy = NULL;
        resume(history, history->old_last);
    } else {
        for (uint64_t i = pick(history, 20); i > 0; i--)
            append(history, 0);
        if (event < 12) { /* a reader sees blocks that are never synced */
            (void)read_past(fixture, index, 0, false, UINT64_MAX);
            resume(history, journal_synced_offset(fixture->journal));
        }
    }
    fixture_sync(fixture);
}

static void index_changes_no_result(void **state)
{
    struct history history = {.fixture = *state, .seed = 1, .mark_ns = 1000};
    struct journal_index *index = journal_index_create(find_keys);
    uint64_t plain_blocks = 0, indexed_blocks = 0;
    write_base(&history);
    for (uint32_t i = 0; i < 1200; i++) {
        if (i % 4 == 0)
            change_file(&history, index);
        bool by_marks = i % 2;
        uint64_t key = pick(&history, KEYS),
                 until_ns = by_marks ? history.mark_ns - pick(&history, 40) : history.block_ns[pick(&history, 64)];
        until_ns = pick(&history, 3) ? until_ns : UINT64_MAX;
        const struct result plain = read_past(history.fixture, NULL, key, by_marks, until_ns),
                            indexed = read_past(history.fixture, index, key, by_marks, until_ns);
        assert_int_equal(indexed.code, plain.code);
        assert_int_equal(indexed.digest, plain.digest);
        assert_int_equal(indexed.is_final, plain.is_final);
        assert_memory_equal(&indexed.mark, &plain.mark, sizeof plain.mark);
        plain_blocks += plain.blocks;
        indexed_blocks += indexed.blocks;
    }
    assert_true(indexed_blocks < plain_blocks * 3 / 4);
    free(history.old_copy);
    journal_index_free(index);
}

static void damage_fails_only_reads_that_need_the_block(void **state)
{
    struct history history = {.fixture = *state, .seed = 1};
    struct fixture *fixture = history.fixture;
    struct journal_index *index = journal_index_create(find_keys);
    uint64_t key = first_word(fixture_records(1, 8)) % KEYS;
    size_t bytes;
    write_base(&history);
    for (uint32_t i = 0; i < 5; i++) {
        fixture_append(fixture, 0, 1, 100000);
        fixture_sync(fixture);
    }
    assert_int_equal(read_past(fixture, index, key, false, UINT64_MAX).code, MCOMP_OK);
    uint8_t *content = fixture_read_file(fixture, &bytes);
    content[150000] ^= 1;
    fixture_write_file(fixture, content, bytes);
    assert_int_equal(read_past(fixture, index, key + 1, false, UINT64_MAX).code, MCOMP_OK);
    assert_int_equal(read_past(fixture, index, key, false, UINT64_MAX).code, MCOMP_DATA_LOSS);
    free(content);
    journal_index_free(index);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(index_changes_no_result, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(damage_fails_only_reads_that_need_the_block, fixture_setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
