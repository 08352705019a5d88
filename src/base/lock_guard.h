/* SPDX-License-Identifier: Apache-2.0 */
/** Scoped locking: holds a mutex until the enclosing block exits, by any path. */
#ifndef BASE_LOCK_GUARD_H
#define BASE_LOCK_GUARD_H

#include <pthread.h>

static inline pthread_mutex_t *lock_guard_begin(pthread_mutex_t *mutex)
{
    pthread_mutex_lock(mutex);
    return mutex;
}

static inline void lock_guard_end(pthread_mutex_t *const *mutex)
{
    pthread_mutex_unlock(*mutex);
}

#define LOCK_GUARD_NAME(line) lock_guard_at_##line
#define LOCK_GUARD_IN(mutex, line) \
    pthread_mutex_t *LOCK_GUARD_NAME(line) __attribute__((cleanup(lock_guard_end), unused)) = lock_guard_begin(mutex)

/** Locks the mutex until the end of the block. A return value is evaluated before the mutex is released. */
#define LOCK_GUARD(mutex) LOCK_GUARD_IN(mutex, __LINE__)

#endif
