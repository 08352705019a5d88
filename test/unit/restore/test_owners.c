/* SPDX-License-Identifier: Apache-2.0 */
/** Recovering some nodes of a grid with rights by name: no region may end up with the bytes of another name. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/test_defects.h"
#include "core/regions/entry_copy.h"
#include "unit/restore/model_grid.h"

#define SEEDS 150u
#define STEPS 30u
#define RECOVERIES 3u /* per seed */
#define NAMES 6u
#define DICTIONARIES 3u /* the first names */
#define UNIT REGION_PART_ALIGNMENT
#define MARKER_AT (UNIT - 8) /* offset of the marker in each UNIT of a region; the model uses no such byte */
#define NODE(number) (1u << (number))
#define ALL_NODES (NODE(MODEL_NODES) - 1)
#define DIRECTORY NODE(MODEL_DIRECTORY_NODE)

static const char *placement_defect; /* The planted bug that is switched on, or NULL. */

int test_defect_is_on(const char *name)
{
    return placement_defect && strcmp(name, placement_defect) == 0;
}

static const char *const names[NAMES] = {"dict/a", "dict/b", "dict/c", "x", "y", "z"};

struct fixture {
    struct model_grid grid, snapshot, empty;
    struct name_tables tables;
    uint64_t random, counter;
    char problem[ERR_TEXT_BYTES];
    unsigned markers, suspects; /* found in regions after recoveries */
};

static int setup(void **state)
{
    struct fixture *fixture = *state = calloc(1, sizeof *fixture);
    assert_non_null(fixture);
    model_open(&fixture->grid);
    model_open(&fixture->snapshot);
    model_open(&fixture->empty);
    placement_defect = NULL;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    model_close(&fixture->grid);
    model_close(&fixture->snapshot);
    model_close(&fixture->empty);
    name_tables_free(&fixture->tables);
    free(fixture);
    return 0;
}

/* ---- markers ---- */

/** Returns the marker of a region, which is the last letter of its name, or 0 for the servers' own regions. */
static uint8_t marker_of(const struct region_entry *entry)
{
    const char *slash = strchr(entry->info.name, '/'), *name = slash ? slash + 1 : entry->info.name;
    return name[0] >= 'a' && !name[1] ? (uint8_t)name[0] : 0;
}

static void write_markers(struct model_grid *grid)
{
    for (size_t i = 0; i < grid->directory.count; i++) {
        const struct region_entry *entry = &grid->directory.entries[i];
        const uint8_t marker = marker_of(entry);
        for (uint64_t at = MARKER_AT; marker && !entry->is_suspect && at < entry->info.bytes; at += UNIT)
            model_store(grid, entry->info.address + at, &marker, 1);
    }
}

/** Returns true if a region that grants rights has another name's marker, or if a node in `lost` has a marker outside
 *  all regions. */
static bool has_stray_marker(struct fixture *fixture, unsigned lost)
{
    const struct model_grid *grid = &fixture->grid;
    for (uint64_t at = MARKER_AT; at < MODEL_BYTES; at += UNIT) {
        const struct region_entry *owner = region_find_overlap(&grid->directory, at, at + 1, NULL);
        bool is_directory = at >= region_directory_start(&grid->directory) && at < grid->directory.grid_bytes;
        if (!grid->bytes[at] || is_directory)
            continue;
        if (owner ? marker_of(owner) && !owner->is_suspect && grid->bytes[at] != marker_of(owner)
                  : (lost & NODE(at / MODEL_SEGMENT_BYTES)) &&
                        region_find_overlap(&fixture->snapshot.directory, at, at + 1, NULL))
            return true;
        fixture->markers += owner != NULL;
        fixture->suspects += owner && owner->is_suspect;
    }
    return false;
}

/** Recovers the nodes in `lost`. Of the others, those in `with_table` have a current name table. */
static bool recover(struct fixture *fixture, unsigned lost, unsigned with_table)
{
    name_tables_free(&fixture->tables);
    model_get_tables(&fixture->grid, lost & DIRECTORY ? with_table & ~lost : 0, &fixture->tables);
    return model_recover_with_tables(&fixture->grid, &fixture->snapshot, lost, &fixture->tables, fixture->problem);
}

/* ---- random histories ---- */

static uint32_t draw(struct fixture *fixture, uint32_t limit)
{
    fixture->random = fixture->random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return (uint32_t)(fixture->random >> 33) % limit;
}

static void run_step(struct fixture *fixture)
{
    struct model_grid *grid = &fixture->grid;
    uint32_t index = draw(fixture, NAMES), key = draw(fixture, MODEL_KEYS), node = draw(fixture, MODEL_NODES),
             action = draw(fixture, 12);
    const char *name = names[index];
    bool is_dictionary = index < DICTIONARIES;
    const struct region_entry *region =
        is_dictionary ? model_find_part(grid, name, key) : region_find(&grid->directory, name);
    if (!region && is_dictionary)
        (void)model_create(grid, name, node, 1 + (draw(fixture, 4) == 0), ++fixture->counter);
    else if (!region)
        (void)model_create_region(grid, name, node % MODEL_INITIAL_NODES, UNIT * (1 + draw(fixture, 4)),
                                  ++fixture->counter);
    else if (action < 4 || region->is_suspect)
        model_drop(grid, name);
    else if (action < 7)
        (void)(is_dictionary ? model_grow(grid, region) : model_extend(grid, region, UNIT));
    else if (action < 11 && is_dictionary && model_begin_migration(grid, region, node))
        (void)model_cut_over(grid, name, key, action == 7);
    write_markers(grid);
    if (draw(fixture, 16) == 0)
        model_copy(&fixture->snapshot, grid);
}

/** Returns true if each plain region on a node with a table has kept its entry. */
static bool has_kept_listed_regions(const struct fixture *fixture)
{
    for (size_t i = 0; i < fixture->tables.count; i++) {
        const struct region_entry *listed = &fixture->tables.entries[i],
                                  *now = region_find(&fixture->grid.directory, listed->info.name);
        if (!strchr(listed->info.name, '/') &&
            !(now && now->slot == listed->slot && now->is_suspect == listed->is_suspect &&
              now->info.id == listed->info.id && now->info.address == listed->info.address &&
              now->info.bytes == listed->info.bytes))
            return false;
    }
    return true;
}

/** Returns the first seed whose history fails a check, or SEEDS. */
static uint32_t find_failing_seed(struct fixture *fixture)
{
    for (uint32_t seed = 0; seed < SEEDS; seed++) {
        fixture->random = seed;
        model_copy(&fixture->grid, &fixture->empty);
        model_copy(&fixture->snapshot, &fixture->empty);
        for (uint32_t i = 0; i < RECOVERIES; i++) {
            for (uint32_t step = 0; step < STEPS; step++)
                run_step(fixture);
            unsigned lost = 1 + draw(fixture, ALL_NODES - 1),
                     with_table = draw(fixture, 2) ? ALL_NODES : draw(fixture, ALL_NODES);
            if (!recover(fixture, lost, with_table) || has_stray_marker(fixture, lost) ||
                (!placement_defect && !has_kept_listed_regions(fixture)))
                return seed;
        }
    }
    return SEEDS;
}

static void no_marker_reaches_another_name(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(find_failing_seed(fixture), SEEDS);
    assert_true(fixture->markers > 10 * SEEDS);
    assert_true(fixture->suspects > 0);
}

static void each_planted_bug_is_found(void **state)
{
    placement_defect = "NO_SCRUB"; /* memory that has changed its owner gets the snapshot's bytes */
    assert_true(find_failing_seed(*state) < SEEDS);
    placement_defect = "NO_VERIFY"; /* the snapshot's entries are not checked against the name tables */
    assert_true(find_failing_seed(*state) < SEEDS);
}

/* ---- single cases ---- */

static const struct region_entry *find(const struct fixture *fixture, const char *name)
{
    const struct region_entry *entry = region_find(&fixture->grid.directory, name);
    assert_non_null(entry);
    return entry;
}

static uint8_t read_marker(const struct fixture *fixture, const char *name, uint64_t unit)
{
    return fixture->grid.bytes[find(fixture, name)->info.address + unit * UNIT + MARKER_AT];
}

static void take_snapshot(struct fixture *fixture)
{
    write_markers(&fixture->grid);
    model_copy(&fixture->snapshot, &fixture->grid);
}

static void grown_region_keeps_only_its_own_bytes(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create_region(&fixture->grid, "x", 0, UNIT, 1) &&
                model_create_region(&fixture->grid, "y", 0, 2 * UNIT, 2));
    take_snapshot(fixture);
    model_drop(&fixture->grid, "y");
    assert_true(model_extend(&fixture->grid, find(fixture, "x"), UNIT));
    assert_true(recover(fixture, NODE(0), ALL_NODES));
    assert_int_equal(read_marker(fixture, "x", 0), 'x');
    assert_int_equal(read_marker(fixture, "x", 1), 0);
    assert_int_equal(read_marker(fixture, "x", 2), 0); /* outside the region */
}

static void data_without_a_name_is_restored(void **state)
{
    struct fixture *fixture = *state;
    model_store(&fixture->grid, MARKER_AT, "r", 1);
    take_snapshot(fixture);
    model_store_entry(
        &fixture->grid,
        (struct region_entry){.state = REGION_IN_USE, .info = {.id = 9, .name = "x", .bytes = UNIT, .in_place = 1}});
    assert_true(recover(fixture, NODE(0), ALL_NODES));
    assert_int_equal(read_marker(fixture, "x", 0), 'r');
}

static void new_region_that_spans_a_survivor_gets_zeros_on_the_lost_node(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create_region(&fixture->grid, "y", MODEL_DIRECTORY_NODE, UNIT, 1));
    take_snapshot(fixture);
    uint64_t address = find(fixture, "y")->info.address - UNIT;
    model_drop(&fixture->grid, "y");
    model_store_entry(&fixture->grid,
                      (struct region_entry){.state = REGION_IN_USE,
                                            .info = {.id = 9, .name = "x", .address = address, .bytes = 2 * UNIT}});
    write_markers(&fixture->grid);
    assert_true(recover(fixture, DIRECTORY, ALL_NODES));
    assert_null(region_find(&fixture->grid.directory, "y"));
    assert_int_equal(read_marker(fixture, "x", 0), 'x');
    assert_int_equal(read_marker(fixture, "x", 1), 0);
}

/** Makes the first page of the region `host` look like the structure `model`, under another name. */
static void forge(struct fixture *fixture, const char *host, const char *model, const char *name)
{
    uint8_t copy[REGION_ENTRY_BYTES];
    struct region_entry entry = *find(fixture, model);
    model_store(&fixture->grid, find(fixture, host)->info.address, fixture->grid.bytes + entry.info.address,
                DICT_HEADER_BYTES);
    entry.info.address = find(fixture, host)->info.address;
    snprintf(entry.info.name, sizeof entry.info.name, "%s", name);
    region_entry_encode(&entry, copy);
    model_store(&fixture->grid, entry.info.address + REGION_ENTRY_COPY_AT, copy, sizeof copy);
}

static void forged_copies_never_grant_rights(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create(&fixture->grid, "dict/a", MODEL_DIRECTORY_NODE, 1, 1) &&
                model_create(&fixture->grid, "dict/b", 1, 1, 2));
    take_snapshot(fixture);
    uint64_t address = find(fixture, "dict/a")->info.address;
    assert_true(model_create_region(&fixture->grid, "x", 0, 4 * UNIT, 3) &&
                model_create_region(&fixture->grid, "y", 0, 4 * UNIT, 4));
    forge(fixture, "x", "dict/b", "dict/a");
    forge(fixture, "y", "dict/b", "dict/new");
    forge(fixture, "dict/b", "dict/b", "dict/other");
    assert_true(recover(fixture, DIRECTORY, ALL_NODES));
    assert_string_equal(fixture->problem, "");
    assert_int_equal(fixture->grid.directory.count, 4);
    assert_int_equal(find(fixture, "dict/a")->info.address, address);
    assert_false(find(fixture, "dict/b")->is_suspect || find(fixture, "x")->is_suspect ||
                 find(fixture, "y")->is_suspect);

    assert_true(recover(fixture, DIRECTORY, NODE(1)));
    assert_int_equal(find(fixture, "dict/a")->info.address, address);
    assert_false(find(fixture, "dict/a")->is_suspect || find(fixture, "dict/b")->is_suspect);
    assert_true(find(fixture, "dict/new")->is_suspect && find(fixture, "dict/new")->is_protected);
    assert_non_null(strstr(fixture->problem, "1 region is suspect"));
}

static void forged_length_takes_no_other_region(void **state)
{
    struct fixture *fixture = *state;
    struct dict dict;
    assert_true(model_create(&fixture->grid, "dict/a", 0, 1, 1) && model_create(&fixture->grid, "dict/b", 0, 1, 2));
    take_snapshot(fixture);
    const struct region_entry a = *find(fixture, "dict/a"), b = *find(fixture, "dict/b");
    assert_true(model_parse(&fixture->grid, &a, &dict));
    dict_set_used(fixture->grid.bytes + a.info.address, dict.used + 2);
    assert_true(recover(fixture, DIRECTORY, ALL_NODES));
    assert_int_equal(find(fixture, "dict/a")->info.bytes, a.info.bytes);
    assert_int_equal(find(fixture, "dict/b")->info.address, b.info.address);
}

static void migration_that_a_table_has_missed_is_suspect(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create(&fixture->grid, "dict/a", 0, 1, 1));
    take_snapshot(fixture);
    assert_true(model_begin_migration(&fixture->grid, find(fixture, "dict/a"), 1));
    model_get_tables(&fixture->grid, ALL_NODES & ~DIRECTORY, &fixture->tables);
    assert_true(model_cut_over(&fixture->grid, "dict/a", 0, false));
    assert_true(
        model_recover_with_tables(&fixture->grid, &fixture->snapshot, DIRECTORY, &fixture->tables, fixture->problem));
    assert_int_equal(find(fixture, "dict/a")->info.address, MODEL_SEGMENT_BYTES);
    assert_true(find(fixture, "dict/a")->is_suspect);
}

static void regions_on_an_unreachable_node_stay_there_as_suspect(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create(&fixture->grid, "dict/a", 0, 1, 1) &&
                model_create_region(&fixture->grid, "x", 0, UNIT, 2));
    take_snapshot(fixture);
    model_drop(&fixture->grid, "dict/a");
    fixture->tables.state[0] = TABLE_UNREACHABLE;
    assert_true(
        model_recover_with_tables(&fixture->grid, &fixture->snapshot, DIRECTORY, &fixture->tables, fixture->problem));
    assert_int_equal(find(fixture, "dict/a")->info.address, 0);
    assert_true(find(fixture, "dict/a")->is_suspect && find(fixture, "x")->is_suspect);
}

static void suspect_data_is_not_restored_into_a_new_dictionary(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create(&fixture->grid, "dict/a", 0, 1, 1));
    write_markers(&fixture->grid);
    struct region_entry entry = *find(fixture, "dict/a");
    entry.is_suspect = true;
    model_store_entry(&fixture->grid, entry);
    take_snapshot(fixture);
    entry.is_suspect = false;
    model_store_entry(&fixture->grid, entry);
    assert_true(recover(fixture, NODE(0), ALL_NODES));
    assert_int_equal(read_marker(fixture, "dict/a", 1), 'a'); /* it was trusted */
    assert_true(model_create(&fixture->grid, "dict/a", 0, 1, 2));
    assert_true(recover(fixture, NODE(0), ALL_NODES));
    assert_int_equal(read_marker(fixture, "dict/a", 1), 0);
}

static void damaged_directory_fails_the_recovery(void **state)
{
    struct fixture *fixture = *state;
    assert_true(model_create_region(&fixture->grid, "x", 0, UNIT, 1));
    take_snapshot(fixture);
    model_store(&fixture->snapshot, region_entry_address(fixture->grid.directory.grid_bytes, 0) + 8, "damage", 6);
    assert_true(model_recover(&fixture->grid, &fixture->snapshot, NODE(0), NULL, fixture->problem));
    assert_false(recover(fixture, NODE(0), ALL_NODES));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_marker_reaches_another_name, setup, teardown),
        cmocka_unit_test_setup_teardown(each_planted_bug_is_found, setup, teardown),
        cmocka_unit_test_setup_teardown(grown_region_keeps_only_its_own_bytes, setup, teardown),
        cmocka_unit_test_setup_teardown(data_without_a_name_is_restored, setup, teardown),
        cmocka_unit_test_setup_teardown(new_region_that_spans_a_survivor_gets_zeros_on_the_lost_node, setup, teardown),
        cmocka_unit_test_setup_teardown(forged_copies_never_grant_rights, setup, teardown),
        cmocka_unit_test_setup_teardown(forged_length_takes_no_other_region, setup, teardown),
        cmocka_unit_test_setup_teardown(migration_that_a_table_has_missed_is_suspect, setup, teardown),
        cmocka_unit_test_setup_teardown(regions_on_an_unreachable_node_stay_there_as_suspect, setup, teardown),
        cmocka_unit_test_setup_teardown(suspect_data_is_not_restored_into_a_new_dictionary, setup, teardown),
        cmocka_unit_test_setup_teardown(damaged_directory_fails_the_recovery, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
