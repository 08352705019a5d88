/* SPDX-License-Identifier: Apache-2.0 */
/** A single lock: its lock word, holders, wait queue and observers. */
#include "base/minmax.h"
#include "core/locks/internal.h"

#define SHARED_MAX (LOCKMGR_EXCLUSIVE - 1)
#define UPDATE_ATTEMPTS_MAX 8u /* Consecutive attempts to update a lock word that clients keep overwriting. */
#define RUNS 32u               /* Runs in the merge sort; enough for any queue length. */
/* Lock numbers reserved at a time. The numbers derive from the clock, so this is small to keep restarts from pushing
 * them ahead of it. */
#define NUMBERS_PER_RESERVATION (1u << 10)
#define RETRY_NS UINT64_C(1000000) /* Half of the first retry delay. The delay doubles with each attempt. */
#define RETRY_SHIFT_MAX 4u         /* Maximum number of doublings. */

static uint64_t encode_word(uint64_t number, uint64_t holders)
{
    return number << LOCKMGR_HOLDERS_BITS | holders;
}

static uint64_t word_lock_number(uint64_t word)
{
    return word >> LOCKMGR_HOLDERS_BITS;
}

static uint32_t holder_count(const struct lockmgr_lock *lock)
{
    return lock->holders.count + lock->unclaimed;
}

/* ---- lookup ---- */

static struct bucket *lock_bucket(const struct lockmgr *manager, uint64_t address)
{
    return &manager->lock_bucket[hash_u64(address ^ manager->options.seed) >> (64 - BUCKETS_SHIFT)];
}

static struct lockmgr_lock *lock_find(const struct bucket *bucket, uint64_t address)
{
    struct hash_link *link = LIST_FIRST(bucket);
    while (link && ((struct lockmgr_lock *)link)->address != address)
        link = LIST_NEXT(link, chain);
    return (struct lockmgr_lock *)link;
}

bool lockmgr_is_in_use(const struct lockmgr *manager, uint64_t address)
{
    const struct lockmgr_callbacks *calls = &manager->options.callbacks;
    uint64_t word;
    return lock_find(lock_bucket(manager, address), address) ||
           (manager->grace.heap_index && (!calls->read(calls->arg, address, &word) || word & LOCKMGR_EXCLUSIVE));
}

struct lockmgr_lock *lock_get(struct lockmgr *manager, uint64_t address)
{
    struct bucket *bucket = lock_bucket(manager, address);
    struct lockmgr_lock *lock = lock_find(bucket, address);
    if (lock)
        return lock;
    lock = lockmgr_alloc(manager, sizeof *lock);
    if (!lock)
        return NULL;
    lock->address = address;
    lock->timer.kind = TIMER_LOCK;
    LIST_INSERT_HEAD(bucket, &lock->link, chain);
    return lock;
}

void lock_free_if_unused(struct lockmgr *manager, struct lockmgr_lock *lock)
{
    if (lock->holders.count || lock->queue.count || !LIST_EMPTY(&lock->observers) || lock->timer.heap_index ||
        (lock->was_held && manager->pause.heap_index))
        return; /* safe to forget: the number of unreclaimed holders can be recovered from the lock word */
    LIST_REMOVE(&lock->link, chain);
    lockmgr_free(manager, lock, sizeof *lock);
}

/* ---- lists ---- */

static void list_append(struct ticket_list *list, struct lockmgr_ticket *ticket)
{
    ticket->newer = NULL;
    ticket->older = list->newest;
    *(list->newest ? &list->newest->newer : &list->oldest) = ticket;
    list->newest = ticket;
    list->count++;
}

static void list_remove(struct ticket_list *list, struct lockmgr_ticket *ticket)
{
    *(ticket->older ? &ticket->older->newer : &list->oldest) = ticket->newer;
    *(ticket->newer ? &ticket->newer->older : &list->newest) = ticket->older;
    list->count--;
}

/** Merges two sorted queues that are linked only by `newer`. On a tie, `a` comes first. */
static struct lockmgr_ticket *merge_queues(struct lockmgr_ticket *a, struct lockmgr_ticket *b)
{
    struct lockmgr_ticket *first = NULL, **end = &first;
    while (a && b) {
        struct lockmgr_ticket **next = b->requested_ns < a->requested_ns ? &b : &a;
        *end = *next;
        end = &(*next)->newer;
        *next = *end;
    }
    *end = a ? a : b;
    return first;
}

/** Sorts the queue, oldest first. Uses merge sort, because after a restart 100,000 waiters may return in any order. */
static void sort_queue(struct ticket_list *list)
{
    struct lockmgr_ticket *run[RUNS] = {NULL}, *all = NULL; /* run[i] is a sorted list of 2^i tickets, or NULL */
    for (struct lockmgr_ticket *ticket = list->oldest, *next; ticket; ticket = next) {
        uint32_t i = 0;
        next = ticket->newer;
        ticket->newer = NULL;
        for (; run[i]; run[i++] = NULL)
            ticket = merge_queues(run[i], ticket);
        run[i] = ticket;
    }
    for (uint32_t i = 0; i < RUNS; i++)
        all = merge_queues(run[i], all);
    *list = (struct ticket_list){0};
    for (struct lockmgr_ticket *ticket = all, *next; ticket; ticket = next) {
        next = ticket->newer;
        list_append(list, ticket);
    }
}

void lock_enqueue(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket)
{
    lock->unsorted |= lock->queue.newest && ticket->requested_ns < lock->queue.newest->requested_ns;
    ticket->lock = lock;
    ticket->state = TICKET_WAITING;
    list_append(&lock->queue, ticket);
    manager->counts.waiting++;
}

void lock_add_holder(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    lock->version = ++manager->version;
    ticket->lock = lock;
    ticket->state = TICKET_HELD;
    ticket->since_ns = now_ns;
    list_append(&lock->holders, ticket);
    manager->counts.held++;
}

void lock_remove_ticket(struct lockmgr *manager, struct lockmgr_ticket *ticket)
{
    struct lockmgr_lock *lock = ticket->lock;
    ticket->lock = NULL;
    timers_stop(&manager->timers, &ticket->timer);
    if (ticket->state == TICKET_WAITING) {
        list_remove(&lock->queue, ticket);
        manager->counts.waiting--;
        return;
    }
    list_remove(&lock->holders, ticket);
    manager->counts.held--;
    lock->dirty = true;
    lock->version = ++manager->version;
}

/* ---- the lock word ---- */

/** Revokes the lock from all holders and rejects all waiters, after a client overwrote the lock word. The address may
 *  now hold other data, and transactions can no longer verify the lock. */
static void revoke_all(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    while (lock->holders.count) {
        struct lockmgr_ticket *ticket = lock->holders.oldest;
        lock_remove_ticket(manager, ticket);
        ticket->state = TICKET_LOST;
        manager->unreported++;
    }
    while (lock->queue.count) {
        struct lockmgr_ticket *ticket = lock->queue.oldest;
        lock_remove_ticket(manager, ticket);
        ticket->state = TICKET_REPLACED;
        if (!ticket->request)
            continue; /* the client is notified when it reconnects */
        ticket_reply(manager, ticket, LOCKMGR_REPLACED);
        /* let the timer free the ticket, since callers may still refer to it */
        timers_set(&manager->timers, &ticket->timer, now_ns);
    }
    lock->unclaimed = 0;
    lock->exclusive = lock->dirty = lock->was_held = lock->unsorted = false;
}

/** Caches the value read from the lock word. If another value was cached, the word was overwritten and the lock is
 *  lost. */
static void cache_word(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t found, uint64_t now_ns)
{
    uint64_t low = found & LOCKMGR_EXCLUSIVE;
    if (lock->known) {
        revoke_all(manager, lock, now_ns);
    } else if (manager->grace.heap_index && low) {
        lock->exclusive = low == LOCKMGR_EXCLUSIVE;
        lock->unclaimed = lock->exclusive ? 1 : (uint32_t)low;
        lock->was_held = manager->pause.heap_index != 0;
    }
    lock->known = true;
    lock->value = found;
}

bool lock_load_word(struct lockmgr *manager, struct lockmgr_lock *lock)
{
    uint64_t found;
    if (lock->known)
        return true;
    if (!manager->options.callbacks.read(manager->options.callbacks.arg, lock->address, &found))
        return false;
    cache_word(manager, lock, found, 0);
    return true;
}

void lock_check_word(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    uint64_t found;
    if (!lock->known || !manager->options.callbacks.read(manager->options.callbacks.arg, lock->address, &found) ||
        found == lock->value)
        return;
    cache_word(manager, lock, found, now_ns);
    lock_advance(manager, lock, now_ns);
}

/** Returns a new lock number. `before` is the number currently in the lock word. */
static uint64_t next_lock_number(struct lockmgr *manager, uint64_t before)
{
    if (manager->number == manager->last_number) {
        manager->number = manager->options.callbacks.reserve(manager->options.callbacks.arg, manager->number + 1,
                                                             NUMBERS_PER_RESERVATION) -
                          1;
        manager->last_number = manager->number + NUMBERS_PER_RESERVATION;
    }
    uint64_t number = ++manager->number & NUMBER_MASK;
    /* a number that high means that a client has overwritten the lock word */
    return before >= number && before < NUMBER_MASK ? before + 1 : number;
}

/** Returns how many waiters are eligible for the lock. Shared requests do not overtake an exclusive one. After a
 *  restart, they also wait until one of the earlier holders has reclaimed the lock, because the lock word may come from
 *  a snapshot and contain a number that was already issued. */
static uint32_t count_eligible(const struct lockmgr_lock *lock)
{
    const struct lockmgr_ticket *ticket = lock->queue.oldest;
    uint32_t count = 0, room = (uint32_t)SHARED_MAX - holder_count(lock);
    if (!ticket || (holder_count(lock) && (lock->exclusive || !ticket->shared || !lock->holders.count)))
        return 0;
    if (!ticket->shared)
        return 1;
    for (; ticket && ticket->shared && count < room; ticket = ticket->newer)
        count++;
    return count;
}

bool lock_last_waiter_is_eligible(const struct lockmgr_lock *lock)
{
    return count_eligible(lock) == lock->queue.count;
}

/** Returns how many waiters can be granted the lock now, which is none during a pause or shutdown. */
static uint32_t count_grantable(const struct lockmgr *manager, struct lockmgr_lock *lock)
{
    if (manager->stopping || (manager->pause.heap_index && (manager->pauses_all || lock->was_held)))
        return 0;
    if (lock->exclusive && holder_count(lock))
        return 0; /* sort once for each grant, not for each waiter that polls again */
    if (lock->unsorted)
        sort_queue(&lock->queue);
    lock->unsorted = false;
    return count_eligible(lock);
}

static void grant_to_waiters(struct lockmgr *manager, struct lockmgr_lock *lock, uint32_t count, uint64_t now_ns)
{
    for (uint32_t i = 0; i < count; i++) {
        struct lockmgr_ticket *ticket = lock->queue.oldest;
        lock_remove_ticket(manager, ticket);
        lock_add_holder(manager, lock, ticket, now_ns);
        ticket_reply(manager, ticket, LOCKMGR_DONE);
    }
}

/** Makes one attempt to update the lock word and grant the lock. Returns true if the word is up to date. */
static bool try_advance(struct lockmgr *manager, struct lockmgr_lock *lock, bool *refused, uint64_t now_ns)
{
    uint32_t given = count_grantable(manager, lock), total = holder_count(lock) + given;
    if (!given && !lock->dirty)
        return true; /* the lock word needs no update, whatever it contains */
    bool fresh = given && !holder_count(lock),
         exclusive = total && (fresh ? !lock->queue.oldest->shared : lock->exclusive);
    uint64_t number = fresh ? next_lock_number(manager, word_lock_number(lock->value)) : word_lock_number(lock->value);
    uint64_t desired = encode_word(number, exclusive ? LOCKMGR_EXCLUSIVE : total), found = lock->value;
    if (!lock->known || desired != lock->value) {
        *refused = !manager->options.callbacks.swap(manager->options.callbacks.arg, lock->address, &found, desired);
        if (*refused)
            return false;
    }
    if (found != lock->value) {
        cache_word(manager, lock, found, now_ns);
        return false;
    }
    lock->known = true;
    lock->dirty = false;
    lock->value = desired;
    lock->exclusive = exclusive;
    grant_to_waiters(manager, lock, given, now_ns);
    return true;
}

void lock_advance(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    uint64_t version = lock->notified_version;
    bool done = false, refused = false;
    for (uint32_t i = 0; i < UPDATE_ATTEMPTS_MAX && !done && !refused; i++)
        done = try_advance(manager, lock, &refused, now_ns);
    lock->notified_version = lock_version(lock);
    for (struct lock_observer *observer = lock->notified_version == version ? NULL : LIST_FIRST(&lock->observers),
                              *next;
         observer; observer = next) {
        next = LIST_NEXT(observer, lock_link);
        observer_check(manager, observer, now_ns);
    }
    if (done) {
        lock->refusals = 0;
        timers_stop(&manager->timers, &lock->timer);
        return;
    }
    uint32_t shift = MIN(lock->refusals, RETRY_SHIFT_MAX);
    /* The first retry is immediate, since the cause may be just a concurrent writer. */
    timers_set(&manager->timers, &lock->timer, now_ns + (lock->refusals++ ? RETRY_NS << shift : 0));
}

bool lock_reclaim(struct lockmgr *manager, struct lockmgr_lock *lock, struct lockmgr_ticket *ticket, uint64_t now_ns)
{
    uint64_t before = lock->value, found = before, total = holder_count(lock) + (lock->unclaimed == 0);
    uint64_t desired = encode_word(word_lock_number(before), ticket->shared ? total : LOCKMGR_EXCLUSIVE);
    if (desired != before &&
        (!manager->options.callbacks.swap(manager->options.callbacks.arg, lock->address, &found, desired) ||
         found != before))
        return false;
    lock->value = desired;
    ticket->replaces_unclaimed = lock->unclaimed > 0;
    lock->unclaimed -= ticket->replaces_unclaimed;
    lock->exclusive = !ticket->shared;
    lock_add_holder(manager, lock, ticket, now_ns);
    lock_advance(manager, lock, now_ns);
    return true;
}

void lock_reset(struct lockmgr *manager, struct lockmgr_lock *lock, uint64_t now_ns)
{
    revoke_all(manager, lock, now_ns);
    timers_stop(&manager->timers, &lock->timer);
    lock->known = false;
    lock->value = 0;
    lock_advance(manager, lock, now_ns);
    lock_free_if_unused(manager, lock);
}

/* ---- watching ---- */

uint64_t lock_version(const struct lockmgr_lock *lock)
{
    /* The version of a lock without holders must not change if its struct is freed and re-created. */
    return lock->holders.count ? lock->version : 1 + lock->unclaimed;
}

void observer_finish(struct lockmgr *manager, struct lock_observer *observer, enum lockmgr_result result)
{
    struct lockmgr_lock *lock = observer->lock;
    timers_stop(&manager->timers, &observer->timer);
    LIST_REMOVE(observer, lock_link);
    LIST_REMOVE(observer, conn_link);
    manager->options.callbacks.on_watch_result(manager->options.callbacks.arg, observer->request, result, lock);
    lockmgr_free(manager, observer, sizeof *observer);
}

void observer_check(struct lockmgr *manager, struct lock_observer *observer, uint64_t now_ns)
{
    const struct lockmgr_lock *lock = observer->lock;
    bool changed = lock_version(lock) != observer->seen_version;
    uint64_t from_ns = lock->holders.count > LOCKMGR_WATCH_HOLDERS ? observer->from_ns : 0;
    if (now_ns >= observer->until_ns || (changed && now_ns >= from_ns))
        observer_finish(manager, observer, LOCKMGR_DONE);
    else
        timers_set(&manager->timers, &observer->timer,
                   changed && from_ns < observer->until_ns ? from_ns : observer->until_ns);
}

size_t lockmgr_list_waiters(const struct lockmgr_lock *lock, struct lockmgr_holder *waiters, size_t capacity)
{
    size_t count = 0;
    for (const struct lockmgr_ticket *ticket = lock->queue.oldest; ticket && count < capacity; ticket = ticket->newer)
        waiters[count++] =
            (struct lockmgr_holder){.name = ticket->name, .since_ns = ticket->requested_ns, .user = ticket->user};
    return count;
}

void lockmgr_describe_lock(const struct lockmgr_lock *lock, struct lockmgr_lock_info *view,
                           struct lockmgr_holder *holders)
{
    *view = (struct lockmgr_lock_info){.address = lock->address,
                                       .version = lock_version(lock),
                                       .value = lock->value,
                                       .total = lock->holders.count,
                                       .waiting = lock->queue.count,
                                       .unclaimed = lock->unclaimed};
    for (const struct lockmgr_ticket *ticket = lock->holders.oldest; ticket && view->count < LOCKMGR_REPLY_MAX;
         ticket = ticket->newer, view->count++)
        holders[view->count] = (struct lockmgr_holder){
            .name = ticket->name, .id = ticket_holder_id(ticket), .since_ns = ticket->since_ns, .user = ticket->user};
}
