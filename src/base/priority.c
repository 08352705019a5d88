/* SPDX-License-Identifier: Apache-2.0 */
#include "base/priority.h"

#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/err.h"

#define SLICE_NS 100000u /* the shortest that the kernel takes; its own are some milliseconds */
#define KEEP_POLICY 0x08u /* SCHED_FLAG_KEEP_POLICY of linux/sched.h, which cannot be included beside sched.h */
#define BACKGROUND_NICE 10
#define EXPENDABLE 500 /* thousandths of all memory that the kernel adds to what the process has, when it compares */
#define EXPENDABLE_MAX 1000

/** struct sched_attr of sched_setattr(2), as of its first version: this C library has no declaration. */
struct attributes {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t runtime, deadline, period;
};

static atomic_bool may_return;
static atomic_int usual_nice; /* of the process, when it is probed */
static _Thread_local bool in_background;
static _Thread_local int front_nice, back_nice; /* before the thread went to the background, and there */

/** Whoever gave this process a policy of their own, as by chrt, knows better. Only the usual ones have slices, and only they take a nice value here. */
void priority_prompt(void)
{
    int policy = (int)syscall(SYS_sched_getscheduler, 0) & ~SCHED_RESET_ON_FORK; /* musl's wrapper always fails */
    if (policy != SCHED_OTHER && policy != SCHED_BATCH)
        return;
    struct attributes wanted = {.size = sizeof wanted, .flags = KEEP_POLICY, .nice = getpriority(PRIO_PROCESS, 0), .runtime = SLICE_NS};
    (void)syscall(SYS_sched_setattr, 0, &wanted, 0u);
}

/* On Linux a nice value is a thread's. */
static bool set_nice(int nice)
{
    return setpriority(PRIO_PROCESS, 0, nice) == 0;
}

static void *probe_main(void *arg UNUSED)
{
    int usual = atomic_load(&usual_nice);
    atomic_store(&may_return, set_nice(usual + BACKGROUND_NICE) && set_nice(usual));
    return NULL;
}

bool priority_probe(void)
{
    pthread_t thread; /* its own: there may be no way back */
    atomic_store(&usual_nice, getpriority(PRIO_PROCESS, 0));
    if (pthread_create(&thread, NULL, probe_main, NULL) != 0)
        return false;
    pthread_join(thread, NULL);
    return atomic_load(&may_return);
}

void priority_background(bool on)
{
    if (on == in_background || !atomic_load_explicit(&may_return, memory_order_relaxed))
        return;
    in_background = on;
    int now = getpriority(PRIO_PROCESS, 0);
    if (on) {
        front_nice = now;
        (void)set_nice(now + BACKGROUND_NICE);
        back_nice = getpriority(PRIO_PROCESS, 0);
    } else if (now == back_nice) { /* else somebody has changed it meanwhile */
        (void)set_nice(front_nice);
    }
}

void priority_low(void)
{
    (void)set_nice(getpriority(PRIO_PROCESS, 0) + BACKGROUND_NICE);
}

void priority_expendable(void)
{
    int usual;
    FILE *file = fopen("/proc/self/oom_score_adj", "r+e");
    if (!file)
        return;
    if (fscanf(file, "%d", &usual) == 1) {
        rewind(file);
        fprintf(file, "%d", usual + EXPENDABLE < EXPENDABLE_MAX ? usual + EXPENDABLE : EXPENDABLE_MAX);
    }
    fclose(file);
}
