/* SPDX-License-Identifier: Apache-2.0 */
/* usage: replay cache|dict|jobs|log|redis|memcached PORT SERVER_PID BYTES < REQUESTS
 *
 * Replays requests against a server on 127.0.0.1, in pipelined batches of 32. BYTES is the size of mcomp's structure.
 * Each line of the input is "ACTION KEY VALUE_BYTES", with one of these actions:
 *
 *     g   get the key, and put it after a miss
 *     p   put it; a job is also taken and finished
 *     m   print the totals since the last m, as a line of JSON
 *
 * A refused put or a wrong value ends the program. */
#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "mcomp_jobs.h"
#include "mcomp_log.h"

#define BATCH_MAX 32
#define KEY_BYTES_MAX 250
#define VALUE_BYTES_MAX (1u << 20)
#define VALUE_OFFSETS 65521u
#define TIMEOUT_MS 60000u

enum store { CACHE, DICT, JOBS, LOG, REDIS, MEMCACHED, STORES };
enum call { GET, PUT, TAKE, FINISH };

struct request {
    char action, key[KEY_BYTES_MAX + 1];
    size_t bytes;
    bool is_selected, is_pending, is_found;
    struct mcomp_job result; /* A get uses only its value. */
};

struct totals {
    uint64_t gets, hits, get_bytes, hit_bytes, puts, put_bytes;
};

static enum store store;
static struct mcomp_queue *queue;
static struct mcomp_dict *dict;
static struct mcomp_jobs *jobs;
static struct mcomp_log *events;
static struct mcomp_error error;
static FILE *from_peer, *to_peer;
static char noise[VALUE_BYTES_MAX + VALUE_OFFSETS];
static struct request batch[BATCH_MAX], *batch_end = batch;
static struct totals totals;

/** Returns the key's value, which is incompressible, and differs between most keys. */
static const char *get_value(const struct request *request)
{
    unsigned hash = 0;
    for (const char *at = request->key; *at; at++)
        hash = hash * 131 + (unsigned char)*at;
    return noise + hash % VALUE_OFFSETS;
}

static void check_value(const struct request *request, const void *data, size_t bytes)
{
    if (bytes != request->bytes || memcmp(data, get_value(request), bytes) != 0)
        errx(1, "%s has a wrong value", request->key);
}

/* ---- mcomp ---- */

static void check(enum mcomp_status status)
{
    if (status != MCOMP_OK)
        errx(1, "%s", error.text);
}

static void handle_change(void *arg, const struct mcomp_completion *completion)
{
    struct request *request = arg;
    request->is_pending = completion->status == MCOMP_ABORTED; /* The structure has grown. */
    if (completion->status != MCOMP_OK && !request->is_pending)
        errx(1, "%s: %s", request->key, completion->error->text);
}

static void handle_get(void *arg, const struct mcomp_completion *completion)
{
    struct request *request = arg;
    request->is_found = completion->status == MCOMP_OK;
    request->is_pending = false;
    if (request->is_found)
        check_value(request, request->result.value.data, request->result.value.bytes);
    else if (completion->status != MCOMP_NOT_FOUND)
        handle_change(arg, completion);
}

static enum mcomp_status submit_call(struct request *request, enum call call)
{
    struct mcomp_value value = mcomp_bytes(MCOMP_VALUE_DATA, get_value(request), request->bytes);
    if (call == GET)
        return mcomp_queue_dict_get(queue, dict, request->key, strlen(request->key), &request->result.value, TIMEOUT_MS,
                                    handle_get, request, &error);
    if (call == TAKE)
        return mcomp_queue_jobs_take(queue, jobs, TIMEOUT_MS, 0, &request->result, TIMEOUT_MS, handle_change, request,
                                     &error);
    if (call == FINISH)
        return mcomp_queue_jobs_done(queue, jobs, &request->result, TIMEOUT_MS, handle_change, request, &error);
    if (store == JOBS)
        return mcomp_queue_jobs_put(queue, jobs, value, 0, NULL, TIMEOUT_MS, handle_change, request, &error);
    if (store == LOG)
        return mcomp_queue_log_append(queue, events, value, NULL, TIMEOUT_MS, handle_change, request, &error);
    return mcomp_queue_dict_put(queue, dict, request->key, strlen(request->key), value, 0, MCOMP_PUT_ALWAYS, NULL,
                                TIMEOUT_MS, handle_change, request, &error);
}

static enum mcomp_status refresh_handle(void)
{
    if (store == JOBS)
        return mcomp_jobs_refresh(jobs, TIMEOUT_MS, &error);
    return store == LOG ? mcomp_log_refresh(events, TIMEOUT_MS, &error) : mcomp_dict_refresh(dict, TIMEOUT_MS, &error);
}

static void call_mcomp(enum call call)
{
    for (struct request *request = batch; request < batch_end; request++)
        request->is_pending = request->is_selected;
    for (;;) {
        bool needs_retry = false;
        for (struct request *request = batch; request < batch_end; request++)
            if (request->is_pending)
                check(submit_call(request, call));
        while (mcomp_queue_pending(queue))
            mcomp_queue_run(queue, -1);
        for (const struct request *request = batch; request < batch_end; request++)
            needs_retry |= request->is_pending;
        if (!needs_retry)
            return;
        check(refresh_handle());
    }
}

static void open_mcomp(uint16_t port, uint64_t bytes)
{
    char address[32];
    mcomp_t *grid;
    snprintf(address, sizeof address, "127.0.0.1:%u", port);
    check(mcomp_connect(&grid, address, &(struct mcomp_options){.remote_only = 1, .timeout_ms = TIMEOUT_MS}, &error));
    if (store == JOBS)
        check(mcomp_jobs_open(grid, "replay", &(struct mcomp_jobs_options){.bytes = bytes}, &jobs, TIMEOUT_MS, &error));
    else if (store == LOG)
        check(mcomp_log_open(grid, "replay", &(struct mcomp_log_options){.bytes = bytes}, &events, TIMEOUT_MS, &error));
    else
        check(mcomp_dict_open(grid, "replay", &(struct mcomp_dict_options){.cache = store == CACHE, .bytes = bytes},
                              &dict, TIMEOUT_MS, &error));
    check(mcomp_queue_open(grid, &queue, &error));
}

/* ---- Redis and memcached ---- */

static void send_to_peer(const struct request *request, enum call call)
{
    const char *key = request->key;
    if (store == MEMCACHED && call == PUT)
        fprintf(to_peer, "ms %s %zu\r\n", key, request->bytes);
    else if (store == MEMCACHED)
        fprintf(to_peer, "mg %s v\r\n", key);
    else if (call == PUT)
        fprintf(to_peer, "*3\r\n$3\r\nSET\r\n$%zu\r\n%s\r\n$%zu\r\n", strlen(key), key, request->bytes);
    else
        fprintf(to_peer, "*2\r\n$3\r\nGET\r\n$%zu\r\n%s\r\n", strlen(key), key);
    if (call == PUT) {
        fwrite(get_value(request), 1, request->bytes, to_peer);
        fputs("\r\n", to_peer);
    }
}

static void receive_from_peer(struct request *request, enum call call)
{
    static char data[VALUE_BYTES_MAX + 2];
    char line[256];
    if (!fgets(line, sizeof line, from_peer))
        errx(1, "the server closed the connection");
    if (call == PUT) {
        if (strcmp(line, store == REDIS ? "+OK\r\n" : "HD\r\n") != 0)
            errx(1, "%s: %s", request->key, line);
        return;
    }
    request->is_found = strcmp(line, store == REDIS ? "$-1\r\n" : "EN\r\n") != 0;
    if (!request->is_found)
        return;
    size_t bytes = strtoul(line + strlen(store == REDIS ? "$" : "VA "), NULL, 10);
    if (bytes != request->bytes || fread(data, bytes + 2, 1, from_peer) != 1)
        errx(1, "%s: %s", request->key, line);
    check_value(request, data, bytes);
}

static void call_peer(enum call call)
{
    for (const struct request *request = batch; request < batch_end; request++)
        if (request->is_selected)
            send_to_peer(request, call);
    fflush(to_peer);
    for (struct request *request = batch; request < batch_end; request++)
        if (request->is_selected)
            receive_from_peer(request, call);
}

static void open_peer(uint16_t port)
{
    static char input[1 << 18], output[1 << 20];
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address) != 0)
        err(1, "connect");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    from_peer = fdopen(fd, "r");
    to_peer = fdopen(fd, "w");
    if (!from_peer || !to_peer)
        err(1, "fdopen");
    setvbuf(from_peer, input, _IOFBF, sizeof input);
    setvbuf(to_peer, output, _IOFBF, sizeof output);
}

/* ---- replaying ---- */

static void count_get(struct request *request)
{
    /* A key that an earlier miss of this batch will store counts as a hit, as it would without pipelining. */
    for (const struct request *earlier = batch; !request->is_found && earlier < request; earlier++)
        request->is_found = earlier->is_selected && strcmp(earlier->key, request->key) == 0;
    totals.gets++;
    totals.hits += request->is_found;
    totals.get_bytes += request->bytes;
    totals.hit_bytes += request->is_found ? request->bytes : 0;
}

static void run_batch(void)
{
    void (*call_selected)(enum call) = store < REDIS ? call_mcomp : call_peer;
    for (struct request *request = batch; request < batch_end; request++)
        request->is_selected = request->action == 'g';
    call_selected(GET);
    for (struct request *request = batch; request < batch_end; request++) {
        if (request->action == 'g')
            count_get(request);
        request->is_selected = request->action == 'p' || !request->is_found;
        totals.puts += request->is_selected;
        totals.put_bytes += request->is_selected ? request->bytes : 0;
    }
    call_selected(PUT);
    if (store == JOBS) {
        call_selected(TAKE);
        call_selected(FINISH);
    }
    batch_end = batch;
}

static uint64_t read_process_field(pid_t process, const char *name, const char *field)
{
    char line[256];
    uint64_t value = 0;
    snprintf(line, sizeof line, "/proc/%d/%s", process, name);
    FILE *file = fopen(line, "r");
    if (!file)
        err(1, "%s", line);
    while (fgets(line, sizeof line, file))
        if (strncmp(line, field, strlen(field)) == 0)
            value = strtoull(line + strlen(field), NULL, 10);
    fclose(file);
    return value;
}

static void print_totals(pid_t server)
{
    static uint64_t previous_us, previous_disk_bytes;
    clockid_t clock;
    struct timespec cpu;
    if (clock_getcpuclockid(server, &clock) != 0 || clock_gettime(clock, &cpu) != 0)
        errx(1, "cannot read the server's CPU time");
    uint64_t us = (uint64_t)(cpu.tv_sec * 1000000 + cpu.tv_nsec / 1000);
    uint64_t disk_bytes = read_process_field(server, "io", "write_bytes:");
    printf("{\"cpu_us\":%" PRIu64 ",\"disk_bytes\":%" PRIu64, us - previous_us, disk_bytes - previous_disk_bytes);
    printf(",\"resident_kib\":%" PRIu64, read_process_field(server, "status", "VmRSS:"));
    printf(",\"gets\":%" PRIu64 ",\"get_bytes\":%" PRIu64, totals.gets, totals.get_bytes);
    printf(",\"hits\":%" PRIu64 ",\"hit_bytes\":%" PRIu64, totals.hits, totals.hit_bytes);
    printf(",\"puts\":%" PRIu64 ",\"put_bytes\":%" PRIu64 "}\n", totals.puts, totals.put_bytes);
    totals = (struct totals){0};
    previous_us = us;
    previous_disk_bytes = disk_bytes;
}

static void parse_request(const char *line, struct request *request)
{
    int length;
    if (sscanf(line, "%c %250s%n", &request->action, request->key, &length) != 2)
        errx(1, "invalid request: %s", line);
    request->bytes = strtoul(line + length, NULL, 10);
    if (request->bytes > VALUE_BYTES_MAX)
        errx(1, "the value is too long: %s", line);
}

int main(int argc, char **argv)
{
    static const char *const names[STORES] = {"cache", "dict", "jobs", "log", "redis", "memcached"};
    while (argc == 5 && store < STORES && strcmp(argv[1], names[store]) != 0)
        store++;
    if (argc != 5 || store == STORES)
        errx(2, "usage: replay cache|dict|jobs|log|redis|memcached PORT SERVER_PID BYTES < REQUESTS");
    uint16_t port = (uint16_t)strtoul(argv[2], NULL, 10);
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (char)random();
    if (store < REDIS)
        open_mcomp(port, strtoull(argv[4], NULL, 10));
    else
        open_peer(port);
    for (char line[512]; fgets(line, sizeof line, stdin);) {
        parse_request(line, batch_end);
        bool is_mark = batch_end->action == 'm';
        if (is_mark || ++batch_end == batch + BATCH_MAX)
            run_batch();
        if (is_mark)
            print_totals((pid_t)strtol(argv[3], NULL, 10));
    }
    return 0;
}
