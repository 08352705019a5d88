/* SPDX-License-Identifier: Apache-2.0 */
/** Compares random steps on a job queue with a list as the model, and runs steps on queues with random damage. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/le.h"
#include "region.h"
#include "faults/simulation/rng.h"
#include "core/structures/jobs.h"

#define REGION_BYTES (UINT64_C(16) << 20) /* Large enough to never fill up. */
#define BEGIN_US UINT64_C(1700000000000000)
#define ATTEMPTS 3u
#define JOBS_MAX 12000u
#define STEPS 30000u

/** The model's state of one job. */
struct model_job {
    uint64_t token, due_us;
    uint32_t attempts, value;
    enum job_phase phase; /* 0 if the job is finished. */
};

struct queue {
    struct region region;
    struct model_job job[JOBS_MAX];
    uint64_t last, now_us, started_us;
    struct jobs_change change;
    uint32_t refused;
    bool has_indexes;
    struct job_index index[REGION_BYTES / DICT_BLOCK_BYTES];
};

static struct queue queue;

static void open_queue(void)
{
    queue = (struct queue){.now_us = BEGIN_US, .started_us = BEGIN_US};
    queue.region = (struct region){.bytes = calloc(1, REGION_BYTES),
                                   .length = REGION_BYTES,
                                   .compaction = malloc(sizeof *queue.region.compaction)};
    assert_true(queue.region.bytes && queue.region.compaction &&
                dict_init_queue_header(queue.region.bytes, REGION_BYTES, 0, 7, ATTEMPTS));
    region_reload(&queue.region);
}

static uint8_t *due_word(uint32_t block)
{
    return queue.region.bytes + dict_due_offset(&queue.region.dict, block);
}

static void free_space(uint32_t block, uint64_t number, uint32_t bytes)
{
    uint8_t key[JOBS_KEY_BYTES];
    struct dict *dict = &queue.region.dict;
    jobs_encode_key(number, key);
    const struct dict_step step = {
        .hash = dict_hash(dict, key, sizeof key), .key_bytes = sizeof key, .value.bytes = bytes + 16};
    uint32_t to = dict_choose_target_block(dict, block, step.hash, region_read_header, &queue.region);
    uint64_t here_us = le64_get(due_word(block));
    assert_int_equal(region_free_space(&queue.region, block, &step, queue.now_us), DICT_DONE);
    job_index_invalidate(&queue.index[block]);
    if (queue.region.compaction->to_bytes > 0)
        job_index_invalidate(&queue.index[to]);
    if (queue.region.compaction->to_bytes > 0 && here_us &&
        (le64_get(due_word(to)) == 0 || here_us < le64_get(due_word(to))))
        le64_put(due_word(to), here_us);
}

static uint32_t earliest_block(void)
{
    uint32_t best = 0;
    for (uint32_t i = 1; i < queue.region.dict.used; i++)
        if (le64_get(due_word(i)) && (!le64_get(due_word(best)) || le64_get(due_word(i)) < le64_get(due_word(best))))
            best = i;
    return best;
}

static struct jobs_step_input load_view(uint32_t block)
{
    struct jobs_step_input view = {.dict = &queue.region.dict,
                                   .block = region_block(&queue.region, block),
                                   .due_us = le64_get(due_word(block)),
                                   .now_us = queue.now_us,
                                   .started_us = queue.started_us,
                                   .index = queue.has_indexes ? &queue.index[block] : NULL};
    memcpy(&view.head, queue.region.bytes + JOBS_HEADER_AT, sizeof view.head);
    return view;
}

static void store(uint32_t block)
{
    for (uint32_t i = 0; i < queue.change.block.store_count; i++) {
        const struct dict_block_write *one = &queue.change.block.store[i];
        memcpy(region_block(&queue.region, block) + one->at, one->data, one->bytes);
    }
    jobs_update_index(&queue.index[block], &queue.change);
    le64_put(due_word(block), queue.change.due_us);
    if (queue.change.has_head)
        memcpy(queue.region.bytes + JOBS_HEADER_AT, &queue.change.head, sizeof queue.change.head);
}

/** Executes a step the way a node does. */
static enum dict_status step(const struct job_step *step)
{
    for (;;) {
        uint64_t number = step->kind == JOB_PUT ? queue.last + 1 : step->number;
        uint8_t key[JOBS_KEY_BYTES];
        jobs_encode_key(number, key);
        uint32_t block = step->kind == JOB_TAKE
                             ? earliest_block()
                             : region_find(&queue.region, dict_hash(&queue.region.dict, key, sizeof key));
        struct jobs_step_input view = load_view(block);
        if (step->kind == JOB_TAKE && (view.due_us == 0 || view.due_us > queue.now_us))
            return DICT_REFUSED;
        enum dict_status status = jobs_eval_step(&view, step, &queue.change);
        if (status == DICT_STALE_DUE_TIME)
            assert_int_equal(jobs_correct_due_time(&view, &queue.change), DICT_DONE);
        if (status == DICT_DONE || status == DICT_STALE_DUE_TIME)
            store(block);
        else if (status == DICT_NO_SPACE)
            free_space(block, number, step->value.bytes);
        if (status != DICT_STALE_DUE_TIME && status != DICT_NO_SPACE)
            return status;
    }
}

static struct model_job *any_job(struct rng *rng, uint64_t *number)
{
    uint32_t last = (uint32_t)queue.last;
    *number = rng_below(rng, 4) ? last - rng_below(rng, last < 50 ? last : 50) : 1 + rng_below(rng, last);
    return &queue.job[*number];
}

/** Returns the job that the model expects next, or 0. Marks jobs that have used up their attempts as failed. */
static uint64_t next_job(void)
{
    for (;;) {
        uint64_t next = 0;
        for (uint64_t i = 1; i <= queue.last; i++) {
            const struct model_job *job = &queue.job[i];
            bool is_ready = (job->phase == JOB_WAITING || job->phase == JOB_TAKEN) && job->due_us <= queue.now_us;
            next = is_ready && (!next || job->due_us < queue.job[next].due_us) ? i : next;
        }
        if (!next || queue.job[next].attempts < ATTEMPTS)
            return next;
        queue.job[next].phase = JOB_FAILED;
        queue.job[next].token = 0; /* The new token is unknown. */
    }
}

static void random_put(struct rng *rng)
{
    static const uint8_t zeros[DICT_VALUE_BYTES_MAX];
    uint32_t bytes = rng_below(rng, rng_below(rng, 50) ? 200 : DICT_VALUE_BYTES_MAX + 1);
    const struct job_step put = {
        .kind = JOB_PUT, .after_ms = rng_below(rng, 3) ? 0 : rng_below(rng, 1000), .value = {DICT_DATA, bytes, zeros}};
    assert_int_equal(step(&put), DICT_DONE);
    assert_int_equal(queue.change.job.number, ++queue.last);
    queue.job[queue.last] =
        (struct model_job){.due_us = queue.now_us + put.after_ms * 1000, .phase = JOB_WAITING, .value = bytes};
}

static void random_take(struct rng *rng)
{
    const struct job_step take = {.kind = JOB_TAKE, .after_ms = 1000 + rng_below(rng, 3000)};
    uint64_t next = next_job();
    assert_int_equal(step(&take), next ? DICT_DONE : DICT_REFUSED);
    if (!next)
        return;
    const struct job *found = &queue.change.job;
    struct model_job *job = &queue.job[found->number];
    /* Ties between different blocks may go either way. */
    assert_true(found->number == next || job->due_us == queue.job[next].due_us);
    assert_int_equal(found->attempts, ++job->attempts);
    assert_int_equal(found->value.bytes, job->value);
    assert_true(found->token != job->token);
    job->token = found->token;
    job->phase = JOB_TAKEN;
    job->due_us = queue.now_us + take.after_ms * 1000;
}

static void random_change(struct rng *rng)
{
    uint64_t number;
    struct model_job *job = any_job(rng, &number);
    struct job_step change = {.kind = (enum job_step_kind)(JOB_KEEP + rng_below(rng, 3)),
                              .number = number,
                              .token = job->token,
                              .after_ms = 1000 + rng_below(rng, 1000),
                              .refund_attempt = rng_below(rng, 2)};
    bool is_right = job->token != 0 && job->phase == JOB_TAKEN;
    if (rng_below(rng, 8) == 0) {
        change.token--; /* An outdated token. */
        is_right = false;
    }
    enum dict_status status = step(&change);
    if (!is_right) {
        assert_int_equal(status, DICT_REFUSED);
        assert_int_equal(queue.change.block.refusal, DICT_JOB_LOST);
        queue.refused++;
        return;
    }
    assert_int_equal(status, DICT_DONE);
    job->due_us = queue.now_us + change.after_ms * 1000;
    if (change.kind == JOB_DONE) {
        job->phase = (enum job_phase)0;
    } else if (change.kind == JOB_RETRY) {
        job->attempts -= change.refund_attempt;
        job->phase = job->attempts >= ATTEMPTS ? JOB_FAILED : JOB_WAITING;
        job->token = 0;
    }
}

static void test_matches_the_model(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 3; seed++) {
        struct rng rng = {seed};
        open_queue();
        queue.has_indexes = seed > 1;
        random_put(&rng);
        for (uint32_t i = 0; i < STEPS && queue.last < JOBS_MAX - 1; i++) {
            uint32_t what = rng_below(&rng, 10);
            queue.now_us += 1 + rng_below(&rng, 2000);
            if (what < 3 || (seed == 3 && i % 10000 < 1000)) /* A backlog has more jobs than an index. */
                random_put(&rng);
            else if (what < 6)
                random_take(&rng);
            else
                random_change(&rng);
        }
        assert_true(queue.refused > 100 && queue.region.compactions > 10);
        region_close(&queue.region);
    }
}

static void test_a_clock_that_goes_back(void **state)
{
    const struct job_step put = {.kind = JOB_PUT, .value = {DICT_DATA, 0, NULL}},
                          take = {.kind = JOB_TAKE, .after_ms = 1000};
    (void)state;
    open_queue();
    for (uint64_t i = 1; i <= 3; i++) {
        assert_int_equal(step(&put), DICT_DONE);
        queue.last = i;
        queue.now_us -= 1000000;
    }
    queue.now_us = BEGIN_US + 2; /* The queue's own clock has reached this time. */
    for (uint64_t i = 1; i <= 3; i++) {
        assert_int_equal(step(&take), DICT_DONE);
        assert_int_equal(queue.change.job.number, i);
    }
    region_close(&queue.region);
}

static void test_leases_hold_after_a_start(void **state)
{
    const struct job_step put = {.kind = JOB_PUT, .value = {DICT_DATA, 0, NULL}},
                          take = {.kind = JOB_TAKE, .after_ms = 1000};
    (void)state;
    open_queue();
    assert_int_equal(step(&put), DICT_DONE);
    queue.now_us++;
    assert_int_equal(step(&take), DICT_DONE);
    queue.started_us = queue.now_us += 60000000; /* The node was down for a minute. */
    assert_int_equal(step(&take), DICT_REFUSED);
    queue.now_us += JOBS_GRACE_US - 1;
    assert_int_equal(step(&take), DICT_REFUSED);
    queue.now_us++;
    assert_int_equal(step(&take), DICT_DONE);
    assert_int_equal(queue.change.job.attempts, 2);
    region_close(&queue.region);
}

/** With arbitrary bytes, each function terminates and stays within bounds. AddressSanitizer checks the latter. */
static void test_damage(void **state)
{
    (void)state;
    struct rng rng = {5};
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    assert_non_null(block);
    open_queue();
    for (uint32_t i = 0; i < 300; i++) {
        queue.now_us++;
        random_put(&rng);
    }
    for (uint32_t round = 0; round < 20000; round++) {
        struct jobs_step_input view = load_view(0);
        memcpy(block, region_block(&queue.region, 0), DICT_BLOCK_BYTES);
        for (uint32_t i = rng_below(&rng, 8); i > 0; i--)
            block[rng_below(&rng, rng_below(&rng, 2) ? 8192 : DICT_BLOCK_BYTES)] = (uint8_t)rng_below(&rng, 256);
        view.block = block;
        view.now_us += rng_below(&rng, 2) * UINT64_C(10000000);
        const struct job_step any = {.kind = (enum job_step_kind)(JOB_PUT + rng_below(&rng, 5)),
                                     .number = 1 + rng_below(&rng, 300),
                                     .value = {DICT_DATA, 0, NULL}};
        enum dict_status status = jobs_eval_step(&view, &any, &queue.change);
        status = status == DICT_STALE_DUE_TIME ? jobs_correct_due_time(&view, &queue.change) : status;
        for (uint32_t i = 0; status == DICT_DONE && i < queue.change.block.store_count; i++)
            assert_true(queue.change.block.store[i].at + queue.change.block.store[i].bytes <= DICT_BLOCK_BYTES);
    }
    free(block);
    region_close(&queue.region);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_matches_the_model),
                                       cmocka_unit_test(test_a_clock_that_goes_back),
                                       cmocka_unit_test(test_leases_hold_after_a_start), cmocka_unit_test(test_damage)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
