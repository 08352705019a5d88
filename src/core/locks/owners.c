/* SPDX-License-Identifier: Apache-2.0 */
/** Handles lock requests and timers. Lease expiry is in lease.c. */
#include "core/locks/owners.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "core/locks/internal.h"

#define NUMBERS_SHIFT 17u          /* Low bits of a lock number, which count within a second. */
#define SECOND_NS UINT64_C(1000000000)
#define BASE_NS (UINT64_C(1577836800) * SECOND_NS) /* Epoch 2020, since lock numbers have only 48 bits. */
#define STALL_NS UINT64_C(250000000) /* A tick this late suggests a stall that may have delayed lease renewals. */
#define REFUSED_NS UINT64_C(1000000000) /* Minimum wait for a request that only a busy lock word or a pause holds up. */
#define REPORT_CHECK_NS UINT64_C(50000000) /* Interval for checking whether all clients know of their lost locks. */
#define TICK_MAX 256u              /* Maximum timers per tick, so that other work is not starved. */
#define OBJECT_OVERHEAD_BYTES 64u            /* Overhead per object: allocator header and table slots. */

/* ---- memory ---- */

void *owners_alloc(struct owners *owners, size_t bytes)
{
    if (owners->bytes + bytes + OBJECT_OVERHEAD_BYTES > owners->options.bytes_max || !timers_reserve(&owners->timers, owners->object_count + 3))
        return NULL;
    void *object = calloc(1, bytes);
    if (!object)
        return NULL;
    owners->bytes += bytes + OBJECT_OVERHEAD_BYTES;
    owners->object_count++;
    return object;
}

void owners_free(struct owners *owners, void *object, size_t bytes)
{
    owners->bytes -= bytes + OBJECT_OVERHEAD_BYTES;
    owners->object_count--;
    free(object);
}

/* ---- tickets ---- */

static struct bucket *ticket_bucket(const struct owners *owners, const struct owner *owner, uint64_t number)
{
    return &owners->ticket_bucket[mix(mix((uintptr_t)owner ^ owners->options.seed) ^ number) >> (64 - BUCKETS_SHIFT)];
}

static struct owners_ticket *ticket_find(const struct owners *owners, const struct owner *owner, uint64_t number)
{
    for (struct link *link = LIST_FIRST(ticket_bucket(owners, owner, number)); link; link = LIST_NEXT(link, chain)) {
        struct owners_ticket *ticket = (struct owners_ticket *)link;
        if (ticket->owner == owner && ticket->number == number)
            return ticket;
    }
    return NULL;
}

static struct owners_ticket *ticket_create(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns)
{
    size_t name_bytes = request->name ? strlen(request->name) + 1 : 1, bytes = sizeof(struct owners_ticket) + name_bytes;
    struct owners_ticket *ticket = owners_alloc(owners, bytes);
    if (!ticket)
        return NULL;
    *ticket = (struct owners_ticket){.owner = owner, .number = request->ticket, .address = request->address, .shared = request->shared, .user = request->user,
                                     .timer.kind = TIMER_TICKET, .bytes = (uint32_t)bytes};
    ticket->requested_ns = now_ns - (owners->grace.place && request->waited_ns < now_ns ? request->waited_ns : 0);
    owner->ticket_count++;
    if (request->name)
        memcpy(ticket->name, request->name, name_bytes);
    LIST_INSERT_HEAD(ticket_bucket(owners, owner, ticket->number), &ticket->link, chain);
    LIST_INSERT_HEAD(&owner->tickets, ticket, owner_link);
    return ticket;
}

/** Marks a lost ticket as reported to its client. */
static void ticket_mark_reported(struct owners *owners, struct owners_ticket *ticket)
{
    if (ticket->state != TICKET_LOST)
        return;
    ticket->state = TICKET_REPORTED;
    owners->unreported--;
}

static void ticket_free(struct owners *owners, struct owners_ticket *ticket)
{
    ticket_mark_reported(owners, ticket);
    timers_stop(&owners->timers, &ticket->timer);
    ticket->owner->ticket_count--;
    LIST_REMOVE(&ticket->link, chain);
    LIST_REMOVE(ticket, owner_link);
    owners_free(owners, ticket, ticket->bytes);
}

uint64_t ticket_holder_id(const struct owners_ticket *ticket)
{
    return mix(mix(le64_get(ticket->owner->id.bytes) ^ ticket->owner->id.user) ^ ticket->number);
}

static void fill_grant(const struct owners *owners, const struct owners_ticket *ticket, struct owners_grant *result)
{
    bool holds = ticket->state == TICKET_HELD;
    *result = (struct owners_grant){.memory = owners->options.memory, .taken = holds, .value = holds ? ticket->lock->value : 0,
                                    .lease_ms = ticket->owner->lease_ms, .holder = holds ? ticket_holder_id(ticket) : 0};
}

void ticket_reply(struct owners *owners, struct owners_ticket *ticket, enum owners_result result)
{
    struct owners_grant answer;
    void *request = ticket->request;
    if (!request)
        return;
    ticket->request = NULL;
    fill_grant(owners, ticket, &answer);
    owners->options.calls.taken(owners->options.calls.arg, request, result, &answer);
}

static void lock_update(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock_advance(owners, lock, now_ns);
    lock_free_if_unused(owners, lock);
}

void ticket_drop(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    struct owners_lock *lock = ticket->lock;
    ticket_reply(owners, ticket, OWNERS_DONE);
    if (lock)
        lock_remove_ticket(owners, ticket);
    ticket_free(owners, ticket);
    if (lock)
        lock_update(owners, lock, now_ns);
}

void ticket_revoke(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    struct owners_lock *lock = ticket->lock;
    lock_remove_ticket(owners, ticket);
    ticket->state = TICKET_LOST;
    owners->unreported++;
    lock_update(owners, lock, now_ns);
}

static void ticket_on_timer(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    if (ticket->state == TICKET_HELD)
        ticket_revoke(owners, ticket, now_ns);
    else
        ticket_drop(owners, ticket, now_ns);
}

/* ---- acquiring ---- */

/** Returns true if the lock that the request claims or releases was granted on the bytes that the node has now. */
static bool is_same_memory(const struct owners *owners, const struct owners_request *request)
{
    return request->memory == owners->options.memory || owners->options.never_restored;
}

/** Returns true if a client's claim to hold the lock with this value can be valid. The lock word must be cached. */
static bool is_valid_claim(const struct owners_lock *lock, uint64_t value)
{
    bool exclusive = (value & OWNERS_EXCLUSIVE) == OWNERS_EXCLUSIVE;
    if ((lock->value ^ value) >> OWNERS_HOLDERS_BITS || (value & OWNERS_EXCLUSIVE) == 0)
        return false; /* the lock has been acquired again since */
    if (lock->holders.count == 0 && lock->unclaimed == 0)
        return lock->queue.count == 0;
    return exclusive == lock->exclusive && (!exclusive || lock->unclaimed);
}

/** Reclaims a lock that an earlier server granted. */
static enum owners_result claim(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t value, uint64_t now_ns)
{
    if (!lock_load_word(owners, lock))
        return OWNERS_LATER;
    if (!is_valid_claim(lock, value) || ticket->shared == ((value & OWNERS_EXCLUSIVE) == OWNERS_EXCLUSIVE))
        return OWNERS_DONE;
    return lock_reclaim(owners, lock, ticket, now_ns) ? OWNERS_DONE : OWNERS_LATER;
}

/** Arms the ticket's timeout. Extends it if only a pause or a busy lock word keeps the ticket from the lock. */
static void ticket_wait(struct owners *owners, struct owners_ticket *ticket, uint32_t wait_ms, uint64_t now_ns)
{
    uint64_t more_ns = !lock_is_next(ticket->lock) ? 0 : owners->pause.place ? ms_to_ns(OWNERS_LEASE_MS_MAX) : REFUSED_NS;
    ticket->until_ns = wait_ms == OWNERS_NO_LIMIT_MS ? UINT64_MAX : now_ns + ms_to_ns(wait_ms);
    timers_set(&owners->timers, &ticket->timer, ticket->until_ns > now_ns + more_ns ? ticket->until_ns : now_ns + more_ns);
}

/** Handles a repeated request for an existing ticket. */
static enum owners_result acquire_again(struct owners *owners, struct owners_ticket *ticket, const struct owners_request *request, uint64_t now_ns,
                                      struct owners_grant *taken, struct owners_ticket **out)
{
    if (ticket->address != request->address || ticket->shared != request->shared)
        return OWNERS_MISUSE;
    ticket_reply(owners, ticket, OWNERS_DONE);
    if (ticket->state == TICKET_REPLACED) {
        ticket_free(owners, ticket);
        return OWNERS_REPLACED;
    }
    if (ticket->state == TICKET_WAITING && owners->stopping)
        return OWNERS_LATER;
    *out = ticket;
    if (ticket->state == TICKET_WAITING) {
        ticket_wait(owners, ticket, request->wait_ms, now_ns);
        return OWNERS_WAITING;
    }
    fill_grant(owners, ticket, taken);
    ticket_mark_reported(owners, ticket);
    return OWNERS_DONE;
}

/** Tries to acquire the lock for a new ticket. Returns OWNERS_WAITING if the ticket was queued. */
static enum owners_result try_acquire(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, const struct owners_request *request,
                                    uint64_t now_ns)
{
    lock_check_word(owners, lock, now_ns); /* the word may have been overwritten since the current waiters were queued */
    if (request->value)
        return is_same_memory(owners, request) ? claim(owners, lock, ticket, request->value, now_ns) : OWNERS_DONE;
    lock_enqueue(owners, lock, ticket);
    lock_advance(owners, lock, now_ns);
    if (ticket->state == TICKET_REPLACED)
        return OWNERS_REPLACED;
    if (ticket->state != TICKET_WAITING)
        return OWNERS_DONE;
    if (request->wait_ms || lock_is_next(lock))
        return OWNERS_WAITING;
    lock_remove_ticket(owners, ticket);
    return OWNERS_DONE;
}

static enum owners_result acquire_new(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns,
                                    struct owners_grant *taken, struct owners_ticket **out)
{
    if (owners->stopping)
        return OWNERS_LATER;
    if (!request->value && request->waited_ns && now_ns < owners->replaced_ns + request->waited_ns)
        return OWNERS_REPLACED;
    if (owner->ticket_count >= OWNERS_TICKETS_MAX)
        return OWNERS_TOO_MANY;
    struct owners_ticket *ticket = ticket_create(owners, owner, request, now_ns);
    struct owners_lock *lock = ticket ? lock_get(owners, request->address) : NULL;
    enum owners_result result = lock ? try_acquire(owners, lock, ticket, request, now_ns) : OWNERS_FULL;
    *out = ticket;
    if (result == OWNERS_WAITING) {
        ticket_wait(owners, ticket, request->wait_ms, now_ns);
        return result;
    }
    if (ticket)
        fill_grant(owners, ticket, taken);
    if (ticket && !ticket->lock)
        ticket_free(owners, ticket);
    if (lock)
        lock_free_if_unused(owners, lock);
    return result;
}

enum owners_result owners_acquire(struct owners *owners, struct owners_conn *contact, const struct owners_request *request, uint64_t now_ns,
                             struct owners_grant *taken, struct owners_ticket **ticket)
{
    struct owner *owner = owner_find(owners, &request->id);
    if (!owner)
        owner = owner_create(owners, &request->id);
    if (!owner)
        return OWNERS_FULL;
    if (!owner_renew(owners, owner, contact, request->lease_ms, now_ns))
        return OWNERS_MOVED;
    struct owners_ticket *known = ticket_find(owners, owner, request->ticket);
    return known ? acquire_again(owners, known, request, now_ns, taken, ticket) : acquire_new(owners, owner, request, now_ns, taken, ticket);
}

void owners_attach(struct owners_ticket *ticket, void *request)
{
    MC_ASSERT(ticket->state == TICKET_WAITING && !ticket->request);
    ticket->request = request;
}

/* ---- releasing ---- */

/** Releases a lock that an earlier server granted and that has not been reclaimed. */
static enum owners_result release_unknown(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns, bool *held)
{
    bool exclusive = (request->value & OWNERS_EXCLUSIVE) == OWNERS_EXCLUSIVE;
    if (!request->value || !is_same_memory(owners, request))
        return OWNERS_DONE;
    struct owners_lock *lock = lock_get(owners, request->address);
    if (!lock)
        return OWNERS_FULL;
    enum owners_result result = lock_load_word(owners, lock) ? OWNERS_DONE : OWNERS_LATER;
    *held = result == OWNERS_DONE && lock->unclaimed && lock->exclusive == exclusive && is_valid_claim(lock, request->value);
    struct owners_ticket *given = *held && !exclusive ? ticket_create(owners, owner, request, now_ns) : NULL;
    if (given)
        given->state = TICKET_RELEASED;
    if (*held) {
        lock->unclaimed--;
        lock->dirty = true;
        lock_advance(owners, lock, now_ns);
    }
    lock_free_if_unused(owners, lock);
    return result;
}

enum owners_result owners_release(struct owners *owners, struct owners_conn *contact, const struct owners_request *request, uint64_t now_ns, bool *held)
{
    struct owner *owner = owner_find(owners, &request->id);
    bool may_be_known = request->value && owners->grace.place; /* an earlier server may have granted it */
    *held = false;
    if (!owner && may_be_known)
        owner = owner_create(owners, &request->id);
    if (!owner)
        return may_be_known ? OWNERS_FULL : OWNERS_DONE;
    if (!owner_renew(owners, owner, contact, 0, now_ns))
        return OWNERS_MOVED;
    struct owners_ticket *ticket = ticket_find(owners, owner, request->ticket);
    if (!ticket)
        return release_unknown(owners, owner, request, now_ns, held);
    if (ticket->address != request->address)
        return OWNERS_MISUSE;
    *held = ticket->state == TICKET_HELD;
    if (ticket->state != TICKET_RELEASED)
        ticket_drop(owners, ticket, now_ns);
    return OWNERS_DONE;
}

enum owners_result owners_renew(struct owners *owners, struct owners_conn *contact, const struct owners_id *id, bool end, uint64_t now_ns, bool *known,
                             uint64_t *lost, size_t *lost_count)
{
    struct owner *owner = owner_find(owners, id);
    *lost_count = 0;
    *known = owner && !LIST_EMPTY(&owner->tickets);
    if (!owner)
        return OWNERS_DONE;
    if (!owner_renew(owners, owner, contact, 0, now_ns))
        return OWNERS_MOVED;
    for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link)) {
        if (ticket->state == TICKET_HELD && ticket->timer.place)
            ticket_revoke(owners, ticket, now_ns);
        struct owners_lock *lock = ticket->state == TICKET_HELD ? ticket->lock : NULL;
        if (lock) {
            lock_check_word(owners, lock, now_ns);
            lock_free_if_unused(owners, lock);
        }
        if (ticket->state != TICKET_LOST || *lost_count == OWNERS_REPLY_MAX)
            continue; /* the remaining ones are reported next time */
        lost[(*lost_count)++] = ticket->number;
        ticket_mark_reported(owners, ticket);
    }
    if (end)
        owner_remove(owners, owner, OWNERS_DONE, now_ns);
    return OWNERS_DONE;
}

/* ---- watching ---- */

enum owners_result owners_watch(struct owners *owners, struct owners_conn *contact, uint64_t address, uint64_t seen, uint32_t wait_ms, uint64_t now_ns,
                              void *request)
{
    struct owners_lock *lock = lock_get(owners, address);
    if (!lock)
        return OWNERS_FULL;
    bool can_wait = lock_load_word(owners, lock) && !owners->stopping;
    struct observer *observer = can_wait ? owners_alloc(owners, sizeof *observer) : NULL;
    if (observer) {
        *observer = (struct observer){.lock = lock, .seen = seen, .request = request, .timer.kind = TIMER_OBSERVER};
        observer->from_ns = seen ? now_ns + OWNERS_WATCH_INTERVAL_NS : now_ns;
        observer->until_ns = now_ns + ms_to_ns(wait_ms);
        LIST_INSERT_HEAD(&lock->observers, observer, lock_link);
        LIST_INSERT_HEAD(&contact->observers, observer, contact_link);
        observer_check(owners, observer, now_ns);
    }
    lock_free_if_unused(owners, lock);
    return observer ? OWNERS_WAITING : can_wait ? OWNERS_FULL : OWNERS_LATER;
}

static void finish_observers(struct owners *owners, struct owners_conn *contact, enum owners_result result)
{
    for (struct observer *observer; (observer = LIST_FIRST(&contact->observers));) {
        struct owners_lock *lock = observer->lock;
        observer_finish(owners, observer, result);
        lock_free_if_unused(owners, lock);
    }
}

void owners_recheck_rights(struct owners *owners, struct owners_conn *contact, uint64_t now_ns)
{
    for (struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, contact_link)) {
        for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, owner_link)) {
            if (ticket->state != TICKET_WAITING)
                continue;
            ticket_reply(owners, ticket, OWNERS_LATER);
            timers_set(&owners->timers, &ticket->timer, now_ns + OWNERS_RECONNECT_NS);
        }
    }
    for (struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, contact_link))
        owner_check_rights(owners, owner, now_ns);
    finish_observers(owners, contact, OWNERS_LATER);
}

enum owners_need owners_need(const struct owners_conn *contact)
{
    enum owners_need need = OWNERS_NEED_NOTHING;
    for (const struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, contact_link)) {
        for (const struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket && need != OWNERS_NEED_END; ticket = LIST_NEXT(ticket, owner_link))
            need = ticket->state == TICKET_LOST ? OWNERS_NEED_END : OWNERS_NEED_CONNECTION;
    }
    return need;
}

void owners_disconnected(struct owners *owners, struct owners_conn *contact, uint64_t now_ns)
{
    while (!LIST_EMPTY(&contact->owners))
        owner_disconnect(owners, LIST_FIRST(&contact->owners), now_ns);
    finish_observers(owners, contact, OWNERS_GONE);
}

/* ---- timers ---- */

/** Calls `call` for each lock. It may free that lock, but no other. */
static void for_each_lock(struct owners *owners, void (*call)(struct owners *owners, struct owners_lock *lock, uint64_t now_ns), uint64_t now_ns)
{
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->lock_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            call(owners, (struct owners_lock *)link, now_ns);
        }
    }
}

static void release_unclaimed(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock->unclaimed = 0;
    lock_update(owners, lock, now_ns);
}

static void on_grace_timer(struct owners *owners, uint64_t now_ns)
{
    if (now_ns < owners->no_expiry_until_ns) {
        timers_set(&owners->timers, &owners->grace, owners->no_expiry_until_ns);
        return;
    }
    for_each_lock(owners, release_unclaimed, now_ns);
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->ticket_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            if (((struct owners_ticket *)link)->state == TICKET_RELEASED)
                ticket_free(owners, (struct owners_ticket *)link);
        }
    }
}

/** Resumes granting the lock after a pause, and restores the requested timeouts of the remaining waiters. */
static void resume_lock(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock_advance(owners, lock, now_ns);
    uint64_t least_ns = now_ns + (lock->timer.place ? REFUSED_NS : 0);
    for (struct owners_ticket *ticket = lock->queue.oldest; ticket; ticket = ticket->newer)
        timers_set(&owners->timers, &ticket->timer, ticket->until_ns > least_ns ? ticket->until_ns : least_ns);
    lock_free_if_unused(owners, lock);
}

static void on_pause_timer(struct owners *owners, uint64_t now_ns)
{
    if (owners->pauses_all && owners->unreported && now_ns < owners->replaced_ns + ms_to_ns(OWNERS_LEASE_MS_MAX)) {
        timers_set(&owners->timers, &owners->pause, now_ns + REPORT_CHECK_NS);
        return;
    }
    owners->pauses_all = false;
    for_each_lock(owners, resume_lock, now_ns);
}

static void observer_on_timer(struct owners *owners, struct observer *observer, uint64_t now_ns)
{
    struct owners_lock *lock = observer->lock;
    observer_check(owners, observer, now_ns);
    lock_free_if_unused(owners, lock);
}

#define OF_TIMER(type, timer) ((type *)(void *)((char *)(timer) - offsetof(type, timer)))

uint64_t owners_due_ns(const struct owners *owners)
{
    return timers_due_ns(&owners->timers);
}

void owners_extend_leases(struct owners *owners, uint64_t until_ns)
{
    owners->no_expiry_until_ns = until_ns > owners->no_expiry_until_ns ? until_ns : owners->no_expiry_until_ns;
}

void owners_tick(struct owners *owners, uint64_t now_ns)
{
    uint64_t due_ns = owners_due_ns(owners);
    if (now_ns > due_ns && now_ns - due_ns > STALL_NS)
        owners_extend_leases(owners, now_ns + OWNERS_RECONNECT_NS);
    struct timer *timer;
    for (uint32_t i = 0; i < TICK_MAX && (timer = timers_pop_expired(&owners->timers, now_ns)) != NULL; i++) {
        switch ((enum timer_kind)timer->kind) {
        case TIMER_OWNER: owner_on_timer(owners, OF_TIMER(struct owner, timer), now_ns); break;
        case TIMER_TICKET: ticket_on_timer(owners, OF_TIMER(struct owners_ticket, timer), now_ns); break;
        case TIMER_OBSERVER: observer_on_timer(owners, OF_TIMER(struct observer, timer), now_ns); break;
        case TIMER_LOCK: lock_update(owners, OF_TIMER(struct owners_lock, timer), now_ns); break;
        case TIMER_GRACE: on_grace_timer(owners, now_ns); break;
        case TIMER_PAUSE: on_pause_timer(owners, now_ns); break;
        }
    }
}

/* ---- startup and shutdown ---- */

/** Records that the memory was replaced, and pauses all locks while clients find out. */
static void mark_replaced(struct owners *owners, uint64_t now_ns)
{
    owners->replaced_ns = now_ns;
    owners->pauses_all = true;
    timers_stop(&owners->timers, &owners->grace);
    timers_set(&owners->timers, &owners->pause, now_ns + OWNERS_RECONNECT_NS);
}

void owners_restored(struct owners *owners, uint64_t memory, uint64_t now_ns)
{
    owners->options.memory = memory;
    owners->options.never_restored = false;
    mark_replaced(owners, now_ns);
    for_each_lock(owners, lock_reset, now_ns);
}

void owners_shut_down(struct owners *owners)
{
    owners->stopping = true;
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->ticket_bucket[i]); link; link = LIST_NEXT(link, chain))
            ticket_reply(owners, (struct owners_ticket *)link, OWNERS_LATER);
        for (struct link *link = LIST_FIRST(&owners->lock_bucket[i]), *next; link; link = next) {
            struct owners_lock *lock = (struct owners_lock *)link;
            next = LIST_NEXT(link, chain);
            while (!LIST_EMPTY(&lock->observers))
                observer_finish(owners, LIST_FIRST(&lock->observers), OWNERS_LATER);
            lock_free_if_unused(owners, lock);
        }
    }
}

/** Converts a time to a lock number. It grows faster than locks can be acquired, so a server that has lost its memory still starts above
 *  all earlier numbers. */
static uint64_t lock_number_at(uint64_t ns)
{
    return (ns / SECOND_NS << NUMBERS_SHIFT) + (ns % SECOND_NS << NUMBERS_SHIFT) / SECOND_NS;
}

enum mcomp_status owners_open(struct owners **out, const struct owners_options *options, uint64_t now_ns, struct err *err)
{
    struct owners *owners = calloc(1, sizeof *owners);
    struct bucket *buckets = calloc((size_t)3 << BUCKETS_SHIFT, sizeof *buckets);
    if (!owners || !buckets || !timers_reserve(&owners->timers, 2)) {
        free(buckets);
        free(owners);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for locks and their owners");
    }
    owners->options = *options;
    owners->owner_bucket = buckets;
    owners->ticket_bucket = buckets + ((size_t)1 << BUCKETS_SHIFT);
    owners->lock_bucket = buckets + ((size_t)2 << BUCKETS_SHIFT);
    owners->number = owners->last_number = lock_number_at(options->utc_ns > BASE_NS ? options->utc_ns - BASE_NS : 0) & NUMBER_MASK;
    owners->version = lock_number_at(options->utc_ns); /* clients may still have versions of an earlier server */
    owners->grace.kind = TIMER_GRACE;
    owners->pause.kind = TIMER_PAUSE;
    if (options->replaced)
        mark_replaced(owners, now_ns);
    if (options->grace_ns) {
        timers_set(&owners->timers, &owners->grace, now_ns + options->grace_ns);
        timers_set(&owners->timers, &owners->pause, now_ns + OWNERS_RECONNECT_NS);
    }
    *out = owners;
    return MCOMP_OK;
}

void owners_close(struct owners *owners)
{
    if (!owners)
        return;
    for (size_t i = 0; i < (size_t)3 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->owner_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            free(link);
        }
    }
    timers_free(&owners->timers);
    free(owners->owner_bucket);
    free(owners);
}

struct owners_counts owners_count(const struct owners *owners)
{
    return owners->counts;
}
