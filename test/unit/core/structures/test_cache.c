/* SPDX-License-Identifier: Apache-2.0 */
/** Tests which entries a full cache evicts. The hashes are fixed, so the results are deterministic. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <math.h>
#include <stdio.h>

#include "unit/core/structures/region.h"

#define REGION_BYTES (1u << 20)
#define VALUE_BYTES 100u
#define FAVOURITES 100u

static uint64_t now_us = UINT64_C(1800000000000000);

static void put(struct region *region, uint32_t number)
{
    static const uint8_t value[VALUE_BYTES];
    struct dict_step step = {.kind = DICT_PUT,
                             .key = (const uint8_t *)&number,
                             .key_bytes = sizeof number,
                             .value = {DICT_DATA, sizeof value, value}};
    assert_int_equal(region_execute(region, &step, ++now_us), DICT_DONE);
}

static bool get(const struct region *region, uint32_t number)
{
    struct dict_entry entry;
    return region_get(region, &number, sizeof number, now_us, &entry) == DICT_DONE;
}

static uint32_t count(const struct region *region, uint32_t from, uint32_t to)
{
    struct region quiet = *region;
    uint32_t found = 0;
    quiet.reads = NULL;
    for (uint32_t i = from; i < to; i++)
        found += get(&quiet, i);
    return found;
}

static void open_cache(struct region *region)
{
    region_open(region, REGION_BYTES, true);
    region_track_reads(region);
}

static void test_keeps_entries_that_are_read(void **state)
{
    (void)state;
    struct region region;
    open_cache(&region);
    for (uint32_t i = 0; i < FAVOURITES; i++)
        put(&region, i);
    for (uint32_t i = 0; i < 100000; i++) { /* Many times the cache's capacity. */
        put(&region, FAVOURITES + i);
        assert_true(get(&region, i % FAVOURITES));
    }
    assert_true(region.compactions > 100);
    region_close(&region);
}

/** The hand may pass a new entry just before it starts over. That must not evict an entry that is read regularly. */
static void test_keeps_entries_that_become_popular(void **state)
{
    (void)state;
    struct region region;
    open_cache(&region);
    const uint32_t rounds = 50, per_round = 10, unread_per_round = 2000; /* The cache holds about 7,000. */
    for (uint32_t round = 0; round < rounds; round++) {
        for (uint32_t i = 0; i < per_round; i++)
            put(&region, round * per_round + i);
        for (uint32_t i = 0; i < (round + 1) * per_round; i++)
            assert_true(get(&region, i));
        for (uint32_t i = 0; i < unread_per_round; i++)
            put(&region, (round + 1) * unread_per_round + i);
    }
    region_close(&region);
}

/** Entries that were read long ago are evicted in favor of those that are read now. */
static void test_evicts_entries_read_long_ago(void **state)
{
    (void)state;
    struct region region;
    open_cache(&region);
    for (uint32_t i = 0; i < FAVOURITES; i++) {
        put(&region, i);
        assert_true(get(&region, i));
    }
    for (uint32_t i = 0; i < 50000; i++) {
        put(&region, FAVOURITES + i);
        assert_true(get(&region, FAVOURITES + i / 2 * 2)); /* Every second key. */
    }
    assert_int_equal(count(&region, 0, FAVOURITES), 0);
    region_close(&region);
}

static void test_drops_the_oldest_if_none_is_read(void **state)
{
    (void)state;
    struct region region;
    open_cache(&region);
    for (uint32_t i = 0; i < 50000; i++)
        put(&region, i);
    assert_int_equal(count(&region, 49000, 50000), 1000);
    assert_int_equal(count(&region, 0, 40000), 0);
    region_close(&region);
}

/** Each rewrite of a block costs up to 64 KiB of journal, so it must make space for several values. */
static void test_long_entries_share_a_rewrite(void **state)
{
    (void)state;
    static const uint8_t value[DICT_VALUE_BYTES_MAX];
    const uint32_t puts = 5000;
    for (uint32_t bytes = 1000; bytes <= DICT_VALUE_BYTES_MAX; bytes += 500) {
        struct region region;
        open_cache(&region);
        for (uint32_t i = 0; i < puts; i++) {
            struct dict_step step = {.kind = DICT_PUT,
                                     .key = (const uint8_t *)&i,
                                     .key_bytes = sizeof i,
                                     .value = {DICT_DATA, bytes, value}};
            assert_int_equal(region_execute(&region, &step, ++now_us), DICT_DONE);
        }
        assert_in_range(region.compactions, 1, 8 * puts * bytes / DICT_BLOCK_BYTES);
        region_close(&region);
    }
}

/** Overwriting an entry resets its age. */
static void test_keeps_overwritten_entries(void **state)
{
    (void)state;
    struct region region;
    open_cache(&region);
    for (uint32_t i = 0; i < 50000; i++) {
        put(&region, i % 10 == 0 ? i / 10 % FAVOURITES : FAVOURITES + i);
        put(&region, FAVOURITES + i);
    }
    assert_int_equal(count(&region, 0, FAVOURITES), FAVOURITES);
    region_close(&region);
}

/* ---- hit ratios ---- */

#define KEYS 50000u
#define READS 300000u

static uint64_t random_state;

static double random_fraction(void)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (double)(random_state >> 11) / (double)(UINT64_C(1) << 53);
}

/** Simulates clients that read keys with a Zipf distribution and put the missing ones. Returns the hit ratio. */
static double simulate(struct region *region, double scans)
{
    uint32_t hits = 0, scanned = KEYS;
    random_state = 1;
    for (uint32_t i = 0; i < READS; i++) {
        uint32_t key = random_fraction() < scans ? scanned++ : (uint32_t)pow(KEYS, random_fraction());
        bool found = get(region, key);
        hits += found;
        if (!found)
            put(region, key);
    }
    return (double)hits / READS;
}

static void check_ratios(double scans, double gain)
{
    struct region region;
    region_open(&region, REGION_BYTES, true);
    double oldest_dropped = simulate(&region, scans);
    region_close(&region);
    open_cache(&region);
    double with_reads = simulate(&region, scans);
    region_close(&region);
    if (with_reads < oldest_dropped + gain)
        fail_msg("%.3f are found, and %.3f if only the age counts", with_reads, oldest_dropped);
}

static void test_hit_ratio(void **state)
{
    (void)state;
    check_ratios(0, 0.06);
    check_ratios(0.3, 0.06);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_keeps_entries_that_are_read),       cmocka_unit_test(test_evicts_entries_read_long_ago),
        cmocka_unit_test(test_drops_the_oldest_if_none_is_read),  cmocka_unit_test(test_keeps_overwritten_entries),
        cmocka_unit_test(test_keeps_entries_that_become_popular), cmocka_unit_test(test_hit_ratio),
        cmocka_unit_test(test_long_entries_share_a_rewrite)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
