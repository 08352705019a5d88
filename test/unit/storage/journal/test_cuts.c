/* SPDX-License-Identifier: Apache-2.0 */
/** Journal recovery after power loss or SIGKILL: all synced blocks survive, in order and without gaps, and no stale
 *  block appears. */
#include "journal_fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SECTOR 512u
#define TAIL 6u /* blocks written after the last sync */

/* ---- finding the end of the journal ---- */

/* Reads the journal and returns the number of blocks. The first `synced` blocks must be present; the later ones may
 * follow, in order. */
static unsigned read_blocks(struct fixture *fixture, const size_t *bytes, unsigned synced, unsigned all)
{
    struct journal_block block;
    struct err err;
    unsigned count = 0;
    fixture_open(fixture);
    for (bool end = false;; count++) {
        assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
        if (end)
            break;
        assert_true(count < all && block.bytes == bytes[count]);
        assert_memory_equal(block.records, fixture_records(count + 1, bytes[count]), bytes[count]);
    }
    assert_true(count >= synced);
    fixture_close(fixture);
    return count;
}

enum fault { FAULT_ZERO, FAULT_OLD, FAULT_ZERO_SECTOR, FAULT_OLD_SECTOR, FAULT_KINDS };

/* Simulates a power loss in which the sector at offset `at`, or everything from there on, was not written. */
static void inject_fault(struct fixture *fixture, const uint8_t *now, enum fault fault, size_t at)
{
    size_t bytes = fixture->disk_bytes, from = fault >= FAULT_ZERO_SECTOR ? SECTOR : bytes - at;
    uint8_t *content = malloc(bytes);
    memcpy(content, now, bytes);
    if (fault == FAULT_OLD || fault == FAULT_OLD_SECTOR)
        memcpy(content + at, fixture->disk + at, from);
    else
        memset(content + at, 0, from);
    fixture_write_file(fixture, content, bytes);
    free(content);
}

/* Leaves stale blocks in the file with the same sizes and positions as the blocks that will be appended next. */
static void write_stale_blocks(struct fixture *fixture, const size_t *bytes, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        fixture_append(fixture, 0, 1000 + i, bytes[i]);
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_mark_durable(fixture);
    fixture_open(fixture);
    struct err err;
    assert_ok(journal_resume(fixture->journal, 0, &err), err); /* as if killed before the sync */
}

static void replay_stops_before_unwritten_sectors(void **state)
{
    struct fixture *fixture = *state;
    const size_t bytes[] = {16, 8000, 4096 - 128, 0, 5000, 24, 12000, 8};
    const unsigned all = sizeof bytes / sizeof bytes[0], synced = all - TAIL;
    unsigned seen[sizeof bytes / sizeof bytes[0] + 1] = {0};
    write_stale_blocks(fixture, bytes, all);
    for (unsigned i = 0; i < synced; i++)
        fixture_append(fixture, 0, i + 1, bytes[i]);
    fixture_sync(fixture);
    size_t begin = journal_next_location(fixture->journal)->offset, file_bytes;
    uint8_t *synced_now = fixture_read_file(fixture, &file_bytes);
    memcpy(fixture->disk, synced_now, begin);
    free(synced_now);
    for (unsigned i = synced; i < all; i++)
        fixture_append(fixture, 0, i + 1, bytes[i]);
    size_t end = journal_next_location(fixture->journal)->offset;
    uint8_t *now = fixture_read_file(fixture, &file_bytes);
    fixture_close(fixture);
    for (size_t at = begin; at < end; at += SECTOR)
        for (int how = 0; how < FAULT_KINDS; how++) {
            inject_fault(fixture, now, (enum fault)how, at);
            seen[read_blocks(fixture, bytes, synced, all)]++;
        }
    free(now);
    for (unsigned i = synced; i < all; i++)
        assert_true(seen[i] > 0);
}

static void corruption_is_not_mistaken_for_the_end(void **state)
{
    struct fixture *fixture = *state;
    struct journal_block block;
    struct err err;
    for (unsigned i = 0; i < 5; i++) {
        fixture_append(fixture, 0, i + 1, 6000);
        fixture_sync(fixture);
    }
    size_t last = journal_synced_offset(fixture->journal), file_bytes;
    uint8_t *now = fixture_read_file(fixture, &file_bytes);
    fixture_close(fixture);
    fixture_mark_durable(fixture);
    for (size_t at = JOURNAL_FIRST_BLOCK_AT; at < last; at += SECTOR) {
        bool end = false;
        enum mcomp_status code = MCOMP_OK;
        now[at + 100] ^= 1;
        fixture_write_file(fixture, now, file_bytes);
        now[at + 100] ^= 1;
        fixture_open(fixture);
        while (code == MCOMP_OK && !end)
            code = journal_read(fixture->journal, &block, &end, &err);
        if (code != MCOMP_DATA_LOSS)
            fail_msg("a changed bit at %lu was taken for the end", (unsigned long)at + 100);
        assert_non_null(strstr(err.text, "are missing"));
        fixture_close(fixture);
    }
    free(now);
}

/* Power loss tears the header page being written. The other page has the old header, or the new one if it was written
 * first. */
static void torn_header_falls_back_to_other_page(void **state)
{
    struct fixture *fixture = *state;
    struct journal_info info = *journal_get_info(fixture->journal);
    struct err err;
    for (uint64_t round = 1; round < 9; round++) {
        size_t bytes, torn = round % 2 * JOURNAL_PAGE, other = JOURNAL_PAGE - torn;
        bool other_is_new = round & 2;
        uint8_t *before = fixture_read_file(fixture, &bytes);
        info.redo_bytes = 4096 + round;
        assert_ok(journal_write_info(fixture->journal, &info, &err), err);
        uint8_t *after = fixture_read_file(fixture, &bytes);
        fixture_close(fixture);
        memset(after + torn + 16, 0, SECTOR - 16);
        if (!other_is_new)
            memcpy(after + other, before + other, JOURNAL_PAGE);
        fixture_write_file(fixture, after, bytes);
        free(before);
        free(after);
        fixture_open(fixture);
        assert_int_equal(journal_get_info(fixture->journal)->redo_bytes, 4096 + round - !other_is_new);
        assert_ok(journal_write_info(fixture->journal, &info, &err), err);
    }
}

/* ---- randomized simulation ---- */

#define BLOCKS_MAX 4096u

struct block {
    uint64_t seed, position;
    size_t bytes;
    uint32_t flags;
};

/* Model of the journal: the blocks that were appended, and how many of them must survive. */
struct model {
    struct fixture *fixture;
    uint64_t random;
    struct block block[BLOCKS_MAX]; /* blocks since the current base */
    unsigned count, synced;         /* number of blocks appended, and synced */
    unsigned guaranteed;            /* like `synced`, but excludes blocks after a FILL that has no FULL yet */
    struct journal_location begin;  /* start of the base in progress; offset 0 if there is none */
    unsigned begin_at;              /* index of that base's first block */
    unsigned cuts, kills, bases;
};

static bool is_in_gap(const struct model *model)
{
    bool open = false;
    for (unsigned i = 0; i < model->count; i++)
        open = (open || model->block[i].flags & JOURNAL_GAP_BEGIN) && !(model->block[i].flags & JOURNAL_GAP_END);
    return open;
}

static void append(struct model *model, uint32_t flags)
{
    struct block *block = &model->block[model->count];
    struct err err;
    uint64_t size = fixture_random(&model->random) % 100;
    *block = (struct block){.seed = fixture_random(&model->random) >> 8,
                            .position = journal_next_location(model->fixture->journal)->position,
                            .flags = flags};
    block->bytes = fixture_random(&model->random) % (size < 60 ? 500 : size < 98 ? 9000 : 200000) / 8 * 8;
    enum mcomp_status code =
        journal_append(model->fixture->journal, flags, fixture_records(block->seed, block->bytes), block->bytes, &err);
    assert_true(code == MCOMP_OK || (code == MCOMP_RESOURCE_EXHAUSTED && err.sys_errno == 0));
    model->count += code == MCOMP_OK;
}

static void sync_journal(struct model *model)
{
    fixture_sync(model->fixture);
    fixture_mark_durable(model->fixture);
    model->synced = model->count;
    if (!is_in_gap(model))
        model->guaranteed = model->count;
}

/* Updates the model once the header points to the new base. */
static void switch_to_new_base(struct model *model)
{
    unsigned first = model->begin_at;
    memmove(model->block, model->block + first, (model->count - first) * sizeof model->block[0]);
    model->count -= first;
    model->synced -= first;
    model->guaranteed -= first;
    model->begin.offset = 0;
    model->bases++;
}

static void start_base(struct model *model)
{
    sync_journal(model);
    model->begin = *journal_next_location(model->fixture->journal);
    model->begin_at = model->count;
}

/* Completes the base. If `durable` is false, power fails while the header is being written. */
static void finish_base(struct model *model, bool durable)
{
    struct journal_info info = *journal_get_info(model->fixture->journal);
    struct err err;
    sync_journal(model);
    info.base = model->begin;
    info.base_end = journal_next_location(model->fixture->journal)->position;
    assert_ok(journal_write_info(model->fixture->journal, &info, &err), err);
    if (!durable) { /* the header pages are synced one at a time, so only one is in doubt */
        size_t bytes;
        uint8_t *content = fixture_read_file(model->fixture, &bytes);
        if (fixture_random(&model->random) % 2) {
            memcpy(model->fixture->disk, content, JOURNAL_PAGE);
        } else {
            memcpy(content, model->fixture->disk, JOURNAL_PAGE);
            fixture_write_file(model->fixture, content, bytes);
        }
        free(content);
        return;
    }
    fixture_mark_durable(model->fixture);
    switch_to_new_base(model);
}

static void simulate_kill(struct model *model)
{
    struct fixture *fixture = model->fixture;
    struct err err;
    uint64_t last = journal_synced_offset(fixture->journal);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_ok(journal_resume(fixture->journal, last, &err), err);
    model->count = model->synced;
    model->begin.offset = 0;
    model->kills++;
    append(model, JOURNAL_GAP_BEGIN);
}

static void cut_power(struct model *model)
{
    struct fixture *fixture = model->fixture;
    struct journal_block block;
    struct err err;
    unsigned at = 0;
    fixture_close(fixture);
    fixture_cut_power(fixture, &model->random);
    fixture_open(fixture);
    if (model->begin.offset && journal_get_info(fixture->journal)->base.offset == model->begin.offset)
        switch_to_new_base(model);
    for (bool end = false;; at++) {
        assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
        if (end)
            break;
        assert_true(at < model->count);
        assert_int_equal(block.position, model->block[at].position);
        assert_int_equal(block.bytes, model->block[at].bytes);
        assert_memory_equal(block.records, fixture_records(model->block[at].seed, block.bytes), block.bytes);
    }
    assert_true(at >= model->guaranteed);
    model->count = model->synced = model->guaranteed = at;
    assert_false(is_in_gap(model)); /* replay never ends inside a gap */
    model->begin.offset = 0;
    model->cuts++;
}

static void run_random_step(struct model *model)
{
    uint64_t what = fixture_random(&model->random) % 100;
    bool full = model->count + 10 > BLOCKS_MAX ||
                journal_free_bytes(model->fixture->journal) < journal_bytes(model->fixture->journal) / 2,
         open = is_in_gap(model);
    if (what < 3) {
        cut_power(model);
    } else if (what < 6) {
        simulate_kill(model);
    } else if (what < 30) {
        sync_journal(model);
    } else if (open && (full || what < 45)) {
        append(model, JOURNAL_GAP_END);
    } else if (!open && (full || what < 34)) {
        bool durable = fixture_random(&model->random) % 4 != 0, begun = model->begin.offset != 0;
        if (begun)
            finish_base(model, durable);
        else
            start_base(model);
        if (begun && !durable)
            cut_power(model);
    } else {
        append(model, 0);
    }
}

static void synced_blocks_survive_power_loss_and_kills(void **state)
{
    struct model *model = calloc(1, sizeof *model);
    const char *scale = getenv("MCOMP_TEST_SCALE");
    unsigned rounds = (unsigned)(20000 * (scale ? strtod(scale, NULL) : 1)) + 300;
    model->fixture = *state;
    model->random = 88172645463325252u;
    for (unsigned i = 0; i < rounds; i++)
        run_random_step(model);
    print_message("%u cuts, %u kills, %u bases\n", model->cuts, model->kills, model->bases);
    assert_true(model->bases > rounds / 1000);
    free(model);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
    const struct CMUnitTest tests[] = {
        TEST(replay_stops_before_unwritten_sectors), TEST(corruption_is_not_mistaken_for_the_end),
        TEST(torn_header_falls_back_to_other_page), TEST(synced_blocks_survive_power_loss_and_kills)};
    return cmocka_run_group_tests_name("journal-cuts", tests, NULL, NULL);
}
