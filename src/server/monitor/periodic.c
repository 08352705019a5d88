/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/periodic.h"

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/signals.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards the flags of all tasks. */

static void *periodic_main(void *arg)
{
    struct periodic *task = arg;
    pthread_setname_np(pthread_self(), task->name);
    for (;;) {
        const uint64_t pause_ns = task->run();
        LOCK_GUARD(&lock);
        task->is_idle = true;
        if (task->is_running)
            (void)clock_cond_wait(&task->stopped, &lock, clock_mono_ns() + pause_ns);
        if (!task->is_running)
            return NULL;
        task->is_idle = false;
    }
}

bool periodic_start(struct periodic *task)
{
    sigset_t before;
    clock_cond_init(&task->stopped);
    LOCK_GUARD(&lock);
    signals_block(&before);
    task->is_running = pthread_create(&task->thread, NULL, periodic_main, task) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return task->is_running;
}

void periodic_stop(struct periodic *task)
{
    pthread_mutex_lock(&lock);
    const bool has_thread = task->is_running, may_hang = !task->is_idle;
    task->is_running = false;
    if (has_thread)
        pthread_cond_signal(&task->stopped);
    pthread_mutex_unlock(&lock);
    if (has_thread && may_hang)
        pthread_detach(task->thread);
    else if (has_thread)
        pthread_join(task->thread, NULL);
}
