/* SPDX-License-Identifier: Apache-2.0 */
/** Handles lock requests and timers. Lease expiry is in lease.c. */
#include "core/locks/lockmgr.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "core/locks/internal.h"

#define NUMBERS_SHIFT 17u                         /* Low bits of a lock number, which count within a second. */
#define BASE_NS (UINT64_C(1577836800) * NS_PER_S) /* Epoch 2020, since lock numbers have only 48 bits. */
#define STALL_NS UINT64_C(250000000) /* A tick this late suggests a stall that may have delayed lease renewals. */
/* Minimum timeout for a request that is delayed only by a busy lock word, or by the pause after a restart. */
#define REFUSED_NS UINT64_C(1000000000)
#define REPORT_CHECK_NS UINT64_C(50000000) /* Interval for checking whether all clients know of their lost locks. */
#define TICK_MAX 256u                      /* Maximum timers per tick, so that other work is not starved. */
#define RESERVE_DIVISOR 16u                /* This fraction of the memory is kept for users with fewer than ... */
#define RESERVE_TICKETS 1024u              /* ... this many tickets. */
#define OBJECT_OVERHEAD_BYTES 64u          /* Overhead per object: allocator header and table slots. */

/* ---- memory ---- */

void *lockmgr_alloc(struct lockmgr *manager, size_t bytes)
{
    if (manager->bytes + bytes + OBJECT_OVERHEAD_BYTES > manager->options.bytes_max ||
        !timers_reserve(&manager->timers, manager->object_count + 3))
        return NULL;
    void *object = calloc(1, bytes);
    if (!object)
        return NULL;
    manager->bytes += bytes + OBJECT_OVERHEAD_BYTES;
    manager->object_count++;
    return object;
}

void lockmgr_free(struct lockmgr *manager, void *object, size_t bytes)
{
    manager->bytes -= bytes + OBJECT_OVERHEAD_BYTES;
    manager->object_count--;
    free(object);
}

/* ---- tickets ---- */

static struct bucket *ticket_bucket(const struct lockmgr *manager, const struct lock_owner *owner, uint64_t number)
{
    return &manager->ticket_bucket[hash_u64(hash_u64((uintptr_t)owner ^ manager->options.seed) ^ number) >>
                                   (64 - BUCKETS_SHIFT)];
}

static struct lockmgr_ticket *ticket_find(const struct lockmgr *manager, const struct lock_owner *owner,
                                          uint64_t number)
{
    for (struct hash_link *link = LIST_FIRST(ticket_bucket(manager, owner, number)); link;
         link = LIST_NEXT(link, chain)) {
        struct lockmgr_ticket *ticket = (struct lockmgr_ticket *)link;
        if (ticket->owner == owner && ticket->number == number)
            return ticket;
    }
    return NULL;
}

static struct lockmgr_ticket *ticket_create(struct lockmgr *manager, struct lock_owner *owner,
                                            const struct lockmgr_request *request, uint64_t now_ns)
{
    size_t name_bytes = request->name ? strlen(request->name) + 1 : 1,
           bytes = sizeof(struct lockmgr_ticket) + name_bytes;
    struct lockmgr_ticket *ticket = lockmgr_alloc(manager, bytes);
    if (!ticket)
        return NULL;
    *ticket = (struct lockmgr_ticket){.owner = owner,
                                      .number = request->ticket,
                                      .address = request->address,
                                      .shared = request->shared,
                                      .user = request->user,
                                      .timer.kind = TIMER_TICKET,
                                      .bytes = (uint32_t)bytes};
    ticket->requested_ns = now_ns - (manager->grace.heap_index && request->waited_ns < now_ns ? request->waited_ns : 0);
    uint64_t earlier_ns = ms_to_ns(request->earlier_wait_ms);
    ticket->requested_ns -= MIN(earlier_ns, ticket->requested_ns);
    owner->ticket_count++;
    manager->ticket_counts[ticket->user]++;
    if (request->name)
        memcpy(ticket->name, request->name, name_bytes);
    LIST_INSERT_HEAD(ticket_bucket(manager, owner, ticket->number), &ticket->link, chain);
    LIST_INSERT_HEAD(&owner->tickets, ticket, owner_link);
    return ticket;
}

bool lockmgr_find_ticket(const struct lockmgr *manager, const struct lock_owner_id *id, uint64_t number,
                         uint64_t *address)
{
    const struct lock_owner *owner = owner_find(manager, id);
    const struct lockmgr_ticket *ticket = owner ? ticket_find(manager, owner, number) : NULL;
    if (ticket)
        *address = ticket->address;
    return ticket;
}

bool lockmgr_has_ticket(const struct lockmgr *manager, const struct lock_owner_id *id, uint64_t number,
                        uint64_t address)
{
    uint64_t found;
    return lockmgr_find_ticket(manager, id, number, &found) && found == address;
}

/** Marks a lost ticket as reported to its client. */
static void ticket_mark_reported(struct lockmgr *manager, struct lockmgr_ticket *ticket)
{
    if (ticket->state != TICKET_LOST)
        return;
    ticket->state = TICKET_REPORTED;
    manager->unreported--;
}

static void ticket_free(struct lockmgr *manager, struct lockmgr_ticket *ticket)
{
    ticket_mark_reported(manager, ticket);
    timers_stop(&manager->timers, &ticket->timer);
    ticket->owner->ticket_count--;
    manager->ticket_counts[ticket->user]--;
    LIST_REMOVE(&ticket->link, chain);
    LIST_REMOVE(ticket, owner_link);
    lockmgr_free(manager, ticket, ticket->bytes);
}

uint64_t ticket_holder_id(const struct lockmgr_ticket *ticket)
{
    return hash_u64(hash_u64(le64_get(ticket->owner->id.bytes) ^ ticket->owner->id.user) ^ ticket->number);
}

/** Returns the memory ID that is sent to the owner, and expected in its claims. A restarted server does not know who
 *  held a lock, and the grants of detached owners are passed around in tokens. Their ID therefore depends on the owner
 *  and its user, so that nobody else can claim the lock with a copy. */
static uint64_t memory_id_for(const struct lockmgr *manager, const struct lock_owner *owner)
{
    return manager->options.memory_id ^
           (owner->detached ? hash_u64(hash_u64(owner->id.user) ^ le64_get(owner->id.bytes + 8)) : 0);
}

static void fill_grant(const struct lockmgr *manager, const struct lockmgr_ticket *ticket, struct lockmgr_grant *result)
{
    bool holds = ticket->state == TICKET_HELD;
    *result = (struct lockmgr_grant){.memory_id = memory_id_for(manager, ticket->owner),
                                     .address = ticket->address,
                                     .acquired = holds,
                                     .value = holds ? ticket->lock->value : 0,
                                     .lease_ms = ticket->owner->lease_ms,
                                     .holder = holds ? ticket_holder_id(ticket) : 0};
}

void ticket_reply(struct lockmgr *manager, struct lockmgr_ticket *ticket, enum lockmgr_result result)
{
    struct lockmgr_grant answer;
    void *request = ticket->request;
    if (!request)
        return;
    ticket->request = NULL;
    fill_grant(manager, ticket, &answer);
    manager->options.callbacks.on_acquire_result(manager->options.callbacks.arg, request, result, &answer);
}

static void lock_update(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    lock_advance(manager, lock, now_ns);
    lock_free_if_unused(manager, lock);
}

void ticket_drop(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    struct lockmgr_lock *lock = ticket->lock;
    ticket_reply(manager, ticket, LOCKMGR_DONE);
    /* The claim may have come from a detached owner that had left before the restart. Reserve the place again, for the
     * holder that it may belong to. */
    if (lock && ticket->replaces_unclaimed && ticket->shared && ticket->owner->detached && manager->grace.heap_index)
        lock->unclaimed++;
    if (lock)
        lock_remove_ticket(manager, ticket);
    ticket_free(manager, ticket);
    if (lock)
        lock_update(manager, lock, now_ns);
}

void ticket_revoke(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    struct lockmgr_lock *lock = ticket->lock;
    lock_remove_ticket(manager, ticket);
    ticket->state = TICKET_LOST;
    manager->unreported++;
    lock_update(manager, lock, now_ns);
}

static void ticket_on_timer(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    if (ticket->state == TICKET_HELD)
        ticket_revoke(manager, ticket, now_ns);
    else
        ticket_drop(manager, ticket, now_ns);
}

/* ---- acquiring ---- */

/** Returns true if the lock in the request was granted on the node's current memory, and not on memory that a restore
 *  has since replaced. */
static bool is_same_memory(const struct lockmgr *manager, const struct lock_owner *owner,
                           const struct lockmgr_request *request)
{
    return request->memory_id == memory_id_for(manager, owner);
}

/** Returns true if a client's claim to hold the lock with this value can be valid. The lock word must be cached. */
static bool is_valid_claim(const struct lockmgr_lock *lock, uint64_t value)
{
    bool exclusive = (value & LOCKMGR_EXCLUSIVE) == LOCKMGR_EXCLUSIVE;
    if ((lock->value ^ value) >> LOCKMGR_HOLDERS_BITS || (value & LOCKMGR_EXCLUSIVE) == 0)
        return false; /* the lock has been acquired again since */
    if (lock->holders.count == 0 && lock->unclaimed == 0)
        return lock->queue.count == 0;
    return exclusive == lock->exclusive && (!exclusive || lock->unclaimed);
}

/** Reclaims a lock that an earlier server granted. */
static enum lockmgr_result reclaim_lock(struct lockmgr *manager, struct lockmgr_lock *lock,
                                        struct lockmgr_ticket *ticket, uint64_t value, uint64_t now_ns)
{
    if (!lock_load_word(manager, lock))
        return LOCKMGR_RETRY;
    if (ticket->owner->detached && (!manager->grace.heap_index || lock->holders.count + lock->unclaimed == 0))
        return LOCKMGR_DONE;
    if (!is_valid_claim(lock, value) || ticket->shared == ((value & LOCKMGR_EXCLUSIVE) == LOCKMGR_EXCLUSIVE))
        return LOCKMGR_DONE;
    return lock_reclaim(manager, lock, ticket, now_ns) ? LOCKMGR_DONE : LOCKMGR_RETRY;
}

/** Arms the ticket's timeout. Extends it if the ticket is delayed only by a busy lock word, or by the pause after a
 *  restart. */
static void ticket_arm_timeout(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint32_t wait_ms,
                               uint64_t now_ns)
{
    uint64_t more_ns = !lock_last_waiter_is_eligible(ticket->lock) ? 0
                       : manager->pause.heap_index                 ? ms_to_ns(LOCKMGR_LEASE_MS_MAX)
                                                                   : REFUSED_NS;
    ticket->until_ns = wait_ms == LOCKMGR_NO_LIMIT_MS ? UINT64_MAX : now_ns + ms_to_ns(wait_ms);
    timers_set(&manager->timers, &ticket->timer, MAX(ticket->until_ns, now_ns + more_ns));
}

/** Marks a held ticket as lost if its lock word was overwritten. */
static void ticket_check_word(struct lockmgr *manager, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    struct lockmgr_lock *lock = ticket->lock;
    if (ticket->state != TICKET_HELD)
        return;
    lock_check_word(manager, lock, now_ns);
    lock_free_if_unused(manager, lock);
}

/** Handles a repeated request for an existing ticket. */
static enum lockmgr_result acquire_existing_ticket(struct lockmgr *manager, struct lockmgr_ticket *ticket,
                                                   const struct lockmgr_request *request, uint64_t now_ns,
                                                   struct lockmgr_grant *grant, struct lockmgr_ticket **out)
{
    if (ticket->address != request->address || ticket->shared != request->shared)
        return LOCKMGR_MISUSE;
    ticket_reply(manager, ticket, LOCKMGR_DONE);
    if (ticket->owner->detached)
        ticket_check_word(manager, ticket, now_ns); /* detached owners renew by repeating their request */
    if (ticket->state == TICKET_REPLACED) {
        ticket_free(manager, ticket);
        return LOCKMGR_REPLACED;
    }
    if (ticket->state == TICKET_WAITING && manager->stopping)
        return LOCKMGR_RETRY;
    *out = ticket;
    if (ticket->state == TICKET_WAITING) {
        ticket_arm_timeout(manager, ticket, request->wait_ms, now_ns);
        return LOCKMGR_WAITING;
    }
    fill_grant(manager, ticket, grant);
    ticket_mark_reported(manager, ticket);
    return LOCKMGR_DONE;
}

/** Tries to acquire the lock for a new ticket. Returns LOCKMGR_WAITING if the ticket was queued. */
static enum lockmgr_result try_acquire(struct lockmgr *manager, struct lockmgr_lock *lock,
                                       struct lockmgr_ticket *ticket, const struct lockmgr_request *request,
                                       uint64_t now_ns)
{
    /* the word may have been overwritten since the current waiters were queued */
    lock_check_word(manager, lock, now_ns);
    if (request->value)
        return is_same_memory(manager, ticket->owner, request)
                   ? reclaim_lock(manager, lock, ticket, request->value, now_ns)
                   : LOCKMGR_DONE;
    lock_enqueue(manager, lock, ticket);
    lock_advance(manager, lock, now_ns);
    if (ticket->state == TICKET_REPLACED)
        return LOCKMGR_REPLACED;
    if (ticket->state != TICKET_WAITING)
        return LOCKMGR_DONE;
    if (request->wait_ms || lock_last_waiter_is_eligible(lock))
        return LOCKMGR_WAITING;
    lock_remove_ticket(manager, ticket);
    return LOCKMGR_DONE;
}

static enum lockmgr_result acquire_new_ticket(struct lockmgr *manager, struct lock_owner *owner,
                                              const struct lockmgr_request *request, uint64_t now_ns,
                                              struct lockmgr_grant *grant, struct lockmgr_ticket **out)
{
    if (manager->stopping)
        return LOCKMGR_RETRY;
    if (!request->value && request->waited_ns && now_ns < manager->replaced_ns + request->waited_ns)
        return LOCKMGR_REPLACED;
    if (owner->ticket_count >= LOCKMGR_TICKETS_MAX)
        return LOCKMGR_TOO_MANY_TICKETS;
    if (request->user && !request->value && manager->ticket_counts[request->user] >= RESERVE_TICKETS &&
        manager->options.bytes_max - manager->bytes < manager->options.bytes_max / RESERVE_DIVISOR)
        return LOCKMGR_NO_MEMORY;
    struct lockmgr_ticket *ticket = ticket_create(manager, owner, request, now_ns);
    struct lockmgr_lock *lock = ticket ? lock_get(manager, request->address) : NULL;
    enum lockmgr_result result = lock ? try_acquire(manager, lock, ticket, request, now_ns) : LOCKMGR_NO_MEMORY;
    *out = ticket;
    if (result == LOCKMGR_WAITING) {
        ticket_arm_timeout(manager, ticket, request->wait_ms, now_ns);
        return result;
    }
    if (ticket)
        fill_grant(manager, ticket, grant);
    if (ticket && !ticket->lock)
        ticket_free(manager, ticket);
    if (lock)
        lock_free_if_unused(manager, lock);
    return result;
}

enum lockmgr_result lockmgr_acquire(struct lockmgr *manager, struct lockmgr_conn *conn,
                                    const struct lockmgr_request *request, uint64_t now_ns, struct lockmgr_grant *grant,
                                    struct lockmgr_ticket **ticket)
{
    struct lock_owner *owner = owner_find(manager, &request->id);
    if (!owner && request->detached && manager->detached_counts[request->user] >= LOCKMGR_DETACHED_MAX)
        return LOCKMGR_TOO_MANY_OWNERS;
    if (!owner)
        owner = owner_create(manager, request);
    if (!owner)
        return LOCKMGR_NO_MEMORY;
    if (owner->detached != request->detached)
        return LOCKMGR_MISUSE;
    if (!owner_renew(manager, owner, conn, request->lease_ms, now_ns))
        return LOCKMGR_NEWER_CONNECTION;
    struct lockmgr_ticket *known = ticket_find(manager, owner, request->ticket);
    enum lockmgr_result result = known ? acquire_existing_ticket(manager, known, request, now_ns, grant, ticket)
                                       : acquire_new_ticket(manager, owner, request, now_ns, grant, ticket);
    owner_free_if_unused(manager, owner, now_ns);
    return result;
}

void lockmgr_attach_request(struct lockmgr_ticket *ticket, void *request)
{
    MC_ASSERT(ticket->state == TICKET_WAITING && !ticket->request);
    ticket->request = request;
}

/* ---- releasing ---- */

/** Releases a lock that an earlier server granted and that has not been reclaimed. */
static enum lockmgr_result release_unreclaimed_lock(struct lockmgr *manager, struct lock_owner *owner,
                                                    const struct lockmgr_request *request, uint64_t now_ns, bool *held)
{
    bool exclusive = (request->value & LOCKMGR_EXCLUSIVE) == LOCKMGR_EXCLUSIVE;
    if (!request->value || !is_same_memory(manager, owner, request))
        return LOCKMGR_DONE;
    struct lockmgr_lock *lock = lock_get(manager, request->address);
    if (!lock)
        return LOCKMGR_NO_MEMORY;
    enum lockmgr_result result = lock_load_word(manager, lock) ? LOCKMGR_DONE : LOCKMGR_RETRY;
    *held = result == LOCKMGR_DONE && lock->unclaimed && lock->exclusive == exclusive &&
            is_valid_claim(lock, request->value);
    struct lockmgr_ticket *given = *held && !exclusive ? ticket_create(manager, owner, request, now_ns) : NULL;
    if (given)
        given->state = TICKET_RELEASED;
    if (*held) {
        lock->unclaimed--;
        lock->dirty = true;
        lock_advance(manager, lock, now_ns);
    }
    lock_free_if_unused(manager, lock);
    return result;
}

enum lockmgr_result lockmgr_release(struct lockmgr *manager, struct lockmgr_conn *conn,
                                    const struct lockmgr_request *request, uint64_t now_ns, bool *held)
{
    struct lock_owner *owner = owner_find(manager, &request->id);
    bool may_be_known = request->value && manager->grace.heap_index; /* an earlier server may have granted the lock */
    *held = false;
    if (!owner && may_be_known)
        owner = owner_create(manager, request);
    if (!owner)
        return may_be_known ? LOCKMGR_NO_MEMORY : LOCKMGR_DONE;
    if (!owner_renew(manager, owner, conn, 0, now_ns))
        return LOCKMGR_NEWER_CONNECTION;
    struct lockmgr_ticket *ticket = ticket_find(manager, owner, request->ticket);
    if (!ticket)
        return release_unreclaimed_lock(manager, owner, request, now_ns, held);
    if (ticket->address != request->address)
        return LOCKMGR_MISUSE;
    *held = ticket->state == TICKET_HELD;
    if (ticket->state != TICKET_RELEASED)
        ticket_drop(manager, ticket, now_ns);
    owner_free_if_unused(manager, owner, now_ns);
    return LOCKMGR_DONE;
}

enum lockmgr_result lockmgr_renew(struct lockmgr *manager, struct lockmgr_conn *conn, const struct lock_owner_id *id,
                                  bool end, uint64_t now_ns, bool *known, uint64_t *lost, size_t *lost_count)
{
    struct lock_owner *owner = owner_find(manager, id);
    *lost_count = 0;
    *known = owner && !LIST_EMPTY(&owner->tickets);
    if (!owner)
        return LOCKMGR_DONE;
    if (!owner_renew(manager, owner, conn, 0, now_ns))
        return LOCKMGR_NEWER_CONNECTION;
    for (struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link)) {
        if (ticket->state == TICKET_HELD && ticket->timer.heap_index && !owner->detached)
            ticket_revoke(manager, ticket, now_ns);
        ticket_check_word(manager, ticket, now_ns);
        if (ticket->state != TICKET_LOST || *lost_count == LOCKMGR_REPLY_MAX)
            continue; /* the remaining lost tickets are reported in the next reply */
        lost[(*lost_count)++] = ticket->number;
        ticket_mark_reported(manager, ticket);
    }
    if (end)
        owner_remove(manager, owner, LOCKMGR_DONE, now_ns);
    return LOCKMGR_DONE;
}

/* ---- watching ---- */

enum lockmgr_result lockmgr_watch(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t address,
                                  uint64_t seen_version, uint32_t wait_ms, uint64_t now_ns, void *request)
{
    struct lockmgr_lock *lock = lock_get(manager, address);
    if (!lock)
        return LOCKMGR_NO_MEMORY;
    bool can_wait = lock_load_word(manager, lock) && !manager->stopping;
    struct lock_observer *observer = can_wait ? lockmgr_alloc(manager, sizeof *observer) : NULL;
    if (observer) {
        *observer = (struct lock_observer){
            .lock = lock, .seen_version = seen_version, .request = request, .timer.kind = TIMER_OBSERVER};
        observer->from_ns = seen_version ? now_ns + LOCKMGR_WATCH_INTERVAL_NS : now_ns;
        observer->until_ns = now_ns + ms_to_ns(wait_ms);
        LIST_INSERT_HEAD(&lock->observers, observer, lock_link);
        LIST_INSERT_HEAD(&conn->observers, observer, conn_link);
        observer_check(manager, observer, now_ns);
    }
    lock_free_if_unused(manager, lock);
    return observer ? LOCKMGR_WAITING : can_wait ? LOCKMGR_NO_MEMORY : LOCKMGR_RETRY;
}

static void finish_observers(struct lockmgr *manager, struct lockmgr_conn *conn, enum lockmgr_result result)
{
    for (struct lock_observer *observer; (observer = LIST_FIRST(&conn->observers));) {
        struct lockmgr_lock *lock = observer->lock;
        observer_finish(manager, observer, result);
        lock_free_if_unused(manager, lock);
    }
}

void lockmgr_recheck_rights(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t now_ns)
{
    for (struct lock_owner *owner = LIST_FIRST(&conn->owners); owner; owner = LIST_NEXT(owner, conn_link)) {
        for (struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets); ticket;
             ticket = LIST_NEXT(ticket, owner_link)) {
            if (ticket->state != TICKET_WAITING)
                continue;
            ticket_reply(manager, ticket, LOCKMGR_RETRY);
            timers_set(&manager->timers, &ticket->timer, now_ns + LOCKMGR_RECONNECT_NS);
        }
    }
    for (struct lock_owner *owner = LIST_FIRST(&conn->owners); owner; owner = LIST_NEXT(owner, conn_link))
        owner_check_rights(manager, owner, now_ns);
    finish_observers(manager, conn, LOCKMGR_RETRY);
}

enum lockmgr_conn_need lockmgr_connection_need(const struct lockmgr_conn *conn)
{
    enum lockmgr_conn_need need = LOCKMGR_NEED_NOTHING;
    for (const struct lock_owner *owner = LIST_FIRST(&conn->owners); owner; owner = LIST_NEXT(owner, conn_link)) {
        if (owner->detached)
            continue;
        for (const struct lockmgr_ticket *ticket = LIST_FIRST(&owner->tickets); ticket && need != LOCKMGR_NEED_CLOSE;
             ticket = LIST_NEXT(ticket, owner_link))
            need = ticket->state == TICKET_LOST ? LOCKMGR_NEED_CLOSE : LOCKMGR_NEED_CONNECTION;
    }
    return need;
}

void lockmgr_on_disconnect(struct lockmgr *manager, struct lockmgr_conn *conn, uint64_t now_ns)
{
    while (!LIST_EMPTY(&conn->owners))
        owner_disconnect(manager, LIST_FIRST(&conn->owners), now_ns);
    finish_observers(manager, conn, LOCKMGR_DISCONNECTED);
}

/* ---- timers ---- */

/** Calls `call` for each lock. It may free that lock, but no other. */
static void for_each_lock(struct lockmgr *manager,
                          void (*call)(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns),
                          uint64_t now_ns)
{
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct hash_link *link = LIST_FIRST(&manager->lock_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            call(manager, (struct lockmgr_lock *)link, now_ns);
        }
    }
}

static void release_unclaimed(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    lock->unclaimed = 0;
    lock_update(manager, lock, now_ns);
}

static void on_grace_timer(struct lockmgr *manager, uint64_t now_ns)
{
    if (now_ns < manager->no_expiry_until_ns) {
        timers_set(&manager->timers, &manager->grace, manager->no_expiry_until_ns);
        return;
    }
    for_each_lock(manager, release_unclaimed, now_ns);
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct hash_link *link = LIST_FIRST(&manager->ticket_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            if (((struct lockmgr_ticket *)link)->state == TICKET_RELEASED)
                ticket_free(manager, (struct lockmgr_ticket *)link);
        }
    }
}

/** Resumes granting the lock after a pause, and restores the requested timeouts of the remaining waiters. */
static void resume_lock(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    lock_advance(manager, lock, now_ns);
    uint64_t min_ns = now_ns + (lock->timer.heap_index ? REFUSED_NS : 0);
    for (struct lockmgr_ticket *ticket = lock->queue.oldest; ticket; ticket = ticket->newer)
        timers_set(&manager->timers, &ticket->timer, MAX(ticket->until_ns, min_ns));
    lock_free_if_unused(manager, lock);
}

static void on_pause_timer(struct lockmgr *manager, uint64_t now_ns)
{
    if (manager->pauses_all && manager->unreported && now_ns < manager->replaced_ns + ms_to_ns(LOCKMGR_LEASE_MS_MAX)) {
        timers_set(&manager->timers, &manager->pause, now_ns + REPORT_CHECK_NS);
        return;
    }
    manager->pauses_all = false;
    for_each_lock(manager, resume_lock, now_ns);
}

static void observer_on_timer(struct lockmgr *manager, struct lock_observer *observer, uint64_t now_ns)
{
    struct lockmgr_lock *lock = observer->lock;
    observer_check(manager, observer, now_ns);
    lock_free_if_unused(manager, lock);
}

#define TIMER_CONTAINER(type, timer) ((type *)(void *)((char *)(timer) - offsetof(type, timer)))

uint64_t lockmgr_next_due_ns(const struct lockmgr *manager)
{
    return timers_next_due_ns(&manager->timers);
}

void lockmgr_extend_leases(struct lockmgr *manager, uint64_t until_ns)
{
    manager->no_expiry_until_ns = MAX(until_ns, manager->no_expiry_until_ns);
}

void lockmgr_tick(struct lockmgr *manager, uint64_t now_ns)
{
    uint64_t due_ns = lockmgr_next_due_ns(manager);
    if (now_ns > due_ns && now_ns - due_ns > STALL_NS)
        lockmgr_extend_leases(manager, now_ns + LOCKMGR_RECONNECT_NS);
    struct timer *timer;
    for (uint32_t i = 0; i < TICK_MAX && (timer = timers_pop_expired(&manager->timers, now_ns)) != NULL; i++) {
        switch ((enum timer_kind)timer->kind) {
        case TIMER_OWNER:
            owner_on_timer(manager, TIMER_CONTAINER(struct lock_owner, timer), now_ns);
            break;
        case TIMER_TICKET:
            ticket_on_timer(manager, TIMER_CONTAINER(struct lockmgr_ticket, timer), now_ns);
            break;
        case TIMER_OBSERVER:
            observer_on_timer(manager, TIMER_CONTAINER(struct lock_observer, timer), now_ns);
            break;
        case TIMER_LOCK:
            lock_update(manager, TIMER_CONTAINER(struct lockmgr_lock, timer), now_ns);
            break;
        case TIMER_GRACE:
            on_grace_timer(manager, now_ns);
            break;
        case TIMER_PAUSE:
            on_pause_timer(manager, now_ns);
            break;
        }
    }
}

/* ---- startup and shutdown ---- */

/** Records that a restore or loss replaced the memory, and stops granting locks until the clients have been
 *  notified. */
static void mark_replaced(struct lockmgr *manager, uint64_t now_ns)
{
    manager->replaced_ns = now_ns;
    manager->pauses_all = true;
    timers_stop(&manager->timers, &manager->grace);
    timers_set(&manager->timers, &manager->pause, now_ns + LOCKMGR_RECONNECT_NS);
}

void lockmgr_on_restore(struct lockmgr *manager, uint64_t memory, uint64_t now_ns)
{
    manager->options.memory_id = memory;
    mark_replaced(manager, now_ns);
    for_each_lock(manager, lock_reset, now_ns);
}

void lockmgr_reset_range(struct lockmgr *manager, uint64_t from, uint64_t to, uint64_t now_ns)
{
    for (size_t i = 0; manager->object_count && i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct hash_link *link = LIST_FIRST(&manager->lock_bucket[i]), *next; link; link = next) {
            struct lockmgr_lock *lock = (struct lockmgr_lock *)link;
            next = LIST_NEXT(link, chain);
            if (lock->address >= to || lock->address + sizeof(uint64_t) <= from)
                continue;
            while (!LIST_EMPTY(&lock->observers))
                observer_finish(manager, LIST_FIRST(&lock->observers), LOCKMGR_RETRY);
            lock_reset(manager, lock, now_ns);
        }
    }
}

void lockmgr_shut_down(struct lockmgr *manager)
{
    manager->stopping = true;
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct hash_link *link = LIST_FIRST(&manager->ticket_bucket[i]); link; link = LIST_NEXT(link, chain))
            ticket_reply(manager, (struct lockmgr_ticket *)link, LOCKMGR_RETRY);
        for (struct hash_link *link = LIST_FIRST(&manager->lock_bucket[i]), *next; link; link = next) {
            struct lockmgr_lock *lock = (struct lockmgr_lock *)link;
            next = LIST_NEXT(link, chain);
            while (!LIST_EMPTY(&lock->observers))
                observer_finish(manager, LIST_FIRST(&lock->observers), LOCKMGR_RETRY);
            lock_free_if_unused(manager, lock);
        }
    }
}

/** Converts a time to a lock number. The result grows faster than locks can be acquired, so a server that has lost its
 *  memory still starts above all earlier numbers. */
static uint64_t lock_number_at(uint64_t ns)
{
    return (ns / NS_PER_S << NUMBERS_SHIFT) + (ns % NS_PER_S << NUMBERS_SHIFT) / NS_PER_S;
}

enum mcomp_status lockmgr_open(struct lockmgr **out, const struct lockmgr_options *options, uint64_t now_ns,
                               struct err *err)
{
    struct lockmgr *manager = calloc(1, sizeof *manager);
    struct bucket *buckets = calloc((size_t)3 << BUCKETS_SHIFT, sizeof *buckets);
    uint32_t *detached_counts = calloc((size_t)2 * (UINT16_MAX + 1), sizeof *detached_counts);
    if (!manager || !buckets || !detached_counts || !timers_reserve(&manager->timers, 2)) {
        free(detached_counts);
        free(buckets);
        free(manager);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for locks and their owners");
    }
    manager->options = *options;
    manager->detached_counts = detached_counts;
    manager->ticket_counts = detached_counts + UINT16_MAX + 1;
    manager->owner_bucket = buckets;
    manager->ticket_bucket = buckets + ((size_t)1 << BUCKETS_SHIFT);
    manager->lock_bucket = buckets + ((size_t)2 << BUCKETS_SHIFT);
    manager->number = manager->last_number =
        lock_number_at(options->utc_ns > BASE_NS ? options->utc_ns - BASE_NS : 0) & NUMBER_MASK;
    /* clients may still hold lock versions from an earlier server, so start above those */
    manager->version = lock_number_at(options->utc_ns);
    manager->grace.kind = TIMER_GRACE;
    manager->pause.kind = TIMER_PAUSE;
    if (options->replaced)
        mark_replaced(manager, now_ns);
    if (options->grace_ns) {
        timers_set(&manager->timers, &manager->grace, now_ns + options->grace_ns);
        timers_set(&manager->timers, &manager->pause, now_ns + LOCKMGR_RECONNECT_NS);
    }
    *out = manager;
    return MCOMP_OK;
}

void lockmgr_close(struct lockmgr *manager)
{
    if (!manager)
        return;
    for (size_t i = 0; i < (size_t)3 << BUCKETS_SHIFT; i++) {
        for (struct hash_link *link = LIST_FIRST(&manager->owner_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            free(link);
        }
    }
    timers_free(&manager->timers);
    free(manager->detached_counts);
    free(manager->owner_bucket);
    free(manager);
}

struct lockmgr_counts lockmgr_get_counts(const struct lockmgr *manager)
{
    return manager->counts;
}
