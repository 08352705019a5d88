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
#define TOLD_NS UINT64_C(50000000) /* Interval for checking whether all clients know of their lost locks. */
#define TICK_MAX 256u              /* Maximum timers per tick, so that other work is not starved. */
#define THING_BYTES 64u            /* Overhead per object: allocator header and table slots. */

/* ---- memory ---- */

void *owners_alloc(struct owners *owners, size_t bytes)
{
    if (owners->bytes + bytes + THING_BYTES > owners->options.bytes_max || !timers_reserve(&owners->timers, owners->things + 3))
        return NULL;
    void *thing = calloc(1, bytes);
    if (!thing)
        return NULL;
    owners->bytes += bytes + THING_BYTES;
    owners->things++;
    return thing;
}

void owners_free(struct owners *owners, void *thing, size_t bytes)
{
    owners->bytes -= bytes + THING_BYTES;
    owners->things--;
    free(thing);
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

static struct owners_ticket *ticket_make(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns)
{
    size_t name_bytes = request->name ? strlen(request->name) + 1 : 1, bytes = sizeof(struct owners_ticket) + name_bytes;
    struct owners_ticket *ticket = owners_alloc(owners, bytes);
    if (!ticket)
        return NULL;
    *ticket = (struct owners_ticket){.owner = owner, .number = request->ticket, .address = request->address, .shared = request->shared, .user = request->user,
                                     .timer.kind = TIMER_TICKET, .bytes = (uint32_t)bytes};
    ticket->asked_ns = now_ns - (owners->grace.place && request->waited_ns < now_ns ? request->waited_ns : 0);
    owner->ticket_count++;
    if (request->name)
        memcpy(ticket->name, request->name, name_bytes);
    LIST_INSERT_HEAD(ticket_bucket(owners, owner, ticket->number), &ticket->link, chain);
    LIST_INSERT_HEAD(&owner->tickets, ticket, of_owner);
    return ticket;
}

/** Marks a lost ticket as reported to its client. */
static void ticket_tell(struct owners *owners, struct owners_ticket *ticket)
{
    if (ticket->state != TICKET_LOST)
        return;
    ticket->state = TICKET_TOLD;
    owners->untold--;
}

static void ticket_free(struct owners *owners, struct owners_ticket *ticket)
{
    ticket_tell(owners, ticket);
    timers_stop(&owners->timers, &ticket->timer);
    ticket->owner->ticket_count--;
    LIST_REMOVE(&ticket->link, chain);
    LIST_REMOVE(ticket, of_owner);
    owners_free(owners, ticket, ticket->bytes);
}

uint64_t ticket_holder(const struct owners_ticket *ticket)
{
    return mix(mix(le64_get(ticket->owner->id.bytes) ^ ticket->owner->id.user) ^ ticket->number);
}

static void say_taken(const struct owners *owners, const struct owners_ticket *ticket, struct owners_taken *says)
{
    bool holds = ticket->state == TICKET_HOLDS;
    *says = (struct owners_taken){.memory = owners->options.memory, .taken = holds, .value = holds ? ticket->lock->value : 0,
                                  .lease_ms = ticket->owner->lease_ms, .holder = holds ? ticket_holder(ticket) : 0};
}

void ticket_answer(struct owners *owners, struct owners_ticket *ticket, enum owners_says says)
{
    struct owners_taken answer;
    void *request = ticket->request;
    if (!request)
        return;
    ticket->request = NULL;
    say_taken(owners, ticket, &answer);
    owners->options.calls.taken(owners->options.calls.arg, request, says, &answer);
}

static void lock_due(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock_advance(owners, lock, now_ns);
    lock_settle(owners, lock);
}

void ticket_drop(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    struct owners_lock *lock = ticket->lock;
    ticket_answer(owners, ticket, OWNERS_DONE);
    if (lock)
        lock_leave(owners, ticket);
    ticket_free(owners, ticket);
    if (lock)
        lock_due(owners, lock, now_ns);
}

void ticket_revoke(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    struct owners_lock *lock = ticket->lock;
    lock_leave(owners, ticket);
    ticket->state = TICKET_LOST;
    owners->untold++;
    lock_due(owners, lock, now_ns);
}

static void ticket_due(struct owners *owners, struct owners_ticket *ticket, uint64_t now_ns)
{
    if (ticket->state == TICKET_HOLDS)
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
static bool claim_holds(const struct owners_lock *lock, uint64_t value)
{
    bool alone = (value & OWNERS_ALONE) == OWNERS_ALONE;
    if ((lock->value ^ value) >> OWNERS_HOLDERS_BITS || (value & OWNERS_ALONE) == 0)
        return false; /* the lock has been acquired again since */
    if (lock->holders.count == 0 && lock->unclaimed == 0)
        return lock->queue.count == 0;
    return alone == lock->alone && (!alone || lock->unclaimed);
}

/** Reclaims a lock that an earlier server granted. */
static enum owners_says claim(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t value, uint64_t now_ns)
{
    if (!lock_learn(owners, lock))
        return OWNERS_LATER;
    if (!claim_holds(lock, value) || ticket->shared == ((value & OWNERS_ALONE) == OWNERS_ALONE))
        return OWNERS_DONE;
    return lock_join(owners, lock, ticket, now_ns) ? OWNERS_DONE : OWNERS_LATER;
}

/** Arms the ticket's timeout. Extends it if only a pause or a busy lock word keeps the ticket from the lock. */
static void ticket_wait(struct owners *owners, struct owners_ticket *ticket, uint32_t wait_ms, uint64_t now_ns)
{
    uint64_t more_ns = !lock_is_next(ticket->lock) ? 0 : owners->pause.place ? ns_of(OWNERS_LEASE_MS_MAX) : REFUSED_NS;
    ticket->until_ns = wait_ms == OWNERS_NO_LIMIT_MS ? UINT64_MAX : now_ns + ns_of(wait_ms);
    timers_set(&owners->timers, &ticket->timer, ticket->until_ns > now_ns + more_ns ? ticket->until_ns : now_ns + more_ns);
}

/** Handles a repeated request for an existing ticket. */
static enum owners_says take_again(struct owners *owners, struct owners_ticket *ticket, const struct owners_request *request, uint64_t now_ns,
                                   struct owners_taken *taken, struct owners_ticket **out)
{
    if (ticket->address != request->address || ticket->shared != request->shared)
        return OWNERS_MISUSE;
    ticket_answer(owners, ticket, OWNERS_DONE);
    if (ticket->state == TICKET_REPLACED) {
        ticket_free(owners, ticket);
        return OWNERS_REPLACED;
    }
    if (ticket->state == TICKET_WAITS && owners->ended)
        return OWNERS_LATER;
    *out = ticket;
    if (ticket->state == TICKET_WAITS) {
        ticket_wait(owners, ticket, request->wait_ms, now_ns);
        return OWNERS_WAITS;
    }
    say_taken(owners, ticket, taken);
    ticket_tell(owners, ticket);
    return OWNERS_DONE;
}

/** Tries to acquire the lock for a new ticket. Returns OWNERS_WAITS if the ticket was queued. */
static enum owners_says ticket_ask(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, const struct owners_request *request,
                                   uint64_t now_ns)
{
    lock_look(owners, lock, now_ns); /* the word may have been overwritten since the current waiters were queued */
    if (request->value)
        return is_same_memory(owners, request) ? claim(owners, lock, ticket, request->value, now_ns) : OWNERS_DONE;
    lock_enqueue(owners, lock, ticket);
    lock_advance(owners, lock, now_ns);
    if (ticket->state == TICKET_REPLACED)
        return OWNERS_REPLACED;
    if (ticket->state != TICKET_WAITS)
        return OWNERS_DONE;
    if (request->wait_ms || lock_is_next(lock))
        return OWNERS_WAITS;
    lock_leave(owners, ticket);
    return OWNERS_DONE;
}

static enum owners_says take_new(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns, struct owners_taken *taken,
                                 struct owners_ticket **out)
{
    if (owners->ended)
        return OWNERS_LATER;
    if (!request->value && request->waited_ns && now_ns < owners->replaced_ns + request->waited_ns)
        return OWNERS_REPLACED;
    if (owner->ticket_count >= OWNERS_TICKETS_MAX)
        return OWNERS_MANY;
    struct owners_ticket *ticket = ticket_make(owners, owner, request, now_ns);
    struct owners_lock *lock = ticket ? lock_get(owners, request->address) : NULL;
    enum owners_says says = lock ? ticket_ask(owners, lock, ticket, request, now_ns) : OWNERS_FULL;
    *out = ticket;
    if (says == OWNERS_WAITS) {
        ticket_wait(owners, ticket, request->wait_ms, now_ns);
        return says;
    }
    if (ticket)
        say_taken(owners, ticket, taken);
    if (ticket && !ticket->lock)
        ticket_free(owners, ticket);
    if (lock)
        lock_settle(owners, lock);
    return says;
}

enum owners_says owners_take(struct owners *owners, struct owners_contact *contact, const struct owners_request *request, uint64_t now_ns,
                             struct owners_taken *taken, struct owners_ticket **ticket)
{
    struct owner *owner = owner_find(owners, &request->id);
    if (!owner)
        owner = owner_make(owners, &request->id);
    if (!owner)
        return OWNERS_FULL;
    if (!owner_hear(owners, owner, contact, request->lease_ms, now_ns))
        return OWNERS_MOVED;
    struct owners_ticket *known = ticket_find(owners, owner, request->ticket);
    return known ? take_again(owners, known, request, now_ns, taken, ticket) : take_new(owners, owner, request, now_ns, taken, ticket);
}

void owners_attach(struct owners_ticket *ticket, void *request)
{
    MC_ASSERT(ticket->state == TICKET_WAITS && !ticket->request);
    ticket->request = request;
}

/* ---- releasing ---- */

/** Releases a lock that an earlier server granted and that has not been reclaimed. */
static enum owners_says release_unknown(struct owners *owners, struct owner *owner, const struct owners_request *request, uint64_t now_ns, bool *held)
{
    bool alone = (request->value & OWNERS_ALONE) == OWNERS_ALONE;
    if (!request->value || !is_same_memory(owners, request))
        return OWNERS_DONE;
    struct owners_lock *lock = lock_get(owners, request->address);
    if (!lock)
        return OWNERS_FULL;
    enum owners_says says = lock_learn(owners, lock) ? OWNERS_DONE : OWNERS_LATER;
    *held = says == OWNERS_DONE && lock->unclaimed && lock->alone == alone && claim_holds(lock, request->value);
    struct owners_ticket *given = *held && !alone ? ticket_make(owners, owner, request, now_ns) : NULL;
    if (given)
        given->state = TICKET_GIVEN;
    if (*held) {
        lock->unclaimed--;
        lock->owes = true;
        lock_advance(owners, lock, now_ns);
    }
    lock_settle(owners, lock);
    return says;
}

enum owners_says owners_release(struct owners *owners, struct owners_contact *contact, const struct owners_request *request, uint64_t now_ns, bool *held)
{
    struct owner *owner = owner_find(owners, &request->id);
    bool may_be_known = request->value && owners->grace.place; /* an earlier server may have granted it */
    *held = false;
    if (!owner && may_be_known)
        owner = owner_make(owners, &request->id);
    if (!owner)
        return may_be_known ? OWNERS_FULL : OWNERS_DONE;
    if (!owner_hear(owners, owner, contact, 0, now_ns))
        return OWNERS_MOVED;
    struct owners_ticket *ticket = ticket_find(owners, owner, request->ticket);
    if (!ticket)
        return release_unknown(owners, owner, request, now_ns, held);
    if (ticket->address != request->address)
        return OWNERS_MISUSE;
    *held = ticket->state == TICKET_HOLDS;
    if (ticket->state != TICKET_GIVEN)
        ticket_drop(owners, ticket, now_ns);
    return OWNERS_DONE;
}

enum owners_says owners_keep(struct owners *owners, struct owners_contact *contact, const struct owners_id *id, bool end, uint64_t now_ns, bool *known,
                             uint64_t *lost, size_t *lost_count)
{
    struct owner *owner = owner_find(owners, id);
    *lost_count = 0;
    *known = owner && !LIST_EMPTY(&owner->tickets);
    if (!owner)
        return OWNERS_DONE;
    if (!owner_hear(owners, owner, contact, 0, now_ns))
        return OWNERS_MOVED;
    for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, of_owner)) {
        if (ticket->state == TICKET_HOLDS && ticket->timer.place)
            ticket_revoke(owners, ticket, now_ns);
        struct owners_lock *lock = ticket->state == TICKET_HOLDS ? ticket->lock : NULL;
        if (lock) {
            lock_look(owners, lock, now_ns);
            lock_settle(owners, lock);
        }
        if (ticket->state != TICKET_LOST || *lost_count == OWNERS_TOLD_MAX)
            continue; /* the remaining ones are reported next time */
        lost[(*lost_count)++] = ticket->number;
        ticket_tell(owners, ticket);
    }
    if (end)
        owner_end(owners, owner, OWNERS_DONE, now_ns);
    return OWNERS_DONE;
}

/* ---- watching ---- */

enum owners_says owners_watch(struct owners *owners, struct owners_contact *contact, uint64_t address, uint64_t seen, uint32_t wait_ms, uint64_t now_ns,
                              void *request)
{
    struct owners_lock *lock = lock_get(owners, address);
    if (!lock)
        return OWNERS_FULL;
    bool can_wait = lock_learn(owners, lock) && !owners->ended;
    struct observer *observer = can_wait ? owners_alloc(owners, sizeof *observer) : NULL;
    if (observer) {
        *observer = (struct observer){.lock = lock, .seen = seen, .request = request, .timer.kind = TIMER_OBSERVER};
        observer->from_ns = seen ? now_ns + OWNERS_REST_NS : now_ns;
        observer->until_ns = now_ns + ns_of(wait_ms);
        LIST_INSERT_HEAD(&lock->observers, observer, of_lock);
        LIST_INSERT_HEAD(&contact->observers, observer, there);
        observer_look(owners, observer, now_ns);
    }
    lock_settle(owners, lock);
    return observer ? OWNERS_WAITS : can_wait ? OWNERS_FULL : OWNERS_LATER;
}

static void end_observers(struct owners *owners, struct owners_contact *contact, enum owners_says says)
{
    for (struct observer *observer; (observer = LIST_FIRST(&contact->observers));) {
        struct owners_lock *lock = observer->lock;
        observer_end(owners, observer, says);
        lock_settle(owners, lock);
    }
}

void owners_ask_again(struct owners *owners, struct owners_contact *contact, uint64_t now_ns)
{
    for (struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, there)) {
        for (struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket; ticket = LIST_NEXT(ticket, of_owner)) {
            if (ticket->state != TICKET_WAITS)
                continue;
            ticket_answer(owners, ticket, OWNERS_LATER);
            timers_set(&owners->timers, &ticket->timer, now_ns + OWNERS_AWAY_NS);
        }
    }
    for (struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, there))
        owner_check_rights(owners, owner, now_ns);
    end_observers(owners, contact, OWNERS_LATER);
}

enum owners_need owners_need(const struct owners_contact *contact)
{
    enum owners_need need = OWNERS_NEED_NOTHING;
    for (const struct owner *owner = LIST_FIRST(&contact->owners); owner; owner = LIST_NEXT(owner, there)) {
        for (const struct owners_ticket *ticket = LIST_FIRST(&owner->tickets); ticket && need != OWNERS_NEED_END; ticket = LIST_NEXT(ticket, of_owner))
            need = ticket->state == TICKET_LOST ? OWNERS_NEED_END : OWNERS_NEED_CONNECTION;
    }
    return need;
}

void owners_disconnected(struct owners *owners, struct owners_contact *contact, uint64_t now_ns)
{
    while (!LIST_EMPTY(&contact->owners))
        owner_leave(owners, LIST_FIRST(&contact->owners), now_ns);
    end_observers(owners, contact, OWNERS_GONE);
}

/* ---- timers ---- */

/** Calls `call` for each lock. It may free that lock, but no other. */
static void each_lock(struct owners *owners, void (*call)(struct owners *owners, struct owners_lock *lock, uint64_t now_ns), uint64_t now_ns)
{
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->lock_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            call(owners, (struct owners_lock *)link, now_ns);
        }
    }
}

static void give_up_unclaimed(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock->unclaimed = 0;
    lock_due(owners, lock, now_ns);
}

static void grace_ends(struct owners *owners, uint64_t now_ns)
{
    if (now_ns < owners->pardon_ns) {
        timers_set(&owners->timers, &owners->grace, owners->pardon_ns);
        return;
    }
    each_lock(owners, give_up_unclaimed, now_ns);
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->ticket_bucket[i]), *next; link; link = next) {
            next = LIST_NEXT(link, chain);
            if (((struct owners_ticket *)link)->state == TICKET_GIVEN)
                ticket_free(owners, (struct owners_ticket *)link);
        }
    }
}

/** Resumes granting the lock after a pause, and restores the requested timeouts of the remaining waiters. */
static void go_on(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    lock_advance(owners, lock, now_ns);
    uint64_t least_ns = now_ns + (lock->timer.place ? REFUSED_NS : 0);
    for (struct owners_ticket *ticket = lock->queue.oldest; ticket; ticket = ticket->newer)
        timers_set(&owners->timers, &ticket->timer, ticket->until_ns > least_ns ? ticket->until_ns : least_ns);
    lock_settle(owners, lock);
}

static void pause_ends(struct owners *owners, uint64_t now_ns)
{
    if (owners->pauses_all && owners->untold && now_ns < owners->replaced_ns + ns_of(OWNERS_LEASE_MS_MAX)) {
        timers_set(&owners->timers, &owners->pause, now_ns + TOLD_NS);
        return;
    }
    owners->pauses_all = false;
    each_lock(owners, go_on, now_ns);
}

static void observer_due(struct owners *owners, struct observer *observer, uint64_t now_ns)
{
    struct owners_lock *lock = observer->lock;
    observer_look(owners, observer, now_ns);
    lock_settle(owners, lock);
}

#define OF_TIMER(type, timer) ((type *)(void *)((char *)(timer) - offsetof(type, timer)))

uint64_t owners_due_ns(const struct owners *owners)
{
    return timers_due_ns(&owners->timers);
}

void owners_pardon(struct owners *owners, uint64_t until_ns)
{
    owners->pardon_ns = until_ns > owners->pardon_ns ? until_ns : owners->pardon_ns;
}

void owners_tick(struct owners *owners, uint64_t now_ns)
{
    uint64_t due_ns = owners_due_ns(owners);
    if (now_ns > due_ns && now_ns - due_ns > STALL_NS)
        owners_pardon(owners, now_ns + OWNERS_AWAY_NS);
    struct timer *timer;
    for (uint32_t i = 0; i < TICK_MAX && (timer = timers_take(&owners->timers, now_ns)) != NULL; i++) {
        switch ((enum timer_kind)timer->kind) {
        case TIMER_OWNER: owner_due(owners, OF_TIMER(struct owner, timer), now_ns); break;
        case TIMER_TICKET: ticket_due(owners, OF_TIMER(struct owners_ticket, timer), now_ns); break;
        case TIMER_OBSERVER: observer_due(owners, OF_TIMER(struct observer, timer), now_ns); break;
        case TIMER_LOCK: lock_due(owners, OF_TIMER(struct owners_lock, timer), now_ns); break;
        case TIMER_GRACE: grace_ends(owners, now_ns); break;
        case TIMER_PAUSE: pause_ends(owners, now_ns); break;
        }
    }
}

/* ---- startup and shutdown ---- */

/** Records that the memory was replaced, and pauses all locks while clients find out. */
static void begin_anew(struct owners *owners, uint64_t now_ns)
{
    owners->replaced_ns = now_ns;
    owners->pauses_all = true;
    timers_stop(&owners->timers, &owners->grace);
    timers_set(&owners->timers, &owners->pause, now_ns + OWNERS_AWAY_NS);
}

void owners_restored(struct owners *owners, uint64_t memory, uint64_t now_ns)
{
    owners->options.memory = memory;
    owners->options.never_restored = false;
    begin_anew(owners, now_ns);
    each_lock(owners, lock_forget, now_ns);
}

void owners_end(struct owners *owners)
{
    owners->ended = true;
    for (size_t i = 0; i < (size_t)1 << BUCKETS_SHIFT; i++) {
        for (struct link *link = LIST_FIRST(&owners->ticket_bucket[i]); link; link = LIST_NEXT(link, chain))
            ticket_answer(owners, (struct owners_ticket *)link, OWNERS_LATER);
        for (struct link *link = LIST_FIRST(&owners->lock_bucket[i]), *next; link; link = next) {
            struct owners_lock *lock = (struct owners_lock *)link;
            next = LIST_NEXT(link, chain);
            while (!LIST_EMPTY(&lock->observers))
                observer_end(owners, LIST_FIRST(&lock->observers), OWNERS_LATER);
            lock_settle(owners, lock);
        }
    }
}

/** Converts a time to a lock number. It grows faster than locks can be acquired, so a server that has lost its memory still starts above
 *  all earlier numbers. */
static uint64_t number_at(uint64_t ns)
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
    owners->number = owners->last_number = number_at(options->utc_ns > BASE_NS ? options->utc_ns - BASE_NS : 0) & NUMBER_MASK;
    owners->version = number_at(options->utc_ns); /* clients may still have versions of an earlier server */
    owners->grace.kind = TIMER_GRACE;
    owners->pause.kind = TIMER_PAUSE;
    if (options->replaced)
        begin_anew(owners, now_ns);
    if (options->grace_ns) {
        timers_set(&owners->timers, &owners->grace, now_ns + options->grace_ns);
        timers_set(&owners->timers, &owners->pause, now_ns + OWNERS_AWAY_NS);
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
