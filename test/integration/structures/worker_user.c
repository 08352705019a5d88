/* SPDX-License-Identifier: Apache-2.0 */
/** Tests workers and failed jobs through the C library, for test_worker_library.py.
 *
 *      worker_user CONFIG GROUP    Runs one group of checks (see main), and prints the first failure. Exits with 0 if
 *                                  all pass. */
#include <poll.h>
#include <pthread.h>
#include <signal.h>

#include "library_user.h"
#include "mcomp_jobs.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define FAILED_JOBS 100u
#define RACES 40u

static struct mcomp_jobs *queues[2]; /* "a" and "d", which are on different nodes */
static struct mcomp_worker *worker;

static uint64_t put(size_t queue, int64_t integer, uint64_t delay_ms)
{
    uint64_t number;
    EXPECT(MCOMP_OK, mcomp_jobs_put(queues[queue], mcomp_integer(integer), delay_ms, &number, T, &error));
    return number;
}

static struct mcomp_job_info look_up(size_t queue, uint64_t number)
{
    struct mcomp_job_info info = {0};
    EXPECT(MCOMP_OK, mcomp_jobs_get(queues[queue], number, &info, T, &error));
    mcomp_value_free(&info.job.value);
    return info;
}

static void open_worker(size_t count, uint32_t grace_ms)
{
    const struct mcomp_worker_options options = {.lease_ms = HOUR_MS, .grace_ms = grace_ms, .backoff = {.pause_ms = 1}};
    mcomp_worker_close(worker);
    EXPECT(MCOMP_OK, mcomp_worker_open(queues, count, &options, &worker, &error));
}

/** Takes and completes a job, which must be this one. */
static void expect_job(size_t queue, int64_t integer)
{
    struct mcomp_job job = {0};
    size_t from;
    EXPECT(MCOMP_OK, mcomp_worker_take(worker, MCOMP_NO_TIMEOUT, &job, &from, T, &error));
    CHECK(from == queue && job.value.integer == integer && job.attempts == 1);
    EXPECT(MCOMP_OK, mcomp_jobs_done(queues[from], &job, T, &error));
    mcomp_value_free(&job.value);
}

static void test_backoff(void)
{
    const struct mcomp_backoff growing = {.pause_ms = 1000, .factor = 2, .max_pause_ms = 60000},
                               constant = {.pause_ms = 2 * HOUR_MS};
    static const uint64_t limits[][2] = {{0, 1000},  {1, 1000},      {2, 2000},          {6, 32000},
                                         {7, 60000}, {10000, 60000}, {UINT32_MAX, 60000}};
    for (size_t i = 0; i < sizeof limits / sizeof *limits; i++) {
        uint64_t low = UINT64_MAX, high = 0, limit = limits[i][1];
        for (unsigned sample = 0; sample < 200; sample++) {
            uint64_t pause = mcomp_backoff_ms(&growing, (uint32_t)limits[i][0]);
            low = pause < low ? pause : low;
            high = pause > high ? pause : high;
        }
        CHECK(low >= limit / 2 && low < limit * 3 / 4 && high > limit * 3 / 4 && high <= limit);
    }
    CHECK(mcomp_backoff_ms(&constant, 9) == 2 * HOUR_MS && mcomp_backoff_ms(&(struct mcomp_backoff){0}, 3) == 10000);
}

/* ---- taking ---- */

static void test_priority(void)
{
    struct mcomp_job job = {0};
    open_worker(2, 0);
    EXPECT(MCOMP_NOT_FOUND, mcomp_worker_take(worker, 0, &job, NULL, T, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_worker_take(worker, 20, &job, NULL, T, &error));
    for (size_t queue = 0; queue < 2; queue++) { /* the worker is already waiting when these become due */
        put(queue, 1, 50);
        expect_job(queue, 1);
    }
    put(1, 2, 0);
    put(1, 3, 0);
    expect_job(1, 2);
    put(0, 4, 0);
    expect_job(0, 4);
    expect_job(1, 3);

    struct mcomp_jobs *replacement;
    EXPECT(MCOMP_NOT_FOUND, mcomp_worker_take(worker, 20, &job, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "jobs/d", T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_open(grid, "d", &(struct mcomp_jobs_options){.attempts = 2}, &replacement, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_put(replacement, mcomp_integer(5), 50, NULL, T, &error));
    mcomp_jobs_close(replacement);
    expect_job(1, 5);
}

/** Prints a line, and waits until the test has acted on it. */
static void ask(const char *request)
{
    CHECK(puts(request) >= 0 && fflush(stdout) == 0 && getchar() == '\n');
}

static void test_outage(void)
{
    open_worker(2, 0);
    put(0, 1, 0);
    put(1, 2, 0);
    put(1, 3, 0);
    ask("kill the node of the first queue");
    expect_job(1, 2);
    expect_job(1, 3);
    ask("start it");
    expect_job(0, 1);
}

/* ---- stopping ---- */

static void on_signal(int number)
{
    (void)number;
    mcomp_worker_stop(worker);
}

static void *take_until_stopped(void *status)
{
    struct mcomp_job job = {0};
    *(enum mcomp_status *)status = mcomp_worker_take(worker, MCOMP_NO_TIMEOUT, &job, NULL, T, &error);
    if (*(enum mcomp_status *)status == MCOMP_OK)
        EXPECT(MCOMP_OK, mcomp_jobs_retry(queues[0], &job, 0, 1, T, &error));
    mcomp_value_free(&job.value);
    return NULL;
}

/** Stops a waiting worker around the time when a job arrives. The job must never be left taken, or lose an attempt. */
static void test_stop_while_waiting(void)
{
    for (unsigned race = 0; race < RACES; race++) {
        enum mcomp_status status;
        pthread_t thread;
        open_worker(1 + race % 2, HOUR_MS);
        CHECK(pthread_create(&thread, NULL, take_until_stopped, &status) == 0);
        (void)poll(NULL, 0, (int)(race % 5) * 3);
        bool stops_first = race % 4 < 2;
        if (stops_first)
            mcomp_worker_stop(worker);
        uint64_t number = put(0, race, 0);
        if (!stops_first)
            mcomp_worker_stop(worker);
        pthread_join(thread, NULL);
        CHECK(status == MCOMP_CANCELLED || (status == MCOMP_OK && !stops_first));
        const struct mcomp_job_info info = look_up(0, number);
        CHECK(info.job.state == MCOMP_JOB_WAITING && info.job.attempts == 0);
        EXPECT(MCOMP_OK, mcomp_jobs_cancel(queues[0], number, T, &error));
    }
}

static const char *stop_and_finish(void *arg, const struct mcomp_job *job, size_t queue)
{
    CHECK(!arg && queue == 0 && job->value.integer == 1 && mcomp_worker_time_left_ms(worker) == MCOMP_NO_TIMEOUT);
    CHECK(raise(SIGTERM) == 0);
    CHECK(mcomp_worker_time_left_ms(worker) > 0 && mcomp_worker_time_left_ms(worker) <= HOUR_MS);
    return NULL;
}

/** Raises `*signals` signals, and then keeps running until its job has been returned. */
static const char *overrun(void *signals, const struct mcomp_job *job, size_t queue)
{
    for (int i = 0; i < *(int *)signals; i++)
        CHECK(raise(SIGTERM) == 0);
    while (look_up(queue, job->number).job.state == MCOMP_JOB_TAKEN)
        (void)poll(NULL, 0, 5);
    return NULL;
}

static void test_grace(void)
{
    uint64_t finished = put(0, 1, 0), slow = put(0, 2, 0);
    CHECK(sigaction(SIGTERM, &(struct sigaction){.sa_handler = on_signal}, NULL) == 0);
    open_worker(1, HOUR_MS);
    EXPECT(MCOMP_OK, mcomp_worker_run(worker, stop_and_finish, NULL, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_get(queues[0], finished, NULL, T, &error));
    for (int signals = 1; signals <= 2; signals++) {
        open_worker(1, signals == 1 ? 20 : HOUR_MS);
        EXPECT(MCOMP_OK, mcomp_worker_run(worker, overrun, &signals, &error));
        CHECK(look_up(0, slow).job.state == MCOMP_JOB_WAITING && look_up(0, slow).job.attempts == 0);
    }
}

/* ---- failed jobs ---- */

static const char *fail(void *calls, const struct mcomp_job *job, size_t queue)
{
    (void)queue;
    if (++*(unsigned *)calls == 2 * FAILED_JOBS)
        mcomp_worker_stop(worker);
    return job->attempts == 1 ? "first" : "Latin-1: \xfc";
}

static void check_failed_job(void *count, const struct mcomp_job_info *info)
{
    CHECK(info->job.state == MCOMP_JOB_FAILED && info->failed_at_ms > 0 && strcmp(info->error, "Latin-1: ?") == 0);
    CHECK(info->key_bytes == sizeof info->job.value.integer &&
          memcmp(info->key, &info->job.value.integer, info->key_bytes) == 0);
    ++*(unsigned *)count;
}

static void test_failures(void)
{
    struct mcomp_jobs_counts counts;
    struct mcomp_txn *txn;
    unsigned calls = 0, listed = 0;
    uint64_t cursor = 0, retried, numbers[2];
    int added[2];
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (int64_t i = 0; i < FAILED_JOBS; i++) {
        mcomp_txn_reset(txn);
        for (int copy = 0; copy < 2; copy++)
            EXPECT(MCOMP_OK, mcomp_txn_jobs_put_unique(txn, queues[0], &i, sizeof i, mcomp_integer(i), 0,
                                                       &numbers[copy], &added[copy], &error));
        EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
        CHECK(added[0] && !added[1] && numbers[0] == numbers[1]);
    }
    mcomp_txn_end(txn);
    open_worker(1, HOUR_MS);
    EXPECT(MCOMP_OK, mcomp_worker_run(worker, fail, &calls, &error));
    do {
        unsigned count = 0;
        EXPECT(MCOMP_OK, mcomp_jobs_list(queues[0], 1, 7, &cursor, check_failed_job, &count, T, &error));
        CHECK(count == 7 || (count < 7 && cursor == 0));
        listed += count;
    } while (cursor > 0);
    EXPECT(MCOMP_OK, mcomp_jobs_retry_failed(queues[0], &retried, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_count(queues[0], &counts, T, &error));
    CHECK(listed == FAILED_JOBS && retried == FAILED_JOBS && counts.waiting == FAILED_JOBS && counts.failed == 0);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"backoff", test_backoff},
        {"priority", test_priority},
        {"outage", test_outage},
        {"stop", test_stop_while_waiting},
        {"grace", test_grace},
        {"failures", test_failures},
        {0},
    };
    CHECK(argc >= 3);
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], &(struct mcomp_options){.timeout_ms = T}, &error));
    for (size_t queue = 0; queue < 2; queue++)
        EXPECT(MCOMP_OK, mcomp_jobs_open(grid, queue ? "d" : "a", &(struct mcomp_jobs_options){.attempts = 2},
                                         &queues[queue], T, &error));
    run_group(groups, argv[2]);
    mcomp_worker_close(worker);
    mcomp_jobs_close(queues[0]);
    mcomp_jobs_close(queues[1]);
    mcomp_close(grid);
    return 0;
}
