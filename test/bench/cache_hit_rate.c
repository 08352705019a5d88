/* SPDX-License-Identifier: Apache-2.0 */
/* usage: cache_hit_rate BYTES EXPONENT SCANS [PORT]
 *
 * Measures the hit rate of a cache of BYTES bytes: gets a key, and puts it on a miss. Uses a new cache in the grid of
 * $MCOMP_CONFIG, or Redis on PORT. There are 200,000 keys of 16 bytes with values of 100 bytes; the k-th most popular
 * is requested with a probability proportional to 1 / k^EXPONENT. SCANS is the fraction of gets, from 0 to 1, for keys
 * that never recur. 64 gets are in flight at a time. The key sequence is deterministic.
 * Prints the hit rate of the second million of two million gets. */
#include <hiredis.h>
#include <inttypes.h>
#include <math.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "mcomp_dict.h"

#define KEYS 200000u
#define KEY_BYTES 16u
#define VALUE_BYTES 100u
#define GETS 2000000u
#define WARM 1000000u /* warm-up gets, which are not counted */
#define DEPTH 64u
#define T 60000u /* ms */

static double popularity[KEYS]; /* cumulative weights */
static double scans;
static uint64_t random_state = 1, scanned = KEYS;

struct lookup {
    char key[KEY_BYTES + 1];
    bool found;
};

static _Noreturn void fail(const char *reason)
{
    fprintf(stderr, "cache_hit_rate: %s\n", reason);
    exit(1);
}

static double random_fraction(void)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (double)(random_state >> 11) / (double)(UINT64_C(1) << 53);
}

static void init_popularity(double exponent)
{
    double sum = 0;
    for (uint32_t i = 0; i < KEYS; i++)
        popularity[i] = sum += pow(i + 1, -exponent);
}

static void next_lookup(struct lookup *lookup)
{
    uint64_t number = scanned;
    if (random_fraction() < scans) {
        scanned++;
    } else {
        double target = random_fraction() * popularity[KEYS - 1];
        uint32_t low = 0, high = KEYS - 1;
        while (low < high) {
            uint32_t middle = (low + high) / 2;
            if (popularity[middle] < target)
                low = middle + 1;
            else
                high = middle;
        }
        number = low;
    }
    snprintf(lookup->key, sizeof lookup->key, "key:%012" PRIu64, number);
    lookup->found = false;
}

/* ---- mcomp ---- */

static struct mcomp_queue *queue;
static struct mcomp_dict *cache;
static struct mcomp_error error;

static void check(enum mcomp_status status, const struct mcomp_error *reason)
{
    if (status != MCOMP_OK)
        fail(reason->text);
}

static void on_get(void *arg, const struct mcomp_completion *completion)
{
    struct lookup *lookup = arg;
    lookup->found = completion->status == MCOMP_OK;
    if (completion->status != MCOMP_NOT_FOUND)
        check(completion->status, completion->error);
}

static void on_put(void *arg, const struct mcomp_completion *completion)
{
    (void)arg;
    check(completion->status, completion->error);
}

static void open_cache(uint64_t bytes)
{
    const struct mcomp_dict_options options = {.bytes = bytes, .cache = 1};
    struct mcomp *grid;
    char name[32];
    snprintf(name, sizeof name, "cache%d", (int)getpid());
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    check(mcomp_dict_open(grid, name, &options, &cache, T, &error), &error);
    check(mcomp_queue_open(grid, &queue, &error), &error);
}

static void use_cache(struct lookup *lookups)
{
    static struct mcomp_value values[DEPTH];
    static const char text[VALUE_BYTES];
    for (uint32_t i = 0; i < DEPTH; i++)
        check(mcomp_queue_dict_get(queue, cache, lookups[i].key, KEY_BYTES, &values[i], T, on_get, &lookups[i], &error),
              &error);
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, T);
    for (uint32_t i = 0; i < DEPTH; i++)
        if (!lookups[i].found)
            check(mcomp_queue_dict_put(queue, cache, lookups[i].key, KEY_BYTES,
                                       mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), 0, MCOMP_PUT_ALWAYS, NULL, T,
                                       on_put, NULL, &error),
                  &error);
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, T);
}

/* ---- Redis ---- */

static redisContext *redis;

static void connect_to(uint16_t port)
{
    redis = redisConnect("127.0.0.1", port);
    if (!redis || redis->err)
        fail(redis ? redis->errstr : "out of memory");
}

/** Sends the pending commands, and reads one reply. Returns false if it is nil. */
static bool read_reply(void)
{
    redisReply *reply;
    if (redisGetReply(redis, (void **)&reply) != REDIS_OK)
        fail(redis->errstr);
    if (reply->type == REDIS_REPLY_ERROR)
        fail(reply->str);
    bool has_value = reply->type != REDIS_REPLY_NIL;
    freeReplyObject(reply);
    return has_value;
}

static void use_redis(struct lookup *lookups)
{
    static const char value[VALUE_BYTES];
    for (uint32_t i = 0; i < DEPTH; i++)
        redisAppendCommand(redis, "GET %s", lookups[i].key);
    for (uint32_t i = 0; i < DEPTH; i++)
        lookups[i].found = read_reply();
    for (uint32_t i = 0; i < DEPTH; i++)
        if (!lookups[i].found)
            redisAppendCommand(redis, "SET %s %b", lookups[i].key, value, sizeof value);
    for (uint32_t i = 0; i < DEPTH; i++)
        if (!lookups[i].found)
            (void)read_reply();
}

int main(int argc, char **argv)
{
    struct lookup lookups[DEPTH];
    uint64_t bytes = argc >= 4 ? strtoull(argv[1], NULL, 10) : 0, found = 0, gets = 0;
    if (bytes == 0) {
        fprintf(stderr, "usage: cache_hit_rate BYTES EXPONENT SCANS [PORT]\n");
        return 2;
    }
    init_popularity(strtod(argv[2], NULL));
    scans = strtod(argv[3], NULL);
    if (argc > 4)
        connect_to((uint16_t)strtoul(argv[4], NULL, 10));
    else
        open_cache(bytes);
    for (; gets < GETS; gets += DEPTH) {
        for (uint32_t i = 0; i < DEPTH; i++)
            next_lookup(&lookups[i]);
        (redis ? use_redis : use_cache)(lookups);
        for (uint32_t i = 0; i < DEPTH; i++)
            found += gets >= WARM && lookups[i].found;
    }
    printf("%.4f\n", (double)found / (GETS - WARM));
    return 0;
}
