/* SPDX-License-Identifier: Apache-2.0 */
/** Declarations shared by the files in this directory. */
#ifndef CORE_LOCKS_INTERNAL_H
#define CORE_LOCKS_INTERNAL_H

#include "base/timers.h"
#include "core/locks/owners.h"

#define BUCKETS_SHIFT 14u
#define NUMBER_MASK ((UINT64_C(1) << 48) - 1)

/** Link in a hash chain. */
struct link {
    LIST_ENTRY(link) chain;
};
LIST_HEAD(bucket, link);

enum timer_kind { TIMER_OWNER, TIMER_TICKET, TIMER_OBSERVER, TIMER_LOCK, TIMER_GRACE, TIMER_PAUSE };

struct owner {
    struct link link; /* must be first */
    struct owners_id id;
    struct owners_conn *contact; /* NULL after its connection has closed. */
    uint64_t reconnect_by_ns;               /* Deadline for reconnecting, while `contact` is NULL. */
    uint64_t connection;            /* Number of its latest connection. */
    LIST_ENTRY(owner) contact_link;        /* Link in the contact's list of owners. */
    uint64_t renewed_ns;
    uint32_t lease_ms;
    struct timer timer;
    LIST_HEAD(, owners_ticket) tickets;
    uint32_t ticket_count;
};

enum ticket_state {
    TICKET_WAITING,
    TICKET_HELD,
    TICKET_LOST, /* Lost the lock; the client has not been notified yet. */
    TICKET_REPORTED, /* Lost the lock; the client has been notified. */
    TICKET_REPLACED, /* Was waiting, and is rejected with OWNERS_REPLACED. */
    TICKET_RELEASED /* Granted by an earlier server and released unclaimed. Kept so that a repeated release does not count twice. */
};

struct owners_ticket {
    struct link link; /* must be first */
    struct owner *owner;
    LIST_ENTRY(owners_ticket) owner_link;
    struct owners_lock *lock;           /* NULL unless the ticket is waiting for the lock or holds it. */
    struct owners_ticket *newer, *older; /* Links in the lock's queue or holder list. */
    uint64_t number, address;
    enum ticket_state state;
    bool shared;
    uint16_t user;
    uint64_t requested_ns; /* When the client first requested the lock. The queue is sorted by this. */
    uint64_t since_ns, until_ns; /* When the lock was granted, and when the wait times out. */
    struct timer timer;          /* While waiting, the timeout. While holding, runs only if the lock is to be revoked. */
    void *request; /* The caller's request, while the ticket is waiting and its connection is open. */
    uint32_t bytes;
    char name[];
};

struct ticket_list {
    struct owners_ticket *oldest, *newest;
    uint32_t count;
};

struct observer {
    LIST_ENTRY(observer) lock_link, contact_link; /* Links in the lock's and the contact's lists. */
    struct owners_lock *lock;
    uint64_t seen, from_ns, until_ns;
    struct timer timer;
    void *request;
};

struct owners_lock {
    struct link link; /* must be first */
    uint64_t address;
    uint64_t value;      /* The lock word as last read or written. Valid if `known`. */
    bool known;
    bool exclusive;          /* Held (or still unclaimed) in exclusive mode. */
    bool dirty;           /* A holder has left, and the lock word has not been updated yet. */
    bool was_held;       /* Was held at server start. Not granted until owners.pause expires, so that earlier waiters can return. */
    bool unsorted;       /* The queue needs sorting, because waiters from before the restart have returned. */
    uint32_t unclaimed;  /* Number of holders from an earlier server that have not reclaimed the lock. */
    uint32_t refusals;   /* Consecutive failed attempts to update the lock word. */
    struct ticket_list holders, queue;
    LIST_HEAD(, observer) observers;
    uint64_t version;    /* Valid while the lock has holders. */
    uint64_t notified_version;       /* lock_version() when the observers were last checked. */
    struct timer timer;  /* Retry timer. Runs while the lock word is out of date. */
};

struct owners {
    struct owners_options options;
    struct bucket *owner_bucket, *ticket_bucket, *lock_bucket; /* owned */
    struct timers timers;
    struct timer grace;   /* Runs while unclaimed locks are reserved for their holders. */
    struct timer pause;   /* Runs while clients reconnect after a restart or restore. Locks that they may hold are not granted. */
    bool pauses_all;      /* The pause applies to all locks, because the memory was replaced. */
    uint32_t unreported;      /* Number of LOST tickets. A pause for all locks lasts until their clients are notified. */
    uint64_t replaced_ns; /* When the memory was replaced, or 0. Requests that started earlier are rejected. */
    uint64_t number, last_number; /* Last lock number issued, and the end of the reserved range. */
    uint64_t version;     /* Last lock version issued. */
    uint64_t no_expiry_until_ns;
    uint64_t bytes;
    uint32_t object_count;      /* Number of allocated objects. Each may need a timer. */
    bool stopping;
    struct owners_counts counts;
};

/* ---- owners.c ---- */

static inline uint64_t mix(uint64_t word)
{
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    return word ^ word >> 32;
}

/** Allocates a zeroed object and reserves a timer slot for it. Returns NULL if out of memory or over the limit. */
void *owners_alloc(struct owners *owners, size_t bytes);
void owners_free(struct owners *owners, void *object, size_t bytes);

/** Replies to the ticket's pending request, if any. */
void ticket_reply(struct owners *owners, struct owners_ticket *ticket, enum owners_result result);
/** Releases or cancels the ticket, and frees it. */
void ticket_drop(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns);

/** Takes the lock from a holder, which is told with its next KeepOwner, and grants it to the next in line. */
void ticket_revoke(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns);

/** Returns an ID for the holder that stays the same across server restarts. */
uint64_t ticket_holder_id(const struct owners_ticket *ticket);

static inline uint64_t ms_to_ns(uint32_t ms)
{
    return (uint64_t)ms * 1000000u;
}

/* ---- lease.c ---- */

/** Returns the owner with this ID, or NULL. */
struct owner *owner_find(const struct owners *owners, const struct owners_id *id);
/** Creates an owner. Returns NULL if out of memory. */
struct owner *owner_create(struct owners *owners, const struct owners_id *id);
/** Renews the owner's lease after a request on `contact`. A `lease_ms` of 0 keeps the current duration. Returns false if the owner has a
 *  newer connection. */
bool owner_renew(struct owners *owners, struct owner *owner, struct owners_conn *contact, uint32_t lease_ms, uint64_t now_ns);
/** Applies the rights of the owner's connection. Drops waiting requests for locks that it may not hold. Such a lock that it holds is revoked at its next
 *  KeepOwner, so that the client knows when others get it, and after one lease at the latest. */
void owner_check_rights(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Detaches the owner from its closed connection. It has OWNERS_RECONNECT_NS to reconnect. */
void owner_disconnect(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Handles the owner's timer: removes the owner if its lease has expired. */
void owner_on_timer(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Releases all of the owner's locks and frees it. Waiting requests get `result`: OWNERS_DONE (not acquired) or OWNERS_LATER (retry). */
void owner_remove(struct owners *owners, struct owner *owner, enum owners_result result, uint64_t now_ns);

/* ---- lock.c ---- */

/** Finds or creates the lock at `address`. Returns NULL if out of memory. */
struct owners_lock *lock_get(struct owners *owners, uint64_t address);
/** Frees the lock if it is no longer in use. Must be the last call of any operation on the lock. */
void lock_free_if_unused(struct owners *owners, struct owners_lock *lock);

/** Brings the lock word up to date and grants the lock to the next waiters. May reject waiters, but frees no ticket. */
void lock_advance(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** Reads the lock word unless it is cached. Returns false if it cannot be read now. */
bool lock_load_word(struct owners *owners, struct owners_lock *lock);

/** Resets the lock after its memory was replaced: all holders lose it, whatever the word contains. May free the lock. */
void lock_reset(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** Rereads the lock word. If it was overwritten, the holders lose the lock and the waiters are rejected. */
void lock_check_word(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** Returns true if only a pause or a pending update of the lock word keeps the last waiter from getting the lock. */
bool lock_is_next(const struct owners_lock *lock);

void lock_enqueue(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket);
/** Adds the ticket to the lock's holders. */
void lock_add_holder(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns);
/** Updates the lock word and adds a ticket that reclaims the lock to its holders. The word must be cached. Returns false, changing nothing,
 *  if it cannot be updated now. */
bool lock_reclaim(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns);
/** Removes the ticket from the lock's holders or queue. lock_advance() then updates the lock word. */
void lock_remove_ticket(struct owners *owners, struct owners_ticket *ticket);

uint64_t lock_version(const struct owners_lock *lock);
/** Replies to the observer if the lock has changed or the wait has timed out. Otherwise rearms its timer. */
void observer_check(struct owners *owners, struct observer *observer, uint64_t now_ns);
void observer_finish(struct owners *owners, struct observer *observer, enum owners_result result);

#endif
