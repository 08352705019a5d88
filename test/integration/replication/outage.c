/* SPDX-License-Identifier: Apache-2.0 */
/** Clients that send requests continuously, for failover tests. Each reads back what it wrote, to detect the loss of an
 *  acknowledged change.
 *
 *      outage CONFIG
 *
 *  For each line on standard input, prints a report on the time since the previous one. It has "KIND=CALLS/LONGEST" for
 *  each kind of client, with the longest call in milliseconds (including one in flight), and "unknown=WRITES", the
 *  number of writes with an unknown outcome. Exits at the end of the input, or with code 1 and a message when a client
 *  finds an error. */
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/limits.h"
#include "mcomp_lock.h"

#define TIMEOUT_MS 60000u
#define LINE 64u
#define IN_FLIGHT 32u

struct client {
    const char *kind;
    /** Sends one or more requests to the node. `before` is the number of earlier steps for this node. Returns false on
     *  an error. */
    bool (*step)(struct client *client, uint32_t node, uint64_t before);
    uint64_t at; /* offset of this client's bytes within each node */
    pthread_t thread;
    struct mcomp_error error;
    struct mcomp_queue *queue;
    struct mcomp_txn *txn;
    struct mcomp_lock *lock[GRID_NODES_MAX];
    _Atomic uint64_t calls, began_ns, longest_ns;
};

static struct mcomp *grid;
static _Atomic bool stop;
static _Atomic uint64_t unknown;

static uint64_t client_address(const struct client *client, uint32_t node)
{
    return node * mcomp_segment_size(grid) + client->at;
}

static bool fail(struct client *client, const char *what)
{
    fprintf(stderr, "%s: %s: %s\n", client->kind, what, client->error.text);
    return false;
}

/* ---- steps ---- */

static bool write_and_read(struct client *client, uint32_t node, uint64_t before)
{
    uint64_t value = before + 1, read_back = 0;
    while (mcomp_write(grid, client_address(client, node), &value, sizeof value, TIMEOUT_MS, &client->error) !=
           MCOMP_OK) {
        if (client->error.status != MCOMP_UNAVAILABLE || client->error.spans[0].outcome != MCOMP_MAYBE)
            return fail(client, "write");
        atomic_fetch_add(&unknown, 1);
    }
    if (mcomp_read(grid, client_address(client, node), &read_back, sizeof read_back, TIMEOUT_MS, &client->error) !=
        MCOMP_OK)
        return fail(client, "read");
    return read_back == value || fail(client, "an acknowledged write is not there");
}

static bool add(struct client *client, uint32_t node, uint64_t before)
{
    uint64_t found;
    if (mcomp_fetch_add(grid, client_address(client, node), 1, &found, TIMEOUT_MS, &client->error) != MCOMP_OK)
        return fail(client, "add");
    return found == before || fail(client, "an add was lost, or done twice");
}

/** Adds to two nodes at once. */
static bool transact(struct client *client, uint32_t node, uint64_t before)
{
    uint64_t found;
    uint32_t next = (node + 1) % mcomp_nodes(grid);
    mcomp_txn_reset(client->txn);
    if (mcomp_txn_add(client->txn, client_address(client, node), 1, &found, &client->error) != MCOMP_OK ||
        mcomp_txn_add(client->txn, client_address(client, next) + 8, 1, NULL, &client->error) != MCOMP_OK ||
        mcomp_txn_commit(client->txn, TIMEOUT_MS, NULL, &client->error) != MCOMP_OK)
        return fail(client, "transaction");
    return found == before || fail(client, "a transaction was lost, or done twice");
}

/** Adds under a lock, which is acquired once and then kept. */
static bool change_with_lock(struct client *client, uint32_t node, uint64_t before)
{
    struct mcomp_lock **lock = &client->lock[node];
    /* The longest lease, because a change of role can outlast the default under ThreadSanitizer. */
    const struct mcomp_lock_options options = {.lease_ms = 30000};
    uint64_t found;
    if (!*lock &&
        mcomp_lock_take(grid, client_address(client, node), &options, lock, TIMEOUT_MS, &client->error) != MCOMP_OK)
        return fail(client, "lock");
    mcomp_txn_reset(client->txn);
    if (mcomp_lock_fence(*lock, client->txn, &client->error) != MCOMP_OK ||
        mcomp_txn_add(client->txn, client_address(client, node) + 8, 1, &found, &client->error) != MCOMP_OK ||
        mcomp_txn_commit(client->txn, TIMEOUT_MS, NULL, &client->error) != MCOMP_OK)
        return fail(client, "a change under a lock");
    return found == before || fail(client, "a change under a lock was lost, or done twice");
}

static void read_done(void *arg, const struct mcomp_completion *completion)
{
    struct client *client = arg;
    if (completion->status != MCOMP_OK)
        client->error = *completion->error;
}

static bool read_many(struct client *client, uint32_t node, uint64_t before)
{
    static uint8_t bytes[IN_FLIGHT][LINE];
    (void)before;
    client->error.status = MCOMP_OK;
    for (uint32_t i = 0; i < IN_FLIGHT; i++)
        if (mcomp_queue_read(client->queue, client_address(client, node), bytes[i], LINE, TIMEOUT_MS, read_done, client,
                             &client->error) != MCOMP_OK)
            return fail(client, "read on a queue");
    while (mcomp_queue_pending(client->queue) > 0)
        (void)mcomp_queue_run(client->queue, -1);
    return client->error.status == MCOMP_OK || fail(client, "read on a queue");
}

static struct client clients[] = {
    {.kind = "write", .step = write_and_read},  {.kind = "add", .step = add},         {.kind = "txn", .step = transact},
    {.kind = "lock", .step = change_with_lock}, {.kind = "queue", .step = read_many},
};
#define CLIENTS (sizeof clients / sizeof *clients)

/* ---- running ---- */

static void record_latency(struct client *client, uint64_t ns)
{
    uint64_t longest = atomic_load(&client->longest_ns);
    while (ns > longest && !atomic_compare_exchange_weak(&client->longest_ns, &longest, ns))
        ;
}

static void *run(void *arg)
{
    struct client *client = arg;
    uint32_t nodes = mcomp_nodes(grid);
    for (uint64_t i = 0; !atomic_load(&stop); i++) {
        uint64_t began = clock_mono_ns();
        atomic_store(&client->began_ns, began);
        if (!client->step(client, (uint32_t)(i % nodes), i / nodes))
            exit(1);
        record_latency(client, clock_mono_ns() - began);
        atomic_fetch_add(&client->calls, 1);
        (void)poll(NULL, 0, 1); /* leave CPU time for the servers */
    }
    return NULL;
}

static void print_report(void)
{
    for (struct client *client = clients; client < clients + CLIENTS; client++) {
        uint64_t began = atomic_load(&client->began_ns);
        record_latency(client, clock_mono_ns() - began);
        printf("%s=%" PRIu64 "/%" PRIu64 " ", client->kind, atomic_exchange(&client->calls, 0),
               atomic_exchange(&client->longest_ns, 0) / 1000000u);
    }
    printf("unknown=%" PRIu64 "\n", atomic_exchange(&unknown, 0));
    fflush(stdout);
}

int main(int argc, char **argv)
{
    struct mcomp_error error = {0};
    char line[16];
    if (argc != 2 || mcomp_open(&grid, argv[1], NULL, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", argc == 2 ? error.text : "usage: outage CONFIG");
        return 2;
    }
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct client *client = &clients[i];
        client->at = LINE + 4 * LINE * i; /* avoids node boundaries, which other clients may use */
        if (mcomp_queue_open(grid, &client->queue, &error) != MCOMP_OK ||
            mcomp_txn_begin(grid, &client->txn, &error) != MCOMP_OK ||
            pthread_create(&client->thread, NULL, run, client) != 0)
            return 2;
    }
    while (fgets(line, sizeof line, stdin))
        print_report();
    atomic_store(&stop, true);
    for (struct client *client = clients; client < clients + CLIENTS; client++) {
        pthread_join(client->thread, NULL);
        for (uint32_t i = 0; i < mcomp_nodes(grid); i++)
            mcomp_lock_release(client->lock[i]);
        mcomp_queue_close(client->queue);
        mcomp_txn_end(client->txn);
    }
    mcomp_close(grid);
    return 0;
}
