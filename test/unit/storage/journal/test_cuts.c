/* SPDX-License-Identifier: Apache-2.0 */
/** Power cuts and kills: what was synced is there, in order and without a gap, and nothing that does not belong there. */
#include "journal_fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SECTOR 512u
#define TAIL 6u /* blocks that are written after the last sync */

/* ---- the end ---- */

/* Read all. The first `synced` blocks must be there, and nothing but the next ones may follow. Returns how many. */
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

enum harm { HARM_ZERO, HARM_OLD, HARM_ZERO_SECTOR, HARM_OLD_SECTOR, HARMS };

/* The file as it is when power is cut, and all from this sector on, or the sector alone, was not written. */
static void harm(struct fixture *fixture, const uint8_t *now, enum harm harm, size_t at)
{
    size_t bytes = fixture->disk_bytes, from = harm >= HARM_ZERO_SECTOR ? SECTOR : bytes - at;
    uint8_t *content = malloc(bytes);
    memcpy(content, now, bytes);
    if (harm == HARM_OLD || harm == HARM_OLD_SECTOR)
        memcpy(content + at, fixture->disk + at, from);
    else
        memset(content + at, 0, from);
    fixture_write_file(fixture, content, bytes);
    free(content);
}

/* Where old blocks are that look like the next ones: the same sizes, and the same positions. */
static void leave_old_blocks(struct fixture *fixture, const size_t *bytes, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        fixture_append(fixture, 0, 1000 + i, bytes[i]);
    fixture_sync(fixture);
    fixture_close(fixture);
    fixture_see_disk(fixture);
    fixture_open(fixture);
    struct err err;
    assert_ok(journal_resume(fixture->journal, 0, &err), err); /* killed before it was synced */
}

static void end_is_before_what_was_not_written(void **state)
{
    struct fixture *fixture = *state;
    const size_t bytes[] = {16, 8000, 4096 - 128, 0, 5000, 24, 12000, 8};
    const unsigned all = sizeof bytes / sizeof bytes[0], synced = all - TAIL;
    unsigned seen[sizeof bytes / sizeof bytes[0] + 1] = {0};
    leave_old_blocks(fixture, bytes, all);
    for (unsigned i = 0; i < synced; i++)
        fixture_append(fixture, 0, i + 1, bytes[i]);
    fixture_sync(fixture);
    size_t begin = journal_next(fixture->journal)->offset, file_bytes;
    uint8_t *synced_now = fixture_read_file(fixture, &file_bytes);
    memcpy(fixture->disk, synced_now, begin);
    free(synced_now);
    for (unsigned i = synced; i < all; i++)
        fixture_append(fixture, 0, i + 1, bytes[i]);
    size_t end = journal_next(fixture->journal)->offset;
    uint8_t *now = fixture_read_file(fixture, &file_bytes);
    fixture_close(fixture);
    for (size_t at = begin; at < end; at += SECTOR)
        for (int how = 0; how < HARMS; how++) {
            harm(fixture, now, (enum harm)how, at);
            seen[read_blocks(fixture, bytes, synced, all)]++;
        }
    free(now);
    for (unsigned i = synced; i < all; i++)
        assert_true(seen[i] > 0);
}

static void damage_is_not_taken_for_the_end(void **state)
{
    struct fixture *fixture = *state;
    struct journal_block block;
    struct err err;
    for (unsigned i = 0; i < 5; i++) {
        fixture_append(fixture, 0, i + 1, 6000);
        fixture_sync(fixture);
    }
    size_t last = journal_synced(fixture->journal), file_bytes;
    uint8_t *now = fixture_read_file(fixture, &file_bytes);
    fixture_close(fixture);
    fixture_see_disk(fixture);
    for (size_t at = JOURNAL_FIRST; at < last; at += SECTOR) {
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

/* A power cut tears the page that is being written. The other page has the old header or, if it was written first, the new one. */
static void torn_header_leaves_the_other_page(void **state)
{
    struct fixture *fixture = *state;
    struct journal_facts facts = *journal_facts(fixture->journal);
    struct err err;
    for (uint64_t turn = 1; turn < 9; turn++) {
        size_t bytes, torn = turn % 2 * JOURNAL_PAGE, other = JOURNAL_PAGE - torn;
        bool other_is_new = turn & 2;
        uint8_t *before = fixture_read_file(fixture, &bytes);
        facts.redo_bytes = 4096 + turn;
        assert_ok(journal_note(fixture->journal, &facts, &err), err);
        uint8_t *after = fixture_read_file(fixture, &bytes);
        fixture_close(fixture);
        memset(after + torn + 16, 0, SECTOR - 16);
        if (!other_is_new)
            memcpy(after + other, before + other, JOURNAL_PAGE);
        fixture_write_file(fixture, after, bytes);
        free(before);
        free(after);
        fixture_open(fixture);
        assert_int_equal(journal_facts(fixture->journal)->redo_bytes, 4096 + turn - !other_is_new);
        assert_ok(journal_note(fixture->journal, &facts, &err), err);
    }
}

/* ---- a long life ---- */

#define BLOCKS_MAX 4096u

struct block {
    uint64_t seed, position;
    size_t bytes;
    uint32_t flags;
};

/* What is written, and what was promised. */
struct life {
    struct fixture *fixture;
    uint64_t random;
    struct block block[BLOCKS_MAX]; /* from the base on */
    unsigned count, synced;         /* of them */
    unsigned promised;              /* as synced, but not between FILL and FULL */
    struct journal_place begin;     /* of the next base; offset 0: there is none */
    unsigned begin_at;              /* the block there */
    unsigned cuts, kills, bases;
};

static bool fills(const struct life *life)
{
    bool open = false;
    for (unsigned i = 0; i < life->count; i++)
        open = (open || life->block[i].flags & JOURNAL_FILL) && !(life->block[i].flags & JOURNAL_FULL);
    return open;
}

static void append(struct life *life, uint32_t flags)
{
    struct block *block = &life->block[life->count];
    struct err err;
    uint64_t size = fixture_random(&life->random) % 100;
    *block = (struct block){.seed = fixture_random(&life->random) >> 8, .position = journal_next(life->fixture->journal)->position, .flags = flags};
    block->bytes = fixture_random(&life->random) % (size < 60 ? 500 : size < 98 ? 9000 : 200000) / 8 * 8;
    enum mcomp_status code = journal_append(life->fixture->journal, flags, fixture_records(block->seed, block->bytes), block->bytes, &err);
    assert_true(code == MCOMP_OK || (code == MCOMP_RESOURCE_EXHAUSTED && err.sys_errno == 0));
    life->count += code == MCOMP_OK;
}

static void sync_it(struct life *life)
{
    fixture_sync(life->fixture);
    fixture_see_disk(life->fixture);
    life->synced = life->count;
    if (!fills(life))
        life->promised = life->count;
}

/* The header names the new base. */
static void take_base(struct life *life)
{
    unsigned first = life->begin_at;
    memmove(life->block, life->block + first, (life->count - first) * sizeof life->block[0]);
    life->count -= first;
    life->synced -= first;
    life->promised -= first;
    life->begin.offset = 0;
    life->bases++;
}

static void begin_base(struct life *life)
{
    sync_it(life);
    life->begin = *journal_next(life->fixture->journal);
    life->begin_at = life->count;
}

/* Without life: power is cut before that is on the disk for sure. */
static void end_base(struct life *life, bool lives)
{
    struct journal_facts facts = *journal_facts(life->fixture->journal);
    struct err err;
    sync_it(life);
    facts.base = life->begin;
    facts.base_end = journal_next(life->fixture->journal)->position;
    assert_ok(journal_note(life->fixture->journal, &facts, &err), err);
    if (!lives) { /* the pages are synced one after the other, so only one is in doubt */
        size_t bytes;
        uint8_t *content = fixture_read_file(life->fixture, &bytes);
        if (fixture_random(&life->random) % 2) {
            memcpy(life->fixture->disk, content, JOURNAL_PAGE);
        } else {
            memcpy(content, life->fixture->disk, JOURNAL_PAGE);
            fixture_write_file(life->fixture, content, bytes);
        }
        free(content);
        return;
    }
    fixture_see_disk(life->fixture);
    take_base(life);
}

static void kill_it(struct life *life)
{
    struct fixture *fixture = life->fixture;
    struct err err;
    uint64_t last = journal_synced(fixture->journal);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_ok(journal_resume(fixture->journal, last, &err), err);
    life->count = life->synced;
    life->begin.offset = 0;
    life->kills++;
    append(life, JOURNAL_FILL);
}

static void cut_power(struct life *life)
{
    struct fixture *fixture = life->fixture;
    struct journal_block block;
    struct err err;
    unsigned at = 0;
    fixture_close(fixture);
    fixture_cut_power(fixture, &life->random);
    fixture_open(fixture);
    if (life->begin.offset && journal_facts(fixture->journal)->base.offset == life->begin.offset)
        take_base(life);
    for (bool end = false;; at++) {
        assert_ok(journal_read(fixture->journal, &block, &end, &err), err);
        if (end)
            break;
        assert_true(at < life->count);
        assert_int_equal(block.position, life->block[at].position);
        assert_int_equal(block.bytes, life->block[at].bytes);
        assert_memory_equal(block.records, fixture_records(life->block[at].seed, block.bytes), block.bytes);
    }
    assert_true(at >= life->promised);
    life->count = life->synced = life->promised = at;
    assert_false(fills(life)); /* a replay never ends there */
    life->begin.offset = 0;
    life->cuts++;
}

static void live(struct life *life)
{
    uint64_t what = fixture_random(&life->random) % 100;
    bool full = life->count + 10 > BLOCKS_MAX || journal_room(life->fixture->journal) < journal_bytes(life->fixture->journal) / 2, open = fills(life);
    if (what < 3) {
        cut_power(life);
    } else if (what < 6) {
        kill_it(life);
    } else if (what < 30) {
        sync_it(life);
    } else if (open && (full || what < 45)) {
        append(life, JOURNAL_FULL);
    } else if (!open && (full || what < 34)) {
        bool lives = fixture_random(&life->random) % 4 != 0, begun = life->begin.offset != 0;
        if (begun)
            end_base(life, lives);
        else
            begin_base(life);
        if (begun && !lives)
            cut_power(life);
    } else {
        append(life, 0);
    }
}

static void all_that_was_promised_outlives_cuts_and_kills(void **state)
{
    struct life *life = calloc(1, sizeof *life);
    const char *scale = getenv("MCOMP_TEST_SCALE");
    unsigned rounds = (unsigned)(20000 * (scale ? strtod(scale, NULL) : 1)) + 300;
    life->fixture = *state;
    life->random = 88172645463325252u;
    for (unsigned i = 0; i < rounds; i++)
        live(life);
    print_message("%u cuts, %u kills, %u bases\n", life->cuts, life->kills, life->bases);
    assert_true(life->bases > rounds / 1000);
    free(life);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
    const struct CMUnitTest tests[] = {TEST(end_is_before_what_was_not_written), TEST(damage_is_not_taken_for_the_end), TEST(torn_header_leaves_the_other_page),
                                       TEST(all_that_was_promised_outlives_cuts_and_kills)};
    return cmocka_run_group_tests_name("journal-cuts", tests, NULL, NULL);
}
