/* SPDX-License-Identifier: Apache-2.0 */
/** Tests parts with a hash range: their ids, and the keys that a split leaves behind. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/crc32.h"
#include "region.h"

#define REGION_BYTES (2u << 20)
#define NOW_US UINT64_C(1700000000000000)
#define KEYS 5000u

static const struct hash_range range = {0x20000000, 0x9fffffff};

static void equal_parts_match_the_multiplication(void **state)
{
    (void)state;
    for (uint32_t parts = 1; parts <= DICT_PARTS_MAX; parts++) {
        uint64_t next = 0;
        for (uint32_t number = 0; number < parts; number++) {
            const struct hash_range part = hash_range_of_equal_part(number, parts);
            assert_int_equal(part.first, next);
            assert_int_equal((uint64_t)part.first * parts >> 32, number);
            assert_int_equal((uint64_t)part.last * parts >> 32, number);
            next = part.last + UINT64_C(1);
        }
        assert_int_equal(next, UINT64_C(1) << 32);
    }
}

static void the_id_changes_with_the_range(void **state)
{
    (void)state;
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    assert_true(dict_init_header(header, REGION_BYTES, 0, 0x1111111111111111, &(struct dict_options){.parts = 3}));
    dict_set_range(header, range, false);
    assert_int_equal(dict_parse_header(header, REGION_BYTES, &dict, &err), MCOMP_OK);
    assert_int_equal(dict.seed, 0x1111111111111111);
    assert_int_equal(dict.id, 0x311111118eeeeeee);
    assert_true(hash_range_equals(dict.range, range) && dict.parts == 1 && !dict.has_foreign_keys);

    assert_true(dict_init_header(header, REGION_BYTES, 0, 0x311111118eeeeeee, &(struct dict_options){.range = range}));
    assert_int_equal(dict_parse_header(header, REGION_BYTES, &dict, &err), MCOMP_OK);
    assert_int_equal(dict.seed, 0x1111111111111111);

    dict_set_range(header, (struct hash_range){7, 7}, false);
    assert_int_equal(dict_parse_header(header, REGION_BYTES, &dict, &err), MCOMP_DATA_LOSS);
}

static void count_visit(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    (void)hash;
    assert_true(hash_range_contains(range, crc32_compute(entry->key, entry->key_bytes)));
    ++*(uint32_t *)arg;
}

/** Checks that scans and counts see `live` entries, and returns how many are stored. */
static uint32_t check_entries(const struct region *region, uint32_t live)
{
    struct dict_expired_counts expired = {0};
    uint32_t visited = 0, stored = 0;
    for (uint32_t block = 0; block < region->dict.used; block++) {
        struct dict_counts counts;
        assert_int_equal(dict_for_each(&region->dict, region_block(region, block), 0, count_visit, &visited),
                         DICT_DONE);
        assert_true(dict_count_expired(&region->dict, region_block(region, block), 0, &expired));
        assert_true(dict_parse_counts(&region->dict, region_block(region, block), &counts));
        stored += counts.entries;
    }
    assert_int_equal(visited, live);
    assert_int_equal(stored - expired.entries, live);
    return stored;
}

static void foreign_keys_count_as_expired_until_they_are_discarded(void **state)
{
    (void)state;
    struct region region;
    uint32_t own = 0;
    region_open(&region, REGION_BYTES, false);
    for (uint64_t key = 0; key < KEYS; key++) {
        struct dict_step step = {.kind = DICT_PUT,
                                 .key = (uint8_t *)&key,
                                 .key_bytes = sizeof key,
                                 .value = {DICT_INTEGER, sizeof key, (uint8_t *)&key}};
        assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
        own += hash_range_contains(range, crc32_compute(&key, sizeof key));
    }
    dict_set_range(region.bytes, range, true);
    region_reload(&region);
    assert_int_equal(check_entries(&region, own), KEYS);

    for (uint32_t block = 0; block < region.dict.used; block++) {
        const struct dict_full_block full = {.from_block = region_block(&region, block)};
        assert_int_equal(dict_discard_foreign_keys(&region.dict, &full, region.compaction), DICT_DONE);
        memcpy(region_block(&region, block), region.compaction->from, region.compaction->from_bytes);
        assert_int_equal(dict_discard_foreign_keys(&region.dict, &full, region.compaction), DICT_DONE);
        assert_int_equal(region.compaction->from_bytes, 0);
    }
    dict_clear_foreign_keys(region.bytes);
    region_reload(&region);
    assert_false(region.dict.has_foreign_keys);
    assert_int_equal(check_entries(&region, own), own);
    region_close(&region);
}

static const uint8_t *make_row(uint64_t key, uint32_t bytes)
{
    static uint8_t row[DICT_VALUE_BYTES_MAX];
    for (uint32_t i = 0; i < bytes; i++)
        row[i] = (uint8_t)(key * 31 + i * (key % 7 + 1));
    return row;
}

/** Fills a table's part until its blocks exchange rows, and then discards the foreign ones. Keys of 8 to 8 + `spread`
 *  bytes give entries of different sizes. */
static void check_rewritten_rows(uint32_t row_bytes, uint32_t spread)
{
    struct region region;
    uint64_t key[8] = {};
    uint32_t count = REGION_BYTES / 4 * 3 / (row_bytes + 48 + spread), omitted_lines = 0;
    region_open(&region, REGION_BYTES, false);
    assert_true(dict_init_header(region.bytes, REGION_BYTES, 0, 1, &(struct dict_options){.parts = 1, .segments = 1}));
    region_reload(&region);
    for (key[0] = 0; key[0] < count; key[0]++) {
        struct dict_step step = {.kind = DICT_PUT,
                                 .key = (uint8_t *)key,
                                 .key_bytes = (uint32_t)(8 + key[0] % (spread + 1)),
                                 .value = {DICT_DATA, row_bytes, make_row(key[0], row_bytes)}};
        assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    }
    dict_set_range(region.bytes, range, true);
    region_reload(&region);
    for (uint32_t block = 0; block < region.dict.used; block++) {
        const struct dict_full_block full = {.from_block = region_block(&region, block)};
        struct dict_compaction *out = region.compaction;
        assert_int_equal(dict_discard_foreign_keys(&region.dict, &full, out), DICT_DONE);
        region_store_block(region_block(&region, block), out->from, out->from_bytes, &out->from_omitted);
        for (uint32_t at = 0; at < out->from_bytes; at += DICT_LINE_BYTES)
            omitted_lines += dict_line_is_omitted(&out->from_omitted, at);
    }
    assert_int_equal(omitted_lines > 0, row_bytes > 200);
    for (key[0] = 0; key[0] < count; key[0]++) {
        struct dict_entry entry;
        uint32_t key_bytes = (uint32_t)(8 + key[0] % (spread + 1));
        bool is_own = hash_range_contains(range, crc32_compute(key, key_bytes));
        assert_int_equal(region_get(&region, key, key_bytes, NOW_US, &entry), is_own ? DICT_DONE : DICT_REFUSED);
        if (is_own)
            assert_memory_equal(entry.value.data, make_row(key[0], row_bytes), row_bytes);
    }
    region_close(&region);
}

static void wide_rows_that_stay_in_place_are_omitted_from_a_rewritten_block(void **state)
{
    (void)state;
    static const uint32_t sizes[] = {64, 228, 512, 1540, DICT_VALUE_BYTES_MAX};
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        check_rewritten_rows(sizes[i], 0);
        check_rewritten_rows(sizes[i], 40);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(equal_parts_match_the_multiplication),
        cmocka_unit_test(the_id_changes_with_the_range),
        cmocka_unit_test(foreign_keys_count_as_expired_until_they_are_discarded),
        cmocka_unit_test(wide_rows_that_stay_in_place_are_omitted_from_a_rewritten_block),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
