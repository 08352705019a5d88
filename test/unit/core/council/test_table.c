/* SPDX-License-Identifier: Apache-2.0 */
/** The council table: how entries change rows, and how both are encoded, decoded and validated. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "core/council/table.h"
#include "faults/simulation/rng.h"

#define NODES 3u

static struct council_table create_table(uint32_t nodes)
{
    struct council_table table;
    assert_true(council_table_open(&table, nodes));
    return table;
}

/** Applies an entry for node 1, based on its newest row, with fresh epoch and start numbers. Returns true if it took
 *  effect. */
static bool apply(struct council_table *table, enum council_kind kind, enum council_side side)
{
    uint64_t number = table->last + 1;
    return council_table_apply(table, &(struct council_entry){kind, 1, side, table->row[1].entry,
                                                              kind == COUNCIL_START ? number + 100 : 0, number + 1000});
}

static void assert_row(const struct council_table *table, enum council_side side, bool has_backup, uint64_t reign)
{
    const struct council_row *row = &table->row[1];
    assert_int_equal(row->side, side);
    assert_int_equal(row->has_backup, has_backup);
    assert_int_equal(row->primary_epoch, reign);
}

/** Returns a table in which the home process is the primary, in the epoch of entry 1, and the second process is its
 *  backup. */
static struct council_table create_paired(void)
{
    struct council_table table = create_table(NODES);
    assert_true(apply(&table, COUNCIL_START, COUNCIL_HOME));
    assert_true(apply(&table, COUNCIL_BACKUP, COUNCIL_HOME));
    assert_row(&table, COUNCIL_HOME, true, 1001);
    assert_true(table.row[1].had_backup);
    return table;
}

static void node_starts_at_home_without_backup(void **state)
{
    (void)state;
    struct council_table table = create_table(NODES);
    assert_row(&table, COUNCIL_HOME, false, 0);
    assert_false(apply(&table, COUNCIL_BACKUP, COUNCIL_HOME)); /* the home process has not started */
    assert_true(apply(&table, COUNCIL_START, COUNCIL_SECOND));
    assert_row(&table, COUNCIL_HOME, false, 0);
    assert_false(apply(&table, COUNCIL_BACKUP, COUNCIL_SECOND));
    assert_true(apply(&table, COUNCIL_START, COUNCIL_HOME));
    assert_row(&table, COUNCIL_HOME, false, 1004);
    assert_int_equal(table.row[1].entry, 4);
    assert_int_equal(table.row[0].entry, 0);
    council_table_close(&table);
}

static void surviving_process_serves_the_node(void **state)
{
    (void)state;
    static const enum council_kind kinds[] = {COUNCIL_OUT, COUNCIL_START};
    for (unsigned i = 0; i < 2; i++) {
        struct council_table table = create_paired();
        assert_true(apply(&table, kinds[i], COUNCIL_HOME));
        assert_row(&table, COUNCIL_SECOND, false, 1003);
        assert_true(table.row[1].had_backup);
        council_table_close(&table);
        table = create_paired();
        assert_true(apply(&table, kinds[i], COUNCIL_SECOND));
        assert_row(&table, COUNCIL_HOME, false, 1001); /* the epoch is unchanged */
        council_table_close(&table);
    }
}

static void last_copy_cannot_be_removed(void **state)
{
    (void)state;
    struct council_table table = create_paired();
    assert_true(apply(&table, COUNCIL_OUT, COUNCIL_HOME));
    assert_false(apply(&table, COUNCIL_OUT, COUNCIL_SECOND));
    assert_false(apply(&table, COUNCIL_OUT, COUNCIL_HOME));
    assert_false(apply(&table, COUNCIL_SWITCH, COUNCIL_SECOND));
    assert_row(&table, COUNCIL_SECOND, false, 1003);
    assert_true(apply(&table, COUNCIL_START, COUNCIL_SECOND));
    assert_row(&table, COUNCIL_SECOND, false, 1007);
    council_table_close(&table);
}

static void switchover_starts_new_epoch(void **state)
{
    (void)state;
    struct council_table table = create_paired();
    assert_false(apply(&table, COUNCIL_SWITCH, COUNCIL_SECOND)); /* only the primary may request a switchover */
    assert_true(apply(&table, COUNCIL_SWITCH, COUNCIL_HOME));
    assert_row(&table, COUNCIL_SECOND, true, 1004);
    council_table_close(&table);
}

static void entry_based_on_stale_row_has_no_effect(void **state)
{
    (void)state;
    for (int kind = COUNCIL_OUT; kind <= COUNCIL_FOUND; kind++) {
        struct council_table table = create_paired();
        struct council_entry entry = {(enum council_kind)kind, 1, COUNCIL_HOME, 1, kind == COUNCIL_START ? 7 : 0, 8};
        struct council_row row = table.row[1];
        assert_false(council_table_accepts(&table, &entry));
        assert_false(council_table_apply(&table, &entry));
        assert_int_equal(table.row[1].entry, row.entry);
        assert_int_equal(table.row[1].last, 3); /* tells the leader that the entry had no effect */
        assert_row(&table, COUNCIL_HOME, true, 1001);
        council_table_close(&table);
    }
}

/** A request from before a restart cannot take effect after it, even if the restart changed nothing else. */
static void start_takes_effect_exactly_once(void **state)
{
    (void)state;
    struct council_table table = create_table(NODES);
    assert_true(apply(&table, COUNCIL_START, COUNCIL_HOME));
    struct council_entry backup = {COUNCIL_BACKUP, 1, COUNCIL_HOME, table.row[1].entry, 0, 5};
    assert_true(council_table_accepts(&table, &backup));
    struct council_entry start = {COUNCIL_START, 1, COUNCIL_SECOND, table.row[1].entry, 9, 6};
    assert_true(council_table_apply(&table, &start));
    assert_row(&table, COUNCIL_HOME, false, 1001);
    assert_false(council_table_apply(&table, &backup));
    start.seen_entry = table.row[1].entry;
    assert_false(council_table_apply(&table, &start));
    assert_int_equal(table.row[1].start_id[COUNCIL_SECOND], 9);
    council_table_close(&table);
}

static void invalid_entries_have_no_effect(void **state)
{
    (void)state;
    struct council_table table = create_paired();
    const struct council_entry invalid[] = {
        {COUNCIL_NOTHING, 1, COUNCIL_HOME, 2, 0, 9}, {(enum council_kind)5, 1, COUNCIL_HOME, 2, 0, 9},
        {COUNCIL_OUT, NODES, COUNCIL_HOME, 0, 0, 9}, {COUNCIL_OUT, 1, (enum council_side)2, 2, 0, 9},
        {COUNCIL_OUT, 1, COUNCIL_HOME, 2, 0, 0},     {COUNCIL_START, 1, COUNCIL_HOME, 2, 0, 9},
        {COUNCIL_OUT, 1, COUNCIL_HOME, 2, 1, 9},     {COUNCIL_OUT, 1, COUNCIL_HOME, 3, 0, 9},
    };
    for (unsigned i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        assert_false(council_table_accepts(&table, &invalid[i]));
        assert_false(council_table_apply(&table, &invalid[i]));
        assert_row(&table, COUNCIL_HOME, true, 1001);
        assert_int_equal(table.last, 3 + i); /* an invalid entry still uses up an index */
    }
    council_table_close(&table);
}

/* ---- encoding ---- */

static struct council_entry random_entry(struct rng *rng)
{
    enum council_kind kind = (enum council_kind)rng_between(rng, COUNCIL_OUT, COUNCIL_FOUND);
    return (struct council_entry){
        .kind = kind,
        .node = (uint32_t)rng_next(rng),
        .side = rng_chance(rng, 500) ? COUNCIL_HOME : COUNCIL_SECOND,
        .seen_entry = rng_next(rng),
        .start_id = kind == COUNCIL_START ? rng_next(rng) | 1 : 0,
        .primary_epoch = rng_next(rng) | 1,
    };
}

static void entries_round_trip(void **state)
{
    (void)state;
    struct rng rng = {1};
    for (unsigned i = 0; i < 10000; i++) {
        struct council_entry entry = random_entry(&rng), read = {0};
        uint8_t bytes[COUNCIL_ENTRY_BYTES + 1] = {0}, again[COUNCIL_ENTRY_BYTES];
        council_entry_encode(bytes, &entry);
        assert_true(council_entry_decode(&read, bytes, COUNCIL_ENTRY_BYTES));
        assert_int_equal(read.kind, entry.kind);
        assert_int_equal(read.node, entry.node);
        assert_int_equal(read.side, entry.side);
        assert_int_equal(read.seen_entry, entry.seen_entry);
        assert_int_equal(read.start_id, entry.start_id);
        assert_int_equal(read.primary_epoch, entry.primary_epoch);
        assert_false(council_entry_decode(&read, bytes, COUNCIL_ENTRY_BYTES - 1));
        assert_false(council_entry_decode(&read, bytes, sizeof bytes));
        bytes[rng_below(&rng, COUNCIL_ENTRY_BYTES)] ^= (uint8_t)(1u << rng_below(&rng, 8));
        /* if it decodes, the encoding must be canonical */
        if (council_entry_decode(&read, bytes, COUNCIL_ENTRY_BYTES)) {
            council_entry_encode(again, &read);
            assert_memory_equal(again, bytes, sizeof again);
        }
    }
}

static void assert_same_bytes(const struct council_table *table, const uint8_t *bytes, size_t count)
{
    uint8_t *again = malloc(count);
    assert_non_null(again);
    assert_int_equal(council_table_bytes(table), count);
    council_table_encode(table, again);
    assert_memory_equal(again, bytes, count);
    free(again);
}

/** Returns a table after a random sequence of entries, most of them based on the newest row. */
static struct council_table random_table(struct rng *rng)
{
    struct council_table table = create_table(NODES);
    for (unsigned i = rng_below(rng, 60); i > 0; i--) {
        struct council_entry entry = random_entry(rng);
        entry.node %= NODES + 1;
        if (entry.node < NODES && rng_chance(rng, 900))
            entry.seen_entry = table.row[entry.node].entry;
        bool accepted = council_table_accepts(&table, &entry);
        assert_int_equal(council_table_apply(&table, &entry), accepted);
    }
    return table;
}

static void tables_round_trip(void **state)
{
    (void)state;
    struct rng rng = {2};
    uint8_t bytes[512];
    for (unsigned i = 0; i < 5000; i++) {
        struct council_table table = random_table(&rng), other = random_table(&rng), larger = create_table(NODES + 1);
        size_t count = council_table_bytes(&table);
        assert_true(count <= sizeof bytes);
        council_table_encode(&table, bytes);
        assert_false(council_table_decode(&larger, bytes, count));
        assert_false(council_table_decode(&other, bytes, count - 1));
        assert_true(council_table_decode(&other, bytes, count));
        assert_same_bytes(&other, bytes, count);
        /* Corrupt bytes are either rejected, leaving the table unchanged, or decode to another valid table. */
        bytes[rng_below(&rng, (uint32_t)count)] ^= (uint8_t)(1u << rng_below(&rng, 8));
        if (council_table_decode(&other, bytes, count)) {
            assert_same_bytes(&other, bytes, count);
        } else {
            council_table_encode(&table, bytes);
            assert_same_bytes(&other, bytes, count);
        }
        council_table_close(&table);
        council_table_close(&other);
        council_table_close(&larger);
    }
}

static void random_bytes_are_rejected(void **state)
{
    (void)state;
    struct rng rng = {3};
    struct council_table table = create_table(NODES);
    uint8_t bytes[512];
    for (unsigned i = 0; i < 100000; i++) {
        size_t count = rng_chance(&rng, 500)   ? council_table_bytes(&table)
                       : rng_chance(&rng, 500) ? COUNCIL_ENTRY_BYTES
                                               : rng_below(&rng, sizeof bytes);
        for (size_t j = 0; j < count; j++)
            bytes[j] = (uint8_t)rng_next(&rng);
        struct council_entry entry;
        assert_false(council_entry_decode(&entry, bytes, count));
        assert_false(council_table_decode(&table, bytes, count));
    }
    assert_int_equal(table.last, 0);
    council_table_close(&table);
}

static void table_grows_with_the_first_entry_for_a_node(void **state)
{
    (void)state;
    struct council_table table = create_table(1), voter = create_table(1), other_grid = create_table(2);
    uint8_t small[COUNCIL_TABLE_BYTES_MAX], grown[COUNCIL_TABLE_BYTES_MAX];
    size_t small_bytes = council_table_bytes(&table);
    council_table_encode(&table, small);
    assert_true(apply(&table, COUNCIL_START, COUNCIL_HOME));
    assert_int_equal(table.nodes, 2);
    council_table_encode(&table, grown);
    assert_true(council_table_decode(&voter, grown, council_table_bytes(&table)));
    assert_row(&voter, COUNCIL_HOME, false, 1001);
    assert_false(council_table_decode(&other_grid, grown, council_table_bytes(&table)));
    assert_true(council_table_decode(&voter, small, small_bytes));
    assert_row(&voter, COUNCIL_HOME, false, 0);
    assert_false(
        council_table_apply(&table, &(struct council_entry){COUNCIL_START, GRID_NODES_MAX, COUNCIL_HOME, 0, 1, 1}));
    council_table_close(&table);
    council_table_close(&voter);
    council_table_close(&other_grid);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(node_starts_at_home_without_backup),
        cmocka_unit_test(surviving_process_serves_the_node),
        cmocka_unit_test(last_copy_cannot_be_removed),
        cmocka_unit_test(switchover_starts_new_epoch),
        cmocka_unit_test(entry_based_on_stale_row_has_no_effect),
        cmocka_unit_test(start_takes_effect_exactly_once),
        cmocka_unit_test(invalid_entries_have_no_effect),
        cmocka_unit_test(entries_round_trip),
        cmocka_unit_test(tables_round_trip),
        cmocka_unit_test(random_bytes_are_rejected),
        cmocka_unit_test(table_grows_with_the_first_entry_for_a_node),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
