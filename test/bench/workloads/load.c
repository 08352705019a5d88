/* SPDX-License-Identifier: Apache-2.0 */
/* usage: load DRIVER PORT WORK CONNECTIONS DEPTH SECONDS RATE [SERVER_PID...]
 *
 * Generates the same load for mcomp and its peers, from one thread. DRIVER is mcomp, redis or redis-wait.
 * WORK is a name from `works`. NAME:BYTES gives all values that length, with as many uniform keys as make 32 MB.
 *
 * With RATE 0, each connection keeps DEPTH calls in flight. Otherwise RATE calls are due each second, whatever the
 * server does, and latency counts from the time at which a call was due.
 *
 * Prints "ready" after the warm-up, and waits for a byte or the end of its standard input. Then it measures, and prints
 * a JSON object with the rate, the latencies (0 with RATE 0), and the CPU time of this program and of the servers. */
#include "load.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>

#include "base/clock.h"
#include "base/histogram.h"

#define KEYS 50000u
#define ZIPF_EXPONENT 0.99
#define SAMPLES (1u << 20) /* keys drawn in advance, so that a call costs the generator little */
#define SHORT_VALUE_BYTES 100u
#define SIZED_TOTAL_BYTES 32000000u
#define WARM_UP_NS UINT64_C(100000000)
#define SECOND_NS UINT64_C(1000000000)
#define STALL_S 60 /* without a response, after which the program gives up */
#define FIXED_ARGUMENTS 8

struct work {
    const char *name;
    enum workload workload;
    unsigned gets_in_ten; /* the other calls are puts */
    bool is_fill;         /* stores each key once, and measures nothing */
    bool has_new_keys;    /* no key is used twice, so that a cache must evict */
};

/* The cache and the counters have skewed keys, and the dictionary uniform ones. */
static const struct work works[] = {
    {"fill", WORKLOAD_CACHE, 0, true, false},           {"cache", WORKLOAD_CACHE, 9, false, false},
    {"puts", WORKLOAD_CACHE, 0, false, false},          {"evictions", WORKLOAD_CACHE, 0, false, true},
    {"dict-fill", WORKLOAD_DICTIONARY, 0, true, false}, {"dict-get", WORKLOAD_DICTIONARY, 10, false, false},
    {"dict-put", WORKLOAD_DICTIONARY, 0, false, false}, {"counters", WORKLOAD_COUNTERS, 0, false, false},
    {"jobs", WORKLOAD_JOBS, 0, false, false},
};

char load_value[VALUE_BYTES_MAX];

static struct {
    const struct driver *driver;
    struct work work;
    unsigned connections, depth;
    unsigned keys;
    size_t value_bytes; /* from NAME:BYTES, or 0 */
    struct pollfd polls[CONNECTIONS_MAX];
    struct caller callers[CONNECTIONS_MAX * DEPTH_MAX];
    struct caller *idle;
    unsigned busy;    /* callers with a call in progress */
    uint64_t started; /* calls, except the takes and finishes of jobs */
    uint64_t end_ns;
    uint64_t polled_ns; /* when the last poll returned */
    uint64_t completed; /* calls in this run */
    double interval_ns; /* between two calls; 0 if each caller starts its next call at once */
    uint16_t samples[SAMPLES];
    struct histogram latency;
} load;
_Static_assert(KEYS <= UINT16_MAX, "a sample holds a key's number");

void load_fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fputs("load: ", stderr);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    va_end(arguments);
    _Exit(1);
}

/* ---- the workloads ---- */

/** Draws keys from a Zipf distribution, with a fixed seed. Exponent 0 makes it uniform. */
static void draw_samples(double exponent)
{
    static double cumulative[KEYS];
    double total = 0;
    uint64_t state = 1;
    for (unsigned key = 0; key < load.keys; key++) {
        total += pow(key + 1, -exponent);
        cumulative[key] = total;
    }
    for (unsigned i = 0; i < SAMPLES; i++) {
        state = state * 6364136223846793005u + 1442695040888963407u;
        double target = ldexp((double)(state >> 11), -53) * total;
        unsigned low = 0, high = load.keys - 1;
        while (low < high) {
            unsigned middle = (low + high) / 2;
            if (cumulative[middle] < target)
                low = middle + 1;
            else
                high = middle;
        }
        load.samples[i] = (uint16_t)low;
    }
}

/** Of 20 keys, 14 have values of 100 bytes, 5 of 1,000, and one of 4,000. */
static size_t get_value_bytes(unsigned key)
{
    return key % 20 == 9 ? 4000 : key % 4 == 3 ? 1000 : SHORT_VALUE_BYTES;
}

static void format_key(char text[KEY_BYTES], char prefix, uint64_t number)
{
    memset(text, '0', KEY_BYTES);
    text[0] = prefix;
    for (size_t at = KEY_BYTES; number > 0 && at > 1; number /= 10)
        text[--at] = (char)('0' + number % 10);
}

static void start_call(struct caller *caller, uint64_t start_ns)
{
    uint64_t number = load.started++;
    unsigned key = load.work.is_fill ? (unsigned)number % load.keys : load.samples[number % SAMPLES];
    bool is_cache = load.work.workload == WORKLOAD_CACHE;
    if (is_cache || load.work.workload == WORKLOAD_DICTIONARY) {
        caller->kind = number % 10 < load.work.gets_in_ten ? CALL_GET : CALL_PUT;
        caller->value_bytes = load.value_bytes ? load.value_bytes : is_cache ? get_value_bytes(key) : SHORT_VALUE_BYTES;
        format_key(caller->key, is_cache ? 'k' : 'd', load.work.has_new_keys ? start_ns + number : key);
    } else if (load.work.workload == WORKLOAD_COUNTERS) {
        caller->kind = CALL_ADD;
        format_key(caller->key, 'c', key);
    } else {
        caller->kind = CALL_PUT_JOB;
        caller->value_bytes = SHORT_VALUE_BYTES;
        format_key(caller->key, 'j', number);
    }
    caller->start_ns = start_ns;
    load.busy++;
    load.driver->submit(caller);
}

static void add_idle(struct caller *caller)
{
    caller->next = load.idle;
    load.idle = caller;
}

void load_complete(struct caller *caller, size_t received_bytes)
{
    /* Only runs at a fixed rate report latencies, so the others save the cost of the clock. */
    uint64_t now_ns = load.polled_ns;
    if ((caller->kind == CALL_GET || caller->kind == CALL_TAKE_JOB) && received_bytes != caller->value_bytes)
        load_fail("got a value of %zu bytes instead of %zu", received_bytes, caller->value_bytes);
    if (load.interval_ns > 0) {
        now_ns = clock_mono_ns();
        histogram_record(&load.latency, now_ns - caller->start_ns);
    }
    load.completed++;
    /* Each take follows a put, so the queue is never empty. */
    if (caller->kind == CALL_PUT_JOB || caller->kind == CALL_TAKE_JOB) {
        caller->kind = caller->kind == CALL_PUT_JOB ? CALL_TAKE_JOB : CALL_FINISH_JOB;
        caller->start_ns = now_ns;
        load.driver->submit(caller);
        return;
    }
    load.busy--;
    if (load.interval_ns == 0 && (load.work.is_fill ? load.started < load.keys : now_ns < load.end_ns))
        start_call(caller, now_ns);
    else
        add_idle(caller);
}

/* ---- the loop ---- */

/** Sends what is queued, waits up to `wait_ns` for responses, and handles them. Returns false if the wait timed out. */
static bool exchange(uint64_t wait_ns)
{
    const struct timespec timeout = {(time_t)(wait_ns / SECOND_NS), (long)(wait_ns % SECOND_NS)};
    for (unsigned i = 0; i < load.connections; i++)
        load.polls[i].events = load.driver->flush(i) ? POLLIN | POLLOUT : POLLIN;
    int ready = ppoll(load.polls, load.connections, &timeout, NULL);
    if (ready < 0)
        load_fail("cannot poll: %s", strerror(errno));
    load.polled_ns = clock_mono_ns();
    for (unsigned i = 0; i < load.connections; i++) {
        if (load.polls[i].revents & ~POLLOUT) {
            load.driver->receive(i);
            (void)load.driver->flush(i);
        }
    }
    return ready > 0;
}

static void wait_for_response(void)
{
    if (!exchange(STALL_S * SECOND_NS))
        load_fail("no response for %d s", STALL_S);
}

static struct caller *take_idle(void)
{
    struct caller *caller = load.idle;
    load.idle = caller->next;
    return caller;
}

/** Starts each call when it is due. If all callers are busy, calls wait, and that counts as latency. */
static void run_at_fixed_rate(uint64_t start_ns)
{
    uint64_t count = 0, due_ns = start_ns;
    while (due_ns < load.end_ns) {
        uint64_t now_ns = clock_mono_ns();
        for (; load.idle && due_ns <= now_ns && due_ns < load.end_ns;
             due_ns = start_ns + (uint64_t)((double)++count * load.interval_ns))
            start_call(take_idle(), due_ns);
        if (load.idle)
            (void)exchange(due_ns > now_ns ? due_ns - now_ns : 0);
        else
            wait_for_response();
    }
}

/** Runs the load for `duration_ns`, and then waits for the calls in progress. */
static void run(uint64_t duration_ns, double rate)
{
    uint64_t start_ns = clock_mono_ns();
    load.end_ns = start_ns + duration_ns;
    load.interval_ns = rate > 0 ? (double)SECOND_NS / rate : 0;
    load.completed = 0;
    histogram_reset(&load.latency);
    if (rate > 0)
        run_at_fixed_rate(start_ns);
    while (!(rate > 0) && load.idle)
        start_call(take_idle(), start_ns);
    while (load.busy > 0)
        wait_for_response();
}

/* ---- main ---- */

/** Returns the CPU time that a process has used; 0 means this one. */
static uint64_t get_cpu_ns(pid_t pid)
{
    clockid_t clock;
    struct timespec used;
    if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0)
        load_fail("cannot read the CPU time of process %d", (int)pid);
    return (uint64_t)used.tv_sec * SECOND_NS + (uint64_t)used.tv_nsec;
}

static uint64_t sum_cpu_ns(char *const *pids)
{
    uint64_t sum = 0;
    for (; *pids; pids++)
        sum += get_cpu_ns((pid_t)strtol(*pids, NULL, 10));
    return sum;
}

static void measure(uint64_t duration_ns, double rate, char *const *server_pids)
{
    puts("ready");
    fflush(stdout);
    (void)getchar();
    uint64_t server_ns = sum_cpu_ns(server_pids), client_ns = get_cpu_ns(0), start_ns = clock_mono_ns();
    run(duration_ns, rate);
    double took_ns = (double)(clock_mono_ns() - start_ns), calls = (double)load.completed;
    printf(
        "{\"calls_per_second\": %.1f, \"server_ns_per_call\": %.1f, \"client_ns_per_call\": %.1f, \"p99_ns\": %" PRIu64
        ", \"p999_ns\": %" PRIu64 "}\n",
        calls / took_ns * (double)SECOND_NS, (double)(sum_cpu_ns(server_pids) - server_ns) / calls,
        (double)(get_cpu_ns(0) - client_ns) / calls, histogram_percentile(&load.latency, 99),
        histogram_percentile(&load.latency, 99.9));
}

/** Sets the driver, the work and the number of callers. Returns false if an argument is invalid. */
static bool parse_arguments(char *const *argv)
{
    static const struct {
        const char *name;
        const struct driver *driver;
    } drivers[] = {{"mcomp", &mcomp_driver}, {"redis", &redis_driver}, {"redis-wait", &redis_wait_driver}};
    for (size_t i = 0; i < sizeof drivers / sizeof *drivers; i++) {
        if (strcmp(argv[1], drivers[i].name) == 0)
            load.driver = drivers[i].driver;
    }
    char *size = strchr(argv[3], ':');
    if (size) {
        *size = 0;
        load.value_bytes = strtoul(size + 1, NULL, 10);
        if (load.value_bytes < SIZED_TOTAL_BYTES / KEYS || load.value_bytes > VALUE_BYTES_MAX)
            return false;
    }
    load.keys = size ? (unsigned)(SIZED_TOTAL_BYTES / load.value_bytes) : KEYS;
    for (size_t i = 0; i < sizeof works / sizeof *works; i++) {
        if (strcmp(argv[3], works[i].name) == 0)
            load.work = works[i];
    }
    unsigned long connections = strtoul(argv[4], NULL, 10), depth = strtoul(argv[5], NULL, 10);
    load.connections = (unsigned)connections;
    load.depth = (unsigned)depth;
    return load.driver && load.work.name && connections >= 1 && connections <= CONNECTIONS_MAX && depth >= 1 &&
           depth <= DEPTH_MAX;
}

int main(int argc, char **argv)
{
    int fds[CONNECTIONS_MAX];
    double seconds = argc >= FIXED_ARGUMENTS ? strtod(argv[6], NULL) : 0;
    if (!(seconds > 0 && seconds < 3600) || !parse_arguments(argv)) {
        fputs("usage: load DRIVER PORT WORK CONNECTIONS DEPTH SECONDS RATE [SERVER_PID...]\n", stderr);
        return 2;
    }
    (void)prctl(PR_SET_TIMERSLACK, 1UL); /* the default of 50 us would count as latency */
    memset(load_value, 'x', sizeof load_value);
    draw_samples(load.work.workload == WORKLOAD_DICTIONARY || load.value_bytes ? 0 : ZIPF_EXPONENT);
    load.driver->open(load.work.workload, (unsigned)strtoul(argv[2], NULL, 10), load.connections, fds);
    for (unsigned i = 0; i < load.connections; i++)
        load.polls[i].fd = fds[i];
    for (unsigned i = 0; i < load.connections * load.depth; i++) {
        load.callers[i] = (struct caller){.number = i, .connection = i % load.connections};
        add_idle(&load.callers[i]);
    }
    run(WARM_UP_NS, 0);
    if (!load.work.is_fill)
        measure((uint64_t)(seconds * (double)SECOND_NS), strtod(argv[7], NULL), argv + FIXED_ARGUMENTS);
    load.driver->close();
    return 0;
}
