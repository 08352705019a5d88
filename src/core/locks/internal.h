/* SPDX-License-Identifier: Apache-2.0 */
/** What the files of this folder share. */
#ifndef CORE_LOCKS_INTERNAL_H
#define CORE_LOCKS_INTERNAL_H

#include "base/timers.h"
#include "core/locks/owners.h"

#define BUCKETS_SHIFT 14u
#define NUMBER_MASK ((UINT64_C(1) << 48) - 1)

/** A member of a hash table's chain. */
struct link {
    LIST_ENTRY(link) chain;
};
LIST_HEAD(bucket, link);

enum timer_kind { TIMER_OWNER, TIMER_TICKET, TIMER_OBSERVER, TIMER_LOCK, TIMER_GRACE, TIMER_PAUSE };

struct owner {
    struct link link; /* first */
    struct owners_id id;
    struct owners_contact *contact; /* NULL: its connection has ended, */
    uint64_t away_ns;               /* then */
    uint64_t connection;            /* number of the latest */
    LIST_ENTRY(owner) there;        /* of the same contact */
    uint64_t heard_ns;
    uint32_t lease_ms;
    struct timer timer;
    LIST_HEAD(, owners_ticket) tickets;
    uint32_t ticket_count;
};

enum ticket_state {
    TICKET_WAITS,
    TICKET_HOLDS,
    TICKET_LOST, /* it held the lock, and its client does not know */
    TICKET_TOLD, /* the same, and the client was told */
    TICKET_REPLACED, /* it waited, and is refused: OWNERS_REPLACED */
    TICKET_GIVEN /* of an earlier server: given back before it was claimed. Repeated, the release must not count again */
};

struct owners_ticket {
    struct link link; /* first */
    struct owner *owner;
    LIST_ENTRY(owners_ticket) of_owner;
    struct owners_lock *lock;           /* NULL: it neither waits nor holds */
    struct owners_ticket *newer, *older; /* in the lock's queue or among its holders */
    uint64_t number, address;
    enum ticket_state state;
    bool shared;
    uint16_t user;
    uint64_t asked_ns; /* when its client began to ask; the queue is in this order */
    uint64_t since_ns, until_ns; /* it has held the lock since then, or does not want to wait for longer */
    struct timer timer;          /* WAITS: ends the wait. HOLDS: runs only if the lock is to be revoked */
    void *request; /* the caller's, while it waits and its connection is there */
    uint32_t bytes;
    char name[];
};

struct ticket_list {
    struct owners_ticket *oldest, *newest;
    uint32_t count;
};

struct observer {
    LIST_ENTRY(observer) of_lock, there; /* of the same contact */
    struct owners_lock *lock;
    uint64_t seen, from_ns, until_ns;
    struct timer timer;
    void *request;
};

struct owners_lock {
    struct link link; /* first */
    uint64_t address;
    uint64_t value;      /* of the word, if known: as we have found or left it */
    bool known;
    bool alone;          /* held, or unclaimed, by one alone */
    bool owes;           /* a holder has left, and the word does not say so yet */
    bool was_held;       /* when the server started: it is not given before the end of owners.pause, since others may have waited for it */
    bool unsorted;       /* its queue: requests have come that waited for it before the server started */
    uint32_t unclaimed;  /* holders that an earlier server knew */
    uint32_t refusals;   /* so often in a row could the word not be changed that should be */
    struct ticket_list holders, queue;
    LIST_HEAD(, observer) observers;
    uint64_t version;    /* while it has holders */
    uint64_t told;       /* lock_version() when the observers last looked */
    struct timer timer;  /* runs while the word is not yet what it should be */
};

struct owners {
    struct owners_options options;
    struct bucket *owner_bucket, *ticket_bucket, *lock_bucket; /* owned */
    struct timers timers;
    struct timer grace;   /* runs while unclaimed locks are kept */
    struct timer pause;   /* runs while clients of an earlier server, or of other bytes, come back; locks that others may have are not given */
    bool pauses_all;      /* … all locks: the bytes were replaced */
    uint32_t untold;      /* tickets that are LOST: a pause for all locks does not end before their clients know */
    uint64_t replaced_ns; /* what was asked for before then was meant for other bytes; 0: nothing was */
    uint64_t number, last_number; /* of locks: the last that was given; the last that may be without another reservation */
    uint64_t version;     /* the last */
    uint64_t pardon_ns;
    uint64_t bytes;
    uint32_t things;      /* each may have a timer */
    bool ended;
    struct owners_counts counts;
};

/* ---- owners.c ---- */

static inline uint64_t mix(uint64_t word)
{
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    word = (word ^ word >> 32) * UINT64_C(0xd6e8feb86659fd93);
    return word ^ word >> 32;
}

/** Zeroed, with room for its timer; NULL: there is none. */
void *owners_alloc(struct owners *owners, size_t bytes);
void owners_free(struct owners *owners, void *thing, size_t bytes);

/** Answer the request, if there is one. */
void ticket_answer(struct owners *owners, struct owners_ticket *ticket, enum owners_says says);
/** It is not wanted any more, or cannot be had. */
void ticket_drop(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns);

/** Takes the lock from a holder, which is told with its next KeepOwner, and grants it to the next in line. */
void ticket_revoke(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns);

/** Tells holders from each other, also after a restart of the server. */
uint64_t ticket_holder(const struct owners_ticket *ticket);

static inline uint64_t ns_of(uint32_t ms)
{
    return (uint64_t)ms * 1000000u;
}

/* ---- lease.c ---- */

/** NULL: there is none. */
struct owner *owner_find(const struct owners *owners, const struct owners_id *id);
/** NULL: there is no room. */
struct owner *owner_make(struct owners *owners, const struct owners_id *id);
/** The owner has sent something on this connection, which renews its lease; lease_ms 0: as long as before. False: it has a newer connection. */
bool owner_hear(struct owners *owners, struct owner *owner, struct owners_contact *contact, uint32_t lease_ms, uint64_t now_ns);
/** Applies the rights of the owner's connection. Drops waiting requests for locks that it may not hold. Such a lock that it holds is revoked at its next
 *  KeepOwner, so that the client knows when others get it, and after one lease at the latest. */
void owner_check_rights(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Its connection has ended. It has OWNERS_AWAY_NS to come back on another one. */
void owner_leave(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Its timer: end it, if its lease is over. */
void owner_due(struct owners *owners, struct owner *owner, uint64_t now_ns);
/** Release all that it has, and forget it. What waits is told that it has not got the lock (DONE), or that it may ask again (LATER). */
void owner_end(struct owners *owners, struct owner *owner, enum owners_says says, uint64_t now_ns);

/* ---- lock.c ---- */

/** The lock of an address; NULL: there is no room. */
struct owners_lock *lock_get(struct owners *owners, uint64_t address);
/** Forget a lock that is of no interest. The last call in whatever touched it. */
void lock_settle(struct owners *owners, struct owners_lock *lock);

/** Make the word what it should be, and give the lock to those whose turn it is. May refuse what waits, but frees no ticket. */
void lock_advance(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** Read the word if it is not known. false: not now. */
bool lock_learn(struct owners *owners, struct owners_lock *lock);

/** Its bytes were replaced: it is held no more, whatever they say. May be the lock's end. */
void lock_forget(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** See whether the word still is what it was. */
void lock_look(struct owners *owners, struct owners_lock *lock, uint64_t now_ns);

/** Would the last in the queue have the lock now, if only its word could be changed, and there were no pause? */
bool lock_is_next(const struct owners_lock *lock);

void lock_enqueue(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket);
/** The ticket holds the lock from now on. */
void lock_hold(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns);
/** The same for one who claims it, and once the word says so. The word is known. false: not now, and nothing was done. */
bool lock_join(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns);
/** The ticket holds the lock, or waits for it, no more. The word follows with lock_advance(). */
void lock_leave(struct owners *owners, struct owners_ticket *ticket);

uint64_t lock_version(const struct owners_lock *lock);
/** Answer the observer if there is something to say, or its time is over; else let it wait. */
void observer_look(struct owners *owners, struct observer *observer, uint64_t now_ns);
void observer_end(struct owners *owners, struct observer *observer, enum owners_says says);

#endif
