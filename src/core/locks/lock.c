/* SPDX-License-Identifier: Apache-2.0 */
/** A single lock: its lock word, holders, wait queue and observers. */
#include "core/locks/internal.h"

#define SHARED_MAX (OWNERS_EXCLUSIVE - 1)
#define TRIES 8u                   /* Consecutive attempts to update a word that others keep overwriting. */
#define RUNS 32u                   /* Runs in the merge sort; enough for any queue length. */
#define NUMBERS (1u << 10)         /* Lock numbers reserved at a time. Small, so that restarts do not push them ahead of the clock. */
#define RETRY_NS UINT64_C(1000000) /* Half of the first retry delay. The delay doubles with each attempt. */
#define RETRY_SHIFT_MAX 4u         /* Maximum number of doublings. */

static uint64_t encode_word(uint64_t number, uint64_t holders)
{
    return number << OWNERS_HOLDERS_BITS | holders;
}

static uint64_t word_lock_number(uint64_t word)
{
    return word >> OWNERS_HOLDERS_BITS;
}

static uint32_t holder_count(const struct owners_lock *lock)
{
    return lock->holders.count + lock->unclaimed;
}

/* ---- lookup ---- */

struct owners_lock *lock_get(struct owners *owners, uint64_t address)
{
    struct bucket *bucket = &owners->lock_bucket[mix(address ^ owners->options.seed) >> (64 - BUCKETS_SHIFT)];
    for (struct link *link = LIST_FIRST(bucket); link; link = LIST_NEXT(link, chain))
        if (((struct owners_lock *)link)->address == address)
            return (struct owners_lock *)link;
    struct owners_lock *lock = owners_alloc(owners, sizeof *lock);
    if (!lock)
        return NULL;
    lock->address = address;
    lock->timer.kind = TIMER_LOCK;
    LIST_INSERT_HEAD(bucket, &lock->link, chain);
    return lock;
}

void lock_free_if_unused(struct owners *owners, struct owners_lock *lock)
{
    if (lock->holders.count || lock->queue.count || !LIST_EMPTY(&lock->observers) || lock->timer.place || (lock->was_held && owners->pause.place))
        return; /* the unclaimed count can be recovered from the lock word */
    LIST_REMOVE(&lock->link, chain);
    owners_free(owners, lock, sizeof *lock);
}

/* ---- lists ---- */

static void append(struct ticket_list *list, struct owners_ticket *ticket)
{
    ticket->newer = NULL;
    ticket->older = list->newest;
    *(list->newest ? &list->newest->newer : &list->oldest) = ticket;
    list->newest = ticket;
    list->count++;
}

static void list_remove(struct ticket_list *list, struct owners_ticket *ticket)
{
    *(ticket->older ? &ticket->older->newer : &list->oldest) = ticket->newer;
    *(ticket->newer ? &ticket->newer->older : &list->newest) = ticket->older;
    list->count--;
}

/** Merges two sorted queues that are linked only by `newer`. On a tie, `a` comes first. */
static struct owners_ticket *merge(struct owners_ticket *a, struct owners_ticket *b)
{
    struct owners_ticket *first = NULL, **end = &first;
    while (a && b) {
        struct owners_ticket **next = b->requested_ns < a->requested_ns ? &b : &a;
        *end = *next;
        end = &(*next)->newer;
        *next = *end;
    }
    *end = a ? a : b;
    return first;
}

/** Sorts the queue, oldest first. Uses merge sort, because after a restart 100,000 waiters may return in any order. */
static void sort(struct ticket_list *list)
{
    struct owners_ticket *run[RUNS] = {NULL}, *all = NULL; /* run[i] is a sorted list of 2^i tickets, or NULL */
    for (struct owners_ticket *ticket = list->oldest, *next; ticket; ticket = next) {
        uint32_t i = 0;
        next = ticket->newer;
        ticket->newer = NULL;
        for (; run[i]; run[i++] = NULL)
            ticket = merge(run[i], ticket);
        run[i] = ticket;
    }
    for (uint32_t i = 0; i < RUNS; i++)
        all = merge(run[i], all);
    *list = (struct ticket_list){0};
    for (struct owners_ticket *ticket = all, *next; ticket; ticket = next) {
        next = ticket->newer;
        append(list, ticket);
    }
}

void lock_enqueue(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket)
{
    lock->unsorted |= lock->queue.newest && ticket->requested_ns < lock->queue.newest->requested_ns;
    ticket->lock = lock;
    ticket->state = TICKET_WAITING;
    append(&lock->queue, ticket);
    owners->counts.waiting++;
}

void lock_add_holder(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns)
{
    lock->version = ++owners->version;
    ticket->lock = lock;
    ticket->state = TICKET_HELD;
    ticket->since_ns = now_ns;
    append(&lock->holders, ticket);
    owners->counts.held++;
}

void lock_remove_ticket(struct owners *owners, struct owners_ticket *ticket)
{
    struct owners_lock *lock = ticket->lock;
    ticket->lock = NULL;
    timers_stop(&owners->timers, &ticket->timer);
    if (ticket->state == TICKET_WAITING) {
        list_remove(&lock->queue, ticket);
        owners->counts.waiting--;
        return;
    }
    list_remove(&lock->holders, ticket);
    owners->counts.held--;
    lock->dirty = true;
    lock->version = ++owners->version;
}

/* ---- the lock word ---- */

/** Revokes the lock from all holders and rejects all waiters. The word was overwritten, so the holders' fences are invalid and the address
 *  may now hold something else. */
static void revoke_all(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    while (lock->holders.count) {
        struct owners_ticket *ticket = lock->holders.oldest;
        lock_remove_ticket(owners, ticket);
        ticket->state = TICKET_LOST;
        owners->unreported++;
    }
    while (lock->queue.count) {
        struct owners_ticket *ticket = lock->queue.oldest;
        lock_remove_ticket(owners, ticket);
        ticket->state = TICKET_REPLACED;
        if (!ticket->request)
            continue; /* the client is notified when it reconnects */
        ticket_reply(owners, ticket, OWNERS_REPLACED);
        timers_set(&owners->timers, &ticket->timer, now_ns); /* free it from the timer, since callers may still refer to it */
    }
    lock->unclaimed = 0;
    lock->exclusive = lock->dirty = lock->was_held = lock->unsorted = false;
}

/** Caches the value read from the lock word. If another value was cached, the word was overwritten and the lock is lost. */
static void cache_word(struct owners *owners, struct owners_lock *lock, uint64_t found, uint64_t now_ns)
{
    uint64_t low = found & OWNERS_EXCLUSIVE;
    if (lock->known) {
        revoke_all(owners, lock, now_ns);
    } else if (owners->grace.place && low) {
        lock->exclusive = low == OWNERS_EXCLUSIVE;
        lock->unclaimed = lock->exclusive ? 1 : (uint32_t)low;
        lock->was_held = owners->pause.place != 0;
    }
    lock->known = true;
    lock->value = found;
}

bool lock_load_word(struct owners *owners, struct owners_lock *lock)
{
    uint64_t found;
    if (lock->known)
        return true;
    if (!owners->options.calls.read(owners->options.calls.arg, lock->address, &found))
        return false;
    cache_word(owners, lock, found, 0);
    return true;
}

void lock_check_word(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    uint64_t found;
    if (!lock->known || !owners->options.calls.read(owners->options.calls.arg, lock->address, &found) || found == lock->value)
        return;
    cache_word(owners, lock, found, now_ns);
    lock_advance(owners, lock, now_ns);
}

/** Returns a new lock number. `before` is the number currently in the lock word. */
static uint64_t next_number(struct owners *owners, uint64_t before)
{
    if (owners->number == owners->last_number) {
        owners->number = owners->options.calls.reserve(owners->options.calls.arg, owners->number + 1, NUMBERS) - 1;
        owners->last_number = owners->number + NUMBERS;
    }
    uint64_t number = ++owners->number & NUMBER_MASK;
    return before >= number && before < NUMBER_MASK ? before + 1 : number; /* a client has overwritten the word */
}

/** Returns how many waiters are eligible for the lock. Shared requests do not overtake an exclusive one. Nor do they join unclaimed holders
 *  before one of those has returned, because the word may come from a snapshot and contain a number that was already issued. */
static uint32_t count_eligible(const struct owners_lock *lock)
{
    const struct owners_ticket *ticket = lock->queue.oldest;
    uint32_t count = 0, room = (uint32_t)SHARED_MAX - holder_count(lock);
    if (!ticket || (holder_count(lock) && (lock->exclusive || !ticket->shared || !lock->holders.count)))
        return 0;
    if (!ticket->shared)
        return 1;
    for (; ticket && ticket->shared && count < room; ticket = ticket->newer)
        count++;
    return count;
}

bool lock_is_next(const struct owners_lock *lock)
{
    return count_eligible(lock) == lock->queue.count;
}

/** Returns how many waiters can be granted the lock now, which is none during a pause or shutdown. */
static uint32_t count_grantable(const struct owners *owners, struct owners_lock *lock)
{
    if (owners->stopping || (owners->pause.place && (owners->pauses_all || lock->was_held)))
        return 0;
    if (lock->unsorted)
        sort(&lock->queue);
    lock->unsorted = false;
    return count_eligible(lock);
}

static void grant(struct owners *owners, struct owners_lock *lock, uint32_t count, uint64_t now_ns)
{
    for (uint32_t i = 0; i < count; i++) {
        struct owners_ticket *ticket = lock->queue.oldest;
        lock_remove_ticket(owners, ticket);
        lock_add_holder(owners, lock, ticket, now_ns);
        ticket_reply(owners, ticket, OWNERS_DONE);
    }
}

/** Makes one attempt to update the lock word and grant the lock. Returns true if the word is up to date. */
static bool try_advance(struct owners *owners, struct owners_lock *lock, bool *refused, uint64_t now_ns)
{
    uint32_t given = count_grantable(owners, lock), total = holder_count(lock) + given;
    if (!given && !lock->dirty)
        return true; /* nothing to write, whatever the word contains */
    bool fresh = given && !holder_count(lock), exclusive = total && (fresh ? !lock->queue.oldest->shared : lock->exclusive);
    uint64_t number = fresh ? next_number(owners, word_lock_number(lock->value)) : word_lock_number(lock->value);
    uint64_t desired = encode_word(number, exclusive ? OWNERS_EXCLUSIVE : total), found = lock->value;
    if (!lock->known || desired != lock->value) {
        *refused = !owners->options.calls.swap(owners->options.calls.arg, lock->address, &found, desired);
        if (*refused)
            return false;
    }
    if (found != lock->value) {
        cache_word(owners, lock, found, now_ns);
        return false;
    }
    lock->known = true;
    lock->dirty = false;
    lock->value = desired;
    lock->exclusive = exclusive;
    grant(owners, lock, given, now_ns);
    return true;
}

void lock_advance(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    uint64_t version = lock->notified_version;
    bool done = false, refused = false;
    for (uint32_t i = 0; i < TRIES && !done && !refused; i++)
        done = try_advance(owners, lock, &refused, now_ns);
    lock->notified_version = lock_version(lock);
    for (struct observer *observer = lock->notified_version == version ? NULL : LIST_FIRST(&lock->observers), *next; observer; observer = next) {
        next = LIST_NEXT(observer, lock_link);
        observer_check(owners, observer, now_ns);
    }
    if (done) {
        lock->refusals = 0;
        timers_stop(&owners->timers, &lock->timer);
        return;
    }
    uint32_t shift = lock->refusals < RETRY_SHIFT_MAX ? lock->refusals : RETRY_SHIFT_MAX;
    /* retry at once the first time: it may be just a concurrent writer */
    timers_set(&owners->timers, &lock->timer, now_ns + (lock->refusals++ ? RETRY_NS << shift : 0));
}

bool lock_reclaim(struct owners *owners, struct owners_lock *lock, struct owners_ticket *ticket, uint64_t now_ns)
{
    uint64_t before = lock->value, found = before, total = holder_count(lock) + (lock->unclaimed == 0);
    uint64_t desired = encode_word(word_lock_number(before), ticket->shared ? total : OWNERS_EXCLUSIVE);
    if (desired != before && (!owners->options.calls.swap(owners->options.calls.arg, lock->address, &found, desired) || found != before))
        return false;
    lock->value = desired;
    lock->unclaimed -= lock->unclaimed > 0;
    lock->exclusive = !ticket->shared;
    lock_add_holder(owners, lock, ticket, now_ns);
    lock_advance(owners, lock, now_ns);
    return true;
}

void lock_reset(struct owners *owners, struct owners_lock *lock, uint64_t now_ns)
{
    revoke_all(owners, lock, now_ns);
    timers_stop(&owners->timers, &lock->timer);
    lock->known = false;
    lock->value = 0;
    lock_advance(owners, lock, now_ns);
    lock_free_if_unused(owners, lock);
}

/* ---- watching ---- */

uint64_t lock_version(const struct owners_lock *lock)
{
    return lock->holders.count ? lock->version : 1 + lock->unclaimed; /* stable even if the lock is freed in between */
}

void observer_finish(struct owners *owners, struct observer *observer, enum owners_result result)
{
    struct owners_lock *lock = observer->lock;
    timers_stop(&owners->timers, &observer->timer);
    LIST_REMOVE(observer, lock_link);
    LIST_REMOVE(observer, contact_link);
    owners->options.calls.seen(owners->options.calls.arg, observer->request, result, lock);
    owners_free(owners, observer, sizeof *observer);
}

void observer_check(struct owners *owners, struct observer *observer, uint64_t now_ns)
{
    const struct owners_lock *lock = observer->lock;
    bool changed = lock_version(lock) != observer->seen;
    uint64_t from_ns = lock->holders.count > OWNERS_WATCH_HOLDERS ? observer->from_ns : 0;
    if (now_ns >= observer->until_ns || (changed && now_ns >= from_ns))
        observer_finish(owners, observer, OWNERS_DONE);
    else
        timers_set(&owners->timers, &observer->timer, changed && from_ns < observer->until_ns ? from_ns : observer->until_ns);
}

void owners_describe_lock(const struct owners_lock *lock, struct owners_view *view, struct owners_holder *holders)
{
    *view = (struct owners_view){.version = lock_version(lock), .value = lock->value, .total = lock->holders.count, .waiting = lock->queue.count,
                                 .unclaimed = lock->unclaimed};
    for (const struct owners_ticket *ticket = lock->holders.oldest; ticket && view->count < OWNERS_REPLY_MAX; ticket = ticket->newer, view->count++)
        holders[view->count] = (struct owners_holder){.name = ticket->name, .id = ticket_holder_id(ticket), .since_ns = ticket->since_ns, .user = ticket->user};
}
