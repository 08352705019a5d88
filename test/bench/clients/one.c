/* SPDX-License-Identifier: Apache-2.0 */
/* usage: one mcomp|redis KIND CALLS SECONDS
 *
 * Measures the cost of client calls. test/bench/languages describes each KIND, and compiles this program as a user
 * would. CALLS is the number of calls kept in flight on one connection; 1 uses blocking calls. Prints a JSON object:
 * median latency in ns, calls per second, and client CPU time per call in ns. Measures again for each line of standard
 * input. */
#define _GNU_SOURCE
#include <hiredis.h>
#include <inttypes.h>
#include <mcomp.h>
#include <mcomp_dict.h>
#include <mcomp_region.h>
#include <mcomp_txn.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define ENTRIES 100000u
#define SLOTS 1000u
#define VALUE_BYTES 64u
#define BATCH 100u /* keys in one call */
#define BATCH_KEYS 10000u
#define BATCH_VALUE_BYTES 100u
#define CALLS_MAX 1000u
#define SAMPLES_MAX 50000000u
#define T 60000u /* ms */

enum kind { READ, WRITE, ADD, TRANSACTION, GET, PUT, GET_MANY, PUT_MANY, KINDS };
static const char *const names[KINDS] = {"read", "write", "add", "transaction", "get", "put", "get_many", "put_many"};

static enum kind kind;
static char value[VALUE_BYTES + 1];
static char batch_value[BATCH_VALUE_BYTES];
static char key_names[ENTRIES][20];
static struct mcomp_key keys[ENTRIES];
static uint64_t random_state = 1;

static _Noreturn void fail(const char *reason)
{
    fprintf(stderr, "one: %s\n", reason);
    exit(1);
}

static uint64_t now_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

static uint32_t random_below(uint32_t limit)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(random_state >> 33) % limit;
}

static uint32_t random_slot(void)
{
    return random_below(SLOTS);
}

static const struct mcomp_key *random_key(void)
{
    return &keys[random_below(ENTRIES)];
}

static uint32_t other_slot(uint32_t slot)
{
    return (slot + 1 + random_slot() % (SLOTS - 1)) % SLOTS;
}

/* ---- measurements ---- */

static uint32_t *latencies; /* ns */
static uint64_t warm;       /* calls before the measurement starts */
static uint64_t number, start_at, end_at, cpu_start;
static double seconds;

/** Records a completed call, given its start time. Returns true if another call should be made. */
static bool record_call(uint64_t start)
{
    uint64_t now = now_ns(CLOCK_MONOTONIC);
    number++;
    if (number > warm && number - warm <= SAMPLES_MAX)
        latencies[number - warm - 1] = (uint32_t)(now - start);
    if (number == warm) {
        start_at = now;
        end_at = now + (uint64_t)(seconds * 1e9);
        cpu_start = now_ns(CLOCK_PROCESS_CPUTIME_ID);
    }
    return number <= warm || now < end_at;
}

static int compare(const void *a, const void *b)
{
    uint32_t one = *(const uint32_t *)a, other = *(const uint32_t *)b;
    return (one > other) - (one < other);
}

static void print_results(void)
{
    uint64_t elapsed = now_ns(CLOCK_MONOTONIC) - start_at, used = now_ns(CLOCK_PROCESS_CPUTIME_ID) - cpu_start,
             count = number - warm;
    if (count > SAMPLES_MAX)
        fail("too many calls: measure for a shorter time");
    qsort(latencies, count, sizeof *latencies, compare);
    printf("{\"p50_ns\": %" PRIu32 ", \"per_second\": %.1f, \"processor_ns\": %.1f}\n", latencies[count / 2],
           (double)count / (double)elapsed * 1e9, (double)used / (double)count);
    if (fflush(stdout) != 0)
        fail("cannot write the results");
}

/* ---- mcomp ---- */

static struct mcomp *grid;
static struct mcomp_region *region;
static struct mcomp_dict *dict;
static struct mcomp_error error;

static void check(enum mcomp_status status, const struct mcomp_error *reason)
{
    if (status != MCOMP_OK)
        fail(reason->text);
}

static void add_transfer(struct mcomp_txn *txn)
{
    uint32_t from = random_slot();
    check(mcomp_txn_add(txn, 8 * from, UINT64_MAX, NULL, &error), &error);
    check(mcomp_txn_add(txn, 8 * other_slot(from), 1, NULL, &error), &error);
}

struct caller {
    struct mcomp_queue *queue;
    struct mcomp_txn *txn;
    uint64_t start;
    char found[VALUE_BYTES];
    struct mcomp_value entry;
};

static struct caller callers[CALLS_MAX];

static struct mcomp_value entry_value(void)
{
    return mcomp_bytes(MCOMP_VALUE_TEXT, batch_value, sizeof batch_value);
}

static void check_entry(const struct mcomp_value *entry)
{
    if (entry->bytes != sizeof batch_value)
        fail("the dictionary has no such key");
}

static void call_mcomp_batch(void)
{
    static struct mcomp_value values[BATCH];
    const struct mcomp_key *first = &keys[random_below(BATCH_KEYS - BATCH + 1)];
    for (uint32_t i = 0; i < BATCH && kind == PUT_MANY; i++)
        values[i] = entry_value();
    if (kind == PUT_MANY)
        check(mcomp_dict_put_many(dict, first, values, BATCH, 0, T, &error), &error);
    else
        check(mcomp_dict_get_many(dict, first, values, BATCH, T, &error), &error);
    check_entry(&values[BATCH - 1]);
}

static void call_mcomp(struct caller *caller)
{
    if (kind == READ) {
        check(mcomp_region_read(region, VALUE_BYTES * random_slot(), caller->found, VALUE_BYTES, T, &error), &error);
    } else if (kind == WRITE) {
        check(mcomp_region_write(region, VALUE_BYTES * random_slot(), value, VALUE_BYTES, T, &error), &error);
    } else if (kind == ADD) {
        check(mcomp_region_fetch_add(region, 8 * random_slot(), 1, NULL, T, &error), &error);
    } else if (kind == TRANSACTION) {
        mcomp_txn_reset(caller->txn);
        add_transfer(caller->txn);
        check(mcomp_txn_commit(caller->txn, T, NULL, &error), &error);
    } else if (kind == GET) {
        const struct mcomp_key *key = random_key();
        check(mcomp_dict_get(dict, key->data, key->bytes, &caller->entry, T, &error), &error);
        check_entry(&caller->entry);
    } else if (kind == PUT) {
        const struct mcomp_key *key = random_key();
        check(mcomp_dict_put(dict, key->data, key->bytes, entry_value(), 0, MCOMP_PUT_ALWAYS, NULL, T, &error), &error);
    } else {
        call_mcomp_batch();
    }
}

static void submit(struct caller *caller);

static void on_complete(void *arg, const struct mcomp_completion *completion)
{
    struct caller *caller = arg;
    check(completion->status, completion->error);
    if (kind == GET)
        check_entry(&caller->entry);
    if (record_call(caller->start))
        submit(caller);
}

static void submit(struct caller *caller)
{
    enum mcomp_status status;
    uint64_t address = 0;
    caller->start = now_ns(CLOCK_MONOTONIC);
    if (kind == READ) {
        status = mcomp_queue_region_read(caller->queue, region, VALUE_BYTES * random_slot(), caller->found, VALUE_BYTES,
                                         T, on_complete, caller, &error);
    } else if (kind == WRITE) {
        status = mcomp_queue_region_write(caller->queue, region, VALUE_BYTES * random_slot(), value, VALUE_BYTES, T,
                                          on_complete, caller, &error);
    } else if (kind == ADD) {
        check(mcomp_region_address(region, 8 * random_slot(), 8, &address, &error), &error);
        status = mcomp_queue_fetch_add(caller->queue, address, 1, T, on_complete, caller, &error);
    } else if (kind == GET) {
        const struct mcomp_key *key = random_key();
        status = mcomp_queue_dict_get(caller->queue, dict, key->data, key->bytes, &caller->entry, T, on_complete,
                                      caller, &error);
    } else if (kind == PUT) {
        const struct mcomp_key *key = random_key();
        status = mcomp_queue_dict_put(caller->queue, dict, key->data, key->bytes, entry_value(), 0, MCOMP_PUT_ALWAYS,
                                      NULL, T, on_complete, caller, &error);
    } else {
        mcomp_txn_reset(caller->txn);
        add_transfer(caller->txn);
        status = mcomp_queue_txn(caller->queue, caller->txn, T, on_complete, caller, &error);
    }
    check(status, &error);
}

static void open_mcomp(uint32_t calls)
{
    struct mcomp_queue *queue = NULL;
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    check(mcomp_region_open(grid, kind < ADD ? "values" : "numbers", &region, T, &error), &error);
    check(mcomp_dict_open(grid, "texts", NULL, &dict, T, &error), &error);
    if (calls > 1) {
        check(mcomp_region_check(region, T, &error), &error);
        check(mcomp_queue_open(grid, &queue, &error), &error);
    }
    for (uint32_t i = 0; i < calls; i++) {
        callers[i].queue = queue;
        check(mcomp_region_txn_begin(region, &callers[i].txn, &error), &error);
    }
}

static void run_mcomp(uint32_t calls)
{
    if (calls == 1) {
        do {
            callers->start = now_ns(CLOCK_MONOTONIC);
            call_mcomp(callers);
        } while (record_call(callers->start));
        return;
    }
    for (uint32_t i = 0; i < calls; i++)
        submit(&callers[i]);
    while (mcomp_queue_pending(callers->queue) > 0)
        mcomp_queue_run(callers->queue, -1);
}

/* ---- Redis ---- */

static redisContext *redis;

static int queue_redis_batch(void)
{
    const char *words[1 + 2 * BATCH] = {kind == GET_MANY ? "MGET" : "MSET"};
    size_t lengths[1 + 2 * BATCH] = {4};
    const struct mcomp_key *first = &keys[random_below(BATCH_KEYS - BATCH + 1)];
    int count = 1;
    for (const struct mcomp_key *key = first; key < first + BATCH; key++) {
        words[count] = key->data;
        lengths[count++] = key->bytes;
        if (kind == PUT_MANY) {
            words[count] = batch_value;
            lengths[count++] = sizeof batch_value;
        }
    }
    return redisAppendCommandArgv(redis, count, words, lengths);
}

static void queue_redis_call(void)
{
    int status;
    if (kind >= GET_MANY) {
        status = queue_redis_batch();
    } else if (kind == READ) {
        status = redisAppendCommand(redis, "GET value:%u", random_slot());
    } else if (kind == WRITE) {
        status = redisAppendCommand(redis, "SET value:%u %b", random_slot(), value, (size_t)VALUE_BYTES);
    } else if (kind == ADD) {
        status = redisAppendCommand(redis, "INCRBY number:%u 1", random_slot());
    } else if (kind == GET || kind == PUT) {
        const struct mcomp_key *key = random_key();
        status = redisAppendCommandArgv(redis, kind == GET ? 2 : 3,
                                        (const char *[]){kind == GET ? "GET" : "SET", key->data, batch_value},
                                        (const size_t[]){3, key->bytes, sizeof batch_value});
    } else {
        uint32_t from = random_slot();
        status = redisAppendCommand(redis, "MULTI") | redisAppendCommand(redis, "INCRBY number:%u -1", from);
        status |= redisAppendCommand(redis, "INCRBY number:%u 1", other_slot(from)) | redisAppendCommand(redis, "EXEC");
    }
    if (status != REDIS_OK)
        fail(redis->errstr);
}

static void receive_redis_reply(void)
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

static void open_redis(void)
{
    const char *path = getenv("REDIS_SOCKET"), *port = getenv("REDIS_PORT");
    redis = path ? redisConnectUnix(path) : redisConnect("127.0.0.1", port ? (int)strtol(port, NULL, 10) : 6379);
    if (!redis || redis->err)
        fail("cannot connect to Redis");
}

static void run_redis(uint32_t calls)
{
    static uint64_t start[CALLS_MAX]; /* start times of the calls in flight, in reply order */
    for (uint32_t i = 0; i < calls; i++) {
        start[i] = now_ns(CLOCK_MONOTONIC);
        queue_redis_call();
    }
    for (uint32_t at = 0, in_flight = calls; in_flight > 0; at = (at + 1) % calls) {
        receive_redis_reply();
        in_flight--;
        if (record_call(start[at])) {
            start[at] = now_ns(CLOCK_MONOTONIC);
            queue_redis_call();
            in_flight++;
        }
    }
}

int main(int argc, char **argv)
{
    while (argc == 5 && kind < KINDS && strcmp(argv[2], names[kind]) != 0)
        kind++;
    unsigned long calls = argc == 5 ? strtoul(argv[3], NULL, 10) : 0;
    seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (kind == KINDS || calls < 1 || calls > (kind >= GET_MANY ? 1 : CALLS_MAX) || !(seconds > 0 && seconds < 60)) {
        fprintf(stderr, "usage: one mcomp|redis read|write|add|transaction|get|put|get_many|put_many CALLS SECONDS\n");
        return 2;
    }
    memset(value, 'x', VALUE_BYTES);
    memset(batch_value, 'x', sizeof batch_value);
    for (uint32_t i = 0; i < ENTRIES; i++)
        keys[i] =
            (struct mcomp_key){key_names[i], (size_t)snprintf(key_names[i], sizeof key_names[i], "key:%012" PRIu32, i)};
    latencies = malloc(SAMPLES_MAX * sizeof *latencies);
    if (!latencies)
        fail("there is no memory");
    bool is_mcomp = strcmp(argv[1], "mcomp") == 0;
    if (is_mcomp)
        open_mcomp((uint32_t)calls);
    else
        open_redis();
    char line[16];
    warm = kind >= GET_MANY ? 300 : 3000;
    do {
        (is_mcomp ? run_mcomp : run_redis)((uint32_t)calls);
        print_results();
        number = 0;
        warm = calls;
    } while (fgets(line, sizeof line, stdin));
    return 0;
}
