/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/guard.h"

#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdatomic.h>
#include <ucontext.h>

#include "storage/segment/copy.h"

static struct sigaction previous_action;
static _Thread_local sigjmp_buf recovery_point;
static _Thread_local atomic_bool guarded; /* recovery_point is valid */

static void on_sigbus(int signal, siginfo_t *info, void *context)
{
    if (atomic_load_explicit(&guarded, memory_order_relaxed)) {
        /* siglongjmp() bypasses the kernel's signal return, so restore the signal mask here. */
        pthread_sigmask(SIG_SETMASK, &((const ucontext_t *)context)->uc_sigmask, NULL);
        siglongjmp(recovery_point, 1);
    }
    sigaction(signal, &previous_action, NULL);
    if (info->si_code <= 0) /* sent by a process; a real fault recurs when the instruction is retried */
        raise(signal);
}

void guard_install_handler(void)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct sigaction action = {.sa_sigaction = on_sigbus, .sa_flags = SA_SIGINFO | SA_ONSTACK}, old;
    sigemptyset(&action.sa_mask);
    pthread_mutex_lock(&lock);
    if (sigaction(SIGBUS, &action, &old) == 0 && old.sa_sigaction != on_sigbus)
        previous_action = old;
    pthread_mutex_unlock(&lock);
}

/** Not inlined, so that it cannot modify registers of the function that calls sigsetjmp(). */
static __attribute__((noinline)) void copy_noinline(void *to, const void *shared, size_t bytes)
{
    copy_out(to, shared, bytes);
}

bool guard_copy_out(void *to, const void *shared, size_t bytes)
{
    if (sigsetjmp(recovery_point, 0) != 0) {
        atomic_store_explicit(&guarded, false, memory_order_relaxed);
        return false;
    }
    atomic_store_explicit(&guarded, true, memory_order_relaxed);
    atomic_signal_fence(memory_order_seq_cst);
    copy_noinline(to, shared, bytes);
    atomic_signal_fence(memory_order_seq_cst);
    atomic_store_explicit(&guarded, false, memory_order_relaxed);
    return true;
}
