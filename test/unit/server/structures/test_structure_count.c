/* SPDX-License-Identifier: Apache-2.0 */
/** Tests that dictionaries and queues are counted incrementally, over several calls. */
#include "fixture.h"

#include <string.h>

#include "server/structures/structure_count.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(1) << 20)
#define JOBS 1500u /* More jobs than one block holds. */

static void encode_nothing(const struct step *step UNUSED, const struct dict_step_result *result UNUSED,
                           const struct job *job UNUSED)
{
}

static void put_entry(const struct executor *with, const struct structure_ref *at)
{
    static const uint8_t value[100];
    uint8_t answer[8] = {0};
    struct err err;
    struct step step = {.structure = *at,
                        .encode = encode_nothing,
                        .dict = {.kind = DICT_PUT, .key = value, .key_bytes = 1, .value = {DICT_DATA, 100, value}}};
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
    DONE(dictionary_create(&with, &queue, NULL, JOBS_ATTEMPTS, 0, &err));
    DONE(dictionary_create(&with, &cache, &(struct dict_options){.cache = true, .parts = 1}, 0, 0, &err));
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
    put_entry(&with, &cache);
    assert_int_equal(count_all(&node, list, 2), 2);
    assert_int_equal(list[0].usage.entries + list[1].usage.entries, 2 * JOBS + 1);
    /* A deleted structure is no longer listed, but the other one is. */
    DONE(segment_write(node.segment, 0, cache.offset, sizeof zeros, zeros, true));
    assert_int_equal(count_all(&node, list, 1), 1);
    txn_sessions_close(node.sessions);
    structure_table_close(node.structures);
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
        cmocka_unit_test(the_table_keeps_the_newest_length)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
