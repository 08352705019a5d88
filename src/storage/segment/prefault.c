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
#include "base/memory.h"
#include "base/priority.h"
#include "base/signals.h"
#include "storage/segment/guard.h"
#include "storage/segment/layout.h"

#define AROUND_BYTES (64u << 10)            /* one use of a page maps its neighbours, too */
#define LOOK_BYTES (UINT64_C(2) << 20)      /* from one look at whether to go on to the next */
#define MEMORY_BYTES (UINT64_C(1) << 30)    /* … and at whether there is memory for page tables: 2 MiB for so much */
#define MARGIN_BYTES (UINT64_C(16) << 20)   /* of memory that stays free */
#define STEP_BYTES (UINT64_C(64) << 20)     /* what one thread of several takes on at once */
#define THREADS_MAX 16u

/* ---- behind the back of those who use it ---- */

struct prefault {
    const uint8_t *base;
    uint64_t bytes;
    int fd;
    pthread_t thread;
    atomic_bool stop;
};

/** An object without a name is gone: to use its pages would give them memory again, which nobody would miss. */
static bool may_go_on(const struct prefault *prefault, uint64_t at)
{
    struct stat st;
    return !atomic_load_explicit(&prefault->stop, memory_order_relaxed) && fstat(prefault->fd, &st) == 0 && st.st_nlink > 0 &&
           (at % MEMORY_BYTES != 0 || memory_free_now().bytes > MARGIN_BYTES);
}

/* By using them: madvise() would do the same, but hold a lock meanwhile that all threads need who get memory, on a thread that may have to wait long for the
 * processor. */
static void *prefault_main(void *arg)
{
    const struct prefault *prefault = arg;
    uint8_t byte;
    (void)pthread_setname_np(pthread_self(), "prefault");
    priority_low();
    for (uint64_t at = 0; at < prefault->bytes; at += AROUND_BYTES)
        if ((at % LOOK_BYTES == 0 && !may_go_on(prefault, at)) || !guard_copy_out(&byte, prefault->base + at, sizeof byte))
            break;
    return NULL;
}

struct prefault *prefault_start(const uint8_t *base, uint64_t bytes, int fd)
{
    sigset_t before;
    struct prefault *prefault = malloc(sizeof *prefault);
    if (!prefault)
        return NULL;
    *prefault = (struct prefault){.base = base, .bytes = bytes, .fd = fd};
    guard_start();
    signals_block(&before);
    int rc = pthread_create(&prefault->thread, NULL, prefault_main, prefault);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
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

/* ---- on all processors ---- */

struct advice {
    uint8_t *base;
    uint64_t bytes;
    int advice;        /* of madvise(2) */
    uint64_t until_ns; /* monotonic */
    _Atomic uint64_t next;
    atomic_bool ends;  /* before all is done */
};

bool prefault_may_ask_for_huge_pages(void)
{
    return madvise(NULL, 0, MADV_COLLAPSE) == 0;
}

/** Have the kernel make [at, at + bytes) of huge pages. /dev/shm is usually mounted without them. Then this advice is the only way, and it needs a small page
 *  in each. What it leaves out gets small pages. */
static void collapse(uint8_t *at, uint64_t bytes)
{
    uint64_t whole = bytes / LAYOUT_HUGE_BYTES * LAYOUT_HUGE_BYTES;
    for (uint64_t i = 0; i < whole; i += LAYOUT_HUGE_BYTES)
        if (madvise(at + i, PAGE_BYTES, MADV_POPULATE_WRITE) != 0)
            return;
    if (whole > 0)
        (void)madvise(at, whole, MADV_COLLAPSE);
}

static void *advise_main(void *arg)
{
    struct advice *work = arg;
    uint64_t at;
    while (!atomic_load(&work->ends) && (at = atomic_fetch_add(&work->next, STEP_BYTES)) < work->bytes) {
        uint64_t left = work->bytes - at, step = left < STEP_BYTES ? left : STEP_BYTES;
        int rc;
        if (work->advice == MADV_POPULATE_WRITE)
            collapse(work->base + at, step);
        do
            rc = madvise(work->base + at, step, work->advice);
        while (rc != 0 && errno == EINTR);
        if (rc != 0 || signals_ask_to_end() || clock_mono_ns() > work->until_ns)
            atomic_store(&work->ends, true);
    }
    return NULL;
}

/** False: it ended before all was done. */
static bool advise(struct advice *work)
{
    pthread_t thread[THREADS_MAX];
    uint64_t steps = (work->bytes + STEP_BYTES - 1) / STEP_BYTES;
    long processors = sysconf(_SC_NPROCESSORS_ONLN);
    unsigned count = 0;
    while (count < THREADS_MAX && count + 1 < steps && (long)count + 1 < processors && pthread_create(&thread[count], NULL, advise_main, work) == 0)
        count++;
    (void)advise_main(work);
    while (count > 0)
        pthread_join(thread[--count], NULL);
    return !atomic_load(&work->ends);
}

bool prefault_allocate(uint8_t *base, uint64_t bytes)
{
    struct advice work = {.base = base, .bytes = bytes, .advice = MADV_POPULATE_WRITE, .until_ns = UINT64_MAX};
    return advise(&work);
}

void prefault_forget(uint8_t *base, uint64_t bytes, uint32_t most_ms)
{
    struct advice work = {.base = base, .bytes = bytes, .advice = MADV_DONTNEED, .until_ns = clock_mono_ns() + most_ms * UINT64_C(1000000)};
    (void)advise(&work);
}
