/* SPDX-License-Identifier: Apache-2.0 */
#include <inttypes.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "history.h"
#include "storage/snapshot/file.h"

#define CLIENTS_MAX 64u
#define QUEUES 4u /* every so many clients one has a queue */
#define DESCRIPTORS_MAX 1024
#define CUT_MS 200u /* at most so long between two connections that are cut */
#define FINAL_MS 240000u

static const char usage[] =
    "usage: history run CONFIG SHARED LOG CLIENTS SEED         work until standard input ends, and cut connections; LOG.N: what client N did\n"
    "       history end CONFIG SHARED LOG                      read all words that were ever used\n"
    "       history file CONFIG SHARED LOG FILE FROM UNTIL     the same from a snapshot that was taken between these two instants, in ns\n"
    "SHARED is a file of 4096 zeros in the beginning. If its second word is 1, some operations add a long write.\n";

struct thread {
    pthread_t id;
    struct client client;
    bool ok;
};

static atomic_bool stop;

/* ---- clients ---- */

static void *work(void *arg)
{
    struct thread *thread = arg;
    thread->ok = client_run(&thread->client, &stop);
    atomic_store(&stop, !thread->ok || atomic_load(&stop));
    return NULL;
}

/** Cut one of the connections of this process, in both directions or in one: what is under way on it may have been done, or may be done yet. The threads whose
 *  it is notice as they would notice a broken network. */
static void cut_connection(struct client *chance)
{
    int found[DESCRIPTORS_MAX];
    uint64_t count = 0;
    for (int file = 3; file < DESCRIPTORS_MAX; file++) {
        struct sockaddr_in peer;
        socklen_t bytes = sizeof peer;
        if (getpeername(file, (struct sockaddr *)&peer, &bytes) == 0 && peer.sin_family == AF_INET)
            found[count++] = file;
    }
    if (count > 0)
        (void)shutdown(found[client_random(chance, count)], (int)client_random(chance, 3)); /* it may have gone by itself */
}

static bool start(struct thread *thread, const struct client *common, const char *log, uint64_t seed)
{
    char path[4096];
    struct mcomp_error error = {0};
    thread->client = *common;
    struct client *client = &thread->client;
    client->number = atomic_fetch_add(&common->shared->clients, 1) + 1;
    client->random = (seed + client->number) * UINT64_C(0xd1342543de82ef95);
    snprintf(path, sizeof path, "%s.%" PRIu64, log, client->number);
    if (!log_open(&client->log, path))
        return false;
    if (client->number % QUEUES == 0 && mcomp_queue_open(common->grid, &client->queue, &error) != MCOMP_OK)
        fprintf(stderr, "history: %s\n", error.text);
    return error.status == MCOMP_OK && pthread_create(&thread->id, NULL, work, thread) == 0;
}

static bool run(const struct client *common, const char *log, uint64_t clients, uint64_t seed)
{
    static struct thread thread[CLIENTS_MAX];
    struct client chance = {.random = seed};
    uint64_t started = 0;
    while (started < clients && start(&thread[started], common, log, seed))
        started++;
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    while (started == clients && !atomic_load(&stop) && poll(&input, 1, (int)client_random(&chance, CUT_MS)) == 0)
        cut_connection(&chance);
    atomic_store(&stop, true);
    bool ok = started == clients;
    for (uint64_t i = 0; i < started; i++) {
        pthread_join(thread[i].id, NULL);
        ok = ok && thread[i].ok;
    }
    return ok;
}

/* ---- reading everything ---- */

/** Reads the words of one place at one instant. false: says why on standard error. */
typedef bool (*read_place)(void *from, struct item *items, size_t count);

static bool read_from_grid(void *grid, struct item *items, size_t count)
{
    struct mcomp_error error;
    struct mcomp_txn *txn;
    enum mcomp_status status = mcomp_txn_begin(grid, &txn, &error);
    if (status == MCOMP_OK) {
        for (size_t i = 0; i < count && status == MCOMP_OK; i++)
            status = mcomp_txn_read(txn, items[i].address, &items[i].found, sizeof items[i].found, &error);
        if (status == MCOMP_OK)
            status = mcomp_txn_commit(txn, FINAL_MS, NULL, &error);
        mcomp_txn_end(txn);
    }
    if (status != MCOMP_OK)
        fprintf(stderr, "history: %s\n", error.text);
    return status == MCOMP_OK;
}

static bool read_from_bytes(void *bytes, struct item *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        memcpy(&items[i].found, (const uint8_t *)bytes + items[i].address, sizeof items[i].found);
    return true;
}

/** Log all places as they are in `from`; from_ns 0: as they are now. */
static bool log_places(const struct client *common, const char *path, read_place read, void *from, uint64_t from_ns, uint64_t until_ns)
{
    static struct log log;
    struct place place;
    uint64_t number = atomic_fetch_add(&common->shared->clients, 1) + 1;
    if (!log_open(&log, path))
        return false;
    for (uint64_t i = 0; place_used(&place, common->shape, common->shared, i); i++) {
        struct item items[PLACE_WORDS];
        for (uint32_t word = 0; word < place.words; word++)
            items[word] = (struct item){.kind = ITEM_READ, .result = RESULT_VALUE, .address = place.address[word]};
        uint64_t begin_ns = clock_mono_ns();
        if (!read(from, items, place.words))
            return false;
        log_reads(&log, number, from_ns ? from_ns : begin_ns, from_ns ? until_ns : clock_mono_ns(), items, place.words);
    }
    log_close(&log);
    return true;
}

static bool log_file(const struct client *common, const char *log, const char *path, uint64_t from_ns, uint64_t until_ns)
{
    struct snapshot_reader *reader;
    struct err err;
    uint64_t size = common->shape->nodes * common->shape->segment_size;
    enum mcomp_status status = snapshot_reader_open(&reader, path, &err);
    if (status == MCOMP_OK) {
        uint8_t *bytes = malloc(size);
        status = bytes ? snapshot_reader_read(reader, 0, size, bytes, &err) : err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        snapshot_reader_close(reader);
        if (status == MCOMP_OK && !log_places(common, log, read_from_bytes, bytes, from_ns, until_ns))
            status = err_set(&err, MCOMP_INTERNAL, "it could not be logged");
        free(bytes);
    }
    if (status != MCOMP_OK)
        fprintf(stderr, "history: %s: %s\n", path, err.text);
    return status == MCOMP_OK;
}

/* ---- the command line ---- */

static struct shared *map_shared(const char *path)
{
    int file = open(path, O_RDWR | O_CLOEXEC);
    void *shared = file < 0 ? MAP_FAILED : mmap(NULL, sizeof(struct shared), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (file >= 0)
        close(file);
    if (shared == MAP_FAILED)
        perror(path);
    return shared == MAP_FAILED ? NULL : shared;
}

static uint64_t number(const char *text)
{
    return strtoull(text, NULL, 10);
}

int main(int argc, char **argv)
{
    bool runs = argc == 7 && strcmp(argv[1], "run") == 0 && number(argv[5]) <= CLIENTS_MAX;
    bool ends = argc == 5 && strcmp(argv[1], "end") == 0, file = argc == 8 && strcmp(argv[1], "file") == 0;
    if (!runs && !ends && !file) {
        fputs(usage, stderr);
        return 2;
    }
    struct client common = {.shared = map_shared(argv[3])};
    struct mcomp_error error;
    if (!common.shared)
        return 1;
    if (mcomp_open(&common.grid, argv[2], &(struct mcomp_options){.client_name = "history"}, &error) != MCOMP_OK) {
        fprintf(stderr, "history: %s\n", error.text);
        return 1;
    }
    struct shape shape = {mcomp_segment_size(common.grid), mcomp_nodes(common.grid), common.shared->has_long_writes ? LONG_BYTES : 0};
    common.shape = &shape;
    bool done;
    if (runs)
        done = run(&common, argv[4], number(argv[5]), number(argv[6]));
    else if (ends)
        done = log_places(&common, argv[4], read_from_grid, common.grid, 0, 0);
    else
        done = log_file(&common, argv[4], argv[5], number(argv[6]), number(argv[7]));
    mcomp_close(common.grid);
    return done ? 0 : 1;
}
