/* SPDX-License-Identifier: Apache-2.0 */
/* usage: one mcomp|redis
 *
 * Measures the cost of client calls. test/bench/client_programs.py describes the input and output, and compiles this
 * program as a user would. */
#define _GNU_SOURCE
#include <hiredis.h>
#include <inttypes.h>
#include <mcomp.h>
#include <mcomp_dict.h>
#include <mcomp_jobs.h>
#include <mcomp_lock.h>
#include <mcomp_region.h>
#include <mcomp_txn.h>
#include <openssl/ssl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define ENTRIES 100000u
#define SLOTS 1000u
#define VALUE_BYTES 64u
#define BATCH_MAX 100u
#define CALLS_MAX 1000u
#define SAMPLES_MAX 50000000u
#define T 60000u /* ms */

/* The kinds from GET_MANY on allow only one call in flight. */
enum kind { READ, WRITE, ADD, TRANSACTION, GET, PUT, GET_MANY, PUT_MANY, TRANSFER, HOT_TRANSFER, LOCK, JOB, KINDS };
static const char *const names[KINDS] = {"read",     "write",    "add",      "transaction",  "get",  "put",
                                         "get_many", "put_many", "transfer", "hot_transfer", "lock", "job"};

/* The parameters of the current measurement. */
static enum kind kind;
static uint32_t key_count, batch;
static size_t entry_bytes;

static bool is_text;
static char value[1 << 20];
static char key_names[ENTRIES][20];
static struct mcomp_key keys[ENTRIES];
static uint64_t random_state;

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
    return &keys[random_below(key_count)];
}

static uint32_t other_slot(uint32_t slot)
{
    return (slot + 1 + random_below(key_count - 1)) % key_count;
}

/* ---- measurements ---- */

static uint32_t *latencies; /* ns */
static uint64_t number, start_at, end_at, cpu_start;

/** Records a completed call, given its start time. Returns true if another call should be made. */
static bool record_call(uint64_t start)
{
    uint64_t now = now_ns(CLOCK_MONOTONIC);
    if (number == SAMPLES_MAX)
        fail("too many calls: measure for a shorter time");
    latencies[number++] = (uint32_t)(now - start);
    return now < end_at;
}

static int compare(const void *a, const void *b)
{
    uint32_t one = *(const uint32_t *)a, other = *(const uint32_t *)b;
    return (one > other) - (one < other);
}

static void print_results(void)
{
    uint64_t elapsed = now_ns(CLOCK_MONOTONIC) - start_at, used = now_ns(CLOCK_PROCESS_CPUTIME_ID) - cpu_start;
    qsort(latencies, number, sizeof *latencies, compare);
    printf("{\"calls\": %" PRIu64 ", \"p50_ns\": %" PRIu32 ", \"per_second\": %.1f, \"processor_ns\": %.1f}\n", number,
           latencies[number / 2], (double)number / (double)elapsed * 1e9, (double)used / (double)number);
    if (fflush(stdout) != 0)
        fail("cannot write the results");
}

/* ---- mcomp ---- */

static struct mcomp *grid;
static struct mcomp_region *region, *numbers;
static struct mcomp_dict *dict;
static struct mcomp_error error;

static void check(enum mcomp_status status, const struct mcomp_error *reason)
{
    if (status != MCOMP_OK)
        fail(reason->text);
}

static void add_transfer(struct mcomp_txn *txn)
{
    uint32_t from = random_below(key_count);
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
    return mcomp_bytes(is_text ? MCOMP_VALUE_TEXT : MCOMP_VALUE_DATA, value, entry_bytes);
}

static void check_entry(const struct mcomp_value *entry)
{
    if (entry->bytes != entry_bytes)
        fail("the dictionary has no such key");
}

static void call_mcomp_batch(void)
{
    static struct mcomp_value values[BATCH_MAX], found[BATCH_MAX];
    const struct mcomp_key *first = &keys[random_below(key_count - batch + 1)];
    if (kind == PUT_MANY) {
        for (uint32_t i = 0; i < batch; i++)
            values[i] = entry_value();
        check(mcomp_dict_put_many(dict, first, values, batch, 0, T, &error), &error);
    } else {
        check(mcomp_dict_get_many(dict, first, found, batch, T, &error), &error);
        check_entry(&found[batch - 1]);
    }
}

static void call_mcomp_transfer(void)
{
    static struct mcomp_dict *accounts, *spread;
    static struct mcomp_txn *txn;
    if (!txn) {
        check(mcomp_dict_open(grid, "accounts", NULL, &accounts, T, &error), &error);
        check(mcomp_dict_open(grid, "spread", NULL, &spread, T, &error), &error);
        check(mcomp_txn_begin(grid, &txn, &error), &error);
    }
    struct mcomp_dict *target = kind == TRANSFER ? accounts : spread;
    uint32_t from = random_below(key_count), to = other_slot(from);
    mcomp_txn_reset(txn);
    check(mcomp_txn_dict_add(txn, target, keys[from].data, keys[from].bytes, mcomp_integer(-1), 0, NULL, &error),
          &error);
    check(mcomp_txn_dict_add(txn, target, keys[to].data, keys[to].bytes, mcomp_integer(1), 0, NULL, &error), &error);
    check(mcomp_txn_commit(txn, T, NULL, &error), &error);
}

static void call_mcomp_lock(void)
{
    char name[20];
    struct mcomp_lock *lock;
    snprintf(name, sizeof name, "lock-%" PRIu32, random_below(key_count));
    check(mcomp_lock_take_named(grid, name, NULL, &lock, T, &error), &error);
    mcomp_lock_release(lock);
}

static void call_mcomp_job(void)
{
    static struct mcomp_jobs *jobs;
    static struct mcomp_job job;
    if (!jobs)
        check(mcomp_jobs_open(grid, "jobs", NULL, &jobs, T, &error), &error);
    check(mcomp_jobs_put(jobs, entry_value(), 0, NULL, T, &error), &error);
    check(mcomp_jobs_take(jobs, T, 0, &job, T, &error), &error);
    check(mcomp_jobs_done(jobs, &job, T, &error), &error);
}

static void call_mcomp(struct caller *caller)
{
    if (kind == READ) {
        check(mcomp_region_read(region, VALUE_BYTES * random_slot(), caller->found, VALUE_BYTES, T, &error), &error);
    } else if (kind == WRITE) {
        check(mcomp_region_write(region, VALUE_BYTES * random_slot(), value, VALUE_BYTES, T, &error), &error);
    } else if (kind == ADD) {
        check(mcomp_region_fetch_add(numbers, 8 * random_slot(), 1, NULL, T, &error), &error);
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
    } else if (kind == TRANSFER || kind == HOT_TRANSFER) {
        call_mcomp_transfer();
    } else if (kind == LOCK) {
        call_mcomp_lock();
    } else if (kind == JOB) {
        call_mcomp_job();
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
        check(mcomp_region_address(numbers, 8 * random_slot(), 8, &address, &error), &error);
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

static void open_mcomp(void)
{
    struct mcomp_queue *queue = NULL;
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    check(mcomp_region_open(grid, "values", &region, T, &error), &error);
    check(mcomp_region_open(grid, "numbers", &numbers, T, &error), &error);
    check(mcomp_dict_open(grid, "texts", NULL, &dict, T, &error), &error);
    check(mcomp_queue_open(grid, &queue, &error), &error);
    for (uint32_t i = 0; i < CALLS_MAX; i++) {
        callers[i].queue = queue;
        check(mcomp_region_txn_begin(numbers, &callers[i].txn, &error), &error);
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
    check(mcomp_region_check(kind < ADD ? region : numbers, T, &error), &error);
    check(mcomp_dict_refresh(dict, T, &error), &error);
    for (uint32_t i = 0; i < calls; i++)
        submit(&callers[i]);
    while (mcomp_queue_pending(callers->queue) > 0)
        mcomp_queue_run(callers->queue, -1);
}

/* ---- Redis ---- */

static redisContext *redis;
static SSL *tls; /* set in the production setup */

/** Like redisGetReply(), for TLS, which hiredis 0.14 lacks. */
static int get_tls_reply(void **reply)
{
    char input[16384];
    if (sdslen(redis->obuf) > 0 && SSL_write(tls, redis->obuf, (int)sdslen(redis->obuf)) <= 0)
        fail("cannot send to Redis");
    sdsclear(redis->obuf);
    while (redisGetReplyFromReader(redis, reply) == REDIS_OK) {
        if (*reply)
            return REDIS_OK;
        int bytes = SSL_read(tls, input, sizeof input);
        if (bytes <= 0 || redisReaderFeed(redis->reader, input, (size_t)bytes) != REDIS_OK)
            fail("cannot receive from Redis");
    }
    return REDIS_ERR;
}

/** Receives `count` replies. Returns false if one of them is nil. */
static bool receive_replies(int count)
{
    bool has_values = true;
    while (count-- > 0) {
        redisReply *reply;
        if ((tls ? get_tls_reply((void **)&reply) : redisGetReply(redis, (void **)&reply)) != REDIS_OK)
            fail(redis->errstr);
        if (reply->type == REDIS_REPLY_ERROR)
            fail(reply->str);
        has_values &= reply->type != REDIS_REPLY_NIL;
        freeReplyObject(reply);
    }
    return has_values;
}

/** Like receive_replies(), but also waits for the replica in the production setup. */
static bool complete_writes(int count)
{
    if (tls)
        redisAppendCommand(redis, "WAIT 1 0");
    return receive_replies(count + (tls != NULL));
}

/** Takes a lock, and queues its release. */
static int queue_redis_lock(void)
{
    unsigned lock = random_below(key_count), token = random_below(UINT32_MAX);
    do
        redisAppendCommand(redis, "SET lock-%u %u NX PX 10000", lock, token);
    while (!complete_writes(1));
    return redisAppendCommand(redis, "EVALSHA %s 1 lock-%u %u", getenv("REDIS_UNLOCK"), lock, token);
}

/** Puts and takes a job, and queues its removal. */
static int queue_redis_job(void)
{
    redisAppendCommand(redis, "LPUSH jobs %b", value, entry_bytes);
    complete_writes(1);
    redisAppendCommand(redis, "LMOVE jobs taken RIGHT LEFT");
    complete_writes(1);
    return redisAppendCommand(redis, "LREM taken 1 %b", value, entry_bytes);
}

static int queue_redis_batch(void)
{
    const char *words[1 + 2 * BATCH_MAX] = {kind == GET_MANY ? "MGET" : "MSET"};
    size_t lengths[1 + 2 * BATCH_MAX] = {4};
    const struct mcomp_key *first = &keys[random_below(key_count - batch + 1)];
    int count = 1;
    for (const struct mcomp_key *key = first; key < first + batch; key++) {
        words[count] = key->data;
        lengths[count++] = key->bytes;
        if (kind == PUT_MANY) {
            words[count] = value;
            lengths[count++] = entry_bytes;
        }
    }
    return redisAppendCommandArgv(redis, count, words, lengths);
}

static void queue_redis_call(void)
{
    int status;
    if (kind == LOCK) {
        status = queue_redis_lock();
    } else if (kind == JOB) {
        status = queue_redis_job();
    } else if (kind == GET_MANY || kind == PUT_MANY) {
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
                                        (const char *[]){kind == GET ? "GET" : "SET", key->data, value},
                                        (const size_t[]){3, key->bytes, entry_bytes});
    } else {
        uint32_t from = random_below(key_count);
        status = redisAppendCommand(redis, "MULTI") | redisAppendCommand(redis, "INCRBY number:%u -1", from);
        status |= redisAppendCommand(redis, "INCRBY number:%u 1", other_slot(from)) | redisAppendCommand(redis, "EXEC");
    }
    if (status != REDIS_OK)
        fail(redis->errstr);
}

static void receive_redis_reply(void)
{
    int count = kind == TRANSACTION || kind == TRANSFER || kind == HOT_TRANSFER ? 4 : 1;
    bool skips_replica = kind == READ || kind == GET || kind == GET_MANY || kind == LOCK;
    if (!(skips_replica ? receive_replies(count) : complete_writes(count)))
        fail("Redis has no such key");
}

static void open_redis(void)
{
    const char *path = getenv("REDIS_SOCKET"), *port = getenv("REDIS_PORT");
    redis = path ? redisConnectUnix(path) : redisConnect("127.0.0.1", port ? (int)strtol(port, NULL, 10) : 6379);
    if (!redis || redis->err)
        fail("cannot connect to Redis");
    if (!getenv("MCOMP_CERT"))
        return;
    tls = SSL_new(SSL_CTX_new(TLS_client_method()));
    if (!tls || SSL_use_certificate_chain_file(tls, getenv("MCOMP_CERT")) != 1 ||
        SSL_use_PrivateKey_file(tls, getenv("MCOMP_KEY"), SSL_FILETYPE_PEM) != 1 || SSL_set_fd(tls, redis->fd) != 1 ||
        SSL_connect(tls) != 1)
        fail("cannot connect to Redis with TLS");
    SSL_set_read_ahead(tls, 1);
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

/** Reads the parameters of a measurement, and starts its clocks. Returns the number of calls to keep in flight, or 0 at
 * the end of the input. */
static uint32_t start_measurement(void)
{
    char name[20];
    double seconds;
    uint32_t calls;
    if (scanf("%lf %19s %" SCNu32 " %" SCNu32 " %zu %" SCNu32, &seconds, name, &calls, &key_count, &entry_bytes,
              &batch) != 6)
        return 0;
    for (kind = 0; kind < KINDS && strcmp(name, names[kind]) != 0;)
        kind++;
    if (kind == KINDS || calls > (kind >= GET_MANY || tls ? 1 : CALLS_MAX) || key_count > ENTRIES ||
        entry_bytes > sizeof value || batch > BATCH_MAX)
        fail("the kind of call is unknown, or a number is too large");
    number = 0;
    start_at = now_ns(CLOCK_MONOTONIC);
    end_at = start_at + (uint64_t)(seconds * 1e9);
    cpu_start = now_ns(CLOCK_PROCESS_CPUTIME_ID);
    return calls;
}

int main(int argc, char **argv)
{
    if (argc != 2)
        fail("usage: one mcomp|redis");
    const char *uses_bytes = getenv("BENCH_BYTES");
    is_text = !uses_bytes || !*uses_bytes;
    random_state = (uint64_t)getpid();
    memset(value, 'x', sizeof value);
    for (uint32_t i = 0; i < ENTRIES; i++)
        keys[i] =
            (struct mcomp_key){key_names[i], (size_t)snprintf(key_names[i], sizeof key_names[i], "key:%012" PRIu32, i)};
    latencies = malloc(SAMPLES_MAX * sizeof *latencies);
    if (!latencies)
        fail("there is no memory");
    bool is_mcomp = strcmp(argv[1], "mcomp") == 0;
    if (is_mcomp)
        open_mcomp();
    else
        open_redis();
    for (uint32_t calls; (calls = start_measurement()) > 0;) {
        (is_mcomp ? run_mcomp : run_redis)(calls);
        print_results();
    }
    return 0;
}
