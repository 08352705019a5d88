/* SPDX-License-Identifier: Apache-2.0 */
/* usage: one mcomp|redis KIND CALLS SECONDS
 *
 * Measures the cost of client calls. test/bench/languages describes each KIND, and compiles this program as a user would. CALLS is the number of calls
 * kept in flight on one connection; 1 uses blocking calls. Prints a JSON object: median latency in ns, calls per second, and client CPU time per call
 * in ns. */
#define _GNU_SOURCE
#include <hiredis.h>
#include <inttypes.h>
#include <mcomp.h>
#include <mcomp_region.h>
#include <mcomp_txn.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define WARM 3000u /* warm-up calls, which are not counted */
#define PLACES 1000u
#define VALUE_BYTES 64u
#define CALLS_MAX 1000u
#define TOOK_MAX 50000000u
#define T 60000u /* ms */

enum kind { READ, WRITE, ADD, TRANSACTION, KINDS };
static const char *const names[KINDS] = {"read", "write", "add", "transaction"};

static enum kind kind;
static char value[VALUE_BYTES + 1];
static uint64_t random_state = 1;

static _Noreturn void fail(const char *why)
{
    fprintf(stderr, "one: %s\n", why);
    exit(1);
}

static uint64_t now_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

static uint32_t any_place(void)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(random_state >> 33) % PLACES;
}

static uint32_t other_than(uint32_t place)
{
    return (place + 1 + any_place() % (PLACES - 1)) % PLACES;
}

/* ---- measurements ---- */

static uint32_t *took; /* ns */
static uint64_t number, begun_at, end_at, processor_at;
static double seconds;

/** Records a completed call, given its start time. Returns true if another call should be made. */
static bool note(uint64_t begun)
{
    uint64_t now = now_ns(CLOCK_MONOTONIC);
    number++;
    if (number > WARM && number - WARM <= TOOK_MAX)
        took[number - WARM - 1] = (uint32_t)(now - begun);
    if (number == WARM) {
        begun_at = now;
        end_at = now + (uint64_t)(seconds * 1e9);
        processor_at = now_ns(CLOCK_PROCESS_CPUTIME_ID);
    }
    return number < WARM || now < end_at;
}

static int compare(const void *a, const void *b)
{
    uint32_t one = *(const uint32_t *)a, other = *(const uint32_t *)b;
    return (one > other) - (one < other);
}

static void show(void)
{
    uint64_t lasted = now_ns(CLOCK_MONOTONIC) - begun_at, used = now_ns(CLOCK_PROCESS_CPUTIME_ID) - processor_at, count = number - WARM;
    if (count > TOOK_MAX)
        fail("too many calls: measure for a shorter time");
    qsort(took, count, sizeof *took, compare);
    printf("{\"p50_ns\": %" PRIu32 ", \"per_second\": %.1f, \"processor_ns\": %.1f}\n", took[count / 2], (double)count / (double)lasted * 1e9,
           (double)used / (double)count);
}

/* ---- mcomp ---- */

static struct mcomp *grid;
static struct mcomp_region *region;
static struct mcomp_error error;

static void check(enum mcomp_status status, const struct mcomp_error *why)
{
    if (status != MCOMP_OK)
        fail(why->text);
}

static void add_twice(struct mcomp_txn *txn)
{
    uint32_t from = any_place();
    check(mcomp_txn_add(txn, 8 * from, UINT64_MAX, NULL, &error), &error);
    check(mcomp_txn_add(txn, 8 * other_than(from), 1, NULL, &error), &error);
}

static void call_mcomp(struct mcomp_txn *txn)
{
    char found[VALUE_BYTES];
    if (kind == READ) {
        check(mcomp_region_read(region, VALUE_BYTES * any_place(), found, sizeof found, T, &error), &error);
    } else if (kind == WRITE) {
        check(mcomp_region_write(region, VALUE_BYTES * any_place(), value, VALUE_BYTES, T, &error), &error);
    } else if (kind == ADD) {
        check(mcomp_region_fetch_add(region, 8 * any_place(), 1, NULL, T, &error), &error);
    } else {
        mcomp_txn_reset(txn);
        add_twice(txn);
        check(mcomp_txn_commit(txn, T, NULL, &error), &error);
    }
}

struct caller {
    struct mcomp_queue *queue;
    struct mcomp_txn *txn;
    uint64_t begun;
    char found[VALUE_BYTES];
};

static void submit(struct caller *caller);

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct caller *caller = arg;
    check(completion->status, completion->error);
    if (note(caller->begun))
        submit(caller);
}

static void submit(struct caller *caller)
{
    enum mcomp_status status;
    uint64_t address = 0;
    caller->begun = now_ns(CLOCK_MONOTONIC);
    if (kind == READ) {
        status = mcomp_queue_region_read(caller->queue, region, VALUE_BYTES * any_place(), caller->found, VALUE_BYTES, T, complete, caller, &error);
    } else if (kind == WRITE) {
        status = mcomp_queue_region_write(caller->queue, region, VALUE_BYTES * any_place(), value, VALUE_BYTES, T, complete, caller, &error);
    } else if (kind == ADD) {
        check(mcomp_region_address(region, 8 * any_place(), 8, &address, &error), &error);
        status = mcomp_queue_fetch_add(caller->queue, address, 1, T, complete, caller, &error);
    } else {
        mcomp_txn_reset(caller->txn);
        add_twice(caller->txn);
        status = mcomp_queue_txn(caller->queue, caller->txn, T, complete, caller, &error);
    }
    check(status, &error);
}

static void run_mcomp(uint32_t calls)
{
    static struct caller callers[CALLS_MAX];
    struct mcomp_queue *queue;
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    check(mcomp_region_open(grid, kind < ADD ? "values" : "numbers", &region, T, &error), &error);
    for (uint32_t i = 0; i < calls; i++)
        check(mcomp_region_txn_begin(region, &callers[i].txn, &error), &error);
    if (calls == 1) {
        uint64_t begun;
        do {
            begun = now_ns(CLOCK_MONOTONIC);
            call_mcomp(callers[0].txn);
        } while (note(begun));
    } else {
        check(mcomp_region_check(region, T, &error), &error);
        check(mcomp_queue_open(grid, &queue, &error), &error);
        for (uint32_t i = 0; i < calls; i++) {
            callers[i].queue = queue;
            submit(&callers[i]);
        }
        while (mcomp_queue_pending(queue) > 0)
            mcomp_queue_run(queue, -1);
    }
    show();
}

/* ---- Redis ---- */

static redisContext *redis;

static void append(void)
{
    int status;
    if (kind == READ) {
        status = redisAppendCommand(redis, "GET value:%u", any_place());
    } else if (kind == WRITE) {
        status = redisAppendCommand(redis, "SET value:%u %b", any_place(), value, (size_t)VALUE_BYTES);
    } else if (kind == ADD) {
        status = redisAppendCommand(redis, "INCRBY number:%u 1", any_place());
    } else {
        uint32_t from = any_place();
        status = redisAppendCommand(redis, "MULTI") | redisAppendCommand(redis, "INCRBY number:%u -1", from);
        status |= redisAppendCommand(redis, "INCRBY number:%u 1", other_than(from)) | redisAppendCommand(redis, "EXEC");
    }
    if (status != REDIS_OK)
        fail(redis->errstr);
}

static void receive(void)
{
    for (int i = kind == TRANSACTION ? 4 : 1; i > 0; i--) {
        redisReply *reply;
        if (redisGetReply(redis, (void **)&reply) != REDIS_OK)
            fail(redis->errstr);
        if (reply->type == REDIS_REPLY_ERROR || reply->type == REDIS_REPLY_NIL)
            fail("Redis refuses the command, or has no such key");
        freeReplyObject(reply);
    }
}

static void run_redis(uint32_t calls)
{
    static uint64_t begun[CALLS_MAX]; /* in reply order */
    const char *port = getenv("REDIS_PORT");
    redis = redisConnect("127.0.0.1", port ? (int)strtol(port, NULL, 10) : 6379);
    if (!redis || redis->err)
        fail("cannot connect to Redis");
    for (uint32_t i = 0; i < calls; i++) {
        begun[i] = now_ns(CLOCK_MONOTONIC);
        append();
    }
    for (uint32_t at = 0, under_way = calls; under_way > 0; at = (at + 1) % calls) {
        receive();
        under_way--;
        if (note(begun[at])) {
            begun[at] = now_ns(CLOCK_MONOTONIC);
            append();
            under_way++;
        }
    }
    show();
}

int main(int argc, char **argv)
{
    while (argc == 5 && kind < KINDS && strcmp(argv[2], names[kind]) != 0)
        kind++;
    unsigned long calls = argc == 5 ? strtoul(argv[3], NULL, 10) : 0;
    seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (kind == KINDS || calls < 1 || calls > CALLS_MAX || !(seconds > 0 && seconds < 60)) {
        fprintf(stderr, "usage: one mcomp|redis read|write|add|transaction CALLS SECONDS\n");
        return 2;
    }
    memset(value, 'x', VALUE_BYTES);
    took = malloc(TOOK_MAX * sizeof *took);
    if (!took)
        fail("there is no memory");
    (strcmp(argv[1], "mcomp") == 0 ? run_mcomp : run_redis)((uint32_t)calls);
    return 0;
}
