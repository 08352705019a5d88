/* SPDX-License-Identifier: Apache-2.0 */
/** Region placement, checked against a brute-force search, and decoding of corrupt directory entries. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "core/regions/place.h"

#define SEGMENT (8 * REGION_PAGE_BYTES)
#define NODES 3u
#define SLOTS 16u
#define UNIT 256u /* all sizes and addresses are multiples of this */
#define ROUNDS 3000u

static uint64_t random_below(uint64_t bound)
{
    static uint64_t state = 88172645463325252u;
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    return state % bound;
}

static bool is_free(const struct region_directory *directory, const struct region_span *used, uint64_t at,
                    uint64_t bytes)
{
    return !region_find_overlap(directory, at, at + bytes, NULL) && !(used->from < at + bytes && used->to > at);
}

/** Returns the lowest address in [from, to) at which the region fits, or UINT64_MAX, by trying each one. */
static uint64_t search(const struct region_directory *directory, const struct region_spec *spec,
                       const struct region_span *used, uint64_t from, uint64_t to)
{
    for (uint64_t at = from; at + spec->bytes <= to; at += UNIT) {
        if (at % spec->alignment == 0 && is_free(directory, used, at, spec->bytes))
            return at;
    }
    return UINT64_MAX;
}

static uint64_t search_all(const struct region_directory *directory, const struct region_spec *spec,
                           const struct region_span *used)
{
    uint64_t end = region_directory_start(directory);
    for (uint64_t node = 0; node < NODES; node++) {
        uint64_t node_end = (node + 1) * SEGMENT;
        if (spec->node != MCOMP_NO_NODE && spec->node != node)
            continue;
        uint64_t at = search(directory, spec, used, node * SEGMENT, node_end < end ? node_end : end);
        if (at != UINT64_MAX)
            return at;
    }
    return spec->node == MCOMP_NO_NODE ? search(directory, spec, used, 0, end) : UINT64_MAX;
}

/* A region gets the first address that fits, within one node if possible. Creates and drops regions at random, and
 * compares each address with that of the brute-force search. */
static void placement_is_first_fit(void **state)
{
    (void)state;
    struct region_entry entries[SLOTS];
    struct region_directory directory = {
        .grid_bytes = SEGMENT * NODES, .segment_bytes = SEGMENT, .header.slots = SLOTS, .entries = entries};
    size_t placed = 0, refused = 0;
    for (unsigned round = 0; round < ROUNDS; round++) {
        struct region_spec spec = {(1 + random_below(round % 7 ? 40 : 200)) * UNIT, UNIT << random_below(5),
                                   MCOMP_NO_NODE};
        if (random_below(2))
            spec.node = (uint32_t)random_below(NODES);
        uint64_t from = random_below(SEGMENT * NODES / UNIT) * UNIT, address;
        struct region_span used = {from, from + random_below(20) * UNIT};
        bool found = region_choose_address(&directory, &spec, &used, 1, &address);
        assert_true(address == search_all(&directory, &spec, &used));
        assert_int_equal(found, address != UINT64_MAX);
        placed += found;
        refused += !found;
        if (found && directory.count < SLOTS) {
            entries[directory.count++] =
                (struct region_entry){.state = REGION_IN_USE, .info = {.address = address, .bytes = spec.bytes}};
        } else if (directory.count > 0) { /* drop a random region */
            entries[random_below(directory.count)] = entries[directory.count - 1];
            directory.count--;
        }
    }
    assert_true(placed > ROUNDS / 10 && refused > ROUNDS / 100);
}

static void directory_uses_at_most_a_sixteenth_of_a_node(void **state)
{
    (void)state;
    assert_int_equal(region_default_slots(REGION_PAGE_BYTES), 0);
    assert_int_equal(region_default_slots(2 * REGION_PAGE_BYTES), 16);
    assert_int_equal(region_default_slots(UINT64_C(1) << 20), 240);
    assert_int_equal(region_default_slots(UINT64_C(64) << 20), REGION_SLOTS_DEFAULT);
    assert_int_equal(region_default_slots(UINT64_C(1) << 50), REGION_SLOTS_DEFAULT);
}

/* However an entry is corrupted, it is either rejected or decodes to values that are within bounds. */
static void damaged_entries_are_refused_or_harmless(void **state)
{
    (void)state;
    const struct region_entry intact = {.state = REGION_IN_USE,
                                        .info = {.name = "prices",
                                                 .type = "<f8",
                                                 .dimensions = 2,
                                                 .shape = {10, 3},
                                                 .id = 7,
                                                 .address = 4096,
                                                 .bytes = 240,
                                                 .alignment = 64}};
    const uint64_t limit = SEGMENT * NODES;
    size_t refused = 0;
    for (unsigned round = 0; round < ROUNDS * 10; round++) {
        uint8_t bytes[REGION_ENTRY_BYTES];
        struct region_entry entry = {0};
        struct err err;
        region_entry_encode(&intact, bytes);
        for (uint64_t changes = 1 + random_below(3); changes > 0; changes--)
            bytes[random_below(sizeof bytes)] = (uint8_t)random_below(256);
        if (region_entry_decode(bytes, limit, &entry, &err) != MCOMP_OK) {
            refused++;
            continue;
        }
        assert_true(entry.state == REGION_FREE ||
                    (entry.info.bytes > 0 && entry.info.address + entry.info.bytes <= limit));
        assert_true(entry.info.dimensions <= MCOMP_REGION_DIMENSIONS_MAX &&
                    strlen(entry.info.name) < sizeof entry.info.name);
    }
    assert_true(refused > ROUNDS);
}

static void the_last_slots_are_for_migrations(void **state)
{
    (void)state;
    static struct region_entry entries[REGION_SLOTS_DEFAULT];
    struct region_directory directory = {.header.slots = REGION_SLOTS_DEFAULT, .entries = entries, .count = 991};
    for (uint32_t slot = 0; slot < REGION_SLOTS_DEFAULT; slot++)
        entries[slot].slot = slot;
    assert_int_equal(region_find_free_slot(&directory), 991);
    directory.count++;
    assert_int_equal(region_find_free_slot(&directory), REGION_SLOTS_DEFAULT);
    assert_int_equal(region_find_migration_slot(&directory), 992);
}

static void parts_must_cover_each_hash_once(void **state)
{
    (void)state;
    struct region_entry entries[] = {{.range = {100, UINT32_MAX}, .info.name = "dict-1/a"},
                                     {.range = {0, 49}, .info.name = "dict/a"},
                                     {.range = {50, 99}, .info.name = "dict-7/a"},
                                     {.info.name = "dict-2/a"},
                                     {.range = {0, 9}, .info.name = "dict-3/b"}};
    const struct region_directory directory = {.entries = entries, .count = sizeof entries / sizeof *entries};
    struct region_parts parts;
    struct err err;
    for (size_t i = 0; i < directory.count; i++) {
        entries[i].state = REGION_IN_USE;
        entries[i].info.one_node = 1;
        entries[i].info.alignment = REGION_PART_ALIGNMENT;
    }
    assert_int_equal(region_list_parts(&directory, "dict/a", &parts, &err), MCOMP_OK);
    assert_true(parts.is_ranged && parts.count == 3 && parts.entry[0] == &entries[1] && parts.entry[1] == &entries[2] &&
                parts.entry[2] == &entries[0]);
    for (uint32_t last = 98; last <= 100; last += 2) {
        entries[2].range.last = last;
        assert_int_equal(region_list_parts(&directory, "dict/a", &parts, &err), MCOMP_DATA_LOSS);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(placement_is_first_fit),
        cmocka_unit_test(directory_uses_at_most_a_sixteenth_of_a_node),
        cmocka_unit_test(damaged_entries_are_refused_or_harmless),
        cmocka_unit_test(the_last_slots_are_for_migrations),
        cmocka_unit_test(parts_must_cover_each_hash_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
