/* SPDX-License-Identifier: Apache-2.0 */
/** The records with the keys and error texts of jobs: where they are stored, when they are discarded, and what older
 *  servers leave behind. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/structures/dict_layout.h"
#include "core/structures/jobs.h"
#include "faults/simulation/rng.h"
#include "region.h"

#define REGION_BYTES (UINT64_C(4) << 20)
#define NOW_US UINT64_C(1699999200000000) /* A full hour. */
#define HOUR_MS UINT64_C(3600000)
#define JOB_DUE_FROM_VALUE 16u /* Distance from a job's stored due time to its payload. */

static struct region region;
static struct jobs_change change;
static uint8_t text[JOB_ERROR_BYTES_MAX + 256];

static int open_queue(void **state UNUSED)
{
    region = (struct region){
        .bytes = calloc(1, REGION_BYTES), .length = REGION_BYTES, .compaction = malloc(sizeof *region.compaction)};
    assert_true(region.bytes && region.compaction && dict_init_queue_header(region.bytes, REGION_BYTES, 0, 7, 1));
    region_reload(&region);
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (uint8_t)('a' + i % 23);
    return 0;
}

static int close_queue(void **state UNUSED)
{
    region_close(&region);
    return 0;
}

static uint64_t hash_of(uint64_t number)
{
    uint8_t key[JOBS_KEY_BYTES];
    jobs_encode_key(number, key);
    return dict_hash(&region.dict, key, sizeof key);
}

static uint8_t *block_of(uint64_t number)
{
    return region_block(&region, region_find(&region, hash_of(number)));
}

/** Applies writes to a block. `written` marks the bytes of earlier writes of the same step, which must not be written
 *  again. */
static void apply(uint8_t *block, const struct dict_block_write *writes, uint32_t count,
                  uint8_t written[DICT_BLOCK_BYTES])
{
    for (const struct dict_block_write *write = writes; write < writes + count; write++) {
        assert_true(write->at + write->bytes <= DICT_BLOCK_BYTES);
        assert_null(memchr(written + write->at, 1, write->bytes));
        memset(written + write->at, 1, write->bytes);
        memcpy(block + write->at, write->data, write->bytes);
    }
}

/** Executes a step on the job step.number, freeing space if necessary. */
static void execute(struct job_step step)
{
    static uint8_t written[DICT_BLOCK_BYTES];
    const struct dict_step space = {.hash = hash_of(step.number), .value.bytes = 2 * sizeof text};
    struct jobs_step_input view = {.dict = &region.dict, .block = block_of(step.number), .now_us = NOW_US};
    enum dict_status status;
    while ((status = jobs_eval_step(&view, &step, &change)) == DICT_NO_SPACE) {
        assert_int_equal(region_free_space(&region, region_find(&region, space.hash), &space, NOW_US), DICT_DONE);
        view.block = block_of(step.number);
    }
    assert_int_equal(status, DICT_DONE);
    memset(written, 0, sizeof written);
    apply(block_of(step.number), change.block.store, change.block.store_count, written);
    apply(block_of(step.number), change.details, change.details_count, written);
}

static struct job get_job(uint64_t number)
{
    struct job job;
    assert_int_equal(jobs_get(&region.dict, block_of(number), number, &job), DICT_DONE);
    return job;
}

static void put_job(uint64_t number, uint32_t key_bytes)
{
    execute((struct job_step){.kind = JOB_PUT,
                              .number = number,
                              .value = {DICT_DATA, 0, NULL},
                              .details = {.key = text + number % 7, .key_bytes = key_bytes}});
}

/** Returns the stored metadata of a job: its due time, then its attempts. */
static uint8_t *metadata_of(uint64_t number)
{
    uint8_t *block = block_of(number);
    return block + (get_job(number).value.data - block) - JOB_DUE_FROM_VALUE;
}

static void fail_job(uint64_t number, uint32_t error_bytes)
{
    if (get_job(number).phase == JOB_FAILED)
        execute((struct job_step){.kind = JOB_RETRY, .number = number, .token = get_job(number).token});
    metadata_of(number)[sizeof(uint64_t)] = 1; /* as if it had been taken */
    execute((struct job_step){.kind = JOB_RETRY,
                              .number = number,
                              .token = get_job(number).token,
                              .details = {.error = text + number % 11, .error_bytes = error_bytes}});
}

static void assert_details(uint64_t number, uint32_t key_bytes, uint32_t error_bytes)
{
    struct job_details details;
    const struct job job = get_job(number);
    assert_true(jobs_get_details(&region.dict, block_of(number), &job, &details));
    assert_int_equal(details.key_bytes, key_bytes);
    assert_int_equal(details.error_bytes, error_bytes);
    assert_true(key_bytes == 0 || memcmp(details.key, text + number % 7, key_bytes) == 0);
    assert_true(error_bytes == 0 || memcmp(details.error, text + number % 11, error_bytes) == 0);
}

static void assign_key(const char *key, uint64_t number, uint64_t period_ms, uint64_t now_us)
{
    static uint8_t written[DICT_BLOCK_BYTES];
    uint8_t *block = region_block(&region, 0);
    assert_int_equal(
        job_key_eval_assign(&region.dict, block, key, (uint32_t)strlen(key), number, period_ms, now_us, &region.change),
        DICT_DONE);
    memset(written, 0, sizeof written);
    apply(block, region.change.store, region.change.store_count, written);
}

static struct job_key_record get_key(const char *key)
{
    struct job_key_record record;
    assert_int_not_equal(job_key_get(&region.dict, region_block(&region, 0), key, (uint32_t)strlen(key), &record),
                         DICT_DAMAGED);
    return record;
}

static void test_details_stay_with_their_job(void **state UNUSED)
{
    enum { JOBS = 2000 };
    static struct {
        bool exists;
        uint32_t key_bytes, error_bytes;
    } model[8 * JOBS];
    struct rng rng = {1};
    uint32_t last = 0;
    for (uint32_t round = 0; round < 8 * JOBS - 1; round++) {
        uint32_t number = 1 + rng_below(&rng, last + 1), what = rng_below(&rng, 4);
        if (!model[number].exists) {
            model[++last].exists = true;
            put_job(last, model[last].key_bytes = rng_below(&rng, 2) * (1 + rng_below(&rng, JOB_UNIQUE_KEY_BYTES_MAX)));
        } else if (what == 0) {
            execute((struct job_step){
                .kind = round % 2 ? JOB_DONE : JOB_CANCEL, .number = number, .token = get_job(number).token});
            model[number].exists = false;
        } else {
            fail_job(number, model[number].error_bytes = what == 1 ? 0 : rng_below(&rng, JOB_ERROR_BYTES_MAX + 1));
        }
    }
    assert_true(region.dict.used > 10);
    for (uint32_t number = 1; number <= last; number++) {
        if (!model[number].exists)
            continue;
        assert_details(number, model[number].key_bytes, model[number].error_bytes);
        execute((struct job_step){.kind = JOB_CANCEL, .number = number});
    }
    for (uint32_t block = 0; block < region.dict.used; block++) {
        struct dict_counts counts;
        assert_true(dict_parse_counts(&region.dict, region_block(&region, block), &counts));
        assert_int_equal(counts.used_bytes, 0);
    }
}

/** A callback that checks that the details record of job piece->owner is in the job's slot. */
static void check_slot(void *arg, const struct dict_piece *piece)
{
    const struct dict *dict = arg;
    assert_int_equal(dict_slot(dict, dict_piece_hash(dict, piece)), dict_slot(dict, hash_of(piece->owner)));
}

static void test_details_are_found_after_the_slots_have_doubled(void **state UNUSED)
{
    for (uint64_t number = 1; number <= 300; number++)
        put_job(number, 1);
    assert_int_equal(region.dict.used, 1);
    for (uint64_t bytes = REGION_BYTES; bytes <= UINT64_C(1) << 40; bytes *= 4) {
        struct dict layout = dict_layout_of_copy(&region.dict, bytes);
        struct job_details details;
        assert_true(bytes < UINT64_C(1) << 30 || layout.doublings > 0);
        assert_int_equal(dict_for_each_piece(region_block(&region, 0), check_slot, &layout), DICT_DONE);
        assert_int_equal(job_details_get(&layout, region_block(&region, 0), 17, &details), DICT_DONE);
    }
}

static void test_failure_that_an_older_server_stored_has_no_text(void **state UNUSED)
{
    put_job(1, 5);
    fail_job(1, 20);
    assert_details(1, 5, 20);
    /* That server keeps the flags when the job fails again, but not the time. */
    memset(metadata_of(1), 0, sizeof(uint64_t));
    assert_details(1, 5, 0);
}

static void test_periods(void **state UNUSED)
{
    const uint64_t minute_us = 60000000, put_us = NOW_US + 10 * minute_us;
    assign_key("plain", 1, 0, put_us);
    assign_key("hourly", 2, HOUR_MS, put_us);
    const struct job_key_record none = get_key("other"), plain = get_key("plain"), hourly = get_key("hourly");
    assert_false(job_key_is_in_use(&none, false, HOUR_MS, put_us));
    for (uint64_t period_ms = 0; period_ms <= 24 * HOUR_MS; period_ms += HOUR_MS) {
        assert_true(job_key_is_in_use(&plain, true, period_ms, put_us + 10000 * minute_us));
        assert_false(job_key_is_in_use(&plain, false, period_ms, put_us));
    }
    assign_key("hourly", 3, 0, put_us + minute_us);
    const struct job_key_record records[] = {hourly, get_key("hourly")};
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(records[i].header.job, 2 + i);
        assert_true(job_key_is_in_use(&records[i], false, HOUR_MS, NOW_US + 60 * minute_us - 1));
        assert_false(job_key_is_in_use(&records[i], true, HOUR_MS, NOW_US + 60 * minute_us));
        assert_false(job_key_is_in_use(&records[i], false, 0, put_us + minute_us));
        assert_true(job_key_is_in_use(&records[i], true, 0, NOW_US + 60 * minute_us));
    }
    assert_true(job_key_is_in_use(&hourly, false, HOUR_MS / 4, NOW_US + 15 * minute_us - 1));
    assert_false(job_key_is_in_use(&hourly, false, HOUR_MS / 4, NOW_US + 15 * minute_us));
}

static void compact_at(uint64_t now_us, const uint64_t *gone, uint32_t count)
{
    region.unreferenced = gone;
    region.unreferenced_count = count;
    assert_int_equal(region_free_space(&region, 0, &(struct dict_step){0}, now_us), DICT_DONE);
}

static void test_only_unneeded_records_are_discarded(void **state UNUSED)
{
    static const uint64_t gone[] = {1, 2, 3};
    uint64_t numbers[DICT_BLOCK_PIECES_MAX];
    uint32_t count;
    assign_key("done", 1, 0, NOW_US);
    assign_key("hourly", 2, HOUR_MS, NOW_US);
    assign_key("put again", 3, 0, NOW_US);
    assert_true(job_records_list(&region.dict, region_block(&region, 0), NOW_US / 1000, numbers, &count));
    assert_true(count == 2 && numbers[0] + numbers[1] == 4 && numbers[0] != 2);
    assign_key("put again", 4, 0, NOW_US); /* after the search for garbage */
    compact_at(NOW_US + HOUR_MS * 1000, gone, 3);
    assert_true(get_key("done").header.job == 0 && get_key("hourly").header.job == 2 &&
                get_key("put again").header.job == 4);
    compact_at(NOW_US + 2 * HOUR_MS * 1000, gone, 3);
    assert_true(get_key("hourly").header.job == 0 && get_key("put again").header.job == 4);
}

/** With arbitrary bytes, each function terminates and stays within bounds. AddressSanitizer checks the latter. */
static void test_damage(void **state UNUSED)
{
    static uint64_t numbers[DICT_BLOCK_PIECES_MAX];
    struct rng rng = {2};
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    uint32_t count, damaged = 0;
    assert_non_null(block);
    for (uint64_t number = 1; number <= 10; number++) {
        put_job(number, 3);
        fail_job(number, 5);
    }
    assign_key("key", 1, 0, NOW_US);
    for (uint32_t round = 0; round < 5000; round++) {
        const struct jobs_step_input view = {.dict = &region.dict, .block = block, .now_us = NOW_US, .is_full = true};
        struct job_step step = {.kind = round % 2 ? JOB_RETRY : JOB_CANCEL,
                                .number = 1 + round % 10,
                                .details = {.error = text, .error_bytes = 100}};
        struct job_details details;
        struct job job;
        uint64_t due_us;
        memcpy(block, region_block(&region, 0), DICT_BLOCK_BYTES);
        for (uint32_t i = 0; i < 8; i++)
            block[rng_below(&rng, 4096)] = (uint8_t)rng_below(&rng, 256);
        if (jobs_get(&region.dict, block, step.number, &job) == DICT_DONE &&
            jobs_get_details(&region.dict, block, &job, &details)) {
            assert_true(details.key_bytes <= JOB_UNIQUE_KEY_BYTES_MAX && details.error_bytes <= JOB_ERROR_BYTES_MAX);
            step.token = job.token;
        }
        damaged += jobs_eval_step(&view, &step, &change) == DICT_DAMAGED;
        damaged += job_key_get(&region.dict, block, "key", 3, &(struct job_key_record){0}) == DICT_DAMAGED;
        damaged += !job_records_list(&region.dict, block, 0, numbers, &count) +
                   !jobs_earliest_due_time(&region.dict, block, 0, 0, &due_us, &(uint32_t){0});
    }
    assert_true(damaged > 1000);
    free(block);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, open_queue, close_queue)
    const struct CMUnitTest tests[] = {TEST(test_details_stay_with_their_job),
                                       TEST(test_details_are_found_after_the_slots_have_doubled),
                                       TEST(test_failure_that_an_older_server_stored_has_no_text),
                                       TEST(test_periods),
                                       TEST(test_only_unneeded_records_are_discarded),
                                       TEST(test_damage)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
