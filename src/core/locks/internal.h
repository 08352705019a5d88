/* SPDX-License-Identifier: Apache-2.0 */
/** Declarations shared by the files in this directory. */
#ifndef CORE_LOCKS_INTERNAL_H
#define CORE_LOCKS_INTERNAL_H

#include "base/time_units.h"
#include "base/timers.h"
#include "core/locks/lockmgr.h"

#define BUCKETS_SHIFT 14u
#define NUMBER_MASK ((UINT64_C(1) << 48) - 1)

/** Link in a hash chain. */
struct hash_link {
    LIST_ENTRY(hash_link) chain;
};
LIST_HEAD(bucket, hash_link);

enum timer_kind { TIMER_OWNER, TIMER_TICKET, TIMER_OBSERVER, TIMER_LOCK, TIMER_GRACE, TIMER_PAUSE };

struct lock_owner {
    struct hash_link link; /* must be first */
    struct lock_owner_id id;
    struct lockmgr_conn *conn;        /* The owner's connection, or NULL after that has closed. */
    uint64_t reconnect_by_ns;         /* Deadline for reconnecting, while `conn` is NULL. */
    uint64_t connection;              /* Number of its latest connection. */
    LIST_ENTRY(lock_owner) conn_link; /* Link in the connection's list of owners. */
    uint64_t renewed_ns;
    uint32_t lease_ms;
    bool detached; /* The owner belongs to no connection. `conn` is merely that of its latest request. */
    uint16_t user;
    struct timer timer;
    LIST_HEAD(, lockmgr_ticket) tickets;
    uint32_t ticket_count;
};

enum ticket_state {
    TICKET_WAITING,
    TICKET_HELD,
    TICKET_LOST,     /* Lost the lock; the client has not been notified yet. */
    TICKET_REPORTED, /* Lost the lock; the client has been notified. */
    TICKET_REPLACED, /* Was waiting, and is rejected with LOCKMGR_REPLACED. */
    /* An earlier server granted the lock, and the client released it without reclaiming it. The ticket is retained to
     * detect a repeated release. */
    TICKET_RELEASED
};

struct lockmgr_ticket {
    struct hash_link link; /* must be first */
    struct lock_owner *owner;
    LIST_ENTRY(lockmgr_ticket) owner_link;
    struct lockmgr_lock *lock;            /* NULL unless the ticket is waiting for the lock or holds it. */
    struct lockmgr_ticket *newer, *older; /* Links in the lock's queue or holder list. */
    uint64_t number, address;
    enum ticket_state state;
    bool shared;
    bool replaces_unclaimed; /* The ticket has taken the place of a holder from an earlier server. */
    uint16_t user;
    uint64_t requested_ns;       /* When the client first requested the lock. The queue is sorted by this. */
    uint64_t since_ns, until_ns; /* When the lock was granted, and when the wait times out. */
    /* Timeout of a waiting ticket. For a holder, it runs only if the lock is about to be revoked. */
    struct timer timer;
    void *request; /* The caller's request, while the ticket is waiting and its connection is open. */
    uint32_t bytes;
    char name[];
};

struct ticket_list {
    struct lockmgr_ticket *oldest, *newest;
    uint32_t count;
};

struct lock_observer {
    LIST_ENTRY(lock_observer) lock_link, conn_link; /* Links in the observer lists of the lock and of the connection. */
    struct lockmgr_lock *lock;
    uint64_t seen_version, from_ns, until_ns;
    struct timer timer;
    void *request;
};

struct lockmgr_lock {
    struct hash_link link; /* must be first */
    uint64_t address;
    uint64_t value; /* The lock word as last read or written. Valid if `known`. */
    bool known;
    bool exclusive; /* The lock is held in exclusive mode, possibly by a client that has not reclaimed it yet. */
    bool dirty;     /* A holder has left, and the lock word has not been updated yet. */
    /* The lock was held when the server started. It is not granted until the pause timer expires, so that earlier
     * waiters can reconnect. */
    bool was_held;
    bool unsorted;      /* The queue needs sorting, because waiters from before the restart have returned. */
    uint32_t unclaimed; /* Number of holders from an earlier server that have not reclaimed the lock. */
    uint32_t refusals;  /* Consecutive failed attempts to update the lock word. */
    struct ticket_list holders, queue;
    LIST_HEAD(, lock_observer) observers;
    uint64_t version;          /* Valid while the lock has holders. */
    uint64_t notified_version; /* lock_version() when the observers were last checked. */
    struct timer timer;        /* Retry timer. Runs while the lock word is out of date. */
};

struct lockmgr {
    struct lockmgr_options options;
    struct bucket *owner_bucket, *ticket_bucket, *lock_bucket; /* owned */
    uint32_t *detached_counts; /* Number of detached owners, indexed by user number. Owned. */
    uint32_t
        *ticket_counts; /* Number of tickets, indexed by user number. Shares the allocation of `detached_counts`. */
    struct timers timers;
    struct timer grace; /* Runs while unclaimed locks are reserved for their holders. */
    /* Runs while clients reconnect after a restart or restore. Locks that they may hold are not granted. */
    struct timer pause;
    bool pauses_all;      /* The pause applies to all locks, because the memory was replaced. */
    uint32_t unreported;  /* Number of LOST tickets. A pause for all locks lasts until their clients are notified. */
    uint64_t replaced_ns; /* When the memory was replaced, or 0. Requests that started earlier are rejected. */
    uint64_t number, last_number; /* Last lock number issued, and the end of the reserved range. */
    uint64_t version;             /* Last lock version issued. */
    uint64_t no_expiry_until_ns;
    uint64_t bytes;
    uint32_t object_count; /* Number of allocated objects. Each may need a timer. */
    bool stopping;
    struct lockmgr_counts counts;
};

/* ---- lockmgr.c ---- */

static inline uint64_t hash_u64(uint64_t word)
{
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    return word ^ word >> 32;
}

/** Allocates a zeroed object and reserves a timer slot for it. Returns NULL if out of memory or over the limit. */
void *lockmgr_alloc(struct lockmgr *manager, size_t bytes);
void lockmgr_free(struct lockmgr *manager, void *object, size_t bytes);

/** Replies to the ticket's pending request, if any. */
void ticket_reply(struct lockmgr *manager, struct lockmgr_ticket *ticket, enum lockmgr_result result);
/** Releases or cancels the ticket, and frees it. */
void ticket_drop(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns);

/** Revokes the lock from a holder, and grants it to the next waiter. The holder is notified in its next KeepOwner
 *  response. */
void ticket_revoke(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns);

/** Returns an ID for the holder that stays the same across server restarts. */
uint64_t ticket_holder_id(const struct lockmgr_ticket *ticket);

static inline uint64_t ms_to_ns(uint32_t ms)
{
    return (uint64_t)ms * NS_PER_MS;
}

/* ---- lease.c ---- */

/** Returns the owner with this ID, or NULL. */
struct lock_owner *owner_find(const struct lockmgr *manager, const struct lock_owner_id *id);
/** Creates the owner of a request. Returns NULL if out of memory. */
struct lock_owner *owner_create(struct lockmgr *manager, const struct lockmgr_request *request);
/** Frees a detached owner that has no tickets. Other owners stay, so that late requests on their older connections are
 *  recognized. */
void owner_free_if_unused(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns);
/** Renews the owner's lease after a request on `conn`. A `lease_ms` of 0 keeps the current duration. Returns false if
 *  the owner has a newer connection. */
bool owner_renew(struct lockmgr *manager, struct lock_owner *owner, struct lockmgr_conn *conn, uint32_t lease_ms,
                 uint64_t now_ns);
/** Enforces the access rights of the owner's connection. Drops its waiting requests for forbidden locks. A forbidden
 *  lock that it already holds is revoked at its next KeepOwner request, so that the client is informed before others
 *  get the lock, or after one lease at the latest. */
void owner_check_rights(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns);
/** Removes the owner from its closed connection. It has LOCKMGR_RECONNECT_NS to reconnect, unless it is detached and
 *  was granted a lock. */
void owner_disconnect(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns);
/** Handles the owner's timer: removes the owner if its lease has expired. */
void owner_on_timer(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns);
/** Releases all of the owner's locks and frees it. Waiting requests get `result`: LOCKMGR_DONE (not acquired) or
 *  LOCKMGR_RETRY. */
void owner_remove(struct lockmgr *manager, struct lock_owner *owner, enum lockmgr_result result, uint64_t now_ns);

/* ---- lock.c ---- */

/** Finds or creates the lock at `address`. Returns NULL if out of memory. */
struct lockmgr_lock *lock_get(struct lockmgr *manager, uint64_t address);
/** Frees the lock if it is no longer in use. Must be the last call of any operation on the lock. */
void lock_free_if_unused(struct lockmgr *manager, struct lockmgr_lock *lock);

/** Brings the lock word up to date and grants the lock to the next waiters. May reject waiters, but never frees a
 *  ticket. */
void lock_advance(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns);

/** Reads the lock word unless it is cached. Returns false if it cannot be read now. */
bool lock_load_word(struct lockmgr *manager, struct lockmgr_lock *lock);

/** Resets the lock after its memory was replaced: all holders lose it, whatever the word contains. May free the
 *  lock. */
void lock_reset(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns);

/** Rereads the lock word. If it was overwritten, the holders lose the lock and the waiters are rejected. */
void lock_check_word(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns);

/** Returns true if the last waiter could get the lock now, were it not for a pause or a pending update of the lock
 *  word. */
bool lock_last_waiter_is_eligible(const struct lockmgr_lock *lock);

void lock_enqueue(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket);
/** Adds the ticket to the lock's holders. */
void lock_add_holder(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket,
                     uint64_t now_ns);
/** Updates the lock word and adds a ticket that reclaims the lock to its holders. The word must be cached. Returns
 *  false, changing nothing, if it cannot be updated now. */
bool lock_reclaim(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket, uint64_t now_ns);
/** Removes the ticket from the lock's holders or queue. lock_advance() then updates the lock word. */
void lock_remove_ticket(struct lockmgr *manager, struct lockmgr_ticket *ticket);

uint64_t lock_version(const struct lockmgr_lock *lock);
/** Replies to the observer if the lock has changed or the wait has timed out. Otherwise rearms its timer. */
void observer_check(struct lockmgr *manager, struct lock_observer *observer, uint64_t now_ns);
void observer_finish(struct lockmgr *manager, struct lock_observer *observer, enum lockmgr_result result);

#endif
