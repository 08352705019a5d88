/* SPDX-License-Identifier: Apache-2.0 */
/** Leases of lock owners. When a lease expires, the owner's locks are released and granted to the next waiters. */
#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "core/locks/internal.h"

static struct bucket *owner_bucket(const struct lockmgr *manager, const struct lock_owner_id *id)
{
    uint64_t hash = hash_u64(le64_get(id->bytes) ^ manager->options.seed);
    return &manager->owner_bucket[hash_u64(hash ^ le64_get(id->bytes + 8) ^ id->user) >> (64 - BUCKETS_SHIFT)];
}

struct lock_owner *owner_find(const struct lockmgr *manager, const struct lock_owner_id *id)
{
    for (struct hash_link *link = LIST_FIRST(owner_bucket(manager, id)); link; link = LIST_NEXT(link, chain)) {
        struct lock_owner *owner = (struct lock_owner *)link;
        if (owner->id.user == id->user && memcmp(owner->id.bytes, id->bytes, LOCKMGR_ID_BYTES) == 0)
            return owner;
    }
    return NULL;
}

/** Returns when the owner expires unless its lease is renewed. */
static uint64_t owner_expiry_ns(const struct lock_owner *owner)
{
    uint64_t lease_end_ns = owner->renewed_ns + ms_to_ns(owner->lease_ms);
    return !owner->conn && owner->reconnect_by_ns < lease_end_ns ? owner->reconnect_by_ns : lease_end_ns;
}

/** Moves the owner to `conn`, which may be NULL. Requests waiting on the previous connection get `result`. */
static void owner_connect(struct lockmgr *manager, struct lock_owner *owner, struct lockmgr_conn *conn,
                          enum lockmgr_result result)
{
    if (owner->conn) {
        LIST_REMOVE(owner, conn_link);
        for (struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets); ticket;
             ticket = LIST_NEXT(ticket, owner_link))
            ticket_reply(manager, ticket, result);
    }
    owner->conn = conn;
    if (!conn)
        return;
    owner->connection = conn->number;
    LIST_INSERT_HEAD(&conn->owners, owner, conn_link);
}

void owner_check_rights(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns)
{
    const struct lockmgr_callbacks *calls = &manager->options.callbacks;
    for (struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets), *next; ticket && calls->may_hold; ticket = next) {
        next = LIST_NEXT(ticket, owner_link);
        bool allowed = calls->may_hold(calls->arg, owner->conn, ticket->address);
        if (ticket->state == TICKET_WAITING && !allowed)
            ticket_drop(manager, ticket, now_ns);
        else if (ticket->state == TICKET_HELD && allowed)
            timers_stop(&manager->timers, &ticket->timer);
        else if (ticket->state == TICKET_HELD && !ticket->timer.heap_index)
            timers_set(&manager->timers, &ticket->timer, now_ns + ms_to_ns(owner->lease_ms));
    }
}

bool owner_renew(struct lockmgr *manager, struct lock_owner *owner, struct lockmgr_conn *conn, uint32_t lease_ms,
                 uint64_t now_ns)
{
    if (conn->number < owner->connection && !owner->detached)
        return false;
    if (owner->conn != conn) {
        owner_connect(manager, owner, conn, LOCKMGR_DISCONNECTED);
        owner_check_rights(manager, owner, now_ns); /* rights may have changed while it was disconnected */
    }
    owner->renewed_ns = now_ns;
    owner->lease_ms = lease_ms ? lease_ms : owner->lease_ms;
    /* otherwise the timer is extended when it fires */
    if (!owner->timer.heap_index || owner_expiry_ns(owner) < owner->timer.due_ns)
        timers_set(&manager->timers, &owner->timer, owner_expiry_ns(owner));
    return true;
}

struct lock_owner *owner_create(struct lockmgr *manager, const struct lockmgr_request *request)
{
    struct lock_owner *owner = lockmgr_alloc(manager, sizeof *owner);
    if (!owner)
        return NULL;
    *owner = (struct lock_owner){.id = request->id,
                                 .lease_ms = request->detached ? LOCKMGR_DETACHED_LEASE_MS : LOCKMGR_LEASE_MS,
                                 .detached = request->detached,
                                 .user = request->user,
                                 .timer.kind = TIMER_OWNER};
    LIST_INSERT_HEAD(owner_bucket(manager, &owner->id), &owner->link, chain);
    manager->detached_counts[owner->user] += owner->detached;
    manager->counts.owners++;
    return owner;
}

void owner_remove(struct lockmgr *manager, struct lock_owner *owner, enum lockmgr_result result, uint64_t now_ns)
{
    for (struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link))
        ticket_reply(manager, ticket, result);
    owner_connect(manager, owner, NULL, LOCKMGR_DISCONNECTED);
    for (struct lockmgr_ticket *ticket; (ticket = LIST_FIRST(&owner->tickets));) {
        bool loses = result == LOCKMGR_RETRY && ticket->state == TICKET_HELD;
        manager->counts.freed += loses;
        if (loses && manager->grace.heap_index && ticket->shared && !owner->detached)
            /* Keep counting the holder, as after a restart, so that it can reclaim the lock if it reconnects. */
            ticket->lock->unclaimed++;
        ticket_drop(manager, ticket, now_ns);
    }
    timers_stop(&manager->timers, &owner->timer);
    LIST_REMOVE(&owner->link, chain);
    manager->detached_counts[owner->user] -= owner->detached;
    lockmgr_free(manager, owner, sizeof *owner);
    manager->counts.owners--;
}

void owner_free_if_unused(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns)
{
    if (owner->detached && owner->ticket_count == 0)
        owner_remove(manager, owner, LOCKMGR_DONE, now_ns);
}

/** Returns true if the owner has been granted a lock, which it may have lost since. */
static bool was_granted_a_lock(const struct lock_owner *owner)
{
    const struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets);
    while (ticket && ticket->state == TICKET_WAITING)
        ticket = LIST_NEXT(ticket, owner_link);
    return ticket;
}

void owner_disconnect(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns)
{
    /* the client may still read this reply, and then retries on a new connection */
    owner_connect(manager, owner, NULL, LOCKMGR_RETRY);
    owner->reconnect_by_ns = owner->detached && was_granted_a_lock(owner) ? UINT64_MAX : now_ns + LOCKMGR_RECONNECT_NS;
    timers_set(&manager->timers, &owner->timer, owner_expiry_ns(owner));
}

void owner_on_timer(struct lockmgr *manager, struct lock_owner *owner, uint64_t now_ns)
{
    uint64_t end_ns = owner_expiry_ns(owner);
    end_ns = MAX(end_ns, manager->no_expiry_until_ns);
    if (end_ns > now_ns)
        timers_set(&manager->timers, &owner->timer, end_ns);
    else
        owner_remove(manager, owner, LOCKMGR_RETRY, now_ns);
}
