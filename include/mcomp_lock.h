/* SPDX-License-Identifier: Apache-2.0 */
/** Distributed locks that are released automatically when their holder dies. See docs/use/locks.md for the guarantees.
 *
 *  A lock is 8 bytes of the grid, aligned to 8; all zeros means unlocked. It is held either exclusively or shared.
 *
 *      struct mcomp_lock *lock;
 *      mcomp_lock_take_named(grid, "billing", NULL, &lock, MCOMP_NO_TIMEOUT, &error);
 *      mcomp_lock_fence(lock, txn, &error);     in each transaction that changes what the lock protects
 *      mcomp_lock_release(lock);
 *
 *  A killed program's lock is released after a second, and that of a disconnected machine when its lease expires. A
 *  program that stalls for that long may believe that it still holds the lock; the fence then makes its transactions
 *  fail.
 *
 *  Locks belong to the handle or queue that took them. A handle's first mcomp_lock_take() starts a thread that renews
 *  the leases. A queue renews them when it is run, which must happen whenever its descriptor is readable. Only the
 *  holder can release a lock. */
#ifndef MCOMP_LOCK_H
#define MCOMP_LOCK_H

#include "mcomp.h"
#include "mcomp_txn.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_LOCK_NAME_BYTES 257u /* including the terminating NUL */

struct mcomp_lock;

/** Options for mcomp_lock_take(). Initialize with = {0}; zero selects the default. */
struct mcomp_lock_options {
    int shared;  /* 1: shared mode. An exclusive request waits for all sharers, and later requests wait behind it */
    int no_wait; /* 1: fail instead of waiting if the lock is held */
    const char *name; /* holder name shown to other clients, at most 256 bytes. Default: "HOST PID" */
    /* new lease for all locks of the handle or queue on that node, 1000 to 30000. A shorter one starts once no
     * lock is awaited, or held with a longer one. Default: unchanged, initially 10000 */
    uint32_t lease_ms;
    /** Called at most once, when the lock is lost. It runs on the library's thread, in any thread that is making a lock
     *  call, or in mcomp_queue_run(). It must not make lock calls itself. */
    void (*lost)(void *arg, struct mcomp_lock *lock);
    void *arg;
};

/** Takes the lock at `address`. Waiters are served in FIFO order.
 *  Owns:   on OK, the caller releases *lock with mcomp_lock_release(), before mcomp_close().
 *  Errors: DEADLINE_EXCEEDED  the lock was held throughout the timeout or, with no_wait, is held now
 *          INVALID_ARGUMENT   the address is not a multiple of 8, or an option is invalid
 *          NOT_FOUND          a restore or a program has overwritten the lock: call mcomp_lock_find() again
 *          OUT_OF_RANGE, PERMISSION_DENIED, UNAVAILABLE and others as in mcomp.h */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_take(mcomp_t *grid, uint64_t address,
                                                             const struct mcomp_lock_options *options,
                                                             struct mcomp_lock **lock, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Like mcomp_lock_take(), for a `place` as in mcomp_lock_find(). A name that nobody holds or awaits costs nothing, so
 *  any number of names can be used. Errors: those of both functions, but a replaced lock is requested again. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_take_named(mcomp_t *grid, const char *place,
                                                                   const struct mcomp_lock_options *options,
                                                                   struct mcomp_lock **lock, uint32_t timeout_ms,
                                                                   struct mcomp_error *error);

/** Asynchronous version of mcomp_lock_take(). *lock is set immediately. It stays valid if the callback reports OK, and
 *  is freed otherwise.
 *  Releasing it before the callback makes that report CANCELLED. Errors and the callback work as for any call on a
 *  queue. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_lock_take(struct mcomp_queue *queue, uint64_t address,
                                                                   const struct mcomp_lock_options *options,
                                                                   struct mcomp_lock **lock, uint32_t timeout_ms,
                                                                   mcomp_callback callback, void *arg,
                                                                   struct mcomp_error *error);

/** Releases the lock, without waiting for a response. The node grants it to the next waiter immediately. For a queue's
 *  lock, call this only where the queue may be used; the request is sent by the next flush or run. Accepts NULL. */
MCOMP_API void mcomp_lock_release(struct mcomp_lock *lock);

/** Returns 0 if the lock is lost or its lease has expired. 1 means only that it was held recently; use
 *  mcomp_lock_fence() to be certain.
 *  Thread-safe; sends nothing. */
MCOMP_API int mcomp_lock_is_held(const struct mcomp_lock *lock);

/** Makes the transaction fail with MCOMP_TXN_COMPARE_FAILED if the lock is lost. For a shared lock, it fails only after
 *  all sharers have left and the lock was taken again, since there can be no exclusive holder before that. Do not
 *  release the lock until the commit completes. Errors: those of mcomp_txn_compare(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_fence(const struct mcomp_lock *lock, struct mcomp_txn *txn,
                                                              struct mcomp_error *error);

/** Returns the fencing token, which increases whenever the free lock is taken. External systems can use it to reject a
 *  stale holder. */
MCOMP_API uint64_t mcomp_lock_number(const struct mcomp_lock *lock);
MCOMP_API uint64_t mcomp_lock_address(const struct mcomp_lock *lock);
MCOMP_API uint64_t mcomp_lock_holder_id(const struct mcomp_lock *lock); /* matches mcomp_lock_holder.id */

/** Resolves a lock name to an address: "billing", or "jobs+64" for an offset in a region. Creates a 64-byte region if
 *  none has that name, which takes an entry of the region directory until it is dropped.
 *  A number after "+" that is not a multiple of 8 is part of the name.
 *  Errors: those of mcomp_region_open() and mcomp_region_create(); INVALID_ARGUMENT for an invalid name (see
 *  mcomp_set_strict_names()), a bare number, or a region that holds other data (write "jobs+0" to use its first bytes
 *  anyway). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_find(mcomp_t *grid, const char *place, uint64_t *address,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* ---- querying holders, for leader election and group membership ----
 *
 * The exclusive holder of a lock is the leader, and the sharers of a lock are the members. */

struct mcomp_lock_holder {
    char name[MCOMP_LOCK_NAME_BYTES]; /* from mcomp_lock_options.name */
    char user[80];    /* in a grid with TLS, e.g. "user ana"; "" if the caller lacks the monitor right */
    uint64_t id;      /* identifies the holder for as long as it holds the lock */
    uint64_t held_ms; /* time since it took the lock, or since the server started */
};

struct mcomp_lock_state {
    uint64_t version; /* changes whenever the lock is taken or released; never 0 */
    uint64_t number;  /* mcomp_lock_number() of the most recent holder that took the free lock */
    int shared;       /* the lock is held in shared mode */
    uint32_t holders, waiting;
    uint32_t unclaimed; /* holders that have not reconnected since the server started; it waits up to 5 s for them */
};

/** Returns the state of a lock, and up to `capacity` holders in `list`, oldest first. A node reports at most 1000. If
 *  `seen` is 0, returns immediately. Otherwise waits up to `wait_ms` for the version to differ from `seen`. Errors:
 *  those of mcomp_read(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_watch(mcomp_t *grid, uint64_t address, uint64_t seen,
                                                              uint32_t wait_ms, struct mcomp_lock_state *state,
                                                              struct mcomp_lock_holder *list, size_t capacity,
                                                              struct mcomp_error *error);

/** Like mcomp_lock_watch(), for a `place` as in mcomp_lock_take_named(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_lock_watch_named(mcomp_t *grid, const char *place, uint64_t seen,
                                                                    uint32_t wait_ms, struct mcomp_lock_state *state,
                                                                    struct mcomp_lock_holder *list, size_t capacity,
                                                                    struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
