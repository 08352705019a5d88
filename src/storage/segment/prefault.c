/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/prefault.h"

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/madvise.h"
#include "base/memory.h"
#include "base/minmax.h"
#include "base/priority.h"
#include "base/signals.h"
#include "base/time_units.h"
#include "storage/segment/guard.h"
#include "storage/segment/layout.h"

#define AROUND_BYTES (64u << 10)          /* the kernel's fault-around size */
#define CHECK_BYTES (UINT64_C(2) << 20)   /* interval between checks for a stop request */
#define MEMORY_BYTES (UINT64_C(1) << 30)  /* interval between checks of free memory; needs 2 MiB of page tables */
#define MARGIN_BYTES (UINT64_C(16) << 20) /* memory to leave free */
#define STEP_BYTES (UINT64_C(64) << 20)   /* unit of work for one thread */
#define THREADS_MAX 16u

/* ---- background prefaulting ---- */

struct prefault {
    const uint8_t *base;
    uint64_t bytes;
    int fd;
    pthread_t thread;
    atomic_bool stop;
};

/** Returns false if the thread should stop. That includes an unlinked object: touching its pages would allocate memory
 *  for nothing. */
static bool should_continue(const struct prefault *prefault, uint64_t at)
{
    struct stat st;
    return !atomic_load_explicit(&prefault->stop, memory_order_relaxed) && fstat(prefault->fd, &st) == 0 &&
           st.st_nlink > 0 && (at % MEMORY_BYTES != 0 || memory_free_now().bytes > MARGIN_BYTES);
}

/* Prefaults by touching the pages. madvise() would hold a lock that every allocating thread needs, while this
 * low-priority thread may wait long for a CPU. */
static void *prefault_main(void *arg)
{
    const struct prefault *prefault = arg;
    uint8_t byte;
    (void)pthread_setname_np(pthread_self(), "prefault");
    priority_low();
    for (uint64_t at = 0; at < prefault->bytes; at += AROUND_BYTES)
        if ((at % CHECK_BYTES == 0 && !should_continue(prefault, at)) ||
            !guard_copy_out(&byte, prefault->base + at, sizeof byte))
            break;
    return NULL;
}

struct prefault *prefault_start(const uint8_t *base, uint64_t bytes, int fd)
{
    sigset_t old_mask;
    struct prefault *prefault = malloc(sizeof *prefault);
    if (!prefault)
        return NULL;
    *prefault = (struct prefault){.base = base, .bytes = bytes, .fd = fd};
    guard_install_handler();
    signals_block(&old_mask);
    int rc = pthread_create(&prefault->thread, NULL, prefault_main, prefault);
    pthread_sigmask(SIG_SETMASK, &old_mask, NULL);
    if (rc == 0)
        return prefault;
    free(prefault);
    return NULL;
}

void prefault_stop(struct prefault *prefault)
{
    if (!prefault)
        return;
    atomic_store_explicit(&prefault->stop, true, memory_order_relaxed);
    pthread_join(prefault->thread, NULL);
    free(prefault);
}

/* ---- parallel madvise ---- */

struct madvise_job {
    uint8_t *base;
    uint64_t bytes;
    int advice;        /* argument for madvise(2) */
    uint64_t until_ns; /* deadline on the monotonic clock */
    _Atomic uint64_t next;
    atomic_bool aborted; /* stopped before completion */
};

bool prefault_supports_collapse(void)
{
    return madvise(NULL, 0, MADV_COLLAPSE) == 0;
}

/** Asks the kernel to back [at, at + bytes) with huge pages. /dev/shm is usually mounted without them, which leaves
 *  only MADV_COLLAPSE, and that needs one small page allocated in each huge page. Anything not collapsed gets small
 *  pages. */
static void collapse_to_huge_pages(uint8_t *at, uint64_t bytes)
{
    uint64_t aligned = bytes / LAYOUT_HUGE_BYTES * LAYOUT_HUGE_BYTES;
    for (uint64_t i = 0; i < aligned; i += LAYOUT_HUGE_BYTES)
        if (madvise(at + i, PAGE_BYTES, MADV_POPULATE_WRITE) != 0)
            return;
    if (aligned > 0)
        (void)madvise(at, aligned, MADV_COLLAPSE);
}

static void *madvise_thread_main(void *arg)
{
    struct madvise_job *work = arg;
    uint64_t at;
    while (!atomic_load(&work->aborted) && (at = atomic_fetch_add(&work->next, STEP_BYTES)) < work->bytes) {
        uint64_t left = work->bytes - at, step = MIN(left, STEP_BYTES);
        int rc;
        if (work->advice == MADV_POPULATE_WRITE)
            collapse_to_huge_pages(work->base + at, step);
        do
            rc = madvise(work->base + at, step, work->advice);
        while (rc != 0 && errno == EINTR);
        if (rc != 0 || signals_stop_pending() || clock_mono_ns() > work->until_ns)
            atomic_store(&work->aborted, true);
    }
    return NULL;
}

/** Runs madvise() over the range on several threads. Returns false if it stopped early. */
static bool madvise_in_parallel(struct madvise_job *work)
{
    pthread_t thread[THREADS_MAX];
    uint64_t steps = (work->bytes + STEP_BYTES - 1) / STEP_BYTES;
    long cpus = sysconf(_SC_NPROCESSORS_ONLN);
    unsigned count = 0;
    while (count < THREADS_MAX && count + 1 < steps && (long)count + 1 < cpus &&
           pthread_create(&thread[count], NULL, madvise_thread_main, work) == 0)
        count++;
    (void)madvise_thread_main(work);
    while (count > 0)
        pthread_join(thread[--count], NULL);
    return !atomic_load(&work->aborted);
}

bool prefault_allocate(uint8_t *base, uint64_t bytes)
{
    struct madvise_job work = {.base = base, .bytes = bytes, .advice = MADV_POPULATE_WRITE, .until_ns = UINT64_MAX};
    return madvise_in_parallel(&work);
}

void prefault_drop_mappings(uint8_t *base, uint64_t bytes, uint32_t max_ms)
{
    struct madvise_job work = {
        .base = base, .bytes = bytes, .advice = MADV_DONTNEED, .until_ns = clock_mono_ns() + max_ms * NS_PER_MS};
    (void)madvise_in_parallel(&work);
}
