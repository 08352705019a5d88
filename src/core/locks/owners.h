/* SPDX-License-Identifier: Apache-2.0 */
/** Leased locks: tracks holders and waiters, and releases the locks of owners whose lease expires. docs/reference/protocol.md has the rules for
 *  clients.
 *
 *  The lock itself is a 64-bit word in the node's memory, so it outlives the server, is included in snapshots, and can be compared by
 *  transactions. Only the owners are tracked here. They are lost when the server restarts, and clients then reclaim their locks. A claim is
 *  valid if the word still contains the client's lock number, since each acquisition of a free lock writes a new one.
 *
 *  This module does no I/O, reads no clock and is not thread-safe. It updates lock words through a callback, and retries if a snapshot or a
 *  transaction makes the callback refuse.
 *
 *  A word is written only to grant or release the lock, and only if it still has the value that this server last saw. Otherwise the address
 *  may have been reused: the holders lose the lock, and waiters are rejected so that their clients look the lock up again. */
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
#define OWNERS_RECONNECT_NS UINT64_C(1000000000) /* Time that an owner has to reconnect. */
#define OWNERS_NAME_BYTES_MAX 256u
#define OWNERS_NO_LIMIT_MS UINT32_MAX       /* Value of wait_ms for no timeout. */
#define OWNERS_WATCH_MS_MAX 60000u
#define OWNERS_REPLY_MAX 1000u               /* Maximum holders or lost tickets in one reply. */
#define OWNERS_TICKETS_MAX 16384u           /* Maximum tickets per owner. Bounds the time that removing an owner takes. */
#define OWNERS_WATCH_HOLDERS 16u                    /* Watches of locks with more holders than this are rate-limited. */
#define OWNERS_WATCH_INTERVAL_NS UINT64_C(200000000)  /* Minimum interval between rate-limited watch replies. */

/* Layout of the lock word: the lock number above a 16-bit holder count, in which all ones means exclusive. */
#define OWNERS_HOLDERS_BITS 16u
#define OWNERS_EXCLUSIVE UINT64_C(0xffff)

struct owners;
struct owners_lock;
struct owners_ticket;

/** Per-connection lock state. Zero it and set `number`. It must not move until owners_disconnected(). */
struct owners_conn {
    uint64_t number; /* Increases with each new connection. */
    LIST_HEAD(, owner) owners;
    LIST_HEAD(, observer) observers;
};

/** Identifies a lock owner. */
struct owners_id {
    uint8_t bytes[OWNERS_ID_BYTES];
    uint64_t user; /* The same bytes from a different user identify a different owner. */
};

enum owners_result {
    OWNERS_DONE,   /* The request is complete. */
    OWNERS_WAITING,  /* The reply will be delivered through a callback. */
    OWNERS_LATER,  /* No effect; retry. The lock word cannot be read now, a waiter's lease expired, or the server is stopping. */
    OWNERS_FULL,   /* No effect: out of memory. */
    OWNERS_TOO_MANY,   /* No effect: the owner already has OWNERS_TICKETS_MAX tickets. */
    OWNERS_MOVED,  /* No effect: the owner has a newer connection. */
    OWNERS_MISUSE, /* No effect: the ticket belongs to another lock or mode. */
    OWNERS_REPLACED, /* Not acquired: the memory was replaced after the client started to wait. */
    OWNERS_GONE    /* For waiters only: the connection has closed, or the owner has a newer one. */
};

struct owners_grant {
    uint64_t memory; /* ID of the memory that contains the lock. */
    bool taken;
    uint64_t value;
    uint32_t lease_ms;
    uint64_t holder;
};

struct owners_callbacks {
    /** Reserves `count` lock numbers that no server has used with this memory. Returns the first, which is at least `least`. */
    uint64_t (*reserve)(void *arg, uint64_t least, uint64_t count);
    /** Compare-and-swap: writes `desired` if the word equals *found, else stores the word in *found. Returns false, with no effect, if it
     *  must be retried later. */
    bool (*swap)(void *arg, uint64_t address, uint64_t *found, uint64_t desired);
    bool (*read)(void *arg, uint64_t address, uint64_t *found); /* Returns false if it must be retried later. */
    /** Deliver the result of a request that waited for a lock (`taken`) or for a change (`seen`). These callbacks may call no function of
     *  this module except owners_describe_lock(). */
    void (*taken)(void *arg, void *request, enum owners_result result, const struct owners_grant *taken);
    void (*seen)(void *arg, void *request, enum owners_result result, const struct owners_lock *lock);
    /** Returns true if the connection's user may hold the lock at this address. Called only from functions that were passed this contact.
     *  NULL allows every lock. */
    bool (*may_hold)(void *arg, const struct owners_conn *contact, uint64_t address);
    void *arg;
};

struct owners_options {
    struct owners_callbacks calls;
    uint64_t memory;       /* ID of the memory. A restore changes it. */
    bool never_restored;   /* the lock's number alone proves a claim, so its `memory` is not compared */
    uint64_t utc_ns;       /* Current time. Lock numbers derive from it, so that they exceed those issued before memory was lost. */
    uint64_t grace_ns;     /* How long held locks may be reclaimed, or 0 if the memory does not come from an earlier server. */
    bool replaced;         /* With grace_ns 0: clients may still believe that they hold locks from an earlier server. */
    uint64_t bytes_max;    /* Memory limit. */
    uint64_t seed;         /* Hash seed, so that clients cannot force collisions. */
};

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status owners_open(struct owners **owners, const struct owners_options *options, uint64_t now_ns, struct err *err);
/** Frees all lock state. No request may be waiting: see owners_shut_down(). Accepts NULL. */
void owners_close(struct owners *owners);

struct owners_request {
    struct owners_id id;
    uint64_t ticket, address;
    uint64_t value, memory; /* Lock value and memory ID of a lock that the client already holds, or 0. */
    /* The remaining fields are used only to acquire. */
    uint64_t waited_ns;     /* How long the client has already waited, possibly on an earlier server. */
    bool shared;
    uint32_t wait_ms, lease_ms;
    const char *name; /* borrowed for the call */
    uint16_t user;    /* Opaque; returned in owners_holder.user. */
};

/** Acquires or reclaims a lock. If this returns OWNERS_WAITING, immediately attach a request to *ticket with owners_attach(). */
enum owners_result owners_acquire(struct owners *owners, struct owners_conn *contact, const struct owners_request *request, uint64_t now_ns,
                             struct owners_grant *taken, struct owners_ticket **ticket);
void owners_attach(struct owners_ticket *ticket, void *request);

/** Releases a lock or cancels a wait. Sets *held if the ticket held the lock. */
enum owners_result owners_release(struct owners *owners, struct owners_conn *contact, const struct owners_request *request, uint64_t now_ns, bool *held);

/** Renews the owner's lease or, if `end` is set, releases all its locks. Sets *known if the owner has any tickets. Stores the tickets that
 *  it has lost in `lost`, which must hold OWNERS_REPLY_MAX elements. */
enum owners_result owners_renew(struct owners *owners, struct owners_conn *contact, const struct owners_id *id, bool end, uint64_t now_ns, bool *known,
                             uint64_t *lost, size_t *lost_count);

/** Calls the `seen` callback when the lock's version differs from `seen`, or after `wait_ms`, possibly before returning. If this returns
 *  OWNERS_LATER or OWNERS_FULL, the callback is never called. */
enum owners_result owners_watch(struct owners *owners, struct owners_conn *contact, uint64_t address, uint64_t seen, uint32_t wait_ms, uint64_t now_ns,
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
    size_t count; /* Number of holders returned. */
};

/** Describes the lock and its holders. `holders` must hold OWNERS_REPLY_MAX elements. */
void owners_describe_lock(const struct owners_lock *lock, struct owners_view *view, struct owners_holder *holders);

/** Handles a closed connection. Its waiting requests get OWNERS_GONE before this returns. */
void owners_disconnected(struct owners *owners, struct owners_conn *contact, uint64_t now_ns);

enum owners_need {
    OWNERS_NEED_NOTHING,
    OWNERS_NEED_CONNECTION, /* The connection's owners hold or wait for locks. */
    OWNERS_NEED_END         /* They lost locks without knowing. Closing the connection makes them reclaim, and so find out. */
};
enum owners_need owners_need(const struct owners_conn *contact);

/** The client's rights may have changed. Makes it repeat the requests that wait on this connection, and revokes the locks that it may no longer hold. */
void owners_recheck_rights(struct owners *owners, struct owners_conn *contact, uint64_t now_ns);

/** Returns when owners_tick() is next due, or UINT64_MAX if no timer is running. */
uint64_t owners_due_ns(const struct owners *owners);
/** Runs the expired timers. */
void owners_tick(struct owners *owners, uint64_t now_ns);

/** Keeps all leases from expiring before `until_ns`. Use it when the node was unable to receive renewals. */
void owners_extend_leases(struct owners *owners, uint64_t until_ns);

/** Call after a restore, before the new memory is served. All locks are lost and all waiters are rejected; no lock word is written. No lock
 *  is granted until the clients have been notified of their losses. */
void owners_restored(struct owners *owners, uint64_t memory, uint64_t now_ns);

/** Prepares for shutdown by replying OWNERS_LATER to all waiters. Held locks stay held in memory. */
void owners_shut_down(struct owners *owners);

struct owners_counts {
    uint32_t owners, held, waiting;
    uint64_t freed; /* Total number of locks released because their holder expired. */
};
struct owners_counts owners_count(const struct owners *owners);

#endif
