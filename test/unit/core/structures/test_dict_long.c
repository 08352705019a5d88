/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the pieces of long values: they are kept while referenced, spread evenly, and discarded afterwards. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "region.h"
#include "faults/simulation/rng.h"

#define REGION_BYTES (4u << 20)
#define NOW_US UINT64_C(1700000000000000)
#define VALUES 24u
#define STEPS 3000u

static struct region region;

static int open_region(void **state)
{
    (void)state;
    region_open(&region, REGION_BYTES, false);
    region.reuses_holes = true;
    return 0;
}

static int close_region(void **state)
{
    (void)state;
    region_close(&region);
    return 0;
}

/** Returns a deterministic id for a long value. The server uses random ones. */
static uint64_t id_of(uint64_t number)
{
    return number * UINT64_C(0x9f3456789abcdef1);
}

static enum dict_status execute_piece_step(enum dict_step_kind kind, uint64_t id, uint32_t number, uint32_t bytes,
                                           uint64_t now_us)
{
    uint8_t data[DICT_PIECE_BYTES];
    const struct dict_piece piece = {.id = id, .number = number};
    memset(data, (int)(id + number), bytes);
    struct dict_step step = {.kind = kind,
                             .key = (const uint8_t *)&piece,
                             .key_bytes = sizeof piece,
                             .value = {DICT_DATA, bytes, data},
                             .is_piece = true};
    return region_execute(&region, &step, now_us);
}

static bool has_piece(uint64_t id, uint32_t number, uint32_t bytes)
{
    const struct dict_piece piece = {.id = id, .number = number};
    uint64_t hash = dict_piece_hash(&region.dict, &piece);
    struct dict_value value;
    enum dict_status status = dict_get_piece(region_block(&region, region_find(&region, hash)), hash, &piece, &value);
    if (status == DICT_REFUSED)
        return false;
    assert_int_equal(status, DICT_DONE);
    assert_int_equal(value.bytes, bytes);
    for (uint32_t i = 0; i < bytes; i++)
        assert_int_equal(value.data[i], (uint8_t)(id + number));
    return true;
}

static uint32_t count_entries(void)
{
    uint32_t entries = 0;
    for (uint32_t block = 0; block < region.dict.used; block++) {
        struct dict_counts counts;
        assert_true(dict_parse_counts(&region.dict, region_block(&region, block), &counts));
        entries += counts.entries;
    }
    return entries;
}

static void test_pieces_are_spread_evenly(void **state)
{
    uint32_t count[REGION_BYTES / DICT_BLOCK_BYTES] = {0}, pieces = dict_piece_count(1u << 20), used = region.dict.used;
    (void)state;
    for (uint64_t id = 1; id < 100; id++) {
        memset(count, 0, sizeof count);
        for (uint32_t i = 0; i < pieces; i++)
            count[region_find(&region,
                              dict_piece_hash(&region.dict, &(struct dict_piece){.id = id_of(id), .number = i}))]++;
        for (uint32_t block = 0; block < used; block++)
            assert_in_range(count[block], pieces / used - 3, pieces / used + 4);
    }
}

/** A key and a piece key with the same bytes are different entries. */
static void test_keys_and_piece_keys_are_distinct(void **state)
{
    const struct dict_piece piece = {.id = 7};
    struct dict_entry entry;
    struct dict_step step = {.kind = DICT_PUT,
                             .key = (const uint8_t *)&piece,
                             .key_bytes = sizeof piece,
                             .value = {DICT_TEXT, 2, (const uint8_t *)"hi"}};
    (void)state;
    assert_int_equal(execute_piece_step(DICT_PUT, 7, 0, 100, NOW_US), DICT_DONE);
    assert_int_equal(region_get(&region, &piece, sizeof piece, NOW_US, &entry), DICT_REFUSED);
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_int_equal(region_get(&region, &piece, sizeof piece, NOW_US, &entry), DICT_DONE);
    assert_true(has_piece(7, 0, 100));
    assert_int_equal(count_entries(), 1);
}

static int compare_ids(const void *a, const void *b)
{
    uint64_t one = *(const uint64_t *)a, other = *(const uint64_t *)b;
    return one < other ? -1 : one > other;
}

/** Removed values leave their pieces behind. These are discarded when space is needed, and no other piece is lost. */
static void test_unreferenced_pieces_are_discarded(void **state)
{
    struct rng rng = {1};
    uint32_t bytes[VALUES] = {0};
    uint64_t id[VALUES] = {0}, *unreferenced = calloc(STEPS, sizeof *unreferenced), stored = 0;
    (void)state;
    assert_non_null(unreferenced);
    region.unreferenced = unreferenced;
    for (uint32_t step = 1; step < STEPS; step++) {
        uint32_t which = rng_below(&rng, VALUES), pieces;
        if (bytes[which])
            unreferenced[region.unreferenced_count++] = id[which];
        qsort(unreferenced, region.unreferenced_count, sizeof *unreferenced, compare_ids);
        id[which] = id_of(step);
        bytes[which] = 1 + rng_below(&rng, 100000);
        pieces = dict_piece_count(bytes[which]);
        for (uint32_t i = 0; i < pieces; i++)
            assert_int_equal(
                execute_piece_step(DICT_PUT, id[which], i, dict_piece_bytes(bytes[which], i), NOW_US + step),
                DICT_DONE);
        stored += bytes[which];
        which = rng_below(&rng, VALUES);
        for (uint32_t i = 0; bytes[which] && i < dict_piece_count(bytes[which]); i++)
            assert_true(has_piece(id[which], i, dict_piece_bytes(bytes[which], i)));
    }
    assert_true(stored > 10 * REGION_BYTES);
    assert_int_equal(count_entries(), 0);
    free(unreferenced);
}

/** Replaces random values, and checks the others. With `mixes_versions`, an older server makes some of the changes. */
static void replace_values(uint32_t min_bytes, uint32_t max_bytes, bool mixes_versions)
{
    struct rng rng = {2};
    struct dict_long_ref values[VALUES] = {0};
    for (uint32_t step = 1; step < STEPS; step++) {
        const struct dict_long_ref next = {.id = id_of(step),
                                           .bytes = min_bytes + rng_below(&rng, max_bytes - min_bytes + 1)};
        struct dict_long_ref *value = &values[rng_below(&rng, VALUES)];
        region.reuses_holes = !mixes_versions || rng_below(&rng, 4) > 0;
        for (uint32_t i = 0; i < dict_piece_count(next.bytes); i++)
            assert_int_equal(execute_piece_step(DICT_PUT, next.id, i, dict_piece_bytes(next.bytes, i), NOW_US + step),
                             DICT_DONE);
        for (uint32_t i = 0; i < dict_piece_count(value->bytes); i++) {
            assert_true(has_piece(value->id, i, dict_piece_bytes(value->bytes, i)));
            assert_int_equal(execute_piece_step(DICT_REMOVE, value->id, i, 0, NOW_US + step), DICT_DONE);
            assert_false(has_piece(value->id, i, 0));
        }
        *value = next;
    }
    for (const struct dict_long_ref *value = values; value < values + VALUES; value++)
        for (uint32_t i = 0; i < dict_piece_count(value->bytes); i++)
            assert_int_equal(execute_piece_step(DICT_REMOVE, value->id, i, 0, NOW_US), DICT_DONE);
    for (uint32_t block = 0; block < region.dict.used; block++) {
        struct dict_counts counts;
        assert_true(dict_parse_counts(&region.dict, region_block(&region, block), &counts));
        assert_int_equal(counts.used_bytes, 0);
    }
}

static void test_replacing_values_rarely_rewrites_a_block(void **state)
{
    (void)state;
    replace_values(8000, 30000, false);
    assert_in_range(region.compactions, 0, STEPS / 20);
}

static void test_older_servers_keep_the_holes_valid(void **state)
{
    (void)state;
    replace_values(1, 20000, true);
}

/** A cache reports a referenced piece instead of evicting it, so that its entry can be evicted first. */
static void test_a_cache_drops_no_needed_piece(void **state)
{
    uint32_t stored = 0;
    (void)state;
    region_close(&region);
    region_open(&region, 1u << 20, true);
    while (execute_piece_step(DICT_PUT, 1, stored, DICT_PIECE_BYTES, NOW_US + stored) == DICT_DONE)
        stored++;
    assert_true(stored > 100 && region.compaction->referenced_count > 0);
    assert_int_equal(region.compaction->referenced[0].id, 1);
    for (uint32_t i = 0; i < stored; i++)
        assert_true(has_piece(1, i, DICT_PIECE_BYTES));
}

static bool holds_value_two(uint64_t id)
{
    return id == 2;
}

/** A cache keeps the pieces of a value that is being stored, or the value could evict its own pieces. */
static void test_a_cache_keeps_claimed_pieces(void **state)
{
    uint32_t stored = 0;
    (void)state;
    region_close(&region);
    region_open(&region, 1u << 20, true);
    region.is_held = holds_value_two;
    for (uint32_t i = 0; i < 50; i++)
        assert_int_equal(execute_piece_step(DICT_PUT, 2, i, DICT_PIECE_BYTES, NOW_US + i), DICT_DONE);
    while (execute_piece_step(DICT_PUT, 1, stored, DICT_PIECE_BYTES, NOW_US + 50 + stored) == DICT_DONE)
        stored++;
    assert_true(stored > 50 && region.compaction->referenced_count > 0);
    for (uint32_t i = 0; i < region.compaction->referenced_count; i++)
        assert_int_equal(region.compaction->referenced[i].id, 1);
}

/** Reads value 1 `reads` times, and fills the cache with value 2, which is never read. Returns the value that is
 *  evicted when the first has been idle for `idle_s` seconds, and the second for one. */
static uint64_t find_evicted_value(uint32_t reads, uint64_t idle_s)
{
    const uint64_t second_us = 1000000, read_us = NOW_US + second_us, evict_us = read_us + idle_s * second_us;
    region_close(&region);
    region_open(&region, 1u << 20, true);
    uint32_t stored = 0, read_pieces = 5 * region.dict.blocks;
    for (uint32_t i = 0; i < read_pieces; i++)
        assert_int_equal(execute_piece_step(DICT_PUT, 1, i, DICT_PIECE_BYTES, NOW_US), DICT_DONE);
    while (execute_piece_step(DICT_PUT, 2, stored, DICT_PIECE_BYTES, evict_us - second_us) == DICT_DONE)
        stored++;
    region_track_reads(&region);
    for (uint32_t i = 0; i < read_pieces * reads; i++) {
        const struct dict_piece piece = {.id = 1, .number = i % read_pieces};
        uint64_t hash = dict_piece_hash(&region.dict, &piece);
        uint32_t block = region_find(&region, hash);
        struct dict_value value;
        assert_int_equal(dict_get_piece(region_block(&region, block), hash, &piece, &value), DICT_DONE);
        dict_reads_mark_piece(&region.reads[block], region_block(&region, block), &value, read_us);
    }
    assert_int_equal(execute_piece_step(DICT_PUT, 2, stored, DICT_PIECE_BYTES, evict_us), DICT_REFUSED);
    assert_int_equal(region.compaction->referenced_count, 1);
    return region.compaction->referenced[0].id;
}

static void test_a_cache_keeps_popular_values_longer(void **state)
{
    (void)state;
    assert_int_equal(find_evicted_value(0, 2), 1);
    assert_int_equal(find_evicted_value(1, 3), 2);
    assert_int_equal(find_evicted_value(1, 5), 1);
    assert_int_equal(find_evicted_value(16, 21), 2);
    assert_int_equal(find_evicted_value(16, 23), 1);
}

static void test_owning_entry(void **state)
{
    const struct dict_long_ref named = {.id = 5, .bytes = 5000};
    uint8_t key[] = "ana";
    struct dict_step step = {.kind = DICT_PUT,
                             .key = key,
                             .key_bytes = 3,
                             .value = {(enum dict_type)(DICT_TEXT | DICT_LONG), sizeof named, (const uint8_t *)&named},
                             .expire_ms = 1000};
    struct dict_change change;
    uint64_t end_ms;
    (void)state;
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    const uint8_t *block = region_block(&region, region_find(&region, step.hash));
    struct dict_piece piece = {.id = 5, .owner = step.hash};
    assert_int_equal(dict_find_owner(&region.dict, block, &piece, &end_ms), DICT_DONE);
    assert_int_equal(end_ms, NOW_US / 1000 + 1000);
    piece.id = 6;
    assert_int_equal(dict_find_owner(&region.dict, block, &piece, &end_ms), DICT_REFUSED);
    assert_int_equal(dict_drop_owner(block, &piece, NOW_US / 1000, &change, &(struct dict_long_ref){0}), DICT_REFUSED);
    step.value = (struct dict_value){DICT_TEXT, 1, key};
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_int_equal(region.answer.released.id, 5);
    assert_int_equal(region.answer.released.bytes, 5000);
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_int_equal(region.answer.released.id, 0);
}

/** A put may store its pieces before the dictionary is cleared, and its entry afterwards. */
static void test_clearing_keeps_pieces_but_not_their_owners(void **state)
{
    const struct dict_long_ref named = {.id = id_of(1), .bytes = 100};
    struct dict_step step = {.kind = DICT_PUT,
                             .key = (const uint8_t *)"ana",
                             .key_bytes = 3,
                             .value = {(enum dict_type)(DICT_TEXT | DICT_LONG), sizeof named, (const uint8_t *)&named}};
    uint64_t end_ms;
    (void)state;
    assert_int_equal(execute_piece_step(DICT_PUT, named.id, 0, named.bytes, NOW_US), DICT_DONE);
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    const struct dict before = region.dict;
    const struct dict_piece piece = {.id = named.id, .owner = step.hash};
    const uint8_t *block = region_block(&region, region_find(&region, step.hash));
    region_clear(&region);
    assert_int_equal(dict_find_owner(&region.dict, block, &piece, &end_ms), DICT_REFUSED);
    assert_true(has_piece(named.id, 0, named.bytes));
    for (uint32_t i = 0; i < 100; i++) /* rewrites every block */
        assert_int_equal(execute_piece_step(DICT_PUT, id_of(2), i, 1, NOW_US), DICT_DONE);
    assert_int_equal(region.compactions, region.dict.used);
    assert_true(has_piece(named.id, 0, named.bytes));
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    /* An outdated header must not make the pieces look unreferenced. */
    assert_int_equal(dict_find_owner(&before, block, &piece, &end_ms), DICT_DONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_pieces_are_spread_evenly, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_keys_and_piece_keys_are_distinct, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_unreferenced_pieces_are_discarded, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_a_cache_drops_no_needed_piece, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_a_cache_keeps_claimed_pieces, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_a_cache_keeps_popular_values_longer, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_replacing_values_rarely_rewrites_a_block, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_older_servers_keep_the_holes_valid, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_owning_entry, open_region, close_region),
        cmocka_unit_test_setup_teardown(test_clearing_keeps_pieces_but_not_their_owners, open_region, close_region),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
