/* SPDX-License-Identifier: Apache-2.0 */
/** Uses queues of jobs by the C library, for test_jobs_library.py:
 *
 *      jobs_user CONFIG calls|next|types|scan|waits|keeps|moves|grows|queue  checks these calls, and says which result is wrong
 *      jobs_user CONFIG work JOBS                                       puts so many jobs, and does them in several threads. Prints a line after a tenth
 *
 *  Exits 0 if all was right. */
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_jobs.h"
#include "mcomp_region.h"

#define T 120000u /* ms: only a hang takes so long */
#define HOUR_MS 3600000u
#define THREADS 4u
#define MIB ((uint64_t)1 << 20)

static struct mcomp *grid;
static struct mcomp_error error;

#define CHECK(condition) ((condition) ? (void)0 : (void)(fprintf(stderr, "%s:%d: %s: %s\n", __FILE__, __LINE__, #condition, error.text), exit(1)))
#define SAYS(expected, call) CHECK((call) == (expected))

static struct mcomp_jobs *open_jobs(const char *name, const struct mcomp_jobs_options *options)
{
    struct mcomp_jobs *jobs;
    SAYS(MCOMP_OK, mcomp_jobs_open(grid, name, options, &jobs, T, &error));
    return jobs;
}

static bool is(const struct mcomp_value *found, struct mcomp_value expected)
{
    return found->type == expected.type && found->integer == expected.integer && found->real == expected.real && found->bytes == expected.bytes &&
           (expected.bytes == 0 || memcmp(found->data, expected.data, expected.bytes) == 0);
}

static enum mcomp_status put(struct mcomp_jobs *jobs, int64_t integer)
{
    return mcomp_jobs_put(jobs, mcomp_integer(integer), 0, NULL, T, &error);
}

static enum mcomp_status take(struct mcomp_jobs *jobs, struct mcomp_job *job)
{
    return mcomp_jobs_take(jobs, 0, HOUR_MS, job, T, &error);
}

static bool has(struct mcomp_jobs *jobs, uint64_t waiting, uint64_t delayed, uint64_t taken, uint64_t failed)
{
    struct mcomp_jobs_counts counts;
    SAYS(MCOMP_OK, mcomp_jobs_count(jobs, &counts, T, &error));
    return counts.waiting == waiting && counts.delayed == delayed && counts.taken == taken && counts.failed == failed;
}

static void test_types(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    static char longest[(1 << 20) + 1];
    struct mcomp_job job = {0};
    const struct mcomp_value all[] = {
        mcomp_text("gr\xc3\xbcn"), mcomp_bytes(MCOMP_VALUE_DATA, "\0\xff", 2), mcomp_text(""), mcomp_integer(INT64_MIN), mcomp_integer(INT64_MAX),
        mcomp_integer(0), mcomp_real(0.1), mcomp_real(0), mcomp_json("{\"to\":[3,7]}"), mcomp_bytes(MCOMP_VALUE_DATA, longest, 1 << 20), mcomp_integer(-1),
    };
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        SAYS(MCOMP_OK, mcomp_jobs_put(one, all[i], 0, NULL, T, &error));
        SAYS(MCOMP_OK, take(one, &job));
        CHECK(is(&job.value, all[i]) && ((const char *)job.value.data)[job.value.bytes] == 0);
    }
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_DATA, longest, sizeof longest), 0, NULL, T, &error));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_NONE, NULL, 0), 0, NULL, T, NULL));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, mcomp_integer(1), UINT64_MAX, NULL, T, &error));
    CHECK(has(one, 0, 0, sizeof all / sizeof *all, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static void test_ends(struct mcomp_jobs *one)
{
    struct mcomp_job job = {0}, again = {0};
    SAYS(MCOMP_OK, take(one, &job));
    CHECK(job.number == 1 && job.attempts == 1 && job.state == MCOMP_JOB_TAKEN && job.due_ms > HOUR_MS / 2 && is(&job.value, mcomp_integer(5)));
    SAYS(MCOMP_OK, mcomp_jobs_keep(one, &job, 2 * HOUR_MS, T, &error));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_keep(one, &job, 999, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_retry(one, &job, 0, 1, T, &error)); /* unused: this attempt does not count */
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &job, T, &error));
    SAYS(MCOMP_OK, take(one, &again));
    CHECK(again.number == 1 && again.attempts == 1 && again.token != job.token);
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_keep(one, &job, HOUR_MS, T, &error));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_retry(one, &job, 0, 0, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_retry(one, &again, HOUR_MS, 0, T, &error));
    CHECK(has(one, 0, 2, 0, 0));
    mcomp_value_free(&job.value);
    mcomp_value_free(&again.value);
}

/** The loop of a worker. */
static void test_next(void)
{
    struct mcomp_jobs *one = open_jobs("next", NULL);
    struct mcomp_job job = {0}, old;
    for (int i = 1; i <= 3; i++)
        SAYS(MCOMP_OK, put(one, i));
    SAYS(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 1 && is(&job.value, mcomp_integer(1)) && has(one, 2, 0, 1, 0));
    old = job;
    SAYS(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 2 && is(&job.value, mcomp_integer(2)) && has(one, 1, 0, 1, 0));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &old, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_retry(one, &job, HOUR_MS, 0, T, &error)); /* it stays */
    SAYS(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 3 && has(one, 0, 1, 1, 0));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_next(one, 50, 0, &job, T, &error));
    CHECK(job.number == 0 && has(one, 0, 1, 0, 0));
    SAYS(MCOMP_OK, put(one, 4));
    SAYS(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_next(one, 0, 1, &job, T, &error)); /* no lease can be so short */
    CHECK(job.number == 0 && has(one, 0, 1, 0, 0));
    SAYS(MCOMP_OK, put(one, 5));
    SAYS(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/next", T, &error));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_next(one, 0, 0, &job, T, &error)); /* in the new queue */
    SAYS(MCOMP_OK, put(one, 6));
    SAYS(MCOMP_OK, mcomp_jobs_next(one, T, 0, &job, T, &error));
    CHECK(job.number == 1 && is(&job.value, mcomp_integer(6)));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static void test_calls(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL), *other;
    struct mcomp_job job = {0};
    uint64_t number;
    SAYS(MCOMP_NOT_FOUND, take(one, &job));
    SAYS(MCOMP_OK, put(one, 5));
    SAYS(MCOMP_OK, mcomp_jobs_put(one, mcomp_text("later"), HOUR_MS, &number, T, &error));
    CHECK(number == 2 && has(one, 1, 1, 0, 0));
    test_ends(one);
    SAYS(MCOMP_OK, put(one, 7));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_take(one, 0, 999, &job, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_take(one, 0, 0, &job, T, &error));
    CHECK(job.number == 3 && job.due_ms > 1000 && job.due_ms <= 30000);
    SAYS(MCOMP_OK, mcomp_jobs_done(one, &job, T, &error));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &job, T, &error));
    CHECK(has(one, 0, 2, 0, 0));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_open(grid, "two", &(struct mcomp_jobs_options){.must_exist = 1}, &other, T, &error));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_open(grid, "no names", NULL, &other, T, &error));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_jobs_open(grid, "three", &(struct mcomp_jobs_options){.attempts = 10001}, &other, T, &error));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- all jobs ---- */

static int count_job(void *arg, const struct mcomp_job *job)
{
    unsigned char *seen = arg;
    CHECK(job->number >= 1 && job->number <= 3000 && is(&job->value, mcomp_text("x")) && ((const char *)job->value.data)[1] == 0);
    CHECK(job->state == (job->number <= 2 ? MCOMP_JOB_FAILED : MCOMP_JOB_WAITING));
    seen[job->number - 1]++;
    return 0;
}

static int stop(void *arg, const struct mcomp_job *job)
{
    (void)job;
    return ++*(int *)arg == 5;
}

static int begin_anew(void *arg, const struct mcomp_job *job)
{
    SAYS(MCOMP_OK, job->number == 1 ? mcomp_jobs_retry(arg, job, 0, 0, T, &error) : mcomp_jobs_done(arg, job, T, &error));
    return 0;
}

static void test_scan(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 1});
    struct mcomp_job job = {0};
    unsigned char seen[3000] = {0};
    int stopped = 0;
    for (int i = 0; i < 3000; i++)
        SAYS(MCOMP_OK, mcomp_jobs_put(one, mcomp_text("x"), 0, NULL, T, &error));
    for (int i = 0; i < 2; i++) {
        SAYS(MCOMP_OK, take(one, &job));
        SAYS(MCOMP_OK, mcomp_jobs_retry(one, &job, 0, 0, T, &error));
    }
    SAYS(MCOMP_OK, mcomp_jobs_scan(one, 0, count_job, seen, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_scan(one, 1, count_job, seen, T, &error));
    for (int i = 0; i < 3000; i++)
        CHECK(seen[i] == (i < 2 ? 2 : 1));
    SAYS(MCOMP_OK, mcomp_jobs_scan(one, 0, stop, &stopped, T, &error));
    CHECK(stopped == 5 && has(one, 2998, 0, 0, 2));
    SAYS(MCOMP_OK, mcomp_jobs_scan(one, 1, begin_anew, one, T, &error));
    CHECK(has(one, 2999, 0, 0, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- waiting ---- */

static void *take_next(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error own;
    enum mcomp_status status = mcomp_jobs_take(arg, MCOMP_NO_TIMEOUT, HOUR_MS, &job, T, &own);
    if (status != MCOMP_OK)
        fprintf(stderr, "%s\n", own.text);
    mcomp_value_free(&job.value);
    return (void *)(uintptr_t)(status == MCOMP_OK ? job.number : 0);
}

static void test_waits(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    pthread_t workers[THREADS];
    uint64_t numbers = 0;
    void *number;
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_take(one, 50, 0, &job, 1, &error)); /* the wait is no part of the time-out */
    SAYS(MCOMP_OK, mcomp_jobs_put(one, mcomp_integer(1), 200, NULL, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error)); /* it comes when its delay is over, */
    SAYS(MCOMP_OK, mcomp_jobs_take(one, T, HOUR_MS, &job, T, &error)); /* and again when the lease is */
    CHECK(job.number == 1 && job.attempts == 2);
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&workers[i], NULL, take_next, one) == 0);
    for (unsigned i = 0; i < THREADS; i++)
        SAYS(MCOMP_OK, put(one, i));
    for (unsigned i = 0; i < THREADS; i++) {
        pthread_join(workers[i], &number);
        numbers |= UINT64_C(1) << (uintptr_t)number;
    }
    CHECK(numbers == 0x3c); /* each has one of 2 to 5 */
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static int take_left(void *arg, const struct mcomp_job *job)
{
    *(uint64_t *)arg = job->due_ms;
    return 0;
}

/** The lease of a job becomes longer again and again while its worker has it. */
static void test_keeps(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 10000}), *other = open_jobs("one", NULL);
    struct mcomp_job job = {0}, lost = {0};
    SAYS(MCOMP_OK, put(one, 1));
    SAYS(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error));
    for (uint64_t renewals = 0, left = 0, before = UINT64_MAX; renewals < 3; before = left) {
        SAYS(MCOMP_OK, mcomp_jobs_scan(other, 0, take_left, &left, T, &error));
        renewals += left > before;
        if (mcomp_jobs_take(other, 20, HOUR_MS, &lost, T, &error) == MCOMP_OK) { /* this program had no time for a whole lease */
            SAYS(MCOMP_OK, mcomp_jobs_retry(other, &lost, 0, 0, T, &error));
            SAYS(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error));
            renewals = 0;
        }
    }
    mcomp_value_free(&job.value);
    mcomp_value_free(&lost.value);
    mcomp_jobs_close(one);
    SAYS(MCOMP_OK, mcomp_jobs_take(other, T, HOUR_MS, &job, T, &error)); /* who has closed the queue keeps nothing */
    mcomp_value_free(&job.value);
    mcomp_jobs_close(other);
}

/** A queue that is closed gives its jobs back, and their attempts do not count. */
static void test_closes(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 1}), *other = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    SAYS(MCOMP_OK, put(one, 1));
    SAYS(MCOMP_OK, take(one, &job));
    mcomp_jobs_close(one);
    SAYS(MCOMP_OK, mcomp_jobs_take(other, T, HOUR_MS, &job, T, &error));
    CHECK(job.attempts == 1);
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    mcomp_jobs_close(other);
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &one, T, &error));
    mcomp_value_free(&job.value);
}

/** Takes a job, and goes on to the next one while the test has stopped the server. Each line of input or output is a step of the test. */
static void test_outage(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    SAYS(MCOMP_OK, put(one, 1));
    SAYS(MCOMP_OK, take(one, &job));
    CHECK(puts("at work") >= 0 && fflush(stdout) == 0 && getchar() == '\n');
    SAYS(MCOMP_OK, mcomp_jobs_next(one, MCOMP_NO_TIMEOUT, HOUR_MS, &job, 1, &error));
    CHECK(job.number == 2 && has(one, 0, 0, 1, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- a region that is dropped, replaced, or full ---- */

static void test_moves(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB}), *other = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    SAYS(MCOMP_OK, put(one, 1));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    SAYS(MCOMP_OK, put(one, 2));
    SAYS(MCOMP_OK, take(other, &job));
    CHECK(job.number == 1 && is(&job.value, mcomp_integer(2)));
    SAYS(MCOMP_OK, mcomp_region_grow(grid, "jobs/one", 4 * MIB, T, &error));
    SAYS(MCOMP_OK, mcomp_jobs_done(one, &job, T, &error));
    SAYS(MCOMP_OK, put(other, 3));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    int visited = 0;
    SAYS(MCOMP_OK, mcomp_jobs_scan(one, 0, stop, &visited, T, &error));
    CHECK(visited == 0);
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_take(other, 100, 0, &job, T, &error));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    struct mcomp_jobs *strict;
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &strict, T, &error));
    SAYS(MCOMP_OK, put(one, 4));
    SAYS(MCOMP_OK, mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &strict, T, &error));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    SAYS(MCOMP_NOT_FOUND, mcomp_jobs_take(strict, MCOMP_NO_TIMEOUT, 0, &job, T, &error)); /* it does not wait for a queue that is gone */
    CHECK(strstr(error.text, "no queue one"));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
    mcomp_jobs_close(other);
    mcomp_jobs_close(strict);
}

static void test_grows(void)
{
    static char bytes[4000];
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB});
    enum mcomp_status status = MCOMP_OK;
    uint64_t count = 0;
    for (; status == MCOMP_OK; count++)
        status = mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL, T, &error);
    SAYS(MCOMP_RESOURCE_EXHAUSTED, status);
    CHECK(strstr(error.text, "one is full"));
    CHECK(count > 600 && has(one, count - 1, 0, 0, 0));
    mcomp_jobs_close(one);
}

/* ---- queues of calls ---- */

struct told {
    enum mcomp_status status;
    bool done;
};

static void tell(void *arg, const struct mcomp_completion *completion)
{
    *(struct told *)arg = (struct told){completion->status, true};
    if (completion->error)
        error = *completion->error;
}

static enum mcomp_status wait_for(struct mcomp_queue *queue, struct told *told)
{
    while (!told->done)
        mcomp_queue_run(queue, -1);
    told->done = false;
    return told->status;
}

#define LATER(call) ((call) == MCOMP_OK ? wait_for(queue, &told) : MCOMP_INTERNAL)

static void test_queue(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB});
    struct mcomp_job job = {0};
    struct mcomp_queue *queue;
    struct told told = {0}, put_told = {0};
    static char bytes[4000];
    char text[] = "ana";
    uint64_t number;
    SAYS(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    SAYS(MCOMP_NOT_FOUND, LATER(mcomp_queue_jobs_take(queue, one, 50, 0, &job, 1000, tell, &told, &error)));
    SAYS(MCOMP_OK, mcomp_queue_jobs_take(queue, one, 60000, HOUR_MS, &job, T, tell, &told, &error)); /* waits for what comes behind it */
    SAYS(MCOMP_OK, mcomp_queue_jobs_put(queue, one, mcomp_text(text), 0, &number, T, tell, &put_told, &error));
    memcpy(text, "bob", 3); /* it was copied */
    SAYS(MCOMP_OK, wait_for(queue, &put_told));
    SAYS(MCOMP_OK, wait_for(queue, &told));
    CHECK(number == 1 && job.number == 1 && is(&job.value, mcomp_text("ana")));
    SAYS(MCOMP_OK, LATER(mcomp_queue_jobs_keep(queue, one, &job, HOUR_MS, T, tell, &told, &error)));
    SAYS(MCOMP_OK, LATER(mcomp_queue_jobs_retry(queue, one, &job, 0, 0, T, tell, &told, &error)));
    SAYS(MCOMP_NOT_FOUND, LATER(mcomp_queue_jobs_done(queue, one, &job, T, tell, &told, &error)));
    SAYS(MCOMP_OK, LATER(mcomp_queue_jobs_take(queue, one, 0, 0, &job, T, tell, &told, &error)));
    SAYS(MCOMP_OK, LATER(mcomp_queue_jobs_done(queue, one, &job, T, tell, &told, &error)));
    SAYS(MCOMP_INVALID_ARGUMENT, mcomp_queue_jobs_put(queue, one, (struct mcomp_value){0}, 0, NULL, T, tell, &told, &error));
    SAYS(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    SAYS(MCOMP_ABORTED, LATER(mcomp_queue_jobs_put(queue, one, mcomp_integer(1), 0, NULL, T, tell, &told, &error)));
    CHECK(strstr(error.text, "mcomp_jobs_refresh()"));
    SAYS(MCOMP_OK, mcomp_jobs_refresh(one, T, &error));
    enum mcomp_status status = MCOMP_OK;
    for (int i = 0; i < 1000 && status == MCOMP_OK; i++)
        status = LATER(mcomp_queue_jobs_put(queue, one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL, T, tell, &told, &error));
    SAYS(MCOMP_ABORTED, status);
    SAYS(MCOMP_OK, mcomp_jobs_refresh(one, T, &error));
    SAYS(MCOMP_OK, LATER(mcomp_queue_jobs_put(queue, one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL, T, tell, &told, &error)));
    SAYS(MCOMP_OK, mcomp_queue_jobs_take(queue, one, 0, 0, &job, T, tell, &told, &error));
    mcomp_queue_close(queue);
    CHECK(told.done && told.status == MCOMP_CANCELLED);
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- work ---- */

static struct mcomp_jobs *work;
static int64_t wanted;
static atomic_llong ended;
static atomic_uchar *ends; /* by the job's integer: how many workers have succeeded to end it, and MAYBE if another one may have */
#define MAYBE 0x80

static void note_end(void)
{
    if (atomic_fetch_add(&ended, 1) != wanted / 10)
        return;
    puts("at work");
    fflush(stdout);
}

/** In a loop that does not learn whether the lease of a job had ended before the job: that has two workers then. */
static void *do_next(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error own;
    (void)arg;
    for (int64_t before = -1; atomic_load(&ended) < wanted;) {
        enum mcomp_status status = mcomp_jobs_next(work, 100, 0, &job, T, &own);
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) {
            fprintf(stderr, "%s\n", own.text);
            exit(1);
        }
        if (before >= 0 && atomic_fetch_or(&ends[before], MAYBE) == 0)
            note_end();
        before = status == MCOMP_OK ? job.value.integer : -1;
    }
    if (job.number > 0)
        SAYS(MCOMP_OK, mcomp_jobs_done(work, &job, T, &own));
    mcomp_value_free(&job.value);
    return NULL;
}

static void *do_work(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error own;
    (void)arg;
    while (atomic_load(&ended) < wanted) {
        enum mcomp_status status = mcomp_jobs_take(work, 100, 0, &job, T, &own);
        if (status == MCOMP_OK && (status = mcomp_jobs_done(work, &job, T, &own)) == MCOMP_OK) {
            if (atomic_fetch_add(&ends[job.value.integer], 1) == 0)
                note_end();
        }
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) { /* there was no job, or its lease had ended */
            fprintf(stderr, "%s\n", own.text);
            exit(1);
        }
    }
    mcomp_value_free(&job.value);
    return NULL;
}

static void work_in_threads(const char *jobs)
{
    pthread_t threads[THREADS];
    wanted = strtoll(jobs, NULL, 10);
    ends = calloc((size_t)wanted, sizeof *ends);
    CHECK(ends);
    work = open_jobs("work", NULL);
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, i % 2 ? do_next : do_work, NULL) == 0);
    for (int64_t i = 0; i < wanted; i++)
        SAYS(MCOMP_OK, put(work, i));
    for (unsigned i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    for (int64_t i = 0; i < wanted; i++)
        CHECK(atomic_load(&ends[i]) == 1 || atomic_load(&ends[i]) == MAYBE || atomic_load(&ends[i]) == MAYBE + 1);
    CHECK(has(work, 0, 0, 0, 0));
    free(ends);
    mcomp_jobs_close(work);
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } tests[] = {{"calls", test_calls}, {"next", test_next},   {"types", test_types}, {"scan", test_scan}, {"waits", test_waits},
                 {"keeps", test_keeps}, {"moves", test_moves}, {"grows", test_grows}, {"queue", test_queue},
                 {"closes", test_closes}, {"outage", test_outage}};
    if (argc < 3)
        return 2;
    SAYS(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    for (size_t i = 0; i < sizeof tests / sizeof *tests; i++)
        if (strcmp(argv[2], tests[i].name) == 0)
            tests[i].run();
    if (strcmp(argv[2], "work") == 0 && argc == 4)
        work_in_threads(argv[3]);
    mcomp_close(grid);
    return 0;
}
