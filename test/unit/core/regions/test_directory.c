/* SPDX-License-Identifier: Apache-2.0 */
/** A directory that is changed entry by entry keeps the index and the extents that a new one would get. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "core/regions/directory.h"

#define SLOTS 24u

static uint32_t next_random(uint32_t limit)
{
    static uint64_t state = 1;
    state = state * UINT64_C(6364136223846793005) + 1;
    return (uint32_t)(state >> 33) % limit;
}

static void assert_consistent(const struct region_directory *directory)
{
    struct region_directory fresh = *directory;
    fresh.index = NULL;
    region_directory_index(&fresh);
    assert_int_equal(directory->index->count, directory->count);
    assert_memory_equal(directory->index->link, fresh.index->link,
                        (SLOTS + (size_t)2 * fresh.index->buckets) * sizeof *fresh.index->link);
    free(fresh.index);
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        assert_true(i == 0 || entry[-1].info.address <= entry->info.address);
        assert_int_equal(region_get_extent(directory, i).from, entry->info.address);
        assert_int_equal(region_get_extent(directory, i).slot, entry->slot);
    }
}

static void insertions_and_removals_keep_the_index(void **state UNUSED)
{
    struct region_directory directory = {.header.slots = SLOTS, .entries = calloc(SLOTS, sizeof *directory.entries)};
    assert_non_null(directory.entries);
    region_directory_index(&directory);
    region_directory_add_extents(&directory);
    for (uint32_t step = 0; step < 5000; step++) {
        struct region_entry entry = {.slot = step, .info = {.address = next_random(50), .bytes = 1}};
        snprintf(entry.info.name, sizeof entry.info.name, "name%u", next_random(12));
        if (directory.count == SLOTS || (directory.count > 0 && next_random(2)))
            region_directory_remove(&directory, next_random((uint32_t)directory.count));
        else
            region_directory_insert(&directory, &entry);
        assert_consistent(&directory);
    }
    region_directory_free(&directory);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(insertions_and_removals_keep_the_index)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
