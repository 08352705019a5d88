/* SPDX-License-Identifier: Apache-2.0 */
/* usage: locker mcomp CONFIG CLIENTS SECONDS
 *        locker redis PORT SCRIPT CLIENTS SECONDS
 *        locker pass CONFIG SECONDS
 *
 * mcomp, redis: each of CLIENTS threads repeatedly acquires and releases its own lock. Redis uses SET NX PX, and
 * EVALSHA of SCRIPT, which deletes the key if it has the given value. Prints one JSON object: pairs per second.
 * pass: two clients hand one lock back and forth. Prints the median time from one client's release to the other's
 * acquisition. */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "mcomp_lock.h"

#define CLIENTS_MAX 256u
#define LOCK_BYTES 64u
#define HANDOFFS_MAX 1000000u

struct client {
    pthread_t thread;
    const char *server; /* path of mcomp.cfg, or the Redis port */
    const char *script;
    uint64_t number, pairs;
};

static _Atomic bool stopping;
static struct client clients[CLIENTS_MAX];

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "locker: %s: %s\n", what, reason);
    _Exit(1);
}

/* ---- mcomp ---- */

static struct mcomp *open_grid(const char *config)
{
    struct mcomp *grid;
    struct mcomp_error error;
    if (mcomp_open(&grid, config, NULL, &error) != MCOMP_OK)
        fail("open", error.text);
    return grid;
}

static struct mcomp_lock *acquire_lock(struct mcomp *grid, uint64_t address)
{
    struct mcomp_lock *lock;
    struct mcomp_error error;
    if (mcomp_lock_take(grid, address, NULL, &lock, MCOMP_NO_TIMEOUT, &error) != MCOMP_OK)
        fail("take", error.text);
    return lock;
}

static void *use_mcomp(void *arg)
{
    struct client *client = arg;
    struct mcomp *grid = open_grid(client->server);
    for (; !atomic_load_explicit(&stopping, memory_order_relaxed); client->pairs++)
        mcomp_lock_release(acquire_lock(grid, client->number * LOCK_BYTES));
    mcomp_close(grid);
    return NULL;
}

/* ---- Redis ---- */

static int connect_to(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail("connect", strerror(errno));
    return fd;
}

/** Sends a command and checks the reply. Assumes that each reply fits in one packet and that no other request is in
 *  flight. */
static void call_redis(int fd, const char *command, int length, const char *expected)
{
    char in[64];
    if (send(fd, command, (size_t)length, MSG_NOSIGNAL) != length)
        fail("send", strerror(errno));
    ssize_t n = recv(fd, in, sizeof in, 0);
    if (n != (ssize_t)strlen(expected) || memcmp(in, expected, (size_t)n) != 0)
        fail("Redis", "that is not the expected answer");
}

static void *use_redis(void *arg)
{
    struct client *client = arg;
    char set[256], unset[256];
    int fd = connect_to((uint16_t)strtoul(client->server, NULL, 10)), number = (int)client->number;
    int set_bytes = snprintf(
        set, sizeof set, "*6\r\n$3\r\nSET\r\n$8\r\nlock%04d\r\n$16\r\n%016d\r\n$2\r\nNX\r\n$2\r\nPX\r\n$5\r\n10000\r\n",
        number, number);
    int unset_bytes = snprintf(unset, sizeof unset,
                               "*5\r\n$7\r\nEVALSHA\r\n$40\r\n%s\r\n$1\r\n1\r\n$8\r\nlock%04d\r\n$16\r\n%016d\r\n",
                               client->script, number, number);
    for (; !atomic_load_explicit(&stopping, memory_order_relaxed); client->pairs++) {
        call_redis(fd, set, set_bytes, "+OK\r\n");
        call_redis(fd, unset, unset_bytes, ":1\r\n");
    }
    close(fd);
    return NULL;
}

/* ---- lock handoff ---- */

static _Atomic uint64_t released_ns;
static uint64_t handoffs[HANDOFFS_MAX];
static _Atomic size_t handoff_count;

/** Acquires the lock from the other client, and releases it once that client is waiting again. */
static void *hand_off_lock(void *arg)
{
    struct client *client = arg;
    struct mcomp *grid = open_grid(client->server), *watcher = open_grid(client->server);
    while (!atomic_load(&stopping)) {
        struct mcomp_lock_state state = {0};
        struct mcomp_lock *lock = acquire_lock(grid, 0);
        uint64_t now_ns = clock_mono_ns(), before_ns = atomic_exchange(&released_ns, 0);
        if (before_ns && atomic_load(&handoff_count) < HANDOFFS_MAX)
            handoffs[atomic_fetch_add(&handoff_count, 1)] = now_ns - before_ns;
        while (!atomic_load(&stopping) && state.waiting == 0)
            if (mcomp_lock_watch(watcher, 0, 0, 0, &state, NULL, 0, NULL) != MCOMP_OK)
                fail("watch", "no answer");
        atomic_store(&released_ns, clock_mono_ns());
        mcomp_lock_release(lock);
    }
    mcomp_close(watcher);
    mcomp_close(grid);
    return NULL;
}

static int compare(const void *a, const void *b)
{
    uint64_t one = *(const uint64_t *)a, other = *(const uint64_t *)b;
    return (one > other) - (one < other);
}

/* ---- main ---- */

static double run(void *(*work)(void *), uint32_t count, double seconds)
{
    uint64_t begin_ns = clock_mono_ns();
    struct timespec pause = {(time_t)seconds, (long)((seconds - (double)(time_t)seconds) * 1e9)};
    sigset_t none;
    sigemptyset(&none);
    for (uint32_t i = 0; i < count; i++) {
        clients[i].number = i;
        if (pthread_create(&clients[i].thread, NULL, work, &clients[i]) != 0)
            fail("thread", strerror(errno));
    }
    (void)sigtimedwait(&none, NULL, &pause);
    atomic_store(&stopping, true);
    uint64_t pairs = 0;
    for (uint32_t i = 0; i < count; i++) {
        pthread_join(clients[i].thread, NULL);
        pairs += clients[i].pairs;
    }
    return (double)pairs / ((double)(clock_mono_ns() - begin_ns) / 1e9);
}

int main(int argc, char **argv)
{
    const char *kind = argc > 1 ? argv[1] : "";
    bool redis = strcmp(kind, "redis") == 0 && argc == 6, passing = strcmp(kind, "pass") == 0 && argc == 4;
    unsigned long count = passing ? 2 : argc > 4 ? strtoul(argv[argc - 2], NULL, 10) : 0;
    double seconds = argc > 3 ? strtod(argv[argc - 1], NULL) : 0;
    if (!(redis || passing || (strcmp(kind, "mcomp") == 0 && argc == 5)) || count < 1 || count > CLIENTS_MAX ||
        !(seconds > 0 && seconds < 3600)) {
        fprintf(
            stderr,
            "usage: locker mcomp CONFIG CLIENTS SECONDS | redis PORT SCRIPT CLIENTS SECONDS | pass CONFIG SECONDS\n");
        return 2;
    }
    for (unsigned long i = 0; i < count; i++)
        clients[i] = (struct client){.server = argv[2], .script = redis ? argv[3] : NULL};
    double rate = run(redis ? use_redis : passing ? hand_off_lock : use_mcomp, (uint32_t)count, seconds);
    if (!passing) {
        printf("{\"operations_per_second\": %.1f}\n", rate);
        return 0;
    }
    size_t n = atomic_load(&handoff_count);
    qsort(handoffs, n, sizeof *handoffs, compare);
    printf("{\"passes\": %zu, \"latency_ns\": {\"p50\": %llu}}\n", n, n ? (unsigned long long)handoffs[n / 2] : 0);
    return 0;
}
