/* SPDX-License-Identifier: Apache-2.0 */
/** Tests what lets a full cache take long values without searching or rewriting a block: the choice of a victim from
 *  the read bitmap, and the reuse of holes by keys. All entries go to the first block of a cache. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "region.h"
#include "faults/simulation/rng.h"

#define START_US UINT64_C(1700000000000000)
#define FULL_PIECES 16u /* in a block */
#define KEYS 10u

static struct region region;
static uint8_t *block;
static struct dict_read_bitmap *reads;
static uint64_t now_us;
static const uint8_t zeros[DICT_PIECE_BYTES];

static int open_cache(void **state)
{
    (void)state;
    region_open(&region, 1u << 20, true);
    region_track_reads(&region);
    region.reuses_holes = true;
    block = region_block(&region, region_find(&region, 0));
    reads = &region.reads[region_find(&region, 0)];
    now_us = START_US;
    return 0;
}

static int close_cache(void **state)
{
    (void)state;
    region_close(&region);
    return 0;
}

/** Changes the first piece of a value, a millisecond after the last step. Ids below 2^32 select slot 0. */
static enum dict_status change_piece(enum dict_step_kind kind, uint64_t id, uint32_t bytes, uint64_t expire_ms)
{
    const struct dict_piece piece = {.id = id};
    struct dict_step step = {.kind = kind,
                             .key = (const uint8_t *)&piece,
                             .key_bytes = sizeof piece,
                             .value = {DICT_DATA, bytes, zeros},
                             .expire_ms = expire_ms,
                             .is_piece = true};
    return region_execute(&region, &step, now_us += 1000);
}

static void apply_change(void)
{
    for (uint32_t i = 0; i < region.change.store_count; i++)
        memcpy(block + region.change.store[i].at, region.change.store[i].data, region.change.store[i].bytes);
}

/** Puts a key whose hash is its number. */
static enum dict_status put_key(uint64_t number, struct dict_value value)
{
    const struct dict_step step = {
        .kind = DICT_PUT, .key = (const uint8_t *)&number, .key_bytes = sizeof number, .hash = number, .value = value};
    enum dict_status status = dict_eval_step(block, 0, &step, now_us += 1000, &region.change, &region.answer);
    if (status == DICT_DONE)
        apply_change();
    return status;
}

/** Puts a key that refers to the long value with the same number. `header_bytes` precede the reference, as in a job. */
static enum dict_status put_owner(uint64_t number, uint32_t header_bytes)
{
    const struct dict_long_ref ref = {.id = number, .bytes = DICT_PIECE_BYTES};
    uint8_t value[64] = {0};
    memcpy(value + header_bytes, &ref, sizeof ref);
    return put_key(number,
                   (struct dict_value){(enum dict_type)(DICT_DATA | DICT_LONG), header_bytes + sizeof ref, value});
}

static void drop_owner(uint64_t number)
{
    struct dict_long_ref released;
    const struct dict_piece piece = {.id = number, .owner = number};
    assert_int_equal(dict_drop_owner(block, &piece, 0, &region.change, &released), DICT_DONE);
    assert_int_equal(released.id, number);
    apply_change();
}

static struct dict_counts get_counts(void)
{
    struct dict_counts counts;
    assert_true(dict_parse_counts(&region.dict, block, &counts));
    return counts;
}

/** Puts the values 1, 2 ... until the block is searched, and keeps the search's bitmap as a node does. */
static void fill_block(void)
{
    for (uint64_t id = 1; change_piece(DICT_PUT, id, DICT_PIECE_BYTES, 0) == DICT_DONE; id++)
        assert_in_range(id, 1, FULL_PIECES);
    dict_reads_replace(reads, &region.compaction->reads);
    reads->quick_until_ms = UINT64_MAX;
}

static uint32_t take_victim(void)
{
    return dict_reads_take_victim(reads, region.dict.generation, now_us / 1000);
}

/** Returns the id of the next quick eviction's victim, or 0 if the block must be searched. */
static uint64_t take_victim_id(void)
{
    struct dict_piece piece = {0};
    uint32_t at = take_victim();
    assert_true(!at || dict_load_full_piece(&region.dict, block, at, &piece));
    return piece.id;
}

static void replace_piece(uint64_t old_id, uint64_t id, uint32_t bytes, uint64_t expire_ms)
{
    assert_int_equal(change_piece(DICT_REMOVE, old_id, 0, 0), DICT_DONE);
    assert_int_equal(change_piece(DICT_PUT, id, bytes, expire_ms), DICT_DONE);
}

static void test_the_oldest_values_go_until_the_next_search_is_due(void **state)
{
    (void)state;
    assert_int_equal(change_piece(DICT_PUT, 1000, DICT_PIECE_BYTES, 0), DICT_DONE);
    assert_int_equal(take_victim(), 0); /* The block was never searched. */
    fill_block();
    assert_int_equal(region.compaction->referenced[0].id, 1000);
    replace_piece(1000, FULL_PIECES, DICT_PIECE_BYTES, 0);
    for (uint64_t id = 1; id <= 127; id++) {
        assert_int_equal(take_victim_id(), id);
        replace_piece(id, FULL_PIECES + id, DICT_PIECE_BYTES, 0);
    }
    assert_int_equal(take_victim(), 0);
}

static void read_piece(uint64_t id)
{
    const struct dict_piece piece = {.id = id};
    struct dict_value value;
    assert_int_equal(dict_get_piece(block, dict_piece_hash(&region.dict, &piece), &piece, &value), DICT_DONE);
    dict_reads_mark_piece(reads, block, &value, now_us += 1000);
}

static void test_values_that_were_read_stay(void **state)
{
    (void)state;
    fill_block();
    read_piece(2);
    assert_int_equal(take_victim_id(), 3);
    for (uint64_t id = 4; id <= FULL_PIECES; id++)
        read_piece(id);
    assert_int_equal(take_victim(), 0);
}

static void test_an_expired_value_forces_a_search(void **state)
{
    (void)state;
    fill_block();
    replace_piece(1, 100, DICT_PIECE_BYTES, 50);
    assert_int_equal(take_victim_id(), 2);
    replace_piece(2, 101, DICT_PIECE_BYTES, 5000);
    now_us += 50000;
    assert_int_equal(take_victim(), 0);
}

static void test_a_cleared_or_new_cache_forces_a_search(void **state)
{
    (void)state;
    fill_block();
    assert_int_equal(dict_reads_take_victim(reads, region.dict.generation + 1, now_us / 1000), 0);
    reads->hand = 0; /* as at the end of a lap */
    assert_int_equal(take_victim_id(), 2);
    dict_reads_reset(reads);
    assert_int_equal(take_victim(), 0);
}

static void test_short_values_make_searches_more_frequent(void **state)
{
    static const struct {
        uint32_t short_values, quick_evictions;
    } cases[] = {{0, 127}, {4, 4}, {8, 2}, {20, 0}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        close_cache(state);
        open_cache(state);
        assert_int_equal(change_piece(DICT_PUT, 100, DICT_PIECE_BYTES, 0), DICT_DONE); /* the search's victim */
        for (uint32_t key = 0; key < cases[i].short_values; key++)
            assert_int_equal(put_key(key, (struct dict_value){DICT_DATA, 900, zeros}), DICT_DONE);
        fill_block();
        assert_int_equal(reads->quick_evictions, cases[i].quick_evictions);
    }
}

/** The bitmap is not told when a piece is removed, and its place may then hold the end of a new value. */
static void test_a_stale_victim_is_recognized(void **state)
{
    struct dict_piece piece;
    (void)state;
    fill_block();
    replace_piece(2, 100, 3000, 0);
    assert_int_equal(change_piece(DICT_REMOVE, 3, 0, 0), DICT_DONE);
    for (uint64_t id = 100; id != 0; id = id == 100 ? 3 : 0) {
        assert_false(dict_load_full_piece(&region.dict, block, take_victim(), &piece));
        assert_int_equal(piece.id, id);
    }
    assert_int_equal(take_victim_id(), 4);
}

/** Some keys are put as older servers do it, at the end of the block. A short value of the same length imitates that.
 */
static void test_keys_reuse_the_space_of_evicted_ones(void **state)
{
    struct rng rng = {1};
    uint64_t live[KEYS], expiry_ms, short_values = 0;
    (void)state;
    for (uint64_t i = 0; i < KEYS; i++)
        assert_int_equal(put_owner(live[i] = i + 1, 0), DICT_DONE);
    uint32_t entry_bytes = get_counts().used_bytes / KEYS;
    for (uint64_t number = KEYS + 1; number < 5000; number++) { /* Their entries would fill several blocks. */
        uint64_t *victim = &live[rng_below(&rng, KEYS)];
        drop_owner(*victim);
        if (number % 100 == 0)
            assert_int_equal(
                put_key(10000 + short_values++, (struct dict_value){DICT_DATA, sizeof(struct dict_long_ref), zeros}),
                DICT_DONE);
        assert_int_equal(put_owner(*victim = number, 0), DICT_DONE);
        for (uint32_t i = 0; i < KEYS; i++) {
            const struct dict_piece piece = {.id = live[i], .owner = live[i]};
            assert_int_equal(dict_find_owner(&region.dict, block, &piece, &expiry_ms), DICT_DONE);
        }
    }
    assert_int_equal(get_counts().entries, KEYS + short_values);
    assert_int_equal(get_counts().used_bytes, (KEYS + short_values) * entry_bytes);
}

/** Returns true if the entry of a new key goes to the end of the block. */
static bool is_appended(uint64_t number, uint32_t header_bytes)
{
    uint32_t end = get_counts().end;
    assert_int_equal(put_owner(number, header_bytes), DICT_DONE);
    return get_counts().end > end;
}

static void test_keys_spare_the_holes_of_full_pieces_and_jobs_use_none(void **state)
{
    (void)state;
    for (uint64_t id = 1; id <= 4; id++)
        assert_int_equal(change_piece(DICT_PUT, id, id == 1 ? DICT_PIECE_BYTES : 500, 0), DICT_DONE);
    assert_int_equal(change_piece(DICT_REMOVE, 1, 0, 0), DICT_DONE);
    assert_true(is_appended(1, 0));
    assert_int_equal(change_piece(DICT_REMOVE, 3, 0, 0), DICT_DONE);
    assert_true(is_appended(2, 32));
    assert_false(is_appended(3, 0));
}

#define CACHE_TEST(name) cmocka_unit_test_setup_teardown(name, open_cache, close_cache)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CACHE_TEST(test_the_oldest_values_go_until_the_next_search_is_due),
        CACHE_TEST(test_values_that_were_read_stay),
        CACHE_TEST(test_an_expired_value_forces_a_search),
        CACHE_TEST(test_a_cleared_or_new_cache_forces_a_search),
        CACHE_TEST(test_short_values_make_searches_more_frequent),
        CACHE_TEST(test_a_stale_victim_is_recognized),
        CACHE_TEST(test_keys_reuse_the_space_of_evicted_ones),
        CACHE_TEST(test_keys_spare_the_holes_of_full_pieces_and_jobs_use_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
