/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/alive.h"

#include <linux/futex.h>
#include <pthread.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <unistd.h>

/* When a thread exits, the kernel walks its robust list and expects a futex at a fixed offset from each entry. The list
 * is in private memory, so a process with write access to the futex cannot corrupt it. The C library uses the list only
 * for robust mutexes, which mcomp does not have; its list is restored when we unregister. */
static struct {
    pthread_mutex_t lock; /* protects the fields below */
    struct robust_list_head head;
    struct robust_list entry;
    struct robust_list_head *saved_head;
    _Atomic uint32_t *word; /* the registered futex, or NULL */
    pid_t process, thread;  /* the registering process and thread; a forked child is not registered */
} alive = {.lock = PTHREAD_MUTEX_INITIALIZER};

void alive_register(_Atomic uint32_t *word)
{
    size_t bytes;
    pthread_mutex_lock(&alive.lock);
    atomic_store(word, 0);
    if ((!alive.word || alive.process != getpid()) && syscall(SYS_get_robust_list, 0, &alive.saved_head, &bytes) == 0) {
        alive.entry.next = &alive.head.list;
        alive.head.list.next = &alive.entry;
        alive.head.futex_offset = (long)((uintptr_t)word - (uintptr_t)&alive.entry);
        alive.head.list_op_pending = NULL;
        alive.process = getpid();
        alive.thread = (pid_t)syscall(SYS_gettid);
        if (syscall(SYS_set_robust_list, &alive.head, sizeof alive.head) == 0) {
            alive.word = word;
            atomic_store(word, (uint32_t)alive.thread);
        }
    }
    pthread_mutex_unlock(&alive.lock);
}

void alive_unregister(_Atomic uint32_t *word)
{
    pthread_mutex_lock(&alive.lock);
    if (alive.word == word && alive.process == getpid()) {
        atomic_store(word, 0);
        alive.head.list.next = &alive.head.list;
        if (alive.thread == (pid_t)syscall(SYS_gettid))
            (void)syscall(SYS_set_robust_list, alive.saved_head, sizeof *alive.saved_head);
        alive.word = NULL;
    }
    pthread_mutex_unlock(&alive.lock);
}
