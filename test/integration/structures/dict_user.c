/* SPDX-License-Identifier: Apache-2.0 */
/** Tests dictionaries through the C library, for test_dict_library.py:
 *
 *      dict_user CONFIG calls|types|queue|moves|grows|scan|spread   Runs that group of checks, and prints the first
 *                                                                   failure.
 *      dict_user CONFIG count ADDS                                  Adds 1 to key `n` of `visits` ADDS times, from
 *                                                                   threads with and without call queues.
 *
 *  Exits with 0 if all checks pass. */
#include <inttypes.h>
#include <pthread.h>

#include "library_user.h"
#include "mcomp_dict.h"
#include "mcomp_lock.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define THREADS 4u

static struct mcomp_dict *open_dict(const char *name, const struct mcomp_dict_options *options)
{
    struct mcomp_dict *dict;
    EXPECT(MCOMP_OK, mcomp_dict_open(grid, name, options, &dict, T, &error));
    return dict;
}

static enum mcomp_status put(struct mcomp_dict *dict, const char *key, struct mcomp_value value)
{
    return mcomp_dict_put(dict, key, strlen(key), value, 0, MCOMP_PUT_ALWAYS, NULL, T, &error);
}

static enum mcomp_status get(struct mcomp_dict *dict, const char *key, struct mcomp_value *value)
{
    return mcomp_dict_get(dict, key, strlen(key), value, T, &error);
}

static void test_types(void)
{
    struct mcomp_dict *one = open_dict("one", NULL);
    static char longest[(16 << 20) + 1];
    struct mcomp_value value = {0};
    const struct mcomp_value all[] = {
        mcomp_text("gr\xc3\xbcn"),
        mcomp_bytes(MCOMP_VALUE_DATA, "\0\xff", 2),
        mcomp_text(""),
        mcomp_integer(INT64_MIN),
        mcomp_integer(INT64_MAX),
        mcomp_integer(0),
        mcomp_real(0.1),
        mcomp_real(0),
        mcomp_json("{\"cart\":[3,7]}"),
        mcomp_bytes(MCOMP_VALUE_DATA, longest, 1 << 20),
        mcomp_integer(-1),
    };
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        EXPECT(MCOMP_OK, put(one, "x", all[i]));
        EXPECT(MCOMP_OK, get(one, "x", &value));
        CHECK(value_equals(&value, all[i]) && ((const char *)value.data)[value.bytes] == 0);
    }
    EXPECT(MCOMP_OK, get(one, "x", NULL));
    EXPECT(MCOMP_INVALID_ARGUMENT, put(one, "x", mcomp_bytes(MCOMP_VALUE_DATA, longest, sizeof longest)));
    EXPECT(MCOMP_INVALID_ARGUMENT, put(one, "x", mcomp_bytes(MCOMP_VALUE_NONE, NULL, 0)));
    const struct mcomp_value malformed[] = {mcomp_text("gr\xfcn"), mcomp_json("{'cart':3}")};
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        EXPECT(MCOMP_INVALID_ARGUMENT, put(one, "x", malformed[i]));
        mcomp_set_strict_values(grid, 0);
        EXPECT(MCOMP_OK, put(one, "x", malformed[i]));
        mcomp_set_strict_values(grid, 1);
        EXPECT(MCOMP_OK, get(one, "x", &value));
        CHECK(value_equals(&value, malformed[i]));
    }
    const uint64_t deadline_ms = ((uint64_t)time(NULL) + 60) * 1000;
    const struct mcomp_value number = mcomp_integer(1);
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_put(one, "x", 1, number, deadline_ms, MCOMP_PUT_ALWAYS, NULL, T, &error));
    CHECK(strstr(error.text, "Unix time"));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_renew(one, "x", 1, deadline_ms, NULL, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_dict_put_many(one, &(struct mcomp_key){"x", 1}, &number, 1, deadline_ms, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, put(one, "", mcomp_integer(1)));
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_dict_put(one, longest, 1025, mcomp_integer(1), 0, MCOMP_PUT_ALWAYS, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_put(one, longest, 1024, all[9], 0, MCOMP_PUT_ALWAYS, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_get(one, longest, 1024, &value, T, &error));
    CHECK(value_equals(&value, all[9]));
    mcomp_value_free(&value);
    mcomp_dict_close(one);
}

static void test_calls(void)
{
    struct mcomp_dict *one = open_dict("one", NULL);
    struct mcomp_value value = {0};
    struct mcomp_allowance allowance;
    EXPECT(MCOMP_NOT_FOUND, get(one, "ana", &value));
    EXPECT(MCOMP_NOT_FOUND, mcomp_dict_put(one, "ana", 3, mcomp_integer(1), 0, MCOMP_PUT_IF_PRESENT, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_put(one, "ana", 3, mcomp_integer(1), 0, MCOMP_PUT_IF_ABSENT, &value, T, &error));
    CHECK(value.type == MCOMP_VALUE_NONE);
    EXPECT(MCOMP_ALREADY_EXISTS,
           mcomp_dict_put(one, "ana", 3, mcomp_integer(2), 0, MCOMP_PUT_IF_ABSENT, NULL, T, &error));
    EXPECT(MCOMP_OK,
           mcomp_dict_put(one, "ana", 3, mcomp_text("x"), 1000000000, MCOMP_PUT_IF_PRESENT, &value, T, &error));
    CHECK(value_equals(&value, mcomp_integer(1)));
    EXPECT(MCOMP_OK, mcomp_dict_renew(one, "ana", 3, 1, &value, T, &error));
    CHECK(value_equals(&value, mcomp_text("x")));
    while (get(one, "ana", NULL) == MCOMP_OK) /* expiry follows the node's clock */
        ;
    EXPECT(MCOMP_NOT_FOUND, mcomp_dict_renew(one, "ana", 3, 1, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_add(one, "n", 1, mcomp_integer(-5), 0, &value, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_add(one, "n", 1, mcomp_integer(3), 0, &value, T, &error));
    CHECK(value_equals(&value, mcomp_integer(-2)));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_add(one, "n", 1, mcomp_text("1"), 0, NULL, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_add(one, "n", 1, mcomp_integer(INT64_MIN), 0, NULL, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_add(one, "r", 1, mcomp_real(0.5), 0, &value, T, &error));
    CHECK(value_equals(&value, mcomp_real(0.5)));
    EXPECT(MCOMP_OK, mcomp_dict_remove(one, "n", 1, &value, T, &error));
    CHECK(value_equals(&value, mcomp_integer(-2)));
    EXPECT(MCOMP_NOT_FOUND, mcomp_dict_remove(one, "n", 1, NULL, T, &error));
    for (uint32_t i = 0; i < 4; i++) {
        EXPECT(MCOMP_OK,
               mcomp_dict_allow(one, "addr", 4, (struct mcomp_limit){1, 3, 1000000000}, &allowance, T, &error));
        CHECK(allowance.allowed == (i < 3) && allowance.left == (i < 3 ? 2 - i : 0) &&
              (allowance.retry_after_ms > 900000000) == (i == 3));
    }
    EXPECT(MCOMP_OK,
           mcomp_dict_allow_bursts(one, "addr", 4, (struct mcomp_limit){1, 3, 1000000000}, &allowance, T, &error));
    CHECK(!allowance.allowed && allowance.retry_after_ms < 400000000);
    EXPECT(MCOMP_FAILED_PRECONDITION,
           mcomp_dict_allow(one, "r", 1, (struct mcomp_limit){1, 3, 1000}, &allowance, T, &error));
    struct mcomp_dict *other;
    EXPECT(MCOMP_FAILED_PRECONDITION,
           mcomp_dict_open(grid, "one", &(struct mcomp_dict_options){.cache = 1}, &other, T, &error));
    EXPECT(MCOMP_NOT_FOUND,
           mcomp_dict_open(grid, "two", &(struct mcomp_dict_options){.must_exist = 1}, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_open(grid, "no\tnames", NULL, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_open(grid, "", NULL, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_dict_open(grid, "a.-b", NULL, &other, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT, mcomp_lock_find(grid, "4096", &(uint64_t){0}, T, &error));
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_lock_watch_named(grid, "4096", 0, 0, &(struct mcomp_lock_state){0}, NULL, 0, &error));
    mcomp_value_free(&value);
    mcomp_dict_close(one);
}

/* ---- scans ---- */

static int count_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    unsigned char *seen = arg;
    unsigned long number = strtoul(entry->key, NULL, 10);
    CHECK(number < 3000 && entry->key_bytes == strlen(entry->key));
    CHECK(entry->value.type == MCOMP_VALUE_NONE || value_equals(&entry->value, mcomp_integer((int64_t)number)));
    seen[number]++;
    return 0;
}

static int stop_after_five(void *arg, const struct mcomp_dict_entry *entry)
{
    (void)entry;
    return ++*(int *)arg == 5;
}

static void test_scan(void)
{
    struct mcomp_dict *one = open_dict("one", NULL);
    struct mcomp_dict_state state;
    unsigned char seen[3000] = {0};
    char key[24];
    int stopped = 0;
    for (int64_t i = 0; i < 3000; i++) {
        snprintf(key, sizeof key, "%" PRId64, i);
        EXPECT(MCOMP_OK, put(one, key, mcomp_integer(i)));
    }
    EXPECT(MCOMP_OK, mcomp_dict_scan(one, 0, count_entry, seen, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_scan(one, 1, count_entry, seen, T, &error));
    for (int i = 0; i < 3000; i++)
        CHECK(seen[i] == 2);
    EXPECT(MCOMP_OK, mcomp_dict_scan(one, 1, stop_after_five, &stopped, T, &error));
    EXPECT(MCOMP_OK, mcomp_dict_status(one, &state, T, &error));
    CHECK(stopped == 5 && state.entries == 3000 && !state.cache && state.used_bytes > 3000 &&
          state.room_bytes > state.used_bytes);
    mcomp_dict_close(one);
}

/* ---- a region that is dropped, replaced, or full ---- */

static void test_replaced_region(void)
{
    struct mcomp_dict *one = open_dict("one", &(struct mcomp_dict_options){.bytes = MIB}),
                      *other = open_dict("one", NULL);
    struct mcomp_value value = {0};
    for (int change = 0; change < 3; change++) {
        EXPECT(MCOMP_OK, put(one, "ana", mcomp_integer(change)));
        if (change < 2)
            EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/one", T, &error));
        if (change == 1)
            EXPECT(MCOMP_NOT_FOUND, get(other, "ana", NULL));
        if (change == 2)
            EXPECT(MCOMP_OK, mcomp_region_grow(grid, "dict/one", 4 * MIB, T, &error));
        EXPECT(MCOMP_OK, mcomp_dict_add(one, "bo", 2, mcomp_integer(1), 0, &value, T, &error));
        EXPECT(MCOMP_OK, get(other, "bo", &value));
        CHECK(value_equals(&value, mcomp_integer(change == 2 ? 2 : 1)));
        EXPECT(change == 2 ? MCOMP_OK : MCOMP_NOT_FOUND, get(one, "ana", NULL));
    }
    mcomp_value_free(&value);
    mcomp_dict_close(one);
    mcomp_dict_close(other);
}

static void test_growth(void)
{
    static char bytes[1000];
    struct mcomp_dict *one = open_dict("one", &(struct mcomp_dict_options){.bytes = MIB});
    struct mcomp_dict *cache = open_dict("cache", &(struct mcomp_dict_options){.bytes = MIB, .cache = 1});
    struct mcomp_dict_state state;
    char key[24];
    EXPECT(MCOMP_OK, put(cache, "popular", mcomp_text("x")));
    for (int i = 0; i < 2500; i++) {
        snprintf(key, sizeof key, "%d", i);
        EXPECT(MCOMP_OK, put(cache, key, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes)));
        EXPECT(MCOMP_OK, get(cache, "popular", NULL)); /* reading the key keeps it from being evicted */
    }
    EXPECT(MCOMP_OK, get(cache, "2499", NULL));
    EXPECT(MCOMP_NOT_FOUND, get(cache, "0", NULL));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/cache", T, &error));
    enum mcomp_status status = MCOMP_OK;
    int count_by_calls = 0;
    for (; status == MCOMP_OK; count_by_calls++) {
        snprintf(key, sizeof key, "%d", count_by_calls);
        status = put(one, key, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes));
    }
    EXPECT(MCOMP_RESOURCE_EXHAUSTED, status);
    CHECK(strstr(error.text, "one is full"));
    EXPECT(MCOMP_OK, mcomp_dict_status(one, &state, T, &error));
    CHECK(count_by_calls > 2500 && state.entries == (uint64_t)count_by_calls - 1);
    mcomp_dict_close(one);
    mcomp_dict_close(cache);
}

/* ---- on several nodes ---- */

#define SPREAD_KEYS 6000

static int mark_seen(void *arg, const struct mcomp_dict_entry *entry)
{
    uint8_t *seen = arg;
    seen[strtoul(entry->key, NULL, 10)]++;
    return 0;
}

/** Lists the grid's regions, which belong to the dictionary "one" or its migrations. Returns their number. */
static size_t list_regions(struct mcomp_region_info *list, size_t capacity)
{
    size_t count_by_calls;
    EXPECT(MCOMP_OK, mcomp_region_list(grid, list, capacity, &count_by_calls, T, &error));
    return count_by_calls;
}

static void test_sharding(void)
{
    static char bytes[1000];
    static uint8_t seen[SPREAD_KEYS];
    struct mcomp_dict *one = open_dict("one", &(struct mcomp_dict_options){.bytes = 3 * MIB, .nodes = MCOMP_ALL_NODES}),
                      *other = open_dict("one", NULL);
    struct mcomp_region_info regions[32];
    struct mcomp_dict_state state;
    char key[24];
    for (int i = 0; i < SPREAD_KEYS; i++) { /* each part grows or splits */
        snprintf(key, sizeof key, "%d", i);
        EXPECT(MCOMP_OK, put(i % 2 ? one : other, key, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes)));
    }
    for (int i = 0; i < SPREAD_KEYS; i++) {
        snprintf(key, sizeof key, "%d", i);
        EXPECT(MCOMP_OK, get(i % 2 ? other : one, key, NULL));
    }
    EXPECT(MCOMP_OK, mcomp_dict_scan(other, 1, mark_seen, seen, T, &error));
    for (int i = 0; i < SPREAD_KEYS; i++)
        CHECK(seen[i] == 1);
    EXPECT(MCOMP_OK, mcomp_dict_status(other, &state, T, &error));
    CHECK(state.entries == SPREAD_KEYS && state.parts >= 3);
    size_t count = list_regions(regions, 32);
    CHECK(count >= 3 && count <= 32);
    uint64_t segment = mcomp_segment_size(grid), nodes = 0;
    for (size_t i = 0; i < count; i++)
        nodes |= UINT64_C(1) << regions[i].address / segment;
    CHECK(nodes == 7);

    EXPECT(MCOMP_FAILED_PRECONDITION, mcomp_region_drop(grid, "dict-2/one", T, &error));
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/one", T, &error));
    for (size_t i = list_regions(regions, 32); i-- > 0;) /* a cancelled split may not have freed its target yet */
        CHECK(strncmp(regions[i].name, "dict", 4) != 0);
    /* keys now hash to different parts */
    struct mcomp_dict *later = open_dict("one", &(struct mcomp_dict_options){.nodes = 2});
    for (int i = 0; i < 100; i++) {
        snprintf(key, sizeof key, "%d", i);
        EXPECT(MCOMP_NOT_FOUND, get(one, key, NULL));
        EXPECT(MCOMP_OK, put(i % 2 ? one : later, key, mcomp_integer(i)));
        EXPECT(MCOMP_OK, get(i % 2 ? later : other, key, NULL));
    }
    EXPECT(MCOMP_OK, mcomp_dict_status(one, &state, T, &error));
    CHECK(state.entries == 100 && state.parts == 2);
    struct mcomp_txn *txn;
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &txn, &error));
    for (int i = 0; i < 20; i++) { /* keys of both parts */
        snprintf(key, sizeof key, "%d", i);
        EXPECT(MCOMP_OK, mcomp_txn_dict_add(txn, one, key, strlen(key), mcomp_integer(1000), 0, NULL, &error));
    }
    EXPECT(MCOMP_OK, mcomp_txn_commit(txn, T, NULL, &error));
    mcomp_txn_end(txn);
    struct mcomp_value value = {0};
    EXPECT(MCOMP_OK, get(later, "7", &value));
    CHECK(value_equals(&value, mcomp_integer(1007)));
    mcomp_value_free(&value);
    mcomp_dict_close(one);
    mcomp_dict_close(other);
    mcomp_dict_close(later);
    struct mcomp_dict *none;
    EXPECT(MCOMP_INVALID_ARGUMENT,
           mcomp_dict_open(grid, "two", &(struct mcomp_dict_options){.nodes = 4}, &none, T, &error));
    CHECK(strstr(error.text, "the grid has 3"));
}

/* ---- call queues ---- */

static void test_queue(void)
{
    struct mcomp_dict *one = open_dict("one", &(struct mcomp_dict_options){.bytes = MIB});
    struct mcomp_value value = {0};
    struct mcomp_allowance allowance;
    struct mcomp_queue *queue;
    struct call_result result = {0};
    static char bytes[4000];
    char key[] = "ana";
    EXPECT(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    EXPECT(MCOMP_OK, mcomp_queue_dict_put(queue, one, key, 3, mcomp_integer(5), 0, MCOMP_PUT_ALWAYS, &value, T, on_done,
                                          &result, &error));
    memcpy(key, "bob", 3); /* the call has copied the key */
    EXPECT(MCOMP_OK, wait_for(queue, &result));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_dict_get(queue, one, "ana", 3, &value, T, on_done, &result, &error)));
    CHECK(value_equals(&value, mcomp_integer(5)));
    EXPECT(MCOMP_NOT_FOUND, AWAIT(mcomp_queue_dict_get(queue, one, "bob", 3, &value, T, on_done, &result, &error)));
    EXPECT(MCOMP_ALREADY_EXISTS, AWAIT(mcomp_queue_dict_put(queue, one, "ana", 3, mcomp_integer(5), 0,
                                                            MCOMP_PUT_IF_ABSENT, NULL, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK,
           AWAIT(mcomp_queue_dict_add(queue, one, "ana", 3, mcomp_integer(2), 0, &value, T, on_done, &result, &error)));
    CHECK(value_equals(&value, mcomp_integer(7)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_dict_renew(queue, one, "ana", 3, 1000000, &value, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_dict_remove(queue, one, "ana", 3, &value, T, on_done, &result, &error)));
    CHECK(value_equals(&value, mcomp_integer(7)));
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_dict_allow_bursts(queue, one, "a", 1, (struct mcomp_limit){1, 3, 1000},
                                                         &allowance, T, on_done, &result, &error)));
    CHECK(allowance.allowed && allowance.left == 2);
    EXPECT(MCOMP_OK,
           mcomp_dict_allow_strict(one, "s", 1, (struct mcomp_limit){3, 3, 1000000000}, &allowance, T, &error));
    CHECK(allowance.allowed && allowance.left == 0);
    EXPECT(MCOMP_OK, AWAIT(mcomp_queue_dict_allow_strict(queue, one, "s", 1, (struct mcomp_limit){1, 3, 1000000000},
                                                         &allowance, T, on_done, &result, &error)));
    CHECK(!allowance.allowed && allowance.retry_after_ms > 900000000);
    EXPECT(MCOMP_OK, mcomp_region_drop(grid, "dict/one", T, &error));
    EXPECT(MCOMP_NOT_FOUND, AWAIT(mcomp_queue_dict_get(queue, one, "ana", 3, &value, T, on_done, &result, &error)));
    enum mcomp_status status = MCOMP_OK;
    for (int i = 0; i < 300 && status == MCOMP_OK; i++)
        status =
            AWAIT(mcomp_queue_dict_put(queue, one, &i, sizeof i, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0,
                                       MCOMP_PUT_ALWAYS, NULL, T, on_done, &result, &error));
    EXPECT(MCOMP_OK, status); /* more than its first MiB */
    EXPECT(MCOMP_OK, mcomp_dict_refresh(one, T, &error));
    EXPECT(MCOMP_OK,
           AWAIT(mcomp_queue_dict_put(queue, one, "more", 4, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0,
                                      MCOMP_PUT_ALWAYS, NULL, T, on_done, &result, &error)));
    EXPECT(MCOMP_OK, mcomp_queue_dict_get(queue, one, "more", 4, &value, T, on_done, &result, &error));
    mcomp_queue_close(queue);
    CHECK(result.done && result.status == MCOMP_CANCELLED);
    mcomp_value_free(&value);
    mcomp_dict_close(one);
}

/* ---- counting ---- */

static struct mcomp_dict *visits;
static unsigned long adds;

static void *count_by_calls(void *arg)
{
    (void)arg;
    struct mcomp_error thread_error;
    for (unsigned long i = 0; i < adds; i++) {
        if (mcomp_dict_add(visits, "n", 1, mcomp_integer(1), 0, NULL, T, &thread_error) != MCOMP_OK) {
            fprintf(stderr, "%s\n", thread_error.text);
            exit(1);
        }
    }
    return NULL;
}

static void *count_by_queue(void *arg)
{
    (void)arg;
    struct mcomp_queue *queue;
    struct mcomp_error thread_error;
    struct call_result result[16];
    if (mcomp_queue_open(grid, &queue, &thread_error) != MCOMP_OK)
        exit(1);
    for (unsigned long i = 0; i < adds; i += 16) {
        memset(result, 0, sizeof result);
        for (int at = 0; at < 16; at++)
            if (mcomp_queue_dict_add(queue, visits, "n", 1, mcomp_integer(1), 0, NULL, T, on_done, &result[at],
                                     &thread_error) != MCOMP_OK)
                exit(1);
        for (int at = 0; at < 16; at++) {
            if (wait_for(queue, &result[at]) != MCOMP_OK) {
                fprintf(stderr, "%s\n", error.text);
                exit(1);
            }
        }
    }
    mcomp_queue_close(queue);
    return NULL;
}

static void count_in_threads(const char *total)
{
    pthread_t threads[THREADS];
    adds = strtoul(total, NULL, 10) / THREADS;
    visits = open_dict("visits", NULL);
    for (unsigned i = 0; i < THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, i % 2 ? count_by_calls : count_by_queue, NULL) == 0);
    for (unsigned i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    mcomp_dict_close(visits);
}

int main(int argc, char **argv)
{
    static const struct test_group groups[] = {
        {"calls", test_calls},  {"types", test_types}, {"scan", test_scan},       {"moves", test_replaced_region},
        {"grows", test_growth}, {"queue", test_queue}, {"spread", test_sharding}, {0},
    };
    CHECK(argc >= 3);
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    if (strcmp(argv[2], "count") == 0 && argc == 4)
        count_in_threads(argv[3]);
    else
        run_group(groups, argv[2]);
    mcomp_close(grid);
    return 0;
}
