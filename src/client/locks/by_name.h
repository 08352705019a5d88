/* SPDX-License-Identifier: Apache-2.0 */
/** Lock requests that the directory's node resolves by name. They fail with INVALID_ARGUMENT if it does not, and the
 *  caller must then use mcomp_lock_find(). */
#ifndef CLIENT_LOCKS_BY_NAME_H
#define CLIENT_LOCKS_BY_NAME_H

#include "base/err.h"
#include "mcomp_lock.h"

/** Like mcomp_queue_lock_take(). Unless `place` is NULL, it replaces `address`, and is borrowed until the callback. */
MUST_CHECK enum mcomp_status lock_queue_take(struct mcomp_queue *queue, const char *place, uint64_t address,
                                             const struct mcomp_lock_options *options, struct mcomp_lock **lock,
                                             uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                             struct mcomp_error *error);

/** Receives the holders of a lock, as in mcomp_lock_watch(). */
struct lock_holders {
    struct mcomp_lock_state *state;
    struct mcomp_lock_holder *list;
    size_t capacity;
    uint64_t address;                  /* out: the lock's address, if it was requested by name */
    struct mcomp_lock_holder *waiters; /* NULL, or receives the first waiters; `held_ms` is how long each has waited */
    size_t waiter_capacity, waiter_count; /* out: `waiter_count` */
};

/** Gets the current holders of the lock at an address. */
MUST_CHECK enum mcomp_status lock_list_holders_at(struct mcomp *grid, uint64_t address, struct lock_holders *holders,
                                                  struct mcomp_error *error);

/** Gets the current holders of a lock. A name that is known to be unused is not resolved. */
MUST_CHECK enum mcomp_status lock_list_holders(struct mcomp *grid, const char *place, struct lock_holders *holders,
                                               struct mcomp_error *error);

#endif
