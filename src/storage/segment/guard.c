/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/guard.h"

#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdatomic.h>
#include <ucontext.h>

#include "storage/segment/copy.h"

static struct sigaction before;
static _Thread_local sigjmp_buf way_out;
static _Thread_local atomic_bool guarded; /* the thread may take the way out */

static void on_missing_memory(int signal, siginfo_t *info, void *context)
{
    if (atomic_load_explicit(&guarded, memory_order_relaxed)) {
        /* The way out does not come back through the kernel, which would unblock what is blocked here. */
        pthread_sigmask(SIG_SETMASK, &((const ucontext_t *)context)->uc_sigmask, NULL);
        siglongjmp(way_out, 1);
    }
    sigaction(signal, &before, NULL);
    if (info->si_code <= 0) /* somebody sent it; else the instruction is tried again, and fails again */
        raise(signal);
}

void guard_start(void)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct sigaction action = {.sa_sigaction = on_missing_memory, .sa_flags = SA_SIGINFO | SA_ONSTACK}, old;
    sigemptyset(&action.sa_mask);
    pthread_mutex_lock(&lock);
    if (sigaction(SIGBUS, &action, &old) == 0 && old.sa_sigaction != on_missing_memory)
        before = old;
    pthread_mutex_unlock(&lock);
}

/** Apart, so that nothing that it changes is in a register of the function that is jumped back to. */
static __attribute__((noinline)) void copy(void *to, const void *shared, size_t bytes)
{
    copy_out(to, shared, bytes);
}

bool guard_copy_out(void *to, const void *shared, size_t bytes)
{
    if (sigsetjmp(way_out, 0) != 0) {
        atomic_store_explicit(&guarded, false, memory_order_relaxed);
        return false;
    }
    atomic_store_explicit(&guarded, true, memory_order_relaxed);
    atomic_signal_fence(memory_order_seq_cst);
    copy(to, shared, bytes);
    atomic_signal_fence(memory_order_seq_cst);
    atomic_store_explicit(&guarded, false, memory_order_relaxed);
    return true;
}
