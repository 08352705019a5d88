/* SPDX-License-Identifier: Apache-2.0 */
/** Tests batches, updates and old servers through the C library, for test_batch_library.py.
 *
 *      batch_user CONFIG GROUP    Runs one group of checks (see main), and prints the first failure. Exits with 0 if
 *                                 all pass. */
#include <pthread.h>

#include "library_user.h"
#include "mcomp_jobs.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define KEYS 6000u
#define VALUE_BYTES 3000u
#define THREADS 4u
#define UPDATES 50u

static const char *config;

static struct mcomp_dict *open_dict(struct mcomp *handle, const char *name)
{
    struct mcomp_dict *dict;
    EXPECT(MCOMP_OK, mcomp_dict_open(handle, name, NULL, &dict, T, &error));
    return dict;
}

static struct mcomp_dict_state state_of(struct mcomp_dict *dict)
{
    struct mcomp_dict_state state;
    EXPECT(MCOMP_OK, mcomp_dict_status(dict, &state, T, &error));
    return state;
}

/** One batch holds more than a node does, so the dictionary grows and splits during the call. Two other handles still
 *  have its first location. */
static void test_growth(void)
{
    static char names[KEYS][16], text[KEYS + VALUE_BYTES];
    static struct mcomp_key keys[2 * KEYS];
    static struct mcomp_value values[2 * KEYS], found[KEYS];
    struct mcomp_dict *dict = open_dict(grid, "grows"), *reader = open_dict(grid, "grows"),
                      *cleaner = open_dict(grid, "grows");
    size_t removed;
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (char)('a' + i * i % 26);
    for (size_t i = 0; i < KEYS; i++) { /* each key comes twice, and the second value must win */
        keys[2 * i] = keys[2 * i + 1] =
            (struct mcomp_key){names[i], (size_t)snprintf(names[i], sizeof names[i], "key %zu", i)};
        values[2 * i] = mcomp_integer(-1);
        values[2 * i + 1] = mcomp_bytes(MCOMP_VALUE_TEXT, text + i, VALUE_BYTES - i % 200);
    }
    EXPECT(MCOMP_OK, mcomp_dict_put_many(dict, keys, values, 2 * KEYS, 0, T, &error));
    CHECK(state_of(dict).entries == KEYS && state_of(dict).parts > 1);
    for (size_t i = 0; i < KEYS; i++)
        keys[i] = keys[2 * i];
    EXPECT(MCOMP_OK, mcomp_dict_get_many(reader, keys, found, KEYS, T, &error));
    for (size_t i = 0; i < KEYS; i++)
        CHECK(found[i].bytes == VALUE_BYTES - i % 200 && memcmp(found[i].data, text + i, found[i].bytes) == 0);

    EXPECT(MCOMP_OK, mcomp_dict_remove_many(dict, keys, KEYS / 2, &removed, T, &error));
    CHECK(removed == KEYS / 2);
    EXPECT(MCOMP_OK, mcomp_dict_get_many(reader, keys, found, KEYS, T, &error));
    for (size_t i = 0; i < KEYS; i++) {
        CHECK(found[i].type == (i < KEYS / 2 ? MCOMP_VALUE_NONE : MCOMP_VALUE_TEXT));
        mcomp_value_free(&found[i]);
    }
    EXPECT(MCOMP_OK, mcomp_dict_clear(cleaner, T, &error));
    CHECK(state_of(dict).entries == 0);
    mcomp_dict_close(dict);
    mcomp_dict_close(reader);
    mcomp_dict_close(cleaner);
}

/** Long and short values alternate. Each key comes twice, and the second value must win. */
static void test_long_values(void)
{
    enum { COUNT = 9 };
    static char text[100000];
    struct mcomp_key keys[2 * COUNT];
    struct mcomp_value values[2 * COUNT], found[COUNT] = {0};
    struct mcomp_dict *dict = open_dict(grid, "long");
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (char)('a' + i * i % 26);
    for (size_t i = 0; i < 2 * COUNT; i++) {
        keys[i] = (struct mcomp_key){text, 1 + i % COUNT};
        values[i] = mcomp_bytes(MCOMP_VALUE_TEXT, text + i, i % 2 ? 4000 + i * 1000 : i);
    }
    EXPECT(MCOMP_OK, mcomp_dict_put_many(dict, keys, values, 2 * COUNT, 0, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_get_many(dict, keys, found, COUNT, T, &error));
    for (size_t i = 0; i < COUNT; i++) {
        CHECK(found[i].bytes == values[COUNT + i].bytes &&
              memcmp(found[i].data, text + COUNT + i, found[i].bytes) == 0);
        mcomp_value_free(&found[i]);
    }
    mcomp_dict_close(dict);
}

/** An idle handle has a location that belongs to other structures by now. */
static void test_reused_memory(void)
{
    struct mcomp_dict *idle;
    struct mcomp_txn *txn;
    EXPECT(MCOMP_OK, mcomp_dict_open(grid, "idle", &(struct mcomp_dict_options){.bytes = 8 << 20}, &idle, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/idle", T, &error));
    struct mcomp_dict *dicts[] = {open_dict(grid, "first"), open_dict(grid, "second"), idle};
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (size_t i = 3; i > 0; i--)
        EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, dicts[i - 1], "n", 1, mcomp_integer(1), 0, NULL, &error));
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    mcomp_txn_end(txn);
    for (size_t i = 0; i < 3; i++) {
        CHECK(state_of(dicts[i]).entries == 1);
        mcomp_dict_close(dicts[i]);
    }
}

static void expect_success(void *arg, const struct mcomp_completion *completion)
{
    (void)arg;
    if (completion->error)
        error = *completion->error;
    EXPECT(MCOMP_OK, completion->status);
}

static void drain(struct mcomp_queue *queue)
{
    for (size_t pending = mcomp_queue_pending(queue); pending > 0;) {
        pending -= mcomp_queue_run(queue, -1);
        CHECK(pending == mcomp_queue_pending(queue));
    }
}

/** The same growth with queued calls. */
static void test_queued_growth(void)
{
    static char text[VALUE_BYTES];
    struct mcomp_dict *dict = open_dict(grid, "grows"), *stale[4];
    struct mcomp_queue *queue;
    struct mcomp_txn *txn;
    struct call_result result = {0};
    for (size_t i = 0; i < 4; i++)
        stale[i] = open_dict(grid, "grows");
    EXPECT(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    for (uint32_t i = 1; i <= KEYS; i++) {
        EXPECT(MCOMP_OK,
               mcomp_queue_dict_put(queue, dict, &i, sizeof i, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), 0,
                                    MCOMP_PUT_IF_ABSENT, NULL, T, expect_success, NULL, &error));
        if (i % 50 == 0)
            drain(queue);
    }
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (uint32_t i = 1; i <= 20; i++) {
        EXPECT(MCOMP_OK, mcomp_queue_dict_get(queue, stale[2], &i, sizeof i, NULL, T, expect_success, NULL, &error));
        EXPECT(MCOMP_OK, mcomp_txn_dict_remove(txn, stale[i % 2], &i, sizeof i, &error));
    }
    drain(queue);
    EXPECT(MCOMP_OK, mcomp_queue_txn(queue, txn, T, expect_success, NULL, &error));
    drain(queue);
    CHECK(state_of(dict).entries == KEYS - 20 && state_of(dict).parts > 1);

    /* Closing the queue will probably find this call waiting for the location. */
    EXPECT(MCOMP_OK, mcomp_queue_dict_get(queue, stale[3], "-", 1, NULL, T, on_done, &result, &error));
    mcomp_queue_run(queue, 1);
    mcomp_queue_close(queue);
    CHECK(result.status == MCOMP_CANCELLED || result.status == MCOMP_NOT_FOUND);
    mcomp_txn_end(txn);
    mcomp_dict_close(dict);
    for (size_t i = 0; i < 4; i++)
        mcomp_dict_close(stale[i]);
}

static enum mcomp_status increment(void *arg, const struct mcomp_value *current, struct mcomp_value *updated)
{
    *updated = mcomp_integer(current->integer + 1);
    return arg ? MCOMP_OUT_OF_RANGE : MCOMP_OK;
}

static void *update_repeatedly(void *dict)
{
    for (unsigned i = 0; i < UPDATES; i++)
        EXPECT(MCOMP_OK, mcomp_dict_update(dict, "n", 1, increment, NULL, 0, NULL, T, &error));
    return NULL;
}

/** Creates the key between the update's read and its put. */
static enum mcomp_status lose_the_race(void *dict, const struct mcomp_value *current, struct mcomp_value *updated)
{
    if (current->type == MCOMP_VALUE_NONE)
        EXPECT(MCOMP_OK, mcomp_dict_put(dict, "raced", 5, mcomp_text("other"), 0, MCOMP_PUT_ALWAYS, NULL, T, &error));
    *updated =
        current->type == MCOMP_VALUE_NONE ? mcomp_text("stale") : mcomp_bytes(MCOMP_VALUE_TEXT, current->data, 3);
    return MCOMP_OK;
}

static void test_updates(void)
{
    struct mcomp_dict *dict = open_dict(grid, "updates");
    struct mcomp_value value = {0};
    struct mcomp_txn *txn;
    pthread_t threads[THREADS];
    uint64_t left_ms;
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, update_repeatedly, dict) == 0);
    for (unsigned i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    EXPECT(MCOMP_OUT_OF_RANGE, mcomp_dict_update(dict, "n", 1, increment, dict, 0, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_update(dict, "n", 1, increment, NULL, HOUR_MS, &value, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_ttl(dict, "n", 1, &left_ms, T, &error));
    CHECK(value.integer == THREADS * UPDATES + 1 && left_ms > 0);
    EXPECT(MCOMP_OK, mcomp_dict_update(dict, "raced", 5, lose_the_race, dict, 0, &value, T, &error));
    CHECK(strcmp(value.data, "oth") == 0);

    const struct mcomp_put_options both = {.condition = MCOMP_PUT_IF_PRESENT, .check_version = 1};
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_put_with(dict, "n", 1, value, &both, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_check(txn, dict, "missing", 7, 1, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, NULL, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_refused(txn, NULL));
    mcomp_txn_reset(txn);
    EXPECT(MCOMP_OK, mcomp_txn_dict_add_if_present(txn, dict, "missing", 7, mcomp_integer(1), NULL, &error));
    EXPECT(MCOMP_ABORTED, mcomp_txn_commit(txn, T, NULL, &error));
    EXPECT(MCOMP_NOT_FOUND, mcomp_txn_refused(txn, NULL));
    mcomp_txn_end(txn);
    mcomp_value_free(&value);
    mcomp_dict_close(dict);
}

/** A relay closes the connection at the first batch of each kind with each key. */
static void test_lost_connections(void)
{
    const struct mcomp_key plain = {"plain", 5}, retried = {"retried", 7};
    const struct mcomp_value one = mcomp_integer(1);
    struct mcomp_value found = {0};
    struct mcomp *retrying;
    EXPECT(MCOMP_OK, mcomp_open(&retrying, config, &(struct mcomp_options){.retry_writes = 1}, &error));
    struct mcomp_dict *dict = open_dict(grid, "lost"), *retrying_dict = open_dict(retrying, "lost");
    EXPECT(MCOMP_UNAVAILABLE, mcomp_dict_put_many(dict, &plain, &one, 1, 0, T, &error));
    EXPECT(MCOMP_UNAVAILABLE, mcomp_dict_remove_many(dict, &plain, 1, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_put_many(retrying_dict, &retried, &one, 1, 0, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_get_many(dict, &retried, &found, 1, T, &error));
    CHECK(found.integer == 1);
    mcomp_value_free(&found);
    mcomp_dict_close(dict);
    mcomp_dict_close(retrying_dict);
    mcomp_close(retrying);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"growth", test_growth},
        {"queued", test_queued_growth},
        {"updates", test_updates},
        {"lost", test_lost_connections},
        {"reused", test_reused_memory},
        {"long", test_long_values},
        {0},
    };
    CHECK(argc >= 3);
    config = argv[1];
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    run_group(groups, argv[2]);
    mcomp_close(grid);
    return 0;
}
