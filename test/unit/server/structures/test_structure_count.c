/* SPDX-License-Identifier: Apache-2.0 */
/** Tests that dictionaries and queues are counted incrementally, over several calls, and the cache of counts. */
#include "fixture.h"

#include <stdlib.h>
#include <string.h>

#include "core/structures/dict_block.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_count.h"
#include "storage/segment/stripe_stamp.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(1) << 20)
#define DAY_MS UINT64_C(86400000)
#define JOBS 1500u /* More jobs than one block holds. */

static void encode_nothing(const struct step *step UNUSED, const struct dict_step_result *result UNUSED,
                           const struct job *job UNUSED)
{
}

static void put_entry(const struct executor *with, const struct structure_ref *at, uint8_t key, uint64_t expire_ms)
{
    static const uint8_t value[100];
    uint8_t answer[8] = {0};
    struct err err;
    struct step step = {
        .structure = *at,
        .encode = encode_nothing,
        .dict = {
            .kind = DICT_PUT, .key = &key, .key_bytes = 1, .expire_ms = expire_ms, .value = {DICT_DATA, 100, value}}};
    struct step_txn txn = {.steps = &step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer};
    assert_int_equal(dictionary_execute(with, &txn, &err), SEGMENT_DONE);
    assert_int_equal(txn.result.answer.says, TXN_COMMITTED);
}

static void put_jobs(const struct executor *with, const struct structure_ref *at)
{
    static const uint8_t value[100];
    uint8_t answer[8] = {0};
    struct err err;
    for (uint32_t i = 0; i < JOBS; i++) {
        struct step step = {
            .structure = *at,
            .encode = encode_nothing,
            .job = {.kind = JOB_PUT, .value = {DICT_DATA, sizeof value, value}, .after_ms = i % 3 == 0 ? 3600000 : 0}};
        struct step_txn txn = {.steps = &step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer};
        assert_int_equal(job_queue_execute(with, &txn, &err), SEGMENT_DONE);
        assert_int_equal(txn.result.answer.says, TXN_COMMITTED);
    }
}

/** Counts one block per call, until this many structures are complete. */
static size_t count_all(const struct node *node, struct structure_counts *list, size_t expected)
{
    struct structure_counter *counter = structure_counter_open(0, 0);
    size_t count = 0, calls = 0;
    assert_non_null(counter);
    while (count < expected && ++calls < 10 * STRUCTURES_MAX)
        count = structure_counter_run(counter, node, list);
    structure_counter_close(counter);
    assert_true(expected == 0 || calls > 2);
    return count;
}

static void counts_incrementally(void **state)
{
    static struct structure_counts list[STRUCTURES_MAX];
    static const uint8_t zeros[DICT_HEADER_BYTES];
    struct fixture *fixture = *state;
    struct node node = {.base = SEGMENT_BYTES};
    struct dict dict;
    struct err err;
    const struct structure_ref queue = {.length = REGION_BYTES, .kind = DICTIONARY_QUEUE},
                               cache = {.offset = REGION_BYTES, .length = REGION_BYTES};
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    node.structures = structure_table_open();
    assert_non_null(node.structures);
    assert_int_equal(txn_sessions_open(&node.sessions, node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &node, .may_sleep = true};
    DONE(dictionary_create(&with, &queue, NULL, NULL, JOBS_ATTEMPTS, 0, &err));
    DONE(dictionary_create(&with, &cache, &(struct dict_options){.cache = true, .parts = 1}, NULL, 0, 0, &err));
    put_jobs(&with, &queue);
    DONE(dictionary_read_header(&with, &cache, &dict, &err));
    assert_int_equal(count_all(&node, list, 2), 2);
    const struct structure_counts *jobs = &list[!list[0].is_queue], *other = &list[list[0].is_queue];
    assert_true(jobs->is_queue && other->is_cache && !jobs->is_damaged && !other->is_damaged);
    assert_int_equal(jobs->address, SEGMENT_BYTES);
    assert_int_equal(jobs->usage.entries, JOBS);
    assert_int_equal(jobs->usage.jobs.delayed, JOBS / 3);
    assert_int_equal(jobs->usage.jobs.waiting, JOBS - JOBS / 3);
    assert_int_equal(other->usage.entries, 0);
    /* After a restart, clients keep using the structures that they opened earlier. */
    structure_table_close(node.structures);
    node.structures = structure_table_open();
    assert_non_null(node.structures);
    put_jobs(&with, &queue);
    put_entry(&with, &cache, 0, 0);
    assert_int_equal(count_all(&node, list, 2), 2);
    assert_int_equal(list[0].usage.entries + list[1].usage.entries, 2 * JOBS + 1);
    /* A deleted structure is no longer listed, but the other one is. */
    DONE(segment_write(node.segment, 0, cache.offset, sizeof zeros, zeros, true));
    assert_int_equal(count_all(&node, list, 1), 1);
    txn_sessions_close(node.sessions);
    structure_table_close(node.structures);
}

/** Returns the number of entries, or -1 if a block is damaged. */
static int count_entries(const struct executor *with, const struct structure_ref *at)
{
    struct structure_usage usage;
    struct dict dict;
    struct err err;
    DONE(dictionary_read_header(with, at, &dict, &err));
    return structure_count(with, at, &dict, &usage, &err) == SEGMENT_DONE ? (int)usage.entries : -1;
}

/** Steps the clock of the dictionary at offset 0. */
static void step_clock(const struct node *node, int days)
{
    uint64_t time_us;
    DONE(segment_read(node->segment, DICT_CLOCK_SAVED_AT, sizeof time_us, &time_us, true));
    time_us += (uint64_t)days * DAY_MS * 1000;
    DONE(segment_write(node->segment, 0, DICT_CLOCK_SAVED_AT, sizeof time_us, &time_us, true));
}

static void scans_only_changed_blocks(void **state)
{
    struct fixture *fixture = *state;
    struct node node = {.size = SEGMENT_BYTES, .count_cache = count_cache_create(SEGMENT_BYTES)};
    const struct executor with = {.node = &node, .may_sleep = true};
    const struct structure_ref at = {.length = REGION_BYTES};
    struct dict dict;
    struct err err;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&node.sessions, node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    DONE(dictionary_create(&with, &at, &(struct dict_options){.parts = 1}, NULL, 0, 0, &err));
    for (uint8_t key = 0; key < 240; key++) {
        put_entry(&with, &at, key, key % 3u * DAY_MS);
        assert_int_equal(count_entries(&with, &at), key + 1);
    }
    step_clock(&node, 1);
    assert_int_equal(count_entries(&with, &at), 160);
    step_clock(&node, 1);
    assert_int_equal(count_entries(&with, &at), 80);
    step_clock(&node, -2);
    assert_int_equal(count_entries(&with, &at), 240);

    /* Damage that bypasses the stripe's sequence number shows whether the block is read. */
    DONE(dictionary_read_header(&with, &at, &dict, &err));
    uint8_t *block = (uint8_t *)(uintptr_t)(segment_get_mapping(node.segment).bytes + dict_block_offset(&dict, 0));
    block[offsetof(struct block_header, entries) + 1] ^= 0x80;
    assert_int_equal(count_entries(&with, &at), 240);
    struct node uncached = node;
    uncached.count_cache = NULL;
    assert_int_equal(count_entries(&(struct executor){.node = &uncached, .may_sleep = true}, &at), -1);
    block[offsetof(struct block_header, entries) + 1] ^= 0x80;

    struct structure_usage usage;
    dict.generation++; /* Clearing a dictionary writes to none of its blocks. */
    DONE(structure_count(&with, &at, &dict, &usage, &err));
    assert_int_equal(usage.entries, 0);
    txn_sessions_close(node.sessions);
    free(node.count_cache);
}

/** Clients may use an outdated length, and may choose ids that collide. */
static void the_table_keeps_the_newest_length(void **state)
{
    struct structure_table *table = structure_table_open();
    struct structure_record record;
    uint32_t count = 0, at = 0;
    (void)state;
    assert_non_null(table);
    assert_true(structure_table_register(table, 7, 65536, 2000));
    assert_false(structure_table_register(table, 7, 65536, 1000));
    assert_false(structure_table_is_confirmed(table, 7, 65536, 5));
    structure_table_count_refusal(table, 7, 65536);
    structure_table_count_refusal(table, 8, 65536);
    for (uint32_t i = 0; i < STRUCTURES_MAX; i++) {
        if (structure_table_get(table, i, &record)) {
            at = i;
            count++;
        }
    }
    assert_int_equal(count, 1);
    assert_true(structure_table_get(table, at, &record));
    assert_true(record.id == 7 && record.offset == 65536 && record.length == 2000 && record.refused == 1);
    structure_table_confirm_length(table, 7, 65536, 1000, 5); /* The region was restored. */
    assert_true(structure_table_is_confirmed(table, 7, 65536, 5) && !structure_table_is_confirmed(table, 7, 65536, 6));
    assert_true(structure_table_register(table, 7, 65536, 1000));
    structure_table_remove(table, at, 8);
    assert_true(structure_table_get(table, at, &record));
    structure_table_remove(table, at, 7);
    assert_false(structure_table_get(table, at, &record));
    for (uint64_t i = 1; i <= 100; i++) /* All ids collide, so most are not registered. */
        assert_true(structure_table_register(table, i * STRUCTURES_MAX, 0, 1000));
    structure_table_close(table);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(counts_incrementally, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(scans_only_changed_blocks, fixture_setup, fixture_teardown),
        cmocka_unit_test(the_table_keeps_the_newest_length)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
