/* SPDX-License-Identifier: Apache-2.0 */
/** Locks that free themselves: their holders, the requests that wait for them, and when an owner counts as gone. docs/protocol.md has the rules for clients.
 *
 *  DESIGN. The lock itself is a word of the node's memory, so it outlives the server, is in snapshots, and can be compared by transactions. Only its owners are
 *  kept here, and they are lost with the server: clients claim what they have. A claim is good if the number in the word is still the client's, since each
 *  taking of a free lock gives it another. Nothing here does I/O or knows the time; words are changed by a call that may say "not now", as a snapshot or a
 *  transaction wants it, and is tried again then. One thread at a time.
 *
 *  A word is changed only to give the lock, or to take it back from its holder, and only if it still is as this server has left or found it. If it is not,
 *  something else may be there by now: the holders have lost the lock, and what waits for it is refused, so that the client looks the lock up again. */
#ifndef CORE_LOCKS_OWNERS_H
#define CORE_LOCKS_OWNERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/err.h"

#define OWNERS_ID_BYTES 16u
#define OWNERS_LEASE_MS 10000u
#define OWNERS_LEASE_MS_MIN 1000u
#define OWNERS_LEASE_MS_MAX 30000u
#define OWNERS_AWAY_NS UINT64_C(1000000000) /* so long after the end of its connection may an owner come back */
#define OWNERS_NAME_BYTES_MAX 256u
#define OWNERS_NO_LIMIT_MS UINT32_MAX       /* wait_ms */
#define OWNERS_WATCH_MS_MAX 60000u
#define OWNERS_TOLD_MAX 1000u               /* holders, or lost tickets, in one answer */
#define OWNERS_TICKETS_MAX 16384u           /* that one owner has: bounds how long its end keeps others */
#define OWNERS_CROWD 16u                    /* more holders than these are told of in pauses */
#define OWNERS_REST_NS UINT64_C(200000000)  /* of so long */

/* The word. */
#define OWNERS_HOLDERS_BITS 16u
#define OWNERS_ALONE UINT64_C(0xffff)

struct owners;
struct owners_lock;
struct owners_ticket;

/** A client's connection, as far as owners know it. Zeroed but for its number, it has none; it stays where it is until owners_disconnected(). */
struct owners_contact {
    uint64_t number; /* later connections have higher ones */
    LIST_HEAD(, owner) owners;
    LIST_HEAD(, observer) observers;
};

/** Who it is. */
struct owners_id {
    uint8_t bytes[OWNERS_ID_BYTES];
    uint64_t user; /* in whose name: the same bytes of another user are another owner */
};

enum owners_says {
    OWNERS_DONE,   /* there is an answer */
    OWNERS_WAITS,  /* it comes by struct owners_calls */
    OWNERS_LATER,  /* nothing was done, ask again: the word cannot be read now; or, to one that waited, the lease was over, or the server stops */
    OWNERS_FULL,   /* nothing was done: there is no room */
    OWNERS_MANY,   /* nothing was done: the owner has OWNERS_TICKETS_MAX */
    OWNERS_MOVED,  /* nothing was done: the owner has a newer connection */
    OWNERS_MISUSE, /* nothing was done: the ticket is another lock's, or of the other kind */
    OWNERS_REPLACED, /* the lock was not taken: its bytes were replaced after the client had begun to ask for it */
    OWNERS_GONE    /* only to one that waited: the owner has a newer connection, or the connection has ended */
};

struct owners_taken {
    uint64_t memory; /* that of the lock */
    bool taken;
    uint64_t value;
    uint32_t lease_ms;
    uint64_t holder;
};

struct owners_calls {
    /** Take `count` numbers for locks that no server has ever used with this memory. Returns the first, which is at least `least`. */
    uint64_t (*reserve)(void *arg, uint64_t least, uint64_t count);
    /** If the word at address is *found, make it `wanted`; else set *found. false: not now, and nothing was done. */
    bool (*swap)(void *arg, uint64_t address, uint64_t *found, uint64_t wanted);
    bool (*read)(void *arg, uint64_t address, uint64_t *found); /* false: not now */
    /** The answer to a request that waited for a lock (taken), or for a change (lock: owners_look() tells what it is now). Calls nothing of owners
     *  but owners_look(). */
    void (*taken)(void *arg, void *request, enum owners_says says, const struct owners_taken *taken);
    void (*seen)(void *arg, void *request, enum owners_says says, const struct owners_lock *lock);
    /** Returns true if the connection's user may hold the lock at this address. Called only from functions that were passed this contact.
     *  NULL allows every lock. */
    bool (*may_hold)(void *arg, const struct owners_contact *contact, uint64_t address);
    void *arg;
};

struct owners_options {
    struct owners_calls calls;
    uint64_t memory;       /* tells the memory from what it is after a restore */
    bool never_restored;   /* the lock's number alone proves a claim, so its `memory` is not compared */
    uint64_t utc_ns;       /* now: numbers of locks begin above those that were given with memory that was lost */
    uint64_t grace_ns;     /* for so long, what is held in memory may be claimed; 0: the bytes are not those of an earlier server */
    bool replaced;         /* with grace_ns 0: there was an earlier server, and clients may still believe that they have locks */
    uint64_t bytes_max;    /* of memory */
    uint64_t seed;         /* of the hash: nobody can choose what shares a bucket */
};

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status owners_open(struct owners **owners, const struct owners_options *options, uint64_t now_ns, struct err *err);
/** Nobody waits any more: see owners_end(). NULL is allowed. */
void owners_close(struct owners *owners);

struct owners_request {
    struct owners_id id;
    uint64_t ticket, address;
    uint64_t value, memory; /* what the client has, or 0 */
    /* only to take */
    uint64_t waited_ns;     /* since the client began to ask for it; an earlier server may have known the request */
    bool shared;
    uint32_t wait_ms, lease_ms;
    const char *name; /* borrowed for the call */
    uint16_t user;    /* whatever the caller wants to be told of the holder again */
};

/** OWNERS_WAITS: *ticket is to be given a request at once, by owners_attach(). */
enum owners_says owners_take(struct owners *owners, struct owners_contact *contact, const struct owners_request *request, uint64_t now_ns,
                             struct owners_taken *taken, struct owners_ticket **ticket);
void owners_attach(struct owners_ticket *ticket, void *request);

/** *held: it had the lock until now. */
enum owners_says owners_release(struct owners *owners, struct owners_contact *contact, const struct owners_request *request, uint64_t now_ns, bool *held);

/** The owner is alive, or, with `end`, wants nothing any more. *known: it has locks, or waits. lost: room for OWNERS_TOLD_MAX tickets that it has lost. */
enum owners_says owners_keep(struct owners *owners, struct owners_contact *contact, const struct owners_id *id, bool end, uint64_t now_ns, bool *known,
                             uint64_t *lost, size_t *lost_count);

/** Answer the request by owners_calls.seen when the lock has another version than `seen`, or after wait_ms; perhaps before this returns. OWNERS_LATER and
 *  OWNERS_FULL: it will not be answered. */
enum owners_says owners_watch(struct owners *owners, struct owners_contact *contact, uint64_t address, uint64_t seen, uint32_t wait_ms, uint64_t now_ns,
                              void *request);

struct owners_holder {
    const char *name; /* borrowed from the lock */
    uint64_t id;
    uint64_t since_ns;
    uint16_t user;
};

struct owners_view {
    uint64_t version, value;
    uint32_t total, waiting, unclaimed;
    size_t count; /* of holders that are told */
};

/** holders: room for OWNERS_TOLD_MAX. */
void owners_look(const struct owners_lock *lock, struct owners_view *view, struct owners_holder *holders);

/** The connection has ended. What waits on it is answered OWNERS_GONE before this returns. */
void owners_disconnected(struct owners *owners, struct owners_contact *contact, uint64_t now_ns);

enum owners_need {
    OWNERS_NEED_NOTHING,
    OWNERS_NEED_CONNECTION, /* they have locks, or wait for some */
    OWNERS_NEED_END         /* they have lost locks, and do not know. When the connection ends, they claim them on another one, and learn it */
};
enum owners_need owners_need(const struct owners_contact *contact);

/** The client's rights may have changed. Makes it repeat the requests that wait on this connection, and revokes the locks that it may no longer hold. */
void owners_ask_again(struct owners *owners, struct owners_contact *contact, uint64_t now_ns);

/** When owners_tick() is to be called next; UINT64_MAX: when something else has been called. */
uint64_t owners_due_ns(const struct owners *owners);
/** Do what is due. */
void owners_tick(struct owners *owners, uint64_t now_ns);

/** No owner counts as silent before that time: the node could not hear them. */
void owners_pardon(struct owners *owners, uint64_t until_ns);

/** All bytes were replaced, and are about to be served: all locks are lost, and all that waits is refused. Changes no word. No lock is given before the clients
 *  know what they have lost. */
void owners_restored(struct owners *owners, uint64_t memory, uint64_t now_ns);

/** Answer all that wait with OWNERS_LATER: the server stops. What is held stays so in memory. */
void owners_end(struct owners *owners);

struct owners_counts {
    uint32_t owners, held, waiting;
    uint64_t freed; /* since the beginning: locks whose holders were gone */
};
struct owners_counts owners_count(const struct owners *owners);

#endif
