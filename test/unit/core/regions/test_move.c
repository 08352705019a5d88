/* SPDX-License-Identifier: Apache-2.0 */
/** Moving the region directory, and regions, when the number or size of a grid's nodes changes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "core/regions/move.h"

#define PAGE UINT64_C(4096)
#define MIB (UINT64_C(1) << 20)

static enum mcomp_status read_memory(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    (void)err;
    memcpy(bytes, (const uint8_t *)self + address, length);
    return MCOMP_OK;
}

static enum mcomp_status find_used(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    (void)err;
    for (*at = from; *at < to && ((const uint8_t *)self)[*at] == 0;)
        (*at)++;
    return MCOMP_OK;
}

static struct region_source source_of(uint8_t *bytes, uint64_t segment_bytes, uint32_t nodes)
{
    return (struct region_source){.grid_bytes = segment_bytes * nodes,
                                  .segment_bytes = segment_bytes,
                                  .atomic_bytes = UINT64_MAX,
                                  .read = read_memory,
                                  .find_used = find_used,
                                  .self = bytes};
}

/** Fills a grid with data and writes a directory of `regions` entries. Returns the directory's start address. */
static uint64_t fill(uint8_t *bytes, uint64_t segment_bytes, uint32_t nodes, uint32_t regions)
{
    uint64_t size = segment_bytes * nodes;
    struct region_directory directory = {
        .grid_bytes = size,
        .segment_bytes = segment_bytes,
        .header = {.slots = region_default_slots(segment_bytes), .used = regions, .generation = 5, .next_id = 100}};
    uint64_t begin = region_directory_start(&directory);
    for (uint64_t at = 0; at < begin; at++)
        bytes[at] = (uint8_t)(at * 31 % 251 + 1);
    for (uint32_t i = 0; i < regions; i++) {
        struct region_entry entry = {
            .state = REGION_IN_USE, .slot = i, .info = {.id = i + 1, .address = i * 64, .bytes = 64, .alignment = 64}};
        snprintf(entry.info.name, sizeof entry.info.name, "region-%u", (unsigned)i);
        region_entry_encode(&entry, bytes + region_entry_address(size, i));
    }
    region_header_encode(&directory.header, bytes + region_header_address(size));
    return begin;
}

static void check_shape(uint64_t segment_before, uint32_t nodes_before, uint64_t segment_after, uint32_t nodes_after,
                        uint32_t regions)
{
    uint64_t before = segment_before * nodes_before, after = segment_after * nodes_after;
    uint8_t *bytes = calloc(1, after), *reshaped = malloc(after);
    struct region_move move;
    struct region_directory directory;
    struct err err;
    assert_true(bytes && reshaped);
    uint64_t begin = fill(bytes, segment_before, nodes_before, regions);
    memcpy(reshaped, bytes, after);
    struct region_source old = source_of(bytes, segment_before, nodes_before),
                         new = source_of(reshaped, segment_after, nodes_after);
    assert_int_equal(region_move_plan(&move, &old, after, segment_after, 0, &err), MCOMP_OK);
    for (uint64_t at = 0; at < after; at += PAGE) /* page by page, as real callers do */
        assert_int_equal(region_move_apply(&move, &old, at, PAGE, reshaped + at, &err), MCOMP_OK);
    /* Bytes outside the reported ranges are unchanged. */
    for (uint64_t at = 0, end, from; (from = region_move_next_range(&move, at, &end)) != UINT64_MAX; at = end) {
        assert_true(from >= at && end > from && end <= after);
        assert_memory_equal(reshaped + at, bytes + at, from - at);
    }
    assert_memory_equal(reshaped, bytes, begin); /* no data has moved */
    assert_int_equal(region_directory_read(&directory, &new, &err), MCOMP_OK);
    assert_int_equal(directory.count, regions);
    for (uint32_t i = 0; i < regions; i++)
        assert_true(directory.entries[i].info.id == i + 1 && directory.entries[i].info.address == i * 64);
    uint64_t moved = region_directory_start(&directory);
    assert_true(moved >= begin);
    for (uint64_t at = begin; at < moved && at < before; at++) /* the old directory's space is zeroed for reuse */
        assert_int_equal(reshaped[at], 0);
    if (moved >= before)
        assert_true(directory.header.slots >= region_default_slots(segment_after)); /* as many slots as in a new grid */
    region_directory_free(&directory);
    region_move_free(&move);
    free(bytes);
    free(reshaped);
}

static void regions_survive_reshaping(void **state)
{
    (void)state;
    check_shape(MIB, 2, 4 * MIB, 3, 200);    /* much larger */
    check_shape(MIB, 2, MIB, 3, 1);          /* one more node */
    check_shape(MIB, 2, MIB + PAGE, 2, 240); /* a slightly larger grid, in which the old and new directories overlap */
    check_shape(4 * MIB, 1, 4 * MIB + PAGE, 1, 1000);
    check_shape(4 * MIB, 2, MIB, 8, 700);         /* the same total size on smaller nodes */
    check_shape(4 * MIB, 2, 64 * 1024, 200, 100); /* too small for all slots, but enough for those in use */
    check_shape(MIB, 4, 4 * MIB, 1, 3);
}

static void impossible_move_is_reported(void **state)
{
    uint8_t *bytes = calloc(2, MIB);
    struct region_source old = source_of(bytes, MIB, 1);
    struct region_move move;
    struct err err;
    (void)state;
    assert_non_null(bytes);
    assert_int_equal(region_move_plan(&move, &old, 2 * MIB, MIB, 0, &err), MCOMP_NOT_FOUND);
    (void)fill(bytes, MIB, 1, 200);
    assert_int_equal(region_move_plan(&move, &old, 2 * MIB, 8 * PAGE, 0, &err), MCOMP_FAILED_PRECONDITION);
    assert_true(move.end == 0 && !move.bytes);
    memset(bytes + region_entry_address(MIB, 7), 0xff, REGION_ENTRY_BYTES);
    assert_int_equal(region_move_plan(&move, &old, 2 * MIB, MIB, 0, &err), MCOMP_DATA_LOSS);
    free(bytes);
}

/* ---- structures ---- */

#define STRIPE UINT64_C(65536)

/** A test region. It starts with `magic` and is filled with a pattern derived from its index. */
struct test_region {
    const char *name;
    uint64_t address, bytes;
    const char *magic;
};

static uint8_t pattern_byte(uint64_t region, uint64_t at)
{
    return (uint8_t)(region * 16 + at / STRIPE % 15 + 1);
}

/** Builds a grid of 64 stripes with the given regions, in a buffer of `capacity` bytes that the caller frees. */
static uint8_t *build_grid(const struct test_region *placed, uint32_t count, uint64_t segment_bytes, uint64_t capacity)
{
    uint8_t *bytes = calloc(1, capacity);
    uint64_t size = 64 * STRIPE;
    struct region_directory directory = {
        .grid_bytes = size,
        .segment_bytes = segment_bytes,
        .header = {.slots = region_default_slots(segment_bytes), .used = count, .generation = 5, .next_id = 100}};
    assert_non_null(bytes);
    for (uint32_t i = 0; i < count; i++) {
        struct region_entry entry = {
            .state = REGION_IN_USE,
            .slot = i,
            .info = {.id = i + 1, .address = placed[i].address, .bytes = placed[i].bytes, .alignment = 64}};
        snprintf(entry.info.name, sizeof entry.info.name, "%s", placed[i].name);
        region_entry_encode(&entry, bytes + region_entry_address(size, i));
        for (uint64_t at = 0; at < placed[i].bytes; at++)
            bytes[placed[i].address + at] = pattern_byte(i, at);
        memcpy(bytes + placed[i].address, placed[i].magic, strlen(placed[i].magic));
    }
    region_header_encode(&directory.header, bytes + region_header_address(size));
    return bytes;
}

/** Reshapes the grid to `nodes` nodes of `segment_bytes` each. Returns the number of regions that moved, and sets *left
 *  if one could not be moved. */
static uint32_t reshape(const struct test_region *placed, uint32_t count, uint64_t segment_bytes, uint64_t nodes,
                        bool *left)
{
    uint64_t after = segment_bytes * nodes;
    uint8_t *bytes = build_grid(placed, count, 16 * STRIPE, after), *reshaped = malloc(after);
    const struct region_source old = source_of(bytes, 16 * STRIPE, 4),
                               new = source_of(reshaped, segment_bytes, (uint32_t)nodes);
    struct region_move move;
    struct region_directory directory;
    struct err err;
    uint32_t moved = 0;
    assert_non_null(reshaped);
    memcpy(reshaped, bytes, after);
    assert_int_equal(region_move_plan(&move, &old, after, segment_bytes, 0, &err), MCOMP_OK);
    for (uint64_t at = 0; at < after; at += 5 * PAGE) {
        uint64_t length = after - at < 5 * PAGE ? after - at : 5 * PAGE;
        assert_int_equal(region_move_apply(&move, &old, at, length, reshaped + at, &err), MCOMP_OK);
    }
    assert_int_equal(region_directory_read(&directory, &new, &err), MCOMP_OK);
    assert_int_equal(directory.count, count);
    uint64_t named = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct mcomp_region_info *info = &region_find(&directory, placed[i].name)->info;
        moved += info->address != placed[i].address;
        assert_true(info->bytes == placed[i].bytes &&
                    memcmp(reshaped + info->address, bytes + placed[i].address, info->bytes) == 0);
        named += info->bytes;
    }
    for (uint64_t at = 0; at < region_directory_start(&directory); at++) /* the old locations are zeroed */
        named -= reshaped[at] != 0;
    assert_int_equal(named, 0);
    *left = move.unplaced_name[0];
    region_directory_free(&directory);
    region_move_free(&move);
    free(bytes);
    free(reshaped);
    return moved;
}

static void structure_is_kept_on_one_node(void **state)
{
    static const struct test_region regions[] = {
        {"dict/a", 0, 7 * STRIPE, "mcompdic"},        /* spans nodes of 4 stripes, and is too large for one */
        {"data", 7 * STRIPE, 2 * STRIPE, "mcompdic"}, /* not a structure's name */
        {"jobs/b", 10 * STRIPE, 4 * STRIPE, "mcompjob"},
        {"dict/plain", 14 * STRIPE, 2 * STRIPE, "data"}, /* a structure's name, but not its magic */
        {"log/c", 22 * STRIPE, 5 * STRIPE, "mcomplog"},
        {"dict/d", 27 * STRIPE, 4 * STRIPE, "mcompdic"},
        {"dict/e", 44 * STRIPE, 4 * STRIPE, "mcompdic"},
    };
    const uint32_t count = sizeof regions / sizeof *regions;
    bool left;
    (void)state;
    assert_int_equal(reshape(regions, count, 16 * STRIPE, 5, &left), 0);
    assert_false(left);
    assert_int_equal(reshape(regions, count, 32 * STRIPE, 2, &left), 0);
    /* only log/c moves; dict/e ends exactly at a node boundary */
    assert_int_equal(reshape(regions, count, 8 * STRIPE, 8, &left), 1);
    assert_false(left);
    assert_int_equal(reshape(regions, count, 12 * STRIPE, 7, &left), 2); /* jobs/b and log/c move */
    assert_false(left);
    assert_true(reshape(regions, count, 5 * STRIPE, 13, &left) >= 2);
    assert_true(left);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(regions_survive_reshaping),
        cmocka_unit_test(structure_is_kept_on_one_node),
        cmocka_unit_test(impossible_move_is_reported),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
