/* SPDX-License-Identifier: Apache-2.0 */
/** Fills a dictionary that has no size, and checks it while it grows. Used by test_split.py and test/bench/growth.
 *
 *  usage: grower CONFIG NAME [keys=N] [bytes=N] [long=N] [rate=N] [check=1]
 *
 *      keys   stop after this many, instead of when the grid is full. A second run stores the same keys again, and may
 *             get further
 *      bytes  length of the values; default 3000
 *      long   make every Nth value a long one
 *      rate   puts per second; default as fast as possible
 *      check  run counters, transactions, scans and counts all the while
 *
 *  Prints a line of JSON when the puts are done. The checks go on until standard input closes; then all values are
 *  verified, and a second line follows. Any failed call or wrong result ends the program with status 1. */
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "mcomp_dict.h"
#include "mcomp_txn.h"

#define LEAD_MAX 256u /* keys that a writer may store ahead of the slowest */
#define WRITERS 4u
#define COUNTERS 64u
#define KEYS_MAX (UINT64_C(1) << 25)
#define LONG_BYTES 20000u
/* entries that one put moves to another block, if values have 3000 bytes and counters are few */
#define MOVED_PER_PUT_MAX 32u
#define TIMEOUT_MS 300000u
#define SECOND_NS UINT64_C(1000000000)

#define REQUIRE(condition, ...) ((condition) ? (void)0 : (fprintf(stderr, __VA_ARGS__), fputc('\n', stderr), _Exit(1)))
#define CALL(call) REQUIRE((call) == MCOMP_OK, "%s: %s", #call, error.text)

static struct {
    const char *config, *name;
    uint64_t keys, bytes, long_every, rate, check;
} options = {.keys = KEYS_MAX, .bytes = 3000};

/** Writer w stores the keys w, w + WRITERS, w + 2 * WRITERS, and so on. */
static struct writer {
    pthread_t thread;
    _Atomic uint64_t stored;
    uint64_t payload, longest_ns;
    struct mcomp_error refusal;
} writers[WRITERS];

static _Atomic bool is_full, is_stopping;
static _Atomic uint64_t scans, scans_across_splits, additions;
static pthread_cond_t became_full;
static uint64_t start_ns;

/** Each thread has its own handles, so that each must notice every split by itself. */
struct client {
    struct mcomp *grid;
    struct mcomp_dict *dict;
};

static struct client open_client(void)
{
    struct client client;
    struct mcomp_error error;
    /* On a busy machine, concurrent TLS handshakes take seconds. */
    const struct mcomp_options patient = {.connect_timeout_ms = TIMEOUT_MS};
    CALL(mcomp_open(&client.grid, options.config, &patient, &error));
    CALL(mcomp_dict_open(client.grid, options.name, NULL, &client.dict, TIMEOUT_MS, &error));
    return client;
}

static void close_client(struct client *client)
{
    mcomp_dict_close(client->dict);
    mcomp_close(client->grid);
}

static size_t format_key(char key[32], char kind, uint64_t number)
{
    return (size_t)snprintf(key, 32, "%c%" PRIu64, kind, number);
}

static size_t make_value(uint64_t number, uint8_t value[LONG_BYTES])
{
    size_t bytes = options.long_every && number % options.long_every == 0 ? LONG_BYTES : options.bytes;
    memset(value, (int)(number % 255) + 1, bytes);
    memcpy(value, &number, sizeof number);
    return bytes;
}

/* ---- puts ---- */

/** Waits for the time of the next put, or until the grid is full. */
static void wait_until_due(uint64_t due_ns)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    while (!is_full && clock_mono_ns() < due_ns)
        (void)clock_cond_wait(&became_full, &lock, due_ns);
    pthread_mutex_unlock(&lock);
}

/** Waits while the writer is far ahead of another. A second run with somewhat more keys then stores all keys of the
 *  first again. */
static void wait_for_other_writers(const struct writer *writer)
{
    for (uint32_t i = 0; i < WRITERS; i++)
        while (!is_full && writer->stored > writers[i].stored + LEAD_MAX)
            wait_until_due(clock_mono_ns() + SECOND_NS / 1000);
}

static void *run_writer(void *arg)
{
    struct writer *writer = arg;
    struct client client = open_client();
    uint8_t value[LONG_BYTES];
    char key[32];
    for (uint64_t number = (uint64_t)(writer - writers); number < options.keys && !is_full; number += WRITERS) {
        struct mcomp_error error;
        size_t bytes = make_value(number, value);
        wait_for_other_writers(writer);
        if (options.rate)
            wait_until_due(start_ns + number * SECOND_NS / options.rate);
        uint64_t begin_ns = clock_mono_ns();
        enum mcomp_status status =
            mcomp_dict_put(client.dict, key, format_key(key, 'k', number), mcomp_bytes(MCOMP_VALUE_DATA, value, bytes),
                           0, MCOMP_PUT_ALWAYS, NULL, TIMEOUT_MS, &error);
        uint64_t took_ns = clock_mono_ns() - begin_ns;
        if (status == MCOMP_RESOURCE_EXHAUSTED) {
            writer->refusal = error;
            is_full = true;
            pthread_cond_broadcast(&became_full);
            break;
        }
        CALL(status);
        writer->longest_ns = took_ns > writer->longest_ns ? took_ns : writer->longest_ns;
        writer->payload += bytes;
        writer->stored++;
    }
    close_client(&client);
    return NULL;
}

/* ---- counters ---- */

static void add_in_transaction(struct client *client, uint32_t first, uint32_t second, int64_t *expected)
{
    struct mcomp_value sums[2] = {{0}};
    struct mcomp_error error;
    struct mcomp_txn *txn;
    char key[32];
    CALL(mcomp_txn_begin(client->grid, &txn, &error));
    CALL(
        mcomp_txn_dict_add(txn, client->dict, key, format_key(key, 'c', first), mcomp_integer(1), 0, &sums[0], &error));
    CALL(mcomp_txn_dict_add(txn, client->dict, key, format_key(key, 'c', second), mcomp_integer(1), 0, &sums[1],
                            &error));
    CALL(mcomp_txn_commit(txn, TIMEOUT_MS, NULL, &error));
    mcomp_txn_end(txn);
    expected[first]++;
    expected[second]++;
    REQUIRE(sums[0].integer == expected[first] && sums[1].integer == expected[second],
            "a transaction on counters %u and %u has wrong sums", first, second);
    mcomp_value_free(&sums[0]);
    mcomp_value_free(&sums[1]);
}

static void *run_counters(void *arg)
{
    struct client client = open_client();
    struct mcomp_value value = {0};
    struct mcomp_error error;
    int64_t expected[COUNTERS] = {0};
    char key[32];
    for (uint32_t round = 0; !is_stopping; round++) {
        uint32_t counter = round % COUNTERS, other = (counter + 1 + round / COUNTERS % (COUNTERS - 1)) % COUNTERS;
        CALL(mcomp_dict_add(client.dict, key, format_key(key, 'c', counter), mcomp_integer(1), 0, &value, TIMEOUT_MS,
                            &error));
        expected[counter]++;
        REQUIRE(value.integer == expected[counter], "counter %u is %" PRId64 ", not %" PRId64, counter, value.integer,
                expected[counter]);
        add_in_transaction(&client, counter, other, expected);
        CALL(mcomp_dict_get(client.dict, key, format_key(key, 'c', other), &value, TIMEOUT_MS, &error));
        REQUIRE(value.integer == expected[other], "counter %u reads as %" PRId64 ", not %" PRId64, other, value.integer,
                expected[other]);
        additions += 3;
    }
    mcomp_value_free(&value);
    close_client(&client);
    return arg;
}

/* ---- scans and counts ---- */

struct scan {
    bool only_keys;
    uint8_t *seen; /* one bit for each key; the counters come last */
};

static int visit_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct scan *scan = arg;
    const char *key = entry->key;
    uint8_t value[LONG_BYTES];
    uint64_t number = strtoull(key + 1, NULL, 10), bit = key[0] == 'c' ? KEYS_MAX + number : number;
    REQUIRE(bit < KEYS_MAX + COUNTERS && !(scan->seen[bit / 8] & 1u << bit % 8), "a scan returned %s twice", key);
    scan->seen[bit / 8] |= (uint8_t)(1u << bit % 8);
    if (key[0] == 'k' && !scan->only_keys)
        REQUIRE(entry->value.bytes == make_value(number, value) &&
                    memcmp(entry->value.data, value, entry->value.bytes) == 0,
                "%s has a wrong value", key);
    return 0;
}

static uint64_t count_stored(void)
{
    uint64_t stored = options.check ? COUNTERS : 0;
    for (uint32_t i = 0; i < WRITERS; i++)
        stored += writers[i].stored;
    return stored;
}

/** Checks the number of entries, given that `in_flight` puts may not have returned yet. Returns the number of parts. */
static uint32_t check_count(struct client *client, uint32_t in_flight)
{
    struct mcomp_dict_state state;
    struct mcomp_error error;
    uint64_t least = count_stored();
    CALL(mcomp_dict_status(client->dict, &state, TIMEOUT_MS, &error));
    uint64_t most = count_stored() + in_flight;
    /* Blocks are counted one after the other, so entries that move to another block meanwhile count twice or not at
     * all. */
    uint64_t moved = (most - least) * MOVED_PER_PUT_MAX;
    REQUIRE(state.entries + moved >= least && state.entries <= most + moved,
            "%" PRIu64 " entries, not %" PRIu64 " to %" PRIu64, state.entries, least, most);
    return state.parts;
}

/** Checks that a scan returns each key at most once, and all keys that were there when it began. */
static void check_scan(struct client *client, bool only_keys)
{
    struct scan scan = {only_keys, calloc((KEYS_MAX + COUNTERS) / 8, 1)};
    struct mcomp_error error;
    uint64_t stored[WRITERS];
    REQUIRE(scan.seen, "out of memory");
    for (uint32_t i = 0; i < WRITERS; i++)
        stored[i] = writers[i].stored;
    CALL(mcomp_dict_scan(client->dict, only_keys, visit_entry, &scan, TIMEOUT_MS, &error));
    for (uint32_t i = 0; i < WRITERS; i++)
        for (uint64_t number = i; number < stored[i] * WRITERS; number += WRITERS)
            REQUIRE(scan.seen[number / 8] & 1u << number % 8, "a scan missed k%" PRIu64, number);
    for (uint32_t i = 0; options.check && i < COUNTERS / 8; i++)
        REQUIRE(scan.seen[KEYS_MAX / 8 + i] == UINT8_MAX, "a scan missed a counter");
    free(scan.seen);
}

static void *run_scans(void *arg)
{
    struct client client = open_client();
    for (uint32_t parts = check_count(&client, WRITERS); !is_stopping; scans++) {
        check_scan(&client, scans % 2);
        uint32_t parts_before = parts;
        parts = check_count(&client, WRITERS);
        scans_across_splits += parts != parts_before;
    }
    close_client(&client);
    return arg;
}

/* ---- main ---- */

static void parse_options(int argc, char **argv)
{
    const struct {
        const char *prefix;
        uint64_t *value;
    } known[] = {{"keys=", &options.keys},
                 {"bytes=", &options.bytes},
                 {"long=", &options.long_every},
                 {"rate=", &options.rate},
                 {"check=", &options.check}};
    REQUIRE(argc >= 3, "usage: grower CONFIG NAME [keys=N] [bytes=N] [long=N] [rate=N] [check=1]");
    options.config = argv[1];
    options.name = argv[2];
    for (int i = 3; i < argc; i++) {
        size_t index = 0;
        while (index < sizeof known / sizeof *known &&
               strncmp(argv[i], known[index].prefix, strlen(known[index].prefix)) != 0)
            index++;
        REQUIRE(index < sizeof known / sizeof *known, "unknown option %s", argv[i]);
        *known[index].value = strtoull(argv[i] + strlen(known[index].prefix), NULL, 10);
    }
    REQUIRE(options.keys <= KEYS_MAX && options.bytes >= sizeof(uint64_t) && options.bytes <= LONG_BYTES,
            "keys or bytes is out of range");
}

static void fill(void)
{
    uint64_t payload = 0, longest_ns = 0;
    clock_cond_init(&became_full);
    start_ns = clock_mono_ns();
    for (uint32_t i = 0; i < WRITERS; i++)
        REQUIRE(pthread_create(&writers[i].thread, NULL, run_writer, &writers[i]) == 0, "no thread");
    for (uint32_t i = 0; i < WRITERS; i++) {
        pthread_join(writers[i].thread, NULL);
        payload += writers[i].payload;
        longest_ns = writers[i].longest_ns > longest_ns ? writers[i].longest_ns : longest_ns;
        if (writers[i].refusal.status != MCOMP_OK)
            fprintf(stderr, "%s\n", writers[i].refusal.text);
    }
    printf("{\"entries\": %" PRIu64 ", \"payload\": %" PRIu64 ", \"is_full\": %s, \"longest_ns\": %" PRIu64
           ", \"elapsed_ns\": %" PRIu64 "}\n",
           count_stored(), payload, is_full ? "true" : "false", longest_ns, clock_mono_ns() - start_ns);
    fflush(stdout);
}

int main(int argc, char **argv)
{
    struct mcomp_error error;
    pthread_t counters, scanner;
    char key[32];
    parse_options(argc, argv);
    struct client client = open_client();
    for (uint32_t i = 0; options.check && i < COUNTERS; i++)
        CALL(mcomp_dict_add(client.dict, key, format_key(key, 'c', i), mcomp_integer(0), 0, NULL, TIMEOUT_MS, &error));
    if (options.check)
        REQUIRE(pthread_create(&counters, NULL, run_counters, NULL) == 0 &&
                    pthread_create(&scanner, NULL, run_scans, NULL) == 0,
                "no thread");
    fill();
    while (getchar() != EOF) {
    }
    is_stopping = true;
    if (options.check) {
        pthread_join(counters, NULL);
        pthread_join(scanner, NULL);
    }
    check_scan(&client, false); /* This handle still knows only the first part. */
    printf("{\"parts\": %" PRIu32 ", \"scans\": %" PRIu64 ", \"scans_across_splits\": %" PRIu64
           ", \"additions\": %" PRIu64 "}\n",
           check_count(&client, 0), (uint64_t)scans, (uint64_t)scans_across_splits, (uint64_t)additions);
    close_client(&client);
    return 0;
}
