/* SPDX-License-Identifier: Apache-2.0 */
/* usage: locker CONFIG SECONDS
 *
 * Two clients hand one lock back and forth. Prints the median time in ns from one client's release to the other's
 * acquisition. */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "mcomp_lock.h"

#define HANDOFFS_MAX 1000000u

static _Atomic bool stopping;

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "locker: %s: %s\n", what, reason);
    _Exit(1);
}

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

static _Atomic uint64_t released_ns;
static uint64_t handoffs[HANDOFFS_MAX];
static _Atomic size_t handoff_count;

/** Acquires the lock from the other client, and releases it once that client is waiting again. */
static void *hand_off_lock(void *config)
{
    struct mcomp *grid = open_grid(config), *watcher = open_grid(config);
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

int main(int argc, char **argv)
{
    double seconds = argc == 3 ? strtod(argv[2], NULL) : 0;
    if (!(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: locker CONFIG SECONDS\n");
        return 2;
    }
    pthread_t threads[2];
    for (size_t i = 0; i < 2; i++) {
        int error = pthread_create(&threads[i], NULL, hand_off_lock, argv[1]);
        if (error)
            fail("thread", strerror(error));
    }
    poll(NULL, 0, (int)(seconds * 1000));
    atomic_store(&stopping, true);
    for (size_t i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    size_t count = atomic_load(&handoff_count);
    qsort(handoffs, count, sizeof *handoffs, compare);
    printf("%llu\n", (unsigned long long)handoffs[count / 2]);
    return 0;
}
