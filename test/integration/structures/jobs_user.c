/* SPDX-License-Identifier: Apache-2.0 */
/** Tests job queues through the C library, for test_jobs_library.py:
 *
 *      jobs_user CONFIG GROUP       Runs one group of checks (see main), and prints the first failure.
 *      jobs_user CONFIG work JOBS   Puts JOBS jobs and completes them in several threads. Prints a line after the first
 *                                   tenth.
 *
 *  Exits with 0 if all checks pass. */
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>

#include "library_user.h"
#include "mcomp_jobs.h"
#include "mcomp_region.h"

#define THREADS 4u

static struct mcomp_jobs *open_jobs(const char *name, const struct mcomp_jobs_options *options)
{
    struct mcomp_jobs *jobs;
    EXPECT(MCOMP_OK, mcomp_jobs_open(grid, name, options, &jobs, T, &error));
    return jobs;
}

static enum mcomp_status put(struct mcomp_jobs *jobs, int64_t integer)
{
    return mcomp_jobs_put(jobs, mcomp_integer(integer), 0, NULL, T, &error);
}

static enum mcomp_status take(struct mcomp_jobs *jobs, struct mcomp_job *job)
{
    return mcomp_jobs_take(jobs, 0, HOUR_MS, job, T, &error);
}

static bool has_counts(struct mcomp_jobs *jobs, uint64_t waiting, uint64_t delayed, uint64_t taken, uint64_t failed)
{
    struct mcomp_jobs_counts counts;
    EXPECT(MCOMP_OK, mcomp_jobs_count(jobs, &counts, T, &error));
    return counts.waiting == waiting && counts.delayed == delayed && counts.taken == taken && counts.failed == failed;
}

static void test_types(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    static char longest[(16 << 20) + 1];
    struct mcomp_job job = {0};
    const struct mcomp_value all[] = {
        mcomp_text("gr\xc3\xbcn"),
        mcomp_bytes(MCOMP_VALUE_DATA, "\0\xff", 2),
        mcomp_text(""),
        mcomp_integer(INT64_MIN),
        mcomp_integer(INT64_MAX),
        mcomp_integer(0),
        mcomp_real(0.1),
        mcomp_real(0),
        mcomp_json("{\"to\":[3,7]}"),
        mcomp_bytes(MCOMP_VALUE_DATA, longest, 1 << 20),
        mcomp_integer(-1),
    };
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        EXPECT(MCOMP_OK, mcomp_jobs_put(one, all[i], 0, NULL, T, &error));
        EXPECT(MCOMP_OK, take(one, &job));
        CHECK(value_equals(&job.value, all[i]) && ((const char *)job.value.data)[job.value.bytes] == 0);
    }
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_DATA, longest, sizeof longest), 0, NULL, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, all[0], (uint64_t)time(NULL) * 1000, NULL, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_NONE, NULL, 0), 0, NULL, T, NULL));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_put(one, mcomp_integer(1), UINT64_MAX, NULL, T, &error));
    CHECK(has_counts(one, 0, 0, sizeof all / sizeof *all, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static void test_check_renew_and_retry(struct mcomp_jobs *one)
{
    struct mcomp_job job = {0}, again = {0};
    EXPECT(MCOMP_OK, take(one, &job));
    CHECK(job.number == 1 && job.attempts == 1 && job.state == MCOMP_JOB_TAKEN && job.due_ms > HOUR_MS / 2 &&
          value_equals(&job.value, mcomp_integer(5)));
    EXPECT(MCOMP_OK, mcomp_jobs_keep(one, &job, 2 * HOUR_MS, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_keep(one, &job, 999, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_retry(one, &job, 0, 1, T, &error)); /* unused: this attempt does not count */
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &job, T, &error));
    EXPECT(MCOMP_OK, take(one, &again));
    CHECK(again.number == 1 && again.attempts == 1 && again.token != job.token);
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_keep(one, &job, HOUR_MS, T, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_retry(one, &job, 0, 0, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_retry(one, &again, HOUR_MS, 0, T, &error));
    CHECK(has_counts(one, 0, 2, 0, 0));
    mcomp_value_free(&job.value);
    mcomp_value_free(&again.value);
}

/** Tests mcomp_jobs_next(), which a worker calls in a loop. */
static void test_next(void)
{
    struct mcomp_jobs *one = open_jobs("next", NULL);
    struct mcomp_job job = {0}, old;
    for (int i = 1; i <= 3; i++)
        EXPECT(MCOMP_OK, put(one, i));
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 1 && value_equals(&job.value, mcomp_integer(1)) && has_counts(one, 2, 0, 1, 0));
    old = job;
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 2 && value_equals(&job.value, mcomp_integer(2)) && has_counts(one, 1, 0, 1, 0));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &old, T, &error));
    /* the job was requeued, so the next call must not complete it */
    EXPECT(MCOMP_OK, mcomp_jobs_retry(one, &job, HOUR_MS, 0, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    CHECK(job.number == 3 && has_counts(one, 0, 1, 1, 0));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_next(one, 50, 0, &job, T, &error));
    CHECK(job.number == 0 && has_counts(one, 0, 1, 0, 0));
    EXPECT(MCOMP_OK, put(one, 4));
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_next(one, 0, 1, &job, T, &error)); /* the lease is too short */
    CHECK(job.number == 0 && has_counts(one, 0, 1, 0, 0));
    EXPECT(MCOMP_OK, put(one, 5));
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, 0, 0, &job, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/next", T, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_next(one, 0, 0, &job, T, &error)); /* the queue was recreated */
    EXPECT(MCOMP_OK, put(one, 6));
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, T, 0, &job, T, &error));
    CHECK(job.number == 1 && value_equals(&job.value, mcomp_integer(6)));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static void test_calls(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL), *other;
    struct mcomp_job job = {0};
    uint64_t number;
    EXPECT(MCOMP_NOT_FOUND, take(one, &job));
    EXPECT(MCOMP_OK, put(one, 5));
    EXPECT(MCOMP_OK, mcomp_jobs_put(one, mcomp_text("later"), HOUR_MS, &number, T, &error));
    CHECK(number == 2 && has_counts(one, 1, 1, 0, 0));
    test_check_renew_and_retry(one);
    EXPECT(MCOMP_OK, put(one, 7));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_take(one, 0, 999, &job, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_take(one, 0, 0, &job, T, &error));
    CHECK(job.number == 3 && job.due_ms > 1000 && job.due_ms <= 30000);
    EXPECT(MCOMP_OK, mcomp_jobs_done(one, &job, T, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_done(one, &job, T, &error));
    CHECK(has_counts(one, 0, 2, 0, 0));
    EXPECT(MCOMP_NOT_FOUND,
           mcomp_jobs_open(grid, "two", &(struct mcomp_jobs_options){.must_exist = 1}, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_jobs_open(grid, "no\tnames", NULL, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_jobs_open(grid, "three", &(struct mcomp_jobs_options){.attempts = 10001}, &other, T, &error));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- scans ---- */

static int count_job(void *arg, const struct mcomp_job *job)
{
    unsigned char *seen = arg;
    CHECK(job->number >= 1 && job->number <= 3000 && value_equals(&job->value, mcomp_text("x")) &&
          ((const char *)job->value.data)[1] == 0);
    CHECK(job->state == (job->number <= 2 ? MCOMP_JOB_FAILED : MCOMP_JOB_WAITING));
    seen[job->number - 1]++;
    return 0;
}

static int stop_after_five(void *arg, const struct mcomp_job *job)
{
    (void)job;
    return ++*(int *)arg == 5;
}

static int retry_or_delete(void *arg, const struct mcomp_job *job)
{
    EXPECT(MCOMP_OK,
           job->number == 1 ? mcomp_jobs_retry(arg, job, 0, 0, T, &error) : mcomp_jobs_done(arg, job, T, &error));
    return 0;
}

static void test_scan(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 1});
    struct mcomp_job job = {0};
    unsigned char seen[3000] = {0};
    int stopped = 0;
    for (int i = 0; i < 3000; i++)
        EXPECT(MCOMP_OK, mcomp_jobs_put(one, mcomp_text("x"), 0, NULL, T, &error));
    for (int i = 0; i < 2; i++) {
        EXPECT(MCOMP_OK, take(one, &job));
        EXPECT(MCOMP_OK, mcomp_jobs_retry(one, &job, 0, 0, T, &error));
    }
    EXPECT(MCOMP_OK, mcomp_jobs_scan(one, 0, count_job, seen, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_scan(one, 1, count_job, seen, T, &error));
    for (int i = 0; i < 3000; i++)
        CHECK(seen[i] == (i < 2 ? 2 : 1));
    EXPECT(MCOMP_OK, mcomp_jobs_scan(one, 0, stop_after_five, &stopped, T, &error));
    CHECK(stopped == 5 && has_counts(one, 2998, 0, 0, 2));
    EXPECT(MCOMP_OK, mcomp_jobs_scan(one, 1, retry_or_delete, one, T, &error));
    CHECK(has_counts(one, 2999, 0, 0, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- waiting ---- */

static void *take_next(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error thread_error;
    enum mcomp_status status = mcomp_jobs_take(arg, MCOMP_NO_TIMEOUT, HOUR_MS, &job, T, &thread_error);
    if (status != MCOMP_OK)
        fprintf(stderr, "%s\n", thread_error.text);
    mcomp_value_free(&job.value);
    return (void *)(uintptr_t)(status == MCOMP_OK ? job.number : 0);
}

static void test_waiting(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    pthread_t workers[THREADS];
    uint64_t numbers = 0;
    void *number;
    /* the wait does not count towards the timeout */
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_take(one, 50, 0, &job, 1, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_put(one, mcomp_integer(1), 200, NULL, T, &error));
    /* the job becomes available once its delay has passed */
    EXPECT(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error));
    /* the job becomes available again once its lease has expired */
    EXPECT(MCOMP_OK, mcomp_jobs_take(one, T, HOUR_MS, &job, T, &error));
    CHECK(job.number == 1 && job.attempts == 2);
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&workers[i], NULL, take_next, one) == 0);
    for (unsigned i = 0; i < THREADS; i++)
        EXPECT(MCOMP_OK, put(one, i));
    for (unsigned i = 0; i < THREADS; i++) {
        pthread_join(workers[i], &number);
        numbers |= UINT64_C(1) << (uintptr_t)number;
    }
    CHECK(numbers == 0x3c); /* each worker got one of the jobs 2 to 5 */
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

static int store_due_ms(void *arg, const struct mcomp_job *job)
{
    *(uint64_t *)arg = job->due_ms;
    return 0;
}

/** The library keeps renewing a job's lease while the worker holds the job. */
static void test_lease_renewal(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 10000}),
                      *other = open_jobs("one", NULL);
    struct mcomp_job job = {0}, lost = {0};
    EXPECT(MCOMP_OK, put(one, 1));
    EXPECT(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error));
    for (uint64_t renewals = 0, left = 0, before = UINT64_MAX; renewals < 3; before = left) {
        EXPECT(MCOMP_OK, mcomp_jobs_scan(other, 0, store_due_ms, &left, T, &error));
        renewals += left > before;
        /* this process was stalled for a whole lease */
        if (mcomp_jobs_take(other, 20, HOUR_MS, &lost, T, &error) == MCOMP_OK) {
            EXPECT(MCOMP_OK, mcomp_jobs_retry(other, &lost, 0, 0, T, &error));
            EXPECT(MCOMP_OK, mcomp_jobs_take(one, T, 1000, &job, T, &error));
            renewals = 0;
        }
    }
    mcomp_value_free(&job.value);
    mcomp_value_free(&lost.value);
    mcomp_jobs_close(one);
    EXPECT(MCOMP_OK, mcomp_jobs_take(other, T, HOUR_MS, &job, T, &error)); /* closing the queue stops the renewals */
    mcomp_value_free(&job.value);
    mcomp_jobs_close(other);
}

/** Closing a queue releases its taken jobs, without counting the attempts. */
static void test_close_releases_jobs(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.attempts = 1}),
                      *other = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    EXPECT(MCOMP_OK, put(one, 1));
    EXPECT(MCOMP_OK, take(one, &job));
    mcomp_jobs_close(one);
    EXPECT(MCOMP_OK, mcomp_jobs_take(other, T, HOUR_MS, &job, T, &error));
    CHECK(job.attempts == 1);
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    mcomp_jobs_close(other);
    EXPECT(MCOMP_NOT_FOUND,
           mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &one, T, &error));
    mcomp_value_free(&job.value);
}

/** Takes a job, then requests the next one while the test has stopped the server. Synchronizes with the test by lines
 *  on stdin and stdout. */
static void test_outage(void)
{
    struct mcomp_jobs *one = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    EXPECT(MCOMP_OK, put(one, 1));
    EXPECT(MCOMP_OK, take(one, &job));
    CHECK(puts("at work") >= 0 && fflush(stdout) == 0 && getchar() == '\n');
    EXPECT(MCOMP_OK, mcomp_jobs_next(one, MCOMP_NO_TIMEOUT, HOUR_MS, &job, 1, &error));
    CHECK(job.number == 2 && has_counts(one, 0, 0, 1, 0));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- a region that is dropped, replaced, or full ---- */

static void test_replaced_region(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB}),
                      *other = open_jobs("one", NULL);
    struct mcomp_job job = {0};
    EXPECT(MCOMP_OK, put(one, 1));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    EXPECT(MCOMP_OK, put(one, 2));
    EXPECT(MCOMP_OK, take(other, &job));
    CHECK(job.number == 1 && value_equals(&job.value, mcomp_integer(2)));
    EXPECT(MCOMP_OK, mcomp_region_grow(grid, "jobs/one", 4 * MIB, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_done(one, &job, T, &error));
    EXPECT(MCOMP_OK, put(other, 3));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    int visited = 0;
    EXPECT(MCOMP_OK, mcomp_jobs_scan(one, 0, stop_after_five, &visited, T, &error));
    CHECK(visited == 0);
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_take(other, 100, 0, &job, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    struct mcomp_jobs *strict;
    EXPECT(MCOMP_NOT_FOUND,
           mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &strict, T, &error));
    EXPECT(MCOMP_OK, put(one, 4));
    EXPECT(MCOMP_OK, mcomp_jobs_open(grid, "one", &(struct mcomp_jobs_options){.must_exist = 1}, &strict, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    /* does not wait on a dropped queue */
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_take(strict, MCOMP_NO_TIMEOUT, 0, &job, T, &error));
    CHECK(strstr(error.text, "no queue one"));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
    mcomp_jobs_close(other);
    mcomp_jobs_close(strict);
}

static void test_growth(void)
{
    static char bytes[4000];
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB});
    enum mcomp_status status = MCOMP_OK;
    uint64_t count = 0;
    for (; status == MCOMP_OK; count++)
        status = mcomp_jobs_put(one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL, T, &error);
    EXPECT(MCOMP_RESOURCE_EXHAUSTED, status);
    CHECK(strstr(error.text, "one is full"));
    CHECK(count > 600 && has_counts(one, count - 1, 0, 0, 0));
    mcomp_jobs_close(one);
}

/* ---- call queues ---- */

static void test_queue(void)
{
    struct mcomp_jobs *one = open_jobs("one", &(struct mcomp_jobs_options){.bytes = MIB});
    struct mcomp_job job = {0};
    struct mcomp_queue *queue;
    struct call_result result = {0}, put_result = {0};
    static char bytes[4000];
    char text[] = "ana";
    uint64_t number;
    EXPECT(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    EXPECT(MCOMP_NOT_FOUND, AWAIT(mcomp_queue_jobs_take(queue, one, 50, 0, &job, 1000, on_done, &result, &error)));
    /* waits for the put that follows */
    EXPECT(MCOMP_OK, mcomp_queue_jobs_take(queue, one, 60000, HOUR_MS, &job, T, on_done, &result, &error));
    EXPECT(MCOMP_OK, mcomp_queue_jobs_put(queue, one, mcomp_text(text), 0, &number, T, on_done, &put_result, &error));
    memcpy(text, "bob", 3); /* the call has copied the text */
    EXPECT(MCOMP_OK, wait_for(queue, &put_result));
    EXPECT(MCOMP_OK, wait_for(queue, &result));
    CHECK(number == 1 && job.number == 1 && value_equals(&job.value, mcomp_text("ana")));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_jobs_keep(queue, one, &job, HOUR_MS, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_jobs_retry(queue, one, &job, 0, 0, T, on_done, &result, &error)));
    EXPECT(MCOMP_NOT_FOUND, AWAIT(mcomp_queue_jobs_done(queue, one, &job, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_jobs_take(queue, one, 0, 0, &job, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_jobs_done(queue, one, &job, T, on_done, &result, &error)));
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_queue_jobs_put(queue, one, (struct mcomp_value){0}, 0, NULL, T, on_done, &result, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/one", T, &error));
    enum mcomp_status status = MCOMP_OK;
    for (int i = 0; i < 300 && status == MCOMP_OK; i++)
        status = AWAIT(mcomp_queue_jobs_put(queue, one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL, T,
                                            on_done, &result, &error));
    EXPECT(MCOMP_OK, status); /* more than its first MiB */
    EXPECT(MCOMP_OK, mcomp_jobs_refresh(one, T, &error));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_jobs_put(queue, one, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0, NULL,
                                                T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, mcomp_queue_jobs_take(queue, one, 0, 0, &job, T, on_done, &result, &error));
    mcomp_queue_close(queue);
    CHECK(result.done && result.status == MCOMP_CANCELLED);
    mcomp_value_free(&job.value);
    mcomp_jobs_close(one);
}

/* ---- workers ---- */

static struct mcomp_jobs *work;
static int64_t total;
static atomic_llong completed;
/* per job: successful completions, plus MAYBE if mcomp_jobs_next() may have completed it */
static atomic_uchar *completions;
#define MAYBE 0x80

static void count_completion(void)
{
    if (atomic_fetch_add(&completed, 1) != total / 10)
        return;
    puts("at work");
    fflush(stdout);
}

/** A worker that uses mcomp_jobs_next(). That call does not report whether the lease had expired, in which case the job
 *  runs twice. */
static void *work_with_next(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error thread_error;
    (void)arg;
    for (int64_t before = -1; atomic_load(&completed) < total;) {
        enum mcomp_status status = mcomp_jobs_next(work, 100, 0, &job, T, &thread_error);
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) {
            fprintf(stderr, "%s\n", thread_error.text);
            exit(1);
        }
        if (before >= 0 && atomic_fetch_or(&completions[before], MAYBE) == 0)
            count_completion();
        before = status == MCOMP_OK ? job.value.integer : -1;
    }
    if (job.number > 0)
        EXPECT(MCOMP_OK, mcomp_jobs_done(work, &job, T, &thread_error));
    mcomp_value_free(&job.value);
    return NULL;
}

static void *work_with_take(void *arg)
{
    struct mcomp_job job = {0};
    struct mcomp_error thread_error;
    (void)arg;
    while (atomic_load(&completed) < total) {
        enum mcomp_status status = mcomp_jobs_take(work, 100, 0, &job, T, &thread_error);
        if (status == MCOMP_OK && (status = mcomp_jobs_done(work, &job, T, &thread_error)) == MCOMP_OK) {
            if (atomic_fetch_add(&completions[job.value.integer], 1) == 0)
                count_completion();
        }
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) { /* NOT_FOUND: no job, or its lease had expired */
            fprintf(stderr, "%s\n", thread_error.text);
            exit(1);
        }
    }
    mcomp_value_free(&job.value);
    return NULL;
}

static void work_in_threads(const char *jobs)
{
    pthread_t threads[THREADS];
    total = strtoll(jobs, NULL, 10);
    completions = calloc((size_t)total, sizeof *completions);
    CHECK(completions);
    work = open_jobs("work", NULL);
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, i % 2 ? work_with_next : work_with_take, NULL) == 0);
    for (int64_t i = 0; i < total; i++)
        EXPECT(MCOMP_OK, put(work, i));
    for (unsigned i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    for (int64_t i = 0; i < total; i++)
        CHECK(atomic_load(&completions[i]) == 1 || atomic_load(&completions[i]) == MAYBE ||
              atomic_load(&completions[i]) == MAYBE + 1);
    CHECK(has_counts(work, 0, 0, 0, 0));
    free(completions);
    mcomp_jobs_close(work);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"calls", test_calls},           {"next", test_next},
        {"types", test_types},           {"scan", test_scan},
        {"waits", test_waiting},         {"keeps", test_lease_renewal},
        {"moves", test_replaced_region}, {"grows", test_growth},
        {"queue", test_queue},           {"closes", test_close_releases_jobs},
        {"outage", test_outage},         {0},
    };
    CHECK(argc >= 3);
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    if (strcmp(argv[2], "work") == 0 && argc == 4)
        work_in_threads(argv[3]);
    else
        run_group(groups, argv[2]);
    mcomp_close(grid);
    return 0;
}
