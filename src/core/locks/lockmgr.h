/* SPDX-License-Identifier: Apache-2.0 */
/** The lock manager. It tracks the holders and waiters of leased locks, and releases the locks of owners whose lease
 *  expires. An owner is a client session, and a ticket is one of its lock requests, whether waiting or granted.
 *  docs/reference/protocol.md has the rules for clients.
 *
 *  The lock itself is a 64-bit word in the node's memory, so it outlives the server, is included in snapshots, and can
 *  be compared by transactions. Only the owners are tracked here. They are lost when the server restarts, and clients
 *  then reclaim their locks. A claim is valid if the word still contains the client's lock number, since each
 *  acquisition of a free lock writes a new one.
 *
 *  A detached owner belongs to no connection: its requests may arrive on any, and only its lease ends it. Since they
 *  may then arrive in any order, it can claim a lock only while a restarted server waits for the earlier holders.
 *  Otherwise a late renewal would undo a release.
 *
 *  This module does no I/O, reads no clock and is not thread-safe. It updates lock words through a callback, and
 *  retries if a snapshot or a transaction makes the callback refuse.
 *
 *  A word is written only to grant or release the lock, and only if it still has the value that this server last saw.
 *  Otherwise the address may have been reused: the holders lose the lock, and waiters are rejected so that their
 *  clients look the lock up again. */
#ifndef CORE_LOCKS_LOCKMGR_H
#define CORE_LOCKS_LOCKMGR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/err.h"

#define LOCKMGR_ID_BYTES 16u
#define LOCKMGR_LEASE_MS 10000u
#define LOCKMGR_LEASE_MS_MIN 1000u
#define LOCKMGR_LEASE_MS_MAX 30000u
#define LOCKMGR_DETACHED_LEASE_MS 5000u           /* Default lease of a detached owner. */
#define LOCKMGR_DETACHED_MAX 65536u               /* Maximum detached owners of one user. */
#define LOCKMGR_RECONNECT_NS UINT64_C(1000000000) /* Time that an owner has to reconnect. */
#define LOCKMGR_NAME_BYTES_MAX 256u
#define LOCKMGR_NO_LIMIT_MS UINT32_MAX /* Value of wait_ms for no timeout. */
#define LOCKMGR_WATCH_MS_MAX 60000u
#define LOCKMGR_REPLY_MAX 1000u    /* Maximum holders or lost tickets in one reply. */
#define LOCKMGR_TICKETS_MAX 16384u /* Maximum tickets per owner. Bounds the time that removing an owner takes. */
#define LOCKMGR_WATCH_HOLDERS 16u  /* Watches of locks with more holders than this are rate-limited. */
#define LOCKMGR_WATCH_INTERVAL_NS UINT64_C(200000000) /* Minimum interval between rate-limited watch replies. */

/* Layout of the lock word: the lock number above a 16-bit holder count, in which all ones means exclusive. */
#define LOCKMGR_HOLDERS_BITS 16u
#define LOCKMGR_EXCLUSIVE UINT64_C(0xffff)

struct lockmgr;
struct lockmgr_lock;
struct lockmgr_ticket;

/** Per-connection lock state. Zero it and set `number`. It must not move until lockmgr_on_disconnect(). */
struct lockmgr_conn {
    uint64_t number; /* Increases with each new connection. */
    LIST_HEAD(, lock_owner) owners;
    LIST_HEAD(, lock_observer) observers;
};

/** Identifies a lock owner. */
struct lock_owner_id {
    uint8_t bytes[LOCKMGR_ID_BYTES];
    uint64_t user; /* Authenticated user. Owners with equal `bytes` but different users are distinct. */
};

enum lockmgr_result {
    LOCKMGR_DONE,    /* The request is complete. */
    LOCKMGR_WAITING, /* The reply will be delivered through a callback. */
    /* No effect; retry. The lock word cannot be read now, a waiter's lease expired, or the server is stopping. */
    LOCKMGR_RETRY,
    LOCKMGR_NO_MEMORY,        /* No effect: out of memory. */
    LOCKMGR_TOO_MANY_TICKETS, /* No effect: the owner already has LOCKMGR_TICKETS_MAX tickets. */
    LOCKMGR_TOO_MANY_OWNERS,  /* No effect: the user already has LOCKMGR_DETACHED_MAX detached owners. */
    LOCKMGR_NEWER_CONNECTION, /* No effect: the owner has a newer connection. */
    LOCKMGR_MISUSE,      /* No effect: the ticket belongs to another lock or mode, or the owner is of the other kind. */
    LOCKMGR_REPLACED,    /* Not acquired: the memory was replaced after the client started to wait. */
    LOCKMGR_DISCONNECTED /* For waiters only: the connection has closed, or the owner has a newer one. */
};

struct lockmgr_grant {
    uint64_t memory_id; /* ID of the node's memory contents when the lock was granted. A restore changes it. */
    bool acquired;
    uint64_t value;
    uint32_t lease_ms;
    uint64_t holder, address;
};

struct lockmgr_callbacks {
    /** Reserves `count` lock numbers that no server has used with this memory. Returns the first, which is at least
     *  `minimum`. */
    uint64_t (*reserve)(void *arg, uint64_t minimum, uint64_t count);
    /** Compare-and-swap: writes `desired` if the word equals *found, else stores the word in *found. Returns false,
     *  with no effect, if it must be retried later. */
    bool (*swap)(void *arg, uint64_t address, uint64_t *found, uint64_t desired);
    bool (*read)(void *arg, uint64_t address, uint64_t *found); /* Returns false if it must be retried later. */
    /** These two deliver the result of a request that waited for a lock, or for a change to one. They may call no
     *  function of this module except lockmgr_describe_lock() and lockmgr_list_waiters(). */
    void (*on_acquire_result)(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_grant *grant);
    void (*on_watch_result)(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_lock *lock);
    /** Returns true if the connection's user may hold the lock at this address. Called only from functions that were
     *  passed this connection. NULL allows every lock. */
    bool (*may_hold)(void *arg, const struct lockmgr_conn *conn, uint64_t address);
    void *arg;
};

struct lockmgr_options {
    struct lockmgr_callbacks callbacks;
    uint64_t memory_id; /* ID of the node's memory contents. A restore changes it. */
    /* Current time. Lock numbers derive from it, so that they exceed those issued before memory was lost. */
    uint64_t utc_ns;
    /* How long held locks may be reclaimed, or 0 if the memory does not come from an earlier server. */
    uint64_t grace_ns;
    /* Used if grace_ns is 0: the memory was replaced, but clients may still believe that they hold locks from an
     * earlier server. */
    bool replaced;
    uint64_t bytes_max; /* Memory limit. */
    uint64_t seed;      /* Hash seed, so that clients cannot force collisions. */
};

/** Creates a lock manager. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status lockmgr_open(struct lockmgr **manager, const struct lockmgr_options *options,
                                          uint64_t now_ns, struct err *err);
/** Frees all lock state. No request may be waiting: see lockmgr_shut_down(). Accepts NULL. */
void lockmgr_close(struct lockmgr *manager);

struct lockmgr_request {
    struct lock_owner_id id;
    uint64_t ticket, address;
    uint64_t value, memory_id; /* Lock value and memory ID of a lock that the client already holds, or 0. */
    /* The remaining fields are used only to acquire. */
    uint64_t waited_ns;       /* How long the client has already waited, possibly on an earlier server. */
    uint32_t earlier_wait_ms; /* How long the client waited with earlier tickets. Counts towards its place. */
    bool shared;
    bool detached; /* The owner belongs to no connection. */
    uint32_t wait_ms, lease_ms;
    const char *name; /* borrowed for the call */
    uint16_t user;    /* Number of the user. Returned in lockmgr_holder.user, and used to count detached owners. */
};

/** Acquires or reclaims a lock. If this returns LOCKMGR_WAITING, immediately attach a request to *ticket with
 *  lockmgr_attach_request(). */
enum lockmgr_result lockmgr_acquire(struct lockmgr *manager, struct lockmgr_conn *conn,
                                    const struct lockmgr_request *request, uint64_t now_ns, struct lockmgr_grant *grant,
                                    struct lockmgr_ticket **ticket);
void lockmgr_attach_request(struct lockmgr_ticket *ticket, void *request);

/** Releases a lock or cancels a wait. Sets *held if the ticket held the lock. */
enum lockmgr_result lockmgr_release(struct lockmgr *manager, struct lockmgr_conn *conn,
                                    const struct lockmgr_request *request, uint64_t now_ns, bool *held);

/** Renews the owner's lease or, if `end` is set, releases all its locks. Sets *known if the owner has any tickets.
 *  Stores the tickets that it has lost in `lost`, which must hold LOCKMGR_REPLY_MAX elements. */
enum lockmgr_result lockmgr_renew(struct lockmgr *manager, struct lockmgr_conn *conn, const struct lock_owner_id *id,
                                  bool end, uint64_t now_ns, bool *known, uint64_t *lost, size_t *lost_count);

/** Calls on_watch_result() when the lock's version differs from `seen_version`, or after `wait_ms`, possibly before
 *  returning. If this returns LOCKMGR_RETRY or LOCKMGR_NO_MEMORY, the callback is never called. */
enum lockmgr_result lockmgr_watch(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t address,
                                  uint64_t seen_version, uint32_t wait_ms, uint64_t now_ns, void *request);

struct lockmgr_holder {
    const char *name; /* borrowed from the lock */
    uint64_t id;
    uint64_t since_ns;
    uint16_t user;
};

struct lockmgr_lock_info {
    uint64_t address, version, value;
    uint32_t total, waiting, unclaimed;
    size_t count; /* Number of holders returned. */
};

/** Describes the lock and its holders. `holders` must hold LOCKMGR_REPLY_MAX elements. */
void lockmgr_describe_lock(const struct lockmgr_lock *lock, struct lockmgr_lock_info *view,
                           struct lockmgr_holder *holders);

/** Describes up to `capacity` waiters, the next in line first, and returns their number. Their `since_ns` is the time
 * of the request, and their `id` is 0. */
size_t lockmgr_list_waiters(const struct lockmgr_lock *lock, struct lockmgr_holder *waiters, size_t capacity);

/** Handles a closed connection. Its waiting requests get LOCKMGR_DISCONNECTED before this returns. */
void lockmgr_on_disconnect(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t now_ns);

enum lockmgr_conn_need {
    LOCKMGR_NEED_NOTHING,
    LOCKMGR_NEED_CONNECTION, /* The connection's owners hold or wait for locks. */
    /* Its owners have lost locks without knowing. Close the connection, so that they try to reclaim the locks and find
     * out. */
    LOCKMGR_NEED_CLOSE
};
enum lockmgr_conn_need lockmgr_connection_need(const struct lockmgr_conn *conn);

/** Call when a client's rights may have changed. Makes the client repeat the requests that wait on this connection, and
 *  revokes the locks that it may no longer hold. */
void lockmgr_recheck_rights(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t now_ns);

/** Returns when lockmgr_tick() is next due, or UINT64_MAX if no timer is running. */
uint64_t lockmgr_next_due_ns(const struct lockmgr *manager);
/** Runs the expired timers. */
void lockmgr_tick(struct lockmgr *manager, uint64_t now_ns);

/** Keeps all leases from expiring before `until_ns`. Use it when the node was unable to receive renewals. */
void lockmgr_extend_leases(struct lockmgr *manager, uint64_t until_ns);

/** Call after a restore, before the new memory is served. All locks are lost and all waiters are rejected; no lock word
 *  is written. No lock is granted until the clients have been notified of their losses. */
void lockmgr_on_restore(struct lockmgr *manager, uint64_t memory, uint64_t now_ns);

/** Call before the memory in [from, to) gets a new owner. Its locks are lost, and their waiters and watchers are
 *  rejected; no lock word is written. */
void lockmgr_reset_range(struct lockmgr *manager, uint64_t from, uint64_t to, uint64_t now_ns);

/** Returns true if the lock is held, awaited or watched, or if a holder from an earlier server may still reclaim it. */
bool lockmgr_is_in_use(const struct lockmgr *manager, uint64_t address);

/** Gets the address of a ticket's lock. Returns false if the owner has no ticket with this number. */
bool lockmgr_find_ticket(const struct lockmgr *manager, const struct lock_owner_id *id, uint64_t number,
                         uint64_t *address);

/** Returns true if the owner has a ticket with this number for this lock, in any state. */
bool lockmgr_has_ticket(const struct lockmgr *manager, const struct lock_owner_id *id, uint64_t number,
                        uint64_t address);

/** Prepares for shutdown by replying LOCKMGR_RETRY to all waiters. Held locks stay held in memory. */
void lockmgr_shut_down(struct lockmgr *manager);

struct lockmgr_counts {
    uint32_t owners, held, waiting;
    uint64_t freed; /* Total number of locks released because their holder expired. */
};
struct lockmgr_counts lockmgr_get_counts(const struct lockmgr *manager);

#endif
