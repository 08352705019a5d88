/* SPDX-License-Identifier: Apache-2.0 */
/* usage: dict_bench get|put|add|append CONNECTIONS DEPTH SECONDS
 *        dict_bench fill ENTRIES
 *
 * Runs gets, puts or adds on the grid of $MCOMP_CONFIG from one thread, with DEPTH requests in flight on each
 * connection; 1 and 1 uses blocking calls. There are 100,000 keys of 16 bytes with values of 100 bytes, as in
 * redis-benchmark. append adds such values to a log. Prints one JSON object: operations per second and the median
 * latency in ns.
 * fill puts ENTRIES entries into a new dictionary of initially 1 MiB, and prints the average and minimum region bytes
 * per entry, sampled every 1000 entries after the first quarter. */
#include <inttypes.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/histogram.h"
#include "mcomp_dict.h"
#include "mcomp_log.h"
#include "mcomp_region.h"

#define KEYS 100000u
#define BATCH_KEYS 500u /* divides KEYS */
#define VALUE_BYTES 100u
#define CONNECTIONS_MAX 64u
#define SAMPLE_INTERVAL 1000u
#define T 60000u /* ms */

enum kind { GET, PUT, ADD, APPEND, KINDS };
static const char *const names[KINDS] = {"get", "put", "add", "append"};

struct caller {
    struct mcomp_queue *queue;
    struct mcomp_value value;
    uint64_t start_ns;
};

static struct mcomp *grid;
static struct mcomp_dict *dict;
static struct mcomp_log *events;
static struct mcomp_error error;
static struct histogram latency;
static enum kind kind;
static uint64_t end_ns, random_state = 1;
static char text[VALUE_BYTES];

static void check(enum mcomp_status status, const struct mcomp_error *reason)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "dict_bench: %s\n", reason->text);
    exit(1);
}

/* "key:" and twelve digits. redis-benchmark also writes only the digits: printf() would take an eighth of this
 * program's time. */
#define KEY_BYTES 16u
static size_t make_key(char key[KEY_BYTES], uint64_t number)
{
    memcpy(key, "key:", 4);
    for (size_t at = KEY_BYTES; at > 4; number /= 10)
        key[--at] = (char)('0' + number % 10);
    return KEY_BYTES;
}

static uint64_t random_key(void)
{
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (random_state >> 33) % KEYS;
}

/* ---- pipelined calls ---- */

static void submit(struct caller *caller, uint64_t now_ns);

static void on_complete(void *arg, const struct mcomp_completion *completion)
{
    struct caller *caller = arg;
    uint64_t now_ns = clock_mono_ns();
    check(completion->status, completion->error);
    histogram_record(&latency, now_ns - caller->start_ns);
    if (now_ns < end_ns)
        submit(caller, now_ns);
}

static void submit(struct caller *caller, uint64_t now_ns)
{
    char key[KEY_BYTES];
    size_t bytes = make_key(key, random_key());
    enum mcomp_status status;
    caller->start_ns = now_ns;
    if (kind == GET)
        status = mcomp_queue_dict_get(caller->queue, dict, key, bytes, &caller->value, T, on_complete, caller, &error);
    else if (kind == PUT)
        status = mcomp_queue_dict_put(caller->queue, dict, key, bytes, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text),
                                      0, MCOMP_PUT_ALWAYS, NULL, T, on_complete, caller, &error);
    else if (kind == APPEND)
        status = mcomp_queue_log_append(caller->queue, events, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), NULL,
                                        T, on_complete, caller, &error);
    else
        status = mcomp_queue_dict_add(caller->queue, dict, key, bytes, mcomp_integer(1), 0, &caller->value, T,
                                      on_complete, caller, &error);
    check(status, &error);
}

static void run_queues(unsigned connections, unsigned depth)
{
    struct pollfd polls[CONNECTIONS_MAX];
    struct mcomp_queue *queues[CONNECTIONS_MAX];
    struct caller *callers = calloc((size_t)connections * depth, sizeof *callers);
    if (!callers)
        exit(1);
    for (unsigned i = 0; i < connections; i++) {
        check(mcomp_queue_open(grid, &queues[i], &error), &error);
        polls[i] = (struct pollfd){.fd = mcomp_queue_fd(queues[i]), .events = POLLIN};
        for (unsigned at = 0; at < depth; at++) {
            callers[i * depth + at].queue = queues[i];
            submit(&callers[i * depth + at], clock_mono_ns());
        }
        mcomp_queue_flush(queues[i]);
    }
    for (size_t pending = 1; pending > 0;) {
        poll(polls, connections, -1);
        pending = 0;
        for (unsigned i = 0; i < connections; i++) {
            if (polls[i].revents)
                mcomp_queue_run(queues[i], 0);
            pending += mcomp_queue_pending(queues[i]);
        }
    }
    for (unsigned i = 0; i < connections; i++)
        mcomp_queue_close(queues[i]);
    for (unsigned i = 0; i < connections * depth; i++)
        mcomp_value_free(&callers[i].value);
    free(callers);
}

/* ---- blocking calls ---- */

static void run_calls(void)
{
    struct mcomp_value value = {0};
    char key[KEY_BYTES];
    for (uint64_t start_ns = clock_mono_ns(), now_ns; start_ns < end_ns; start_ns = now_ns) {
        size_t bytes = make_key(key, random_key());
        if (kind == GET)
            check(mcomp_dict_get(dict, key, bytes, &value, T, &error), &error);
        else if (kind == PUT)
            check(mcomp_dict_put(dict, key, bytes, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), 0,
                                 MCOMP_PUT_ALWAYS, NULL, T, &error),
                  &error);
        else if (kind == APPEND)
            check(mcomp_log_append(events, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), NULL, T, &error), &error);
        else
            check(mcomp_dict_add(dict, key, bytes, mcomp_integer(1), 0, &value, T, &error), &error);
        now_ns = clock_mono_ns();
        histogram_record(&latency, now_ns - start_ns);
    }
    mcomp_value_free(&value);
}

/* ---- memory ---- */

static void fill(uint64_t entries)
{
    const struct mcomp_dict_options options = {.bytes = 1 << 20};
    double sum = 0, least = 1e9;
    uint64_t samples = 0;
    char key[KEY_BYTES];
    check(mcomp_dict_open(grid, "fill", &options, &dict, T, &error), &error);
    for (uint64_t i = 0; i < entries; i++) {
        size_t bytes = make_key(key, i);
        check(mcomp_dict_put(dict, key, bytes, mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text), 0, MCOMP_PUT_ALWAYS,
                             NULL, T, &error),
              &error);
        if (i % SAMPLE_INTERVAL != SAMPLE_INTERVAL - 1 || i < entries / 4)
            continue;
        struct mcomp_region *region;
        check(mcomp_region_open(grid, "dict/fill", &region, T, &error), &error);
        double now = (double)mcomp_region_info(region)->bytes / (double)(i + 1);
        mcomp_region_close(region);
        sum += now;
        least = now < least ? now : least;
        samples++;
    }
    printf("{\"average\": %.1f, \"least\": %.1f}\n", sum / (double)samples, least);
}

static void on_populated(void *arg, const struct mcomp_completion *completion)
{
    if (completion->status == MCOMP_ABORTED)
        *(bool *)arg = false;
    else
        check(completion->status, completion->error);
}

/** Puts BATCH_KEYS keys at once, since each round trip may wait for a disk. Returns false if the dictionary must be
 *  refreshed first. */
static bool put_batch(struct mcomp_queue *queue, uint64_t first)
{
    const struct mcomp_value value = kind == ADD ? mcomp_integer(0) : mcomp_bytes(MCOMP_VALUE_DATA, text, sizeof text);
    char key[KEY_BYTES];
    bool is_stored = true;
    for (uint64_t i = first; i < first + BATCH_KEYS; i++)
        check(mcomp_queue_dict_put(queue, dict, key, make_key(key, i), value, 0, MCOMP_PUT_ALWAYS, NULL, T,
                                   on_populated, &is_stored, &error),
              &error);
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, 100);
    return is_stored;
}

static void open_and_populate(void)
{
    char key[KEY_BYTES];
    if (kind == APPEND) {
        check(mcomp_log_open(grid, "events", NULL, &events, T, &error), &error);
        return;
    }
    check(mcomp_dict_open(grid, kind == ADD ? "numbers" : "texts", NULL, &dict, T, &error), &error);
    if (mcomp_dict_get(dict, key, make_key(key, KEYS - 1), NULL, T, &error) == MCOMP_OK)
        return; /* an earlier run has created all keys */
    struct mcomp_queue *queue;
    check(mcomp_queue_open(grid, &queue, &error), &error);
    for (uint64_t first = 0; first < KEYS; first += BATCH_KEYS)
        while (!put_batch(queue, first))
            check(mcomp_dict_refresh(dict, T, &error), &error);
    mcomp_queue_close(queue);
}

int main(int argc, char **argv)
{
    while (argc > 1 && kind < KINDS && strcmp(argv[1], names[kind]) != 0)
        kind++;
    bool fills = argc == 3 && strcmp(argv[1], "fill") == 0;
    unsigned long connections = argc == 5 ? strtoul(argv[2], NULL, 10) : 0,
                  depth = argc == 5 ? strtoul(argv[3], NULL, 10) : 0;
    double seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (!fills && (kind == KINDS || connections < 1 || connections > CONNECTIONS_MAX || depth < 1 || depth > 1024 ||
                   !(seconds > 0 && seconds < 3600))) {
        fprintf(stderr, "usage: dict_bench get|put|add|append CONNECTIONS DEPTH SECONDS | fill ENTRIES\n");
        return 2;
    }
    memset(text, 'x', sizeof text);
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    if (fills) {
        fill(strtoull(argv[2], NULL, 10));
    } else {
        open_and_populate();
        uint64_t start_ns = clock_mono_ns();
        end_ns = start_ns + (uint64_t)(seconds * 1e9);
        if (connections * depth == 1)
            run_calls();
        else
            run_queues((unsigned)connections, (unsigned)depth);
        double took_s = (double)(clock_mono_ns() - start_ns) / 1e9;
        printf("{\"operations_per_second\": %.1f, \"p50_ns\": %" PRIu64 "}\n", (double)latency.count / took_s,
               histogram_percentile(&latency, 50));
    }
    mcomp_log_close(events);
    mcomp_dict_close(dict);
    mcomp_close(grid);
    return 0;
}
