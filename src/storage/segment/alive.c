/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/alive.h"

#include <linux/futex.h>
#include <pthread.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The kernel walks the list of a thread that ends, and looks for a futex at a fixed distance from each entry. All that it follows is in this process's own
 * memory, so whoever may write to the word cannot lead it astray. The C library uses such a list for robust mutexes, of which mcomp has none; it gets its own
 * back. */
static struct {
    pthread_mutex_t lock; /* guards the rest */
    struct robust_list_head head;
    struct robust_list entry;
    struct robust_list_head *former;
    _Atomic uint32_t *word; /* NULL: none */
    pid_t process, thread;  /* that began; a child that was forked has begun nothing */
} alive = {.lock = PTHREAD_MUTEX_INITIALIZER};

void alive_begin(_Atomic uint32_t *word)
{
    size_t bytes;
    pthread_mutex_lock(&alive.lock);
    atomic_store(word, 0);
    if ((!alive.word || alive.process != getpid()) && syscall(SYS_get_robust_list, 0, &alive.former, &bytes) == 0) {
        alive.entry.next = &alive.head.list;
        alive.head.list.next = &alive.entry;
        alive.head.futex_offset = (long)((uintptr_t)word - (uintptr_t)&alive.entry);
        alive.head.list_op_pending = NULL;
        alive.process = getpid();
        alive.thread = gettid();
        if (syscall(SYS_set_robust_list, &alive.head, sizeof alive.head) == 0) {
            alive.word = word;
            atomic_store(word, (uint32_t)alive.thread);
        }
    }
    pthread_mutex_unlock(&alive.lock);
}

void alive_end(_Atomic uint32_t *word)
{
    pthread_mutex_lock(&alive.lock);
    if (alive.word == word && alive.process == getpid()) {
        atomic_store(word, 0);
        alive.head.list.next = &alive.head.list;
        if (alive.thread == gettid())
            (void)syscall(SYS_set_robust_list, alive.former, sizeof *alive.former);
        alive.word = NULL;
    }
    pthread_mutex_unlock(&alive.lock);
}
