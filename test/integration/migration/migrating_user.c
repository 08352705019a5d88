/* SPDX-License-Identifier: Apache-2.0 */
/** usage: migrating_user CONFIG SEED
 *
 *  Uses a dictionary, a job queue and an event log from several threads, while another thread forces them to migrate.
 *  Prints a line for each forced migration. At the end of its input it checks all counts, and prints "ok". Any failed
 *  call or wrong count ends it with status 1. */
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define TIMEOUT_MS 240000u
#define COUNTERS 16u
#define KEYS 700u /* Their values need about three times the dictionary's first size. */
#define LONG_VALUE_BYTES 20000u
#define BACKLOG_MAX 500u /* jobs that are put but not done */
#define BLOCKERS_MAX 64u
#define STEP_BYTES 65536u

static struct mcomp *grid;
static struct mcomp_dict *dict;
static struct mcomp_jobs *jobs;
static struct mcomp_log *events;
static unsigned seed;
static _Atomic bool stopping, producer_done;
static _Atomic uint64_t added[COUNTERS], keys_stored, produced, consumed;
static _Thread_local struct mcomp_error error;

static void require(bool holds, const char *what, int line)
{
    if (holds)
        return;
    fprintf(stderr, "line %d: %s: %s\n", line, what, error.text);
    _exit(1);
}
#define REQUIRE(condition) require(condition, #condition, __LINE__)
#define CALL(function, ...) REQUIRE(function(__VA_ARGS__, TIMEOUT_MS, &error) == MCOMP_OK)

/* ---- the dictionary ---- */

/** Increments a counter that no other thread changes, so each sum is known. */
static void *count(void *unused)
{
    struct mcomp_value sum = {0};
    for (uint8_t key = 1; !stopping; key = (uint8_t)(key % (COUNTERS - 1) + 1)) {
        CALL(mcomp_dict_add, dict, &key, sizeof key, mcomp_integer(1), 0, &sum);
        REQUIRE((uint64_t)sum.integer == ++added[key]);
    }
    mcomp_value_free(&sum);
    return unused;
}

static size_t value_bytes(uint32_t key)
{
    return key % 20 == 0 ? LONG_VALUE_BYTES : 3000;
}

/** Fills the dictionary, and then keeps replacing the values. Before a value is replaced, the previous one must be
 *  there. */
static void *fill(void *unused)
{
    static uint8_t bytes[LONG_VALUE_BYTES];
    struct mcomp_value before = {0};
    for (uint64_t i = 0; !stopping || i < KEYS; i++) {
        uint32_t key = (uint32_t)(i % KEYS);
        uint8_t round = (uint8_t)(i / KEYS);
        memset(bytes, round, value_bytes(key));
        CALL(mcomp_dict_put, dict, &key, sizeof key, mcomp_bytes(MCOMP_VALUE_DATA, bytes, value_bytes(key)), 0,
             MCOMP_PUT_ALWAYS, &before);
        memset(bytes, round - 1, value_bytes(key));
        REQUIRE(i < KEYS ? before.type == MCOMP_VALUE_NONE
                         : before.bytes == value_bytes(key) && memcmp(before.data, bytes, before.bytes) == 0);
        keys_stored += i < KEYS;
    }
    mcomp_value_free(&before);
    return unused;
}

static int mark_key(void *seen, const struct mcomp_dict_entry *entry)
{
    uint32_t key;
    if (entry->key_bytes == sizeof key) {
        memcpy(&key, entry->key, sizeof key);
        REQUIRE(key < KEYS && ((uint8_t *)seen)[key]++ == 0);
    }
    return 0;
}

static void *scan(void *unused)
{
    do {
        uint8_t seen[KEYS] = {0};
        uint64_t stored = keys_stored;
        CALL(mcomp_dict_scan, dict, 1, mark_key, seen);
        REQUIRE(memchr(seen, 0, stored) == NULL);
        (void)poll(NULL, 0, 20);
    } while (!stopping);
    return unused;
}

/* ---- the queue and the log ---- */

/** Puts a job, appends an entry and increments counter 0, in one transaction. */
static void *produce(void *unused)
{
    const uint8_t key = 0;
    struct mcomp_txn *txn;
    REQUIRE(mcomp_txn_begin(grid, &txn, &error) == MCOMP_OK);
    while (!stopping) {
        const struct mcomp_value value = mcomp_integer((int64_t)produced + 1);
        if (produced > consumed + BACKLOG_MAX) {
            (void)poll(NULL, 0, 1);
            continue;
        }
        mcomp_txn_reset(txn);
        REQUIRE(mcomp_txn_jobs_put(txn, jobs, value, 0, NULL, &error) == MCOMP_OK &&
                mcomp_txn_log_append(txn, events, value, NULL, &error) == MCOMP_OK);
        REQUIRE(mcomp_txn_dict_add(txn, dict, &key, sizeof key, mcomp_integer(1), 0, NULL, &error) == MCOMP_OK);
        REQUIRE(mcomp_txn_commit(txn, TIMEOUT_MS, NULL, &error) == MCOMP_OK);
        added[key]++;
        produced++;
    }
    mcomp_txn_end(txn);
    producer_done = true;
    return unused;
}

static void *consume(void *unused)
{
    struct mcomp_job job = {0};
    while (!producer_done || consumed < produced) {
        enum mcomp_status status = mcomp_jobs_take(jobs, 200, 10 * TIMEOUT_MS, &job, TIMEOUT_MS, &error);
        if (status == MCOMP_NOT_FOUND)
            continue;
        REQUIRE(status == MCOMP_OK && job.attempts == 1 && (uint64_t)job.value.integer == job.number);
        CALL(mcomp_jobs_done, jobs, &job);
        consumed++;
    }
    mcomp_value_free(&job.value);
    return unused;
}

static int check_entry(void *last, const struct mcomp_log_entry *entry)
{
    REQUIRE(entry->number > *(uint64_t *)last && (uint64_t)entry->value.integer == entry->number);
    *(uint64_t *)last = entry->number;
    return 0;
}

static void *follow(void *unused)
{
    for (uint64_t last = 0; !producer_done || last < produced;)
        CALL(mcomp_log_read, events, last, 200, check_entry, &last);
    return unused;
}

/* ---- forcing migrations ---- */

static struct mcomp_region_info look_up(const char *name)
{
    struct mcomp_region *region;
    CALL(mcomp_region_open, grid, name, &region);
    const struct mcomp_region_info info = *mcomp_region_info(region);
    mcomp_region_close(region);
    return info;
}

static bool create_blocker(uint32_t number, uint64_t bytes, const struct mcomp_region_options *options)
{
    struct mcomp_region *region = NULL;
    char name[32];
    snprintf(name, sizeof name, "blocker-%" PRIu32, number);
    bool is_created = mcomp_region_create(grid, name, bytes, options, &region, TIMEOUT_MS, &error) == MCOMP_OK;
    mcomp_region_close(region);
    return is_created;
}

/** Lengthens a region after occupying the bytes behind it, and with `off_node` all other space on its node. */
static void force_migration(const char *name, bool off_node)
{
    const struct mcomp_region_info before = look_up(name);
    uint32_t node = (uint32_t)(before.address / mcomp_segment_size(grid));
    uint32_t blockers =
        create_blocker(0, 1, &(struct mcomp_region_options){.in_place = 1, .at = before.address + before.bytes});
    while (off_node && blockers < BLOCKERS_MAX &&
           create_blocker(blockers, before.bytes, &(struct mcomp_region_options){.on_node = 1, .node = node}))
        blockers++;
    enum mcomp_status status = mcomp_region_grow(grid, name, before.bytes + STEP_BYTES, TIMEOUT_MS, &error);
    const struct mcomp_region_info after = look_up(name);
    /* It may have grown by itself meanwhile. */
    REQUIRE(status == MCOMP_OK || status == MCOMP_RESOURCE_EXHAUSTED || after.bytes > before.bytes);
    while (blockers > 0) {
        char blocker[32];
        snprintf(blocker, sizeof blocker, "blocker-%" PRIu32, --blockers);
        CALL(mcomp_region_drop, grid, blocker);
    }
    if (after.address != before.address)
        printf("%s %" PRIu32 " %" PRIu64 "\n", name, node, after.address / mcomp_segment_size(grid));
    fflush(stdout);
}

static void *migrate(void *unused)
{
    static const char *const names[] = {"dict/d", "jobs/q", "log/l"};
    for (unsigned i = 0; !stopping; i++)
        force_migration(names[i % 3], i / 3 % 2 == seed % 2);
    return unused;
}

int main(int argc, char **argv)
{
    void *(*const routines[])(void *) = {count, fill, scan, produce, consume, follow, migrate};
    pthread_t threads[sizeof routines / sizeof *routines];
    struct mcomp_value value = {0};
    struct mcomp_jobs_counts counts;
    struct mcomp_log_state state;
    REQUIRE(argc == 3 && mcomp_open(&grid, argv[1], NULL, &error) == MCOMP_OK);
    seed = (unsigned)strtoul(argv[2], NULL, 10);
    CALL(mcomp_dict_open, grid, "d", NULL, &dict);
    CALL(mcomp_jobs_open, grid, "q", NULL, &jobs);
    CALL(mcomp_log_open, grid, "l", NULL, &events);
    for (size_t i = 0; i < sizeof threads / sizeof *threads; i++)
        REQUIRE(pthread_create(&threads[i], NULL, routines[i], NULL) == 0);
    while (getchar() != EOF) {
    }
    stopping = true;
    for (size_t i = 0; i < sizeof threads / sizeof *threads; i++)
        pthread_join(threads[i], NULL);
    for (uint8_t key = 0; key < COUNTERS; key++) {
        CALL(mcomp_dict_add, dict, &key, sizeof key, mcomp_integer(0), 0, &value);
        REQUIRE((uint64_t)value.integer == added[key]);
    }
    (void)scan(NULL);
    CALL(mcomp_jobs_count, jobs, &counts);
    CALL(mcomp_log_status, events, &state);
    REQUIRE(counts.waiting + counts.delayed + counts.taken + counts.failed == 0 && consumed == produced &&
            state.last == produced);
    puts("ok");
    mcomp_value_free(&value);
    mcomp_log_close(events);
    mcomp_jobs_close(jobs);
    mcomp_dict_close(dict);
    mcomp_close(grid);
    return 0;
}
