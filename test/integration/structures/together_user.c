/* SPDX-License-Identifier: Apache-2.0 */
/** Tests C library transactions that change dictionaries and job queues, for test_jobs_library.py:
 *
 *      together_user CONFIG calls|grows|gone|long|nodes   Runs that group of checks, and prints the first failure.
 *      together_user CONFIG work JOBS                     Runs jobs in several threads, and counts each in the
 *                                                         transaction that completes it.
 *
 *  Exits with 0 if all checks pass. */
#include <pthread.h>

#include "library_user.h"
#include "mcomp_jobs.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define THREADS 4u
#define WORD ((uint64_t)7 << 20) /* an address past all regions */

static struct mcomp_dict *open_dict(const char *name, uint64_t bytes)
{
    struct mcomp_dict *dict;
    EXPECT(MCOMP_OK, mcomp_dict_open(grid, name, &(struct mcomp_dict_options){.bytes = bytes}, &dict, T, &error));
    return dict;
}

static struct mcomp_jobs *open_jobs(const char *name)
{
    struct mcomp_jobs *jobs;
    EXPECT(MCOMP_OK, mcomp_jobs_open(grid, name, NULL, &jobs, T, &error));
    return jobs;
}

static int64_t get_integer(struct mcomp_dict *dict, const char *key)
{
    struct mcomp_value value = {0};
    enum mcomp_status status = mcomp_dict_get(dict, key, strlen(key), &value, T, &error);
    int64_t found = value.integer;
    CHECK(status == MCOMP_OK || status == MCOMP_NOT_FOUND);
    mcomp_value_free(&value);
    return found;
}

static void test_refusals(struct mcomp_txn *txn, struct mcomp_dict *one, struct mcomp_jobs *mails,
                          const struct mcomp_job *job)
{
    struct mcomp_txn_result result;
    const uint64_t zero = 0;
    size_t step;
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, one, "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_jobs_done(txn, mails, job, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(result.outcome == MCOMP_TXN_COMPARE_FAILED && result.failed_compares == 0 &&
          mcomp_txn_refused(txn, &step) == MCOMP_NOT_FOUND && step == 1);
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_put(txn, one, "ana", 3, mcomp_integer(1), 0, MCOMP_PUT_IF_ABSENT, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(mcomp_txn_refused(txn, &step) == MCOMP_ALREADY_EXISTS && step == 0);
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, one, "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_compare(txn, WORD, &zero, sizeof zero, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(result.outcome == MCOMP_TXN_COMPARE_FAILED && result.failed_compares == 1 &&
          mcomp_txn_refused(txn, NULL) == MCOMP_OK);
    mcomp_txn_wait(txn, 1);
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_txn_commit(txn, T, NULL, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_txn_dict_add(txn, one, "n", 1, mcomp_text("1"), 0, NULL, &error));
    CHECK(get_integer(one, "n") == 2);
}

static void test_calls(void)
{
    struct mcomp_dict *one = open_dict("one", 0), *other = open_dict("other", 0);
    struct mcomp_jobs *mails = open_jobs("mails");
    struct mcomp_job job = {0};
    struct mcomp_value sum = {0};
    struct mcomp_txn *txn;
    uint64_t before = 1, number = 0, word = 9;
    EXPECT(MCOMP_OK, mcomp_jobs_put(mails, mcomp_text("x"), 0, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_take(mails, 0, 0, &job, T, &error));
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_jobs_done(txn, mails, &job, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_put(txn, one, "ana", 3, mcomp_text("sent"), 0, MCOMP_PUT_IF_ABSENT, &error));
    EXPECT(MCOMP_OK, mcomp_txn_add(txn, WORD, 5, &before, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, one, "n", 1, mcomp_integer(2), 0, &sum, &error));
    EXPECT(MCOMP_OK, mcomp_txn_read(txn, WORD, &word, sizeof word, &error));
    EXPECT(MCOMP_OK, mcomp_txn_jobs_put(txn, mails, mcomp_text("next"), 0, &number, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_remove(txn, other, "bo", 2, &error));
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    CHECK(before == 0 && word == 0 && sum.type == MCOMP_VALUE_INTEGER && sum.integer == 2 && number == 2);
    EXPECT(MCOMP_NOT_FOUND, mcomp_jobs_done(mails, &job, T, &error));
    test_refusals(txn, one, mails, &job);
    mcomp_txn_end(txn);
    mcomp_value_free(&sum);
    mcomp_value_free(&job.value);
    mcomp_jobs_close(mails);
    mcomp_dict_close(one);
    mcomp_dict_close(other);
}

static struct mcomp_dict *open_dict_on_node(const char *region, uint32_t node)
{
    struct mcomp_region *created;
    mcomp_set_strict_names(grid, 0);
    enum mcomp_status status = mcomp_region_create(
        grid, region, 1 << 20, &(struct mcomp_region_options){.on_node = 1, .node = node}, &created, T, &error);
    CHECK(status == MCOMP_OK || status == MCOMP_ALREADY_EXISTS);
    if (status == MCOMP_OK)
        mcomp_region_close(created);
    return open_dict(region + strlen("dict/"), 0);
}

/** One transaction changes dictionaries on two nodes, and completes a job. */
static void test_multiple_nodes(void)
{
    static const char value[1500];
    struct mcomp_dict *north = open_dict_on_node("dict/north", 0), *south = open_dict_on_node("dict/south", 1);
    struct mcomp_jobs *mails = open_jobs("mails");
    struct mcomp_job job = {0};
    struct mcomp_value sums[2] = {{0}, {0}};
    struct mcomp_txn_result result;
    struct mcomp_txn *txn;
    uint64_t far = (UINT64_C(8) << 20) + WORD, before = 1, zero = 0, number = 0, word = 9;
    char key[32];
    size_t step;
    EXPECT(MCOMP_OK, mcomp_jobs_put(mails, mcomp_text("x"), 0, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_take(mails, 0, 0, &job, T, &error));
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, north, "n", 1, mcomp_integer(-5), 0, &sums[0], &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, south, "n", 1, mcomp_integer(5), 0, &sums[1], &error));
    EXPECT(MCOMP_OK, mcomp_txn_jobs_done(txn, mails, &job, &error));
    EXPECT(MCOMP_OK, mcomp_txn_jobs_put(txn, mails, mcomp_text("next"), 0, &number, &error));
    EXPECT(MCOMP_OK, mcomp_txn_add(txn, far, 7, &before, &error));
    EXPECT(MCOMP_OK, mcomp_txn_read(txn, WORD, &word, sizeof word, &error));
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    CHECK(sums[0].integer == -5 && sums[1].integer == 5 && number == 2 && before == 0 && word == 0);
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(result.outcome == MCOMP_TXN_COMPARE_FAILED && mcomp_txn_refused(txn, &step) == MCOMP_NOT_FOUND && step == 2);
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, north, "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_put(txn, south, "n", 1, mcomp_integer(1), 0, MCOMP_PUT_IF_ABSENT, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(mcomp_txn_refused(txn, &step) == MCOMP_ALREADY_EXISTS && step == 1);
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, north, "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_compare(txn, far, &zero, sizeof zero, &error)); /* the only item for its node */
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, &result, &error));
    CHECK(result.failed_compares == 1 && mcomp_txn_refused(txn, NULL) == MCOMP_OK);
    CHECK(get_integer(north, "n") == -5 && get_integer(south, "n") == 5);
    for (int turn = 0; turn < 60; turn++) { /* the dictionary fills up and grows */
        mcomp_txn_reset(txn);
        EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, north, "turns", 5, mcomp_integer(1), 0, NULL, &error));
        for (int i = 0; i < 20; i++) {
            size_t bytes = (size_t)snprintf(key, sizeof key, "%d %d", turn, i);
            EXPECT(MCOMP_OK,
                   mcomp_txn_dict_put(txn, south, key, bytes, mcomp_bytes(MCOMP_VALUE_DATA, value, sizeof value), 0,
                                      MCOMP_PUT_ALWAYS, &error));
        }
        EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    }
    struct mcomp_dict_state state;
    EXPECT(MCOMP_OK, mcomp_dict_status(south, &state, T, &error));
    CHECK(state.entries == 1201 && get_integer(north, "turns") == 60);
    mcomp_txn_end(txn);
    mcomp_value_free(&sums[0]);
    mcomp_value_free(&sums[1]);
    mcomp_value_free(&job.value);
    mcomp_jobs_close(mails);
    mcomp_dict_close(north);
    mcomp_dict_close(south);
}

/** A region transaction fails without effect once its region is dropped. */
static void test_dropped_region(void)
{
    struct mcomp_dict *one = open_dict("one", 0);
    struct mcomp_region *region;
    struct mcomp_txn *txn;
    int64_t before = get_integer(one, "n");
    EXPECT(MCOMP_OK, mcomp_region_create(grid, "gone", 1 << 16, NULL, &region, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_txn_begin(region, &txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_add(txn, 0, 1, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, one, "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "gone", T, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_txn_commit(txn, T, NULL, NULL));
    CHECK(get_integer(one, "n") == before + 1);
    mcomp_txn_end(txn);
    mcomp_region_close(region);
    mcomp_dict_close(one);
}

/** A transaction that is longer than max_message is refused before it is sent. */
static void test_oversized_transaction(void)
{
    static const char value[1 << 20];
    struct mcomp_dict *one = open_dict("one", 0);
    struct mcomp_txn *txn;
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (uint64_t i = 0; i <= mcomp_max_message(grid) / sizeof value; i++)
        EXPECT(MCOMP_OK, mcomp_txn_dict_put(txn, one, &i, sizeof i, mcomp_bytes(MCOMP_VALUE_DATA, value, sizeof value),
                                            0, MCOMP_PUT_ALWAYS, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_txn_commit(txn, T, NULL, &error));
    CHECK(strstr(error.text, "max_message"));
    mcomp_txn_end(txn);
    mcomp_dict_close(one);
}

/** Full dictionaries grow, and a dropped one is recreated. */
static void test_growth(void)
{
    static const char value[1500];
    /* `one` is created last, so it has free space after it */
    struct mcomp_dict *other = open_dict("other", 1 << 20), *one = open_dict("one", 1 << 20);
    struct mcomp_txn *txn;
    char key[32];
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (int turn = 0; turn < 60; turn++) {
        mcomp_txn_reset(txn);
        EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, other, "turns", 5, mcomp_integer(1), 0, NULL, &error));
        for (int i = 0; i < 20; i++) {
            size_t bytes = (size_t)snprintf(key, sizeof key, "%d %d", turn, i);
            EXPECT(MCOMP_OK,
                   mcomp_txn_dict_put(txn, one, key, bytes, mcomp_bytes(MCOMP_VALUE_DATA, value, sizeof value), 0,
                                      MCOMP_PUT_ALWAYS, &error));
        }
        EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    }
    struct mcomp_dict_state state;
    EXPECT(MCOMP_OK, mcomp_dict_status(one, &state, T, &error));
    CHECK(state.entries == 1200 && get_integer(other, "turns") == 60);
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/other", T, &error));
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    CHECK(get_integer(other, "turns") == 1);
    mcomp_txn_end(txn);
    mcomp_dict_close(one);
    mcomp_dict_close(other);
}

static void *worker_main(void *arg)
{
    struct mcomp_jobs *jobs = arg;
    struct mcomp_dict *counts = open_dict("counts", 0);
    struct mcomp_job job = {0};
    struct mcomp_txn *txn;
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    while (mcomp_jobs_take(jobs, 0, 0, &job, T, &error) == MCOMP_OK) {
        mcomp_txn_reset(txn);
        EXPECT(MCOMP_OK, mcomp_txn_jobs_done(txn, jobs, &job, &error));
        EXPECT(MCOMP_OK,
               mcomp_txn_dict_add(txn, counts, job.value.data, job.value.bytes, mcomp_integer(1), 0, NULL, &error));
        EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    }
    mcomp_txn_end(txn);
    mcomp_value_free(&job.value);
    mcomp_dict_close(counts);
    return NULL;
}

static void do_jobs(long count)
{
    struct mcomp_jobs *jobs = open_jobs("work");
    pthread_t thread[THREADS];
    char key[32];
    for (long i = 0; i < count; i++) {
        (void)snprintf(key, sizeof key, "%ld", i);
        EXPECT(MCOMP_OK, mcomp_jobs_put(jobs, mcomp_text(key), 0, NULL, T, &error));
    }
    puts("at work");
    fflush(stdout);
    for (size_t i = 0; i < THREADS; i++)
        CHECK(pthread_create(&thread[i], NULL, worker_main, jobs) == 0);
    for (size_t i = 0; i < THREADS; i++)
        CHECK(pthread_join(thread[i], NULL) == 0);
    struct mcomp_dict *counts = open_dict("counts", 0);
    for (long i = 0; i < count; i++) {
        (void)snprintf(key, sizeof key, "%ld", i);
        CHECK(get_integer(counts, key) == 1);
    }
    mcomp_dict_close(counts);
    mcomp_jobs_close(jobs);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"calls", test_calls},          {"grows", test_growth},
        {"gone", test_dropped_region},  {"long", test_oversized_transaction},
        {"nodes", test_multiple_nodes}, {0},
    };
    CHECK(argc >= 3);
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    if (strcmp(argv[2], "work") == 0 && argc == 4)
        do_jobs(strtol(argv[3], NULL, 10));
    else
        run_group(groups, argv[2]);
    mcomp_close(grid);
    return 0;
}
