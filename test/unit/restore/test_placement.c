/* SPDX-License-Identifier: Apache-2.0 */
/** Recovering some nodes from a snapshot, after dictionaries have grown, migrated and split. */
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

#define SEEDS 300u
#define STEPS 40u
#define RECOVERIES 3u /* per seed; later ones may use the same snapshot again */
#define NAMES 3u
#define NODE(number) (1u << (number))
#define DIRECTORY NODE(MODEL_DIRECTORY_NODE)

static const char *placement_defect; /* The planted bug that is switched on, or NULL. */

int test_defect_is_on(const char *name)
{
    return placement_defect && strcmp(name, placement_defect) == 0;
}

static const char *const names[NAMES] = {"dict/a", "dict/b", "dict/c"};

struct fixture {
    struct model_grid grid, snapshot, before, empty;
    uint64_t random, counter;
    char problem[ERR_TEXT_BYTES];
    unsigned compared, reported; /* values that were checked; recoveries that reported a problem */
};

static int setup(void **state)
{
    struct fixture *fixture = *state = calloc(1, sizeof *fixture);
    assert_non_null(fixture);
    model_open(&fixture->grid);
    model_open(&fixture->snapshot);
    model_open(&fixture->before);
    model_open(&fixture->empty);
    placement_defect = NULL;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    model_close(&fixture->grid);
    model_close(&fixture->snapshot);
    model_close(&fixture->before);
    model_close(&fixture->empty);
    free(fixture);
    return 0;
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
    const char *name = names[draw(fixture, NAMES)];
    uint32_t key = draw(fixture, MODEL_KEYS), node = draw(fixture, MODEL_NODES), action = draw(fixture, 40);
    const struct region_entry *part = model_find_part(grid, name, key);
    if (!part || action == 0)
        (void)model_create(grid, name, node, 1 + (draw(fixture, 4) == 0), ++fixture->counter);
    else if (action == 1)
        model_drop(grid, name);
    else if (action < 4)
        model_copy(&fixture->snapshot, grid);
    else if (action < 8)
        (void)model_grow(grid, part);
    else if (action < 12)
        model_drop(grid, "migration/0");
    if (part && action >= 12 && action < 24 && model_begin_migration(grid, part, node) && draw(fixture, 8) == 0)
        model_copy(&fixture->snapshot, grid);
    if (part && action >= 12 && action < 22)
        (void)model_cut_over(grid, name, key, action < 16);
    for (key = 0; key < MODEL_KEYS; key++)
        if ((part = model_find_part(grid, name, key)) && draw(fixture, 2))
            model_put(grid, part, key, ++fixture->counter);
}

static bool is_lost(unsigned lost, uint64_t address)
{
    return lost >> address / MODEL_SEGMENT_BYTES & 1;
}

/** Returns what is wrong with the directory and the headers, or NULL. */
static const char *check_layout(const struct model_grid *grid, unsigned lost)
{
    const struct region_directory *directory = &grid->directory;
    struct dict dict;
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (region_find_overlap(directory, entry->info.address, entry->info.address + entry->info.bytes, entry))
            return "two regions overlap";
        if (entry->is_extended && (!region_find_placeholder(directory) ||
                                   entry->placeholder != region_find_placeholder(directory)->info.address))
            return "an extended entry does not point at the placeholder";
        for (size_t j = 0; j < i; j++)
            if (directory->entries[j].info.id == entry->info.id || entry->info.id >= directory->header.next_id)
                return "an id is not unique";
        if (region_is_structure_name(entry->info.name) &&
            !(model_parse(grid, entry, &dict) && hash_range_equals(dict.range, entry->range)))
            return "a part does not open, or has another range than its entry";
    }
    for (uint64_t at = 0; at < MODEL_BYTES; at += REGION_PART_ALIGNMENT) {
        const struct region_entry *entry = region_find_overlap(directory, at, at + 1, NULL);
        if (is_lost(lost, at) && memcmp(grid->bytes + at, "mcompdic", 8) == 0 &&
            !(entry && entry->info.address == at && entry->info.name[0] == 'd'))
            return "a recovered node has a part that the directory does not name";
    }
    return NULL;
}

static uint64_t seed_of(const struct model_grid *grid, const char *name, uint32_t key)
{
    const struct region_entry *part = model_find_part(grid, name, key);
    struct dict dict;
    return part && model_parse(grid, part, &dict) ? dict.seed : 0;
}

/** A key has its latest value if its node survived, and else that of the snapshot. Returns what is wrong, or NULL. */
static const char *check_key(struct fixture *fixture, unsigned lost, const char *name, uint32_t key)
{
    const struct region_entry *before = model_find_part(&fixture->before, name, key),
                              *old = model_find_part(&fixture->snapshot, name, key);
    const struct region_entry *now = model_find_part(&fixture->grid, name, key);
    if (now && seed_of(&fixture->grid, name, key) != seed_of(&fixture->grid, name, 0))
        return "the parts of a dictionary have different seeds";
    if (!before)
        return NULL;
    bool survives = !is_lost(lost, before->info.address),
         is_in_snapshot = seed_of(&fixture->snapshot, name, key) == seed_of(&fixture->before, name, key);
    if (!is_in_snapshot && (lost & DIRECTORY || !survives)) /* The dictionary itself was created after the snapshot. */
        return NULL;
    fixture->compared++;
    if (!now)
        return "a key has no part";
    if (model_get(&fixture->grid, now, key) !=
        (survives ? model_get(&fixture->before, before, key) : model_get(&fixture->snapshot, old, key)))
        return survives ? "a key on a surviving node has changed"
                        : "a key on a lost node does not have its value of the snapshot";
    return NULL;
}

/** Zeroes unnamed memory, as an operator would. The loss of the directory leaves such memory, where younger
 *  dictionaries were. */
static void zero_unnamed_memory(struct model_grid *grid)
{
    static const uint8_t zeros[REGION_PAGE_BYTES];
    for (uint64_t at = 0; at < MODEL_BYTES; at += REGION_PART_ALIGNMENT)
        if (grid->bytes[at] && !region_find_overlap(&grid->directory, at, at + 1, NULL) &&
            at < region_node_area(&grid->directory, (uint32_t)(at / MODEL_SEGMENT_BYTES)).to)
            model_store(grid, at, zeros, sizeof zeros);
}

static const char *recover_and_check(struct fixture *fixture, unsigned lost)
{
    model_copy(&fixture->before, &fixture->grid);
    if (!model_recover(&fixture->grid, &fixture->snapshot, lost, NULL, fixture->problem))
        return "the recovery has failed";
    const char *fault = check_layout(&fixture->grid, lost);
    model_drop(&fixture->grid, "migration/0");
    fixture->reported += fixture->problem[0] != 0;
    for (uint32_t i = 0; i < NAMES * MODEL_KEYS && !fault; i++)
        if (!strstr(fixture->problem, "no space") || !strstr(fixture->problem, names[i / MODEL_KEYS]))
            fault = check_key(fixture, lost, names[i / MODEL_KEYS], i % MODEL_KEYS);
    zero_unnamed_memory(&fixture->grid);
    return fault;
}

/** Runs one history. Returns the first fault, or NULL. */
static const char *run_history(struct fixture *fixture, uint32_t seed)
{
    const char *fault = NULL;
    fixture->random = seed;
    model_copy(&fixture->grid, &fixture->empty);
    model_copy(&fixture->snapshot, &fixture->empty);
    for (uint32_t recovery = 0; recovery < RECOVERIES && !fault && !strstr(fixture->problem, "no space"); recovery++) {
        for (uint32_t step = draw(fixture, STEPS); step > 0; step--)
            run_step(fixture);
        fault = recover_and_check(fixture, 1 + draw(fixture, NODE(MODEL_NODES) - 1));
    }
    fixture->problem[0] = 0;
    return fault;
}

static void only_writes_since_the_snapshot_are_lost(void **state)
{
    struct fixture *fixture = *state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        const char *fault = run_history(fixture, seed);
        if (fault)
            fail_msg("seed %u: %s", seed, fault);
    }
    print_message("%u values compared; %u recoveries reported a problem\n", fixture->compared, fixture->reported);
    assert_true(fixture->compared > SEEDS * MODEL_KEYS && fixture->reported < SEEDS / 10);
}

static void each_planted_bug_is_found(void **state)
{
    static const char *const defects[] = {
        "NO_COPY",     /* a part that has migrated gets only the snapshot's bytes at its new address */
        "NO_RANGE",    /* a part keeps the snapshot's hash range */
        "NO_ZEROS",    /* a part that has left comes back */
        "NO_REPORT",   /* entry copies are ignored */
        "NO_OVERLAP",  /* an entry stays although a surviving part has its memory */
        "NO_GAP",      /* keys that have migrated to a lost node get no region */
        "NO_LENGTHEN", /* an entry keeps its length although the part has grown */
    };
    for (size_t i = 0; i < sizeof defects / sizeof *defects; i++) {
        placement_defect = defects[i];
        const char *fault = NULL;
        for (uint32_t seed = 1; seed <= SEEDS && !fault; seed++)
            fault = run_history(*state, seed);
        if (!fault)
            fail_msg("bug %s is not found", placement_defect);
        print_message("bug %s: %s\n", placement_defect, fault);
    }
}

/* ---- single cases ---- */

static uint64_t get(const struct model_grid *grid, const char *name)
{
    const struct region_entry *part = model_find_part(grid, name, 0);
    assert_non_null(part);
    return model_get(grid, part, 0);
}

static void create(struct model_grid *grid, const char *name, uint32_t node, uint64_t value)
{
    assert_true(model_create(grid, name, node, 1, value));
    model_put(grid, model_find_part(grid, name, 0), 0, value);
}

static void migrate(struct model_grid *grid, const char *name, uint32_t node)
{
    assert_true(model_begin_migration(grid, model_find_part(grid, name, 0), node) &&
                model_cut_over(grid, name, 0, false));
    model_drop(grid, "migration/0");
}

static void recover(struct fixture *fixture, unsigned lost, const struct placement_rights *rights)
{
    assert_true(model_recover(&fixture->grid, &fixture->snapshot, lost, rights, fixture->problem));
}

static void without_migration_the_snapshot_is_restored_unchanged(void **state)
{
    struct fixture *fixture = *state;
    create(&fixture->grid, "dict/a", 0, 1);
    assert_true(model_create(&fixture->grid, "dict/b", 1, 2, 2));
    model_copy(&fixture->snapshot, &fixture->grid);
    for (unsigned lost = 1; lost < NODE(MODEL_NODES); lost++) {
        recover(fixture, lost, NULL);
        assert_int_equal(memcmp(fixture->grid.bytes, fixture->snapshot.bytes, MODEL_BYTES), 0);
    }
}

static void younger_dictionary_that_has_migrated_keeps_its_name(void **state)
{
    struct fixture *fixture = *state;
    create(&fixture->grid, "dict/a", 0, 7);
    migrate(&fixture->grid, "dict/a", MODEL_NODES - 1);
    recover(fixture, DIRECTORY, NULL);
    assert_int_equal(get(&fixture->grid, "dict/a"), 7);
    assert_null(check_layout(&fixture->grid, DIRECTORY));
}

static void part_that_has_grown_gets_spare_blocks_up_to_other_data(void **state)
{
    struct fixture *fixture = *state;
    create(&fixture->grid, "dict/a", 0, 7);
    model_copy(&fixture->snapshot, &fixture->grid);
    for (int i = 0; i < 5; i++)
        assert_true(model_grow(&fixture->grid, model_find_part(&fixture->grid, "dict/a", 0)));
    recover(fixture, DIRECTORY, NULL);
    assert_int_equal(region_find(&fixture->grid.directory, "dict/a")->info.bytes, 12 * DICT_BLOCK_BYTES);
    model_store(&fixture->grid, 10 * DICT_BLOCK_BYTES + 100, "unnamed", 7);
    recover(fixture, DIRECTORY, NULL);
    assert_int_equal(region_find(&fixture->grid.directory, "dict/a")->info.bytes, 10 * DICT_BLOCK_BYTES);
}

static void lack_of_space_is_reported(void **state)
{
    struct fixture *fixture = *state;
    const struct region_span area = region_node_area(&fixture->grid.directory, MODEL_DIRECTORY_NODE);
    create(&fixture->grid, "dict/a", 0, 7);
    model_copy(&fixture->snapshot, &fixture->grid);
    migrate(&fixture->grid, "dict/a", MODEL_DIRECTORY_NODE);
    for (uint64_t at = area.from; at < area.to; at += REGION_PART_ALIGNMENT)
        model_store(&fixture->snapshot, at, "raw data", 8);
    recover(fixture, DIRECTORY, NULL);
    assert_non_null(strstr(fixture->problem, "no space for dict/a"));
    assert_memory_equal(fixture->grid.bytes + area.from, fixture->snapshot.bytes + area.from, area.to - area.from);
}

static void dropped_dictionary_leaves_space_for_the_parts_of_a_survivor(void **state)
{
    struct fixture *fixture = *state;
    struct model_grid *grid = &fixture->grid;
    create(grid, "dict/dropped", MODEL_DIRECTORY_NODE, 7);
    while (model_grow(grid, model_find_part(grid, "dict/dropped", 0)))
        continue;
    model_copy(&fixture->snapshot, grid);
    model_drop(grid, "dict/dropped");
    create(grid, "dict/a", 0, 8);
    assert_true(model_begin_migration(grid, model_find_part(grid, "dict/a", 0), MODEL_DIRECTORY_NODE) &&
                model_cut_over(grid, "dict/a", 0, true));
    recover(fixture, DIRECTORY, NULL);
    assert_int_equal(get(grid, "dict/a"), 8);
    assert_non_null(model_find_part(grid, "dict/a", MODEL_KEYS - 1));
    assert_null(check_layout(grid, DIRECTORY));
    assert_true(strstr(fixture->problem, "no space for dict/dropped") && !strstr(fixture->problem, "dict/a"));
}

/* A tenant may write node 1, and the upper half of the directory's node without the directory. */
static const struct region_span tenant[] = {{MODEL_SEGMENT_BYTES, 2 * MODEL_SEGMENT_BYTES},
                                            {5 * MODEL_SEGMENT_BYTES / 2, 11 * MODEL_SEGMENT_BYTES / 4}};

static bool tenant_may_write(struct region_span span)
{
    return (span.from >= tenant[0].from && span.to <= tenant[0].to) ||
           (span.from >= tenant[1].from && span.to <= tenant[1].to);
}

static bool writers_may_write(struct region_span span, struct region_span other)
{
    return !tenant_may_write(span) || tenant_may_write(other);
}

static bool rights_are_equal(struct region_span span, struct region_span other)
{
    return tenant_may_write(span) == tenant_may_write(other);
}

static const struct placement_rights rights = {writers_may_write, rights_are_equal};

/** Writes a header and an entry copy at `address`, as a user could. */
static void forge(struct model_grid *grid, const char *name, uint64_t address, uint64_t bytes)
{
    struct region_entry entry = *region_find(&grid->directory, "dict/a");
    uint8_t copy[REGION_ENTRY_BYTES];
    model_store(grid, address, grid->bytes + entry.info.address, DICT_HEADER_BYTES);
    snprintf(entry.info.name, sizeof entry.info.name, "%s", name);
    entry.info.address = address;
    entry.info.bytes = bytes;
    region_entry_encode(&entry, copy);
    model_store(grid, address + REGION_ENTRY_COPY_AT, copy, sizeof copy);
}

static void forged_copies_are_ignored(void **state)
{
    struct fixture *fixture = *state;
    create(&fixture->grid, "dict/a", MODEL_DIRECTORY_NODE, 7);
    model_copy(&fixture->snapshot, &fixture->grid);
    forge(&fixture->grid, "dict/a", tenant[0].from, MODEL_SEGMENT_BYTES / 4);
    forge(&fixture->grid, "dict/new", tenant[0].from + MODEL_SEGMENT_BYTES / 2, MODEL_SEGMENT_BYTES / 4);
    recover(fixture, DIRECTORY, &rights);
    assert_int_equal(get(&fixture->grid, "dict/a"), 7);
    assert_null(region_find(&fixture->grid.directory, "dict/new"));
    assert_non_null(strstr(fixture->problem, "claims to be dict/a, which is ignored"));
    recover(fixture, DIRECTORY, NULL); /* Without the check, both would count. */
    assert_int_equal(region_find(&fixture->grid.directory, "dict/a")->info.address, tenant[0].from);
    assert_non_null(region_find(&fixture->grid.directory, "dict/new"));
}

static void tenants_dictionary_stays_in_its_memory(void **state)
{
    struct fixture *fixture = *state;
    create(&fixture->grid, "dict/a", 1, 7);
    create(&fixture->grid, "dict/b", 1, 8);
    model_copy(&fixture->snapshot, &fixture->grid);
    migrate(&fixture->grid, "dict/a", 1);
    model_put(&fixture->grid, model_find_part(&fixture->grid, "dict/a", 0), 0, 9);
    migrate(&fixture->grid, "dict/b", MODEL_DIRECTORY_NODE);
    recover(fixture, DIRECTORY, &rights);
    assert_string_equal(fixture->problem, "");
    assert_int_equal(get(&fixture->grid, "dict/a"), 9);
    assert_int_equal(get(&fixture->grid, "dict/b"), 8);
    assert_int_equal(region_find(&fixture->grid.directory, "dict/b")->info.address, tenant[1].from);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(only_writes_since_the_snapshot_are_lost, setup, teardown),
        cmocka_unit_test_setup_teardown(each_planted_bug_is_found, setup, teardown),
        cmocka_unit_test_setup_teardown(without_migration_the_snapshot_is_restored_unchanged, setup, teardown),
        cmocka_unit_test_setup_teardown(younger_dictionary_that_has_migrated_keeps_its_name, setup, teardown),
        cmocka_unit_test_setup_teardown(part_that_has_grown_gets_spare_blocks_up_to_other_data, setup, teardown),
        cmocka_unit_test_setup_teardown(lack_of_space_is_reported, setup, teardown),
        cmocka_unit_test_setup_teardown(dropped_dictionary_leaves_space_for_the_parts_of_a_survivor, setup, teardown),
        cmocka_unit_test_setup_teardown(forged_copies_are_ignored, setup, teardown),
        cmocka_unit_test_setup_teardown(tenants_dictionary_stays_in_its_memory, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
