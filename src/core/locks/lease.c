/* SPDX-License-Identifier: Apache-2.0 */
/** Leases of lock owners. When a lease expires, the owner's locks are released and granted to the next waiters. */
#include <string.h>

#include "base/le.h"
#include "core/locks/internal.h"

static struct bucket *owner_bucket(const struct owners *owners, const struct owners_id *id)
{
    uint64_t hash = mix(le64_get(id->bytes) ^ owners->options.seed);
    return &owners->owner_bucket[mix(hash ^ le64_get(id->bytes + 8) ^ id->user) >> (64 - BUCKETS_SHIFT)];
}

struct owner *owner_find(const struct owners *owners, const struct owners_id *id)
{
    for (struct link *link = LIST_FIRST(owner_bucket(owners, id)); link; link = LIST_NEXT(link, chain)) {
        struct owner *owner = (struct owner *)link;
        if (owner->id.user == id->user && memcmp(owner->id.bytes, id->bytes, OWNERS_ID_BYTES) == 0)
            return owner;
    }
    return NULL;
}

/** Returns when the owner expires unless its lease is renewed. */
static uint64_t owner_expiry_ns(const struct owner *owner)
{
    uint64_t lease_end_ns = owner->renewed_ns + ms_to_ns(owner->lease_ms);
    return !owner->contact && owner->reconnect_by_ns < lease_end_ns ? owner->reconnect_by_ns : lease_end_ns;
}

/** Moves the owner to `contact`, or detaches it if that is NULL. Requests waiting on the previous connection get `result`. */
static void owner_connect(struct owners *owners, struct owner *owner, struct owners_conn *contact, enum owners_result result)
{
    if (owner->contact) {
        LIST_REMOVE(owner, contact_link);
        for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link))
            ticket_reply(owners, ticket, result);
    }
    owner->contact = contact;
    if (!contact)
        return;
    owner->connection = contact->number;
    LIST_INSERT_HEAD(&contact->owners, owner, contact_link);
}

void owner_check_rights(struct owners *owners, struct owner *owner, uint64_t now_ns)
{
    const struct owners_callbacks *calls = &owners->options.calls;
    for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets), *next; ticket && calls->may_hold; ticket = next) {
        next = LIST_NEXT(ticket, owner_link);
        bool allowed = calls->may_hold(calls->arg, owner->contact, ticket->address);
        if (ticket->state == TICKET_WAITING && !allowed)
            ticket_drop(owners, ticket, now_ns);
        else if (ticket->state == TICKET_HELD && allowed)
            timers_stop(&owners->timers, &ticket->timer);
        else if (ticket->state == TICKET_HELD && !ticket->timer.place)
            timers_set(&owners->timers, &ticket->timer, now_ns + ms_to_ns(owner->lease_ms));
    }
}

bool owner_renew(struct owners *owners, struct owner *owner, struct owners_conn *contact, uint32_t lease_ms, uint64_t now_ns)
{
    if (contact->number < owner->connection)
        return false;
    if (owner->contact != contact) {
        owner_connect(owners, owner, contact, OWNERS_GONE);
        owner_check_rights(owners, owner, now_ns); /* rights may have changed while it was disconnected */
    }
    owner->renewed_ns = now_ns;
    owner->lease_ms = lease_ms ? lease_ms : owner->lease_ms;
    if (!owner->timer.place || owner_expiry_ns(owner) < owner->timer.due_ns) /* otherwise the timer is extended when it fires */
        timers_set(&owners->timers, &owner->timer, owner_expiry_ns(owner));
    return true;
}

struct owner *owner_create(struct owners *owners, const struct owners_id *id)
{
    struct owner *owner = owners_alloc(owners, sizeof *owner);
    if (!owner)
        return NULL;
    *owner = (struct owner){.id = *id, .lease_ms = OWNERS_LEASE_MS, .timer.kind = TIMER_OWNER};
    LIST_INSERT_HEAD(owner_bucket(owners, id), &owner->link, chain);
    owners->counts.owners++;
    return owner;
}

void owner_remove(struct owners *owners, struct owner *owner, enum owners_result result, uint64_t now_ns)
{
    for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link))
        ticket_reply(owners, ticket, result);
    owner_connect(owners, owner, NULL, OWNERS_GONE);
    for (struct owners_ticket *ticket; (ticket = LIST_FIRST(&owner->tickets));) {
        bool loses = result == OWNERS_LATER && ticket->state == TICKET_HELD;
        owners->counts.freed += loses;
        if (loses && owners->grace.place && ticket->shared)
            ticket->lock->unclaimed++; /* As after a restart, only the count is known. A returning holder takes a reserved slot. */
        ticket_drop(owners, ticket, now_ns);
    }
    timers_stop(&owners->timers, &owner->timer);
    LIST_REMOVE(&owner->link, chain);
    owners_free(owners, owner, sizeof *owner);
    owners->counts.owners--;
}

void owner_disconnect(struct owners *owners, struct owner *owner, uint64_t now_ns)
{
    owner_connect(owners, owner, NULL, OWNERS_LATER); /* the client may still read this reply, and then retries on a new connection */
    owner->reconnect_by_ns = now_ns + OWNERS_RECONNECT_NS;
    timers_set(&owners->timers, &owner->timer, owner_expiry_ns(owner));
}

void owner_on_timer(struct owners *owners, struct owner *owner, uint64_t now_ns)
{
    uint64_t end_ns = owner_expiry_ns(owner);
    end_ns = end_ns > owners->no_expiry_until_ns ? end_ns : owners->no_expiry_until_ns;
    if (end_ns > now_ns)
        timers_set(&owners->timers, &owner->timer, end_ns);
    else
        owner_remove(owners, owner, OWNERS_LATER, now_ns);
}
