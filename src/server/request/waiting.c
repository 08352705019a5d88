/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/waiting.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "server/request/request.h"
#include "storage/segment/layout.h"
#include "storage/segment/txn/transaction.h"

#define BUCKETS_SHIFT 16u
#define LOOK_PACE_NS UINT64_C(100000)    /* Minimum interval between scans of the watched pages. */
#define LOOK_REST 4u                     /* After a slow scan, pause this many times as long as it took. */
#define LOOK_ALONE_NS UINT64_C(100000000) /* Interval between scans if no change is signalled. */
enum { IS_REQUEST, IS_ALARM, IS_ROW };  /* struct timer.kind */
#define LOOK_PART 1024u                  /* Requests scanned before the lock is briefly released. */

/** The fields of a waiter that scans need, packed for cache locality. */
struct entry {
    uint64_t place, seen, region_epoch;
    struct kept *kept;
    enum wait_kind kind;
};

/** FIFO of the requests that wait for one job queue. */
struct row {
    struct row *next;
    uint64_t place, seen;        /* as in struct wait_for */
    struct kept *first, *last;
    const struct kept *has_turn; /* The request that was woken and is still running, or NULL. */
    struct timer timer;          /* Fires when the next job is due. */
};

struct waiting_rest {
    struct segment *segment; /* borrowed */
    struct workers *workers; /* borrowed */
    pthread_t thread;
    _Atomic bool told;       /* waiting_look() was called since the last scan. */
    pthread_mutex_t lock;    /* Guards the fields below. */
    pthread_cond_t changed;
    struct entry *entry;     /* owned; all waiters, unordered */
    uint32_t count, room;
    struct kept **bucket;    /* owned; LINE waiters, hashed by line */
    struct row *rows;       /* owned */
    uint64_t seed;           /* Hash seed, so that clients cannot force collisions. */
    struct timers timers;
    uint64_t bytes, bytes_max; /* Total over all tenants, and its limit. */
    uint64_t wake_ns;        /* When the thread next wakes. */
    bool refuses, stopping;
};

/* ---- buckets and shares; the lock is held ---- */

static struct kept **bucket_of(const struct waiting_rest *rest, uint64_t line)
{
    uint64_t hash = (line + rest->seed) * UINT64_C(0x9e3779b97f4a7c15);
    hash = (hash ^ hash >> 32) * (rest->seed | 1);
    return &rest->bucket[hash >> (64 - BUCKETS_SHIFT)];
}

static void enter_share(struct waiting_rest *rest, struct kept *kept)
{
    struct share *share = kept->waiter.share;
    kept->waiter.newer = NULL;
    kept->waiter.older = share->newest;
    *(share->newest ? &share->newest->waiter.newer : &share->oldest) = kept;
    share->newest = kept;
    share->bytes += kept->bytes;
    rest->bytes += kept->bytes;
}

static void leave_share(struct waiting_rest *rest, struct kept *kept)
{
    struct waiter *waiter = &kept->waiter;
    struct share *share = waiter->share;
    *(waiter->older ? &waiter->older->waiter.newer : &share->oldest) = waiter->newer;
    *(waiter->newer ? &waiter->newer->waiter.older : &share->newest) = waiter->older;
    share->bytes -= kept->bytes;
    rest->bytes -= kept->bytes;
}

/* ---- job FIFOs; the lock is held ---- */

static struct row *find_row(const struct waiting_rest *rest, uint64_t place)
{
    struct row *row = rest->rows;
    while (row && row->place != place)
        row = row->next;
    return row;
}

/** Finds or creates the FIFO for a job queue. Returns NULL if out of memory. */
static struct row *make_row(struct waiting *waiting, uint64_t place)
{
    struct waiting_rest *rest = waiting->rest;
    struct row *row = find_row(rest, place);
    if (row || !(row = calloc(1, sizeof *row)))
        return row;
    row->place = place;
    row->timer.kind = IS_ROW;
    row->next = rest->rows;
    rest->rows = row;
    atomic_fetch_add(&waiting->rows, 1);
    return row;
}

static void free_row_if_empty(struct waiting *waiting, struct row *row)
{
    struct row **link = &waiting->rest->rows;
    if (row->first || row->has_turn)
        return;
    while (*link != row)
        link = &(*link)->next;
    *link = row->next;
    timers_stop(&waiting->rest->timers, &row->timer);
    atomic_fetch_sub(&waiting->rows, 1);
    free(row);
}

/** Detaches a request that could not be inserted, and frees its FIFO if that is empty. */
static void leave_empty_row(struct waiting *waiting, struct kept *kept)
{
    struct row *row = kept->waiter.row;
    if (!row || row->has_turn == kept)
        return;
    kept->waiter.row = NULL;
    free_row_if_empty(waiting, row);
}

/** Updates the FIFO with the latest known state of its job queue. */
static void inform_row(struct waiting_rest *rest, struct row *row, const struct wait_for *wait)
{
    row->seen = wait->seen;
    if (!wait->due_ns) {
        timers_stop(&rest->timers, &row->timer);
        return;
    }
    timers_set(&rest->timers, &row->timer, wait->due_ns);
    if (wait->due_ns < rest->wake_ns)
        pthread_cond_signal(&rest->changed);
}

/** Appends the request to waiter.row, or puts it back in front if it was just woken from there. */
static void enter_row(struct waiting_rest *rest, struct kept *kept)
{
    struct waiter *waiter = &kept->waiter;
    struct row *row = waiter->row;
    bool had_turn = row->has_turn == kept;
    if (had_turn)
        row->has_turn = NULL;
    if (had_turn || (!row->first && !row->has_turn))
        inform_row(rest, row, &waiter->wait);
    waiter->before = had_turn ? NULL : row->last;
    waiter->behind = had_turn ? row->first : NULL;
    *(waiter->before ? &waiter->before->waiter.behind : &row->first) = kept;
    *(waiter->behind ? &waiter->behind->waiter.before : &row->last) = kept;
}

static void leave_row(struct waiting *waiting, struct kept *kept)
{
    struct waiter *waiter = &kept->waiter;
    struct row *row = waiter->row;
    *(waiter->before ? &waiter->before->waiter.behind : &row->first) = waiter->behind;
    *(waiter->behind ? &waiter->behind->waiter.before : &row->last) = waiter->before;
    if (row->has_turn == kept)
        return;
    waiter->row = NULL;
    free_row_if_empty(waiting, row);
}

/* ---- the list; the lock is held ---- */

/** Reserves space for one more waiter and for the alarm. Returns false if out of memory. */
static bool make_room(struct waiting_rest *rest)
{
    if (!timers_reserve(&rest->timers, 2 * rest->count + 3)) /* each FIFO has a timer too */
        return false;
    if (rest->count < rest->room)
        return true;
    uint32_t room = rest->room ? 2 * rest->room : 64;
    struct entry *larger = realloc(rest->entry, room * sizeof *larger);
    if (!larger)
        return false;
    rest->entry = larger;
    rest->room = room;
    return true;
}

static void enter(struct waiting *waiting, struct kept *kept)
{
    struct waiting_rest *rest = waiting->rest;
    struct waiter *waiter = &kept->waiter;
    const struct wait_for *wait = &waiter->wait;
    waiter->index = rest->count++;
    rest->entry[waiter->index] = (struct entry){wait->place, wait->seen, wait->kind == WAIT_PAGE ? wait->region_epoch : 0, kept, wait->kind};
    if (wait->kind != WAIT_THAW)
        enter_share(rest, kept);
    if (wait->kind == WAIT_LINE) {
        waiter->link_there = bucket_of(rest, wait->place);
        waiter->next_there = *waiter->link_there;
        if (waiter->next_there)
            waiter->next_there->waiter.link_there = &waiter->next_there;
        *waiter->link_there = kept;
    }
    if (wait->kind == WAIT_JOB)
        enter_row(rest, kept);
    atomic_fetch_add(&waiting->count[wait->kind], 1);
    bool is_first = waiting_is_watching(wait->kind) && atomic_fetch_add(&waiting->watching, 1) == 0;
    uint64_t until_ns = kept->deadline_ns;
    if (waiting_is_watching(wait->kind) && wait->until_ns && (!until_ns || wait->until_ns < until_ns))
        until_ns = wait->until_ns;
    if (until_ns && wait->kind != WAIT_LOCK)
        timers_set(&rest->timers, &waiter->timer, until_ns);
    if (is_first || (until_ns && until_ns < rest->wake_ns))
        pthread_cond_signal(&rest->changed);
}

static void leave(struct waiting *waiting, struct kept *kept)
{
    struct waiting_rest *rest = waiting->rest;
    struct waiter *waiter = &kept->waiter;
    struct entry *last = &rest->entry[--rest->count];
    rest->entry[waiter->index] = *last;
    last->kept->waiter.index = waiter->index;
    timers_stop(&rest->timers, &waiter->timer);
    if (waiter->wait.kind != WAIT_THAW)
        leave_share(rest, kept);
    if (waiter->wait.kind == WAIT_LINE) {
        *waiter->link_there = waiter->next_there;
        if (waiter->next_there)
            waiter->next_there->waiter.link_there = waiter->link_there;
    }
    if (waiter->wait.kind == WAIT_JOB)
        leave_row(waiting, kept);
    atomic_fetch_sub(&waiting->count[waiter->wait.kind], 1);
    atomic_fetch_sub(&waiting->watching, waiting_is_watching(waiter->wait.kind));
}

/** Removes the request from the list and passes it to the workers. */
static void wake(struct waiting *waiting, struct kept *kept)
{
    leave(waiting, kept);
    workers_put(waiting->rest->workers, &kept->task);
}

/** Wakes the head of the FIFO, unless a request from it is still running. */
static void call_first(struct waiting *waiting, struct row *row)
{
    struct kept *kept = row->first;
    if (row->has_turn || !kept)
        return;
    row->has_turn = kept;
    timers_stop(&waiting->rest->timers, &row->timer);
    wake(waiting, kept);
}

static bool is_over(const struct waiting_rest *rest, const struct share *share)
{
    return share->oldest != share->newest && share->bytes + rest->bytes > rest->bytes_max; /* a single request may always wait */
}

static void refuse(struct waiting *waiting, struct kept *kept, enum mcomp_status status, const char *text)
{
    kept->refusal = status;
    kept->refusal_text = text;
    wake(waiting, kept);
}

/** Evicts a tenant's oldest waiters until it is within its share. Lock waiters stay, so that they keep their place in the queue. */
static void make_room_in(struct waiting *waiting, struct share *share)
{
    struct waiting_rest *rest = waiting->rest;
    for (struct kept *kept = share->oldest, *newer; kept && is_over(rest, share); kept = newer) {
        newer = kept->waiter.newer;
        if (kept->waiter.wait.kind == WAIT_LINE) {
            refuse(waiting, kept, MCOMP_RESOURCE_EXHAUSTED, "too many requests are waiting for undecided transactions; try again later");
        } else if (waiting_is_watching(kept->waiter.wait.kind)) {
            kept->waiter.wait.until_ns = 1; /* as if it had timed out */
            wake(waiting, kept);
        }
    }
}

/* ---- changes ---- */

/** Returns true if the request's region may have been reallocated. */
static bool is_for_old_region(const struct waiting_rest *rest, const struct entry *entry)
{
    return __builtin_expect(entry->region_epoch != 0, 0) && entry->region_epoch != segment_region_epoch(rest->segment);
}

/** Returns true if the condition that the request waits for is met. */
static bool has_come(const struct waiting_rest *rest, struct entry *entry)
{
    const struct wait_for *wait = &entry->kept->waiter.wait;
    uint64_t line, writes;
    uint8_t found[sizeof wait->wanted];
    if (wait->kind == WAIT_THAW)
        return !segment_is_frozen(rest->segment);
    if (wait->kind == WAIT_LINE)
        return !segment_find_lock(rest->segment, wait->place << LAYOUT_LINE_SHIFT, 1, wait->writes, &line);
    if (is_for_old_region(rest, entry))
        return true;
    writes = segment_page_writes(rest->segment, wait->place); /* before the bytes are read */
    if (!wait->bytes || writes == entry->seen)
        return writes != entry->seen;
    if (segment_read(rest->segment, wait->place, wait->bytes, found, false) != SEGMENT_DONE)
        return false; /* a write is in progress; the next scan retries */
    entry->seen = writes;
    return memcmp(found, wait->wanted, wait->bytes) == 0;
}

/** Checks all waiters of one kind. The lock is released periodically. That is safe: new waiters check for themselves, and a removed entry
 *  is replaced by one that was already checked. */
static void look_at_all(struct waiting *waiting, enum wait_kind kind)
{
    struct waiting_rest *rest = waiting->rest;
    for (uint32_t i = rest->count, looked = 1; i > 0; looked++) {
        struct entry *entry = &rest->entry[--i];
        bool is_unchanged = kind == WAIT_PAGE && segment_page_writes(rest->segment, entry->place) == entry->seen &&
                            !is_for_old_region(rest, entry); /* the common case, which avoids touching the request */
        if (entry->kind == kind && !is_unchanged && has_come(rest, entry))
            wake(waiting, entry->kept);
        if (looked % LOOK_PART == 0) {
            pthread_mutex_unlock(&rest->lock);
            pthread_mutex_lock(&rest->lock);
            i = i < rest->count ? i : rest->count;
        }
    }
}

static void look_at_rows(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    for (struct row *row = rest->rows; row; row = row->next)
        if (!row->has_turn && segment_page_writes(rest->segment, row->place) != row->seen)
            call_first(waiting, row); /* does not free the FIFO */
}

void waiting_thawed(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    pthread_mutex_lock(&rest->lock);
    look_at_all(waiting, WAIT_THAW);
    pthread_mutex_unlock(&rest->lock);
}

void waiting_unlocked_all(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    atomic_thread_fence(memory_order_seq_cst); /* pairs with the fence in waiting_put() */
    if (atomic_load_explicit(&waiting->count[WAIT_LINE], memory_order_relaxed) == 0)
        return;
    pthread_mutex_lock(&rest->lock);
    look_at_all(waiting, WAIT_LINE);
    pthread_mutex_unlock(&rest->lock);
}

static void look_at_line(struct waiting *waiting, uint64_t line)
{
    struct waiting_rest *rest = waiting->rest;
    for (struct kept *kept = *bucket_of(rest, line), *next; kept; kept = next) {
        next = kept->waiter.next_there;
        if (kept->waiter.wait.place == line && has_come(rest, &rest->entry[kept->waiter.index]))
            wake(waiting, kept);
    }
}

void waiting_unlocked(void *arg, const struct layout_lock *locks, uint32_t count)
{
    struct waiting *waiting = arg;
    struct waiting_rest *rest = waiting->rest;
    uint64_t lines = 0;
    atomic_thread_fence(memory_order_seq_cst); /* pairs with the fence in waiting_put() */
    if (atomic_load_explicit(&waiting->count[WAIT_LINE], memory_order_relaxed) == 0)
        return;
    for (uint32_t i = 0; i < count; i++)
        lines += locks[i].lines;
    pthread_mutex_lock(&rest->lock);
    if (lines > rest->count)
        look_at_all(waiting, WAIT_LINE);
    else
        for (uint32_t i = 0; i < count; i++)
            for (uint32_t line = 0; line < locks[i].lines; line++)
                look_at_line(waiting, locks[i].first_line + line);
    pthread_mutex_unlock(&rest->lock);
}

void waiting_look(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    if (atomic_exchange(&rest->told, true))
        return;
    pthread_mutex_lock(&rest->lock);
    pthread_cond_signal(&rest->changed);
    pthread_mutex_unlock(&rest->lock);
}

/* ---- requests ---- */

void waiting_put(struct waiting *waiting, struct kept *kept)
{
    struct waiting_rest *rest = waiting->rest;
    struct share *share = kept->waiter.share;
    bool is_job = kept->waiter.wait.kind == WAIT_JOB;
    pthread_mutex_lock(&rest->lock);
    if (is_job && !kept->waiter.row)
        kept->waiter.row = make_row(waiting, kept->waiter.wait.place);
    if (!make_room(rest) || (is_job && !kept->waiter.row)) {
        kept->refusal = MCOMP_RESOURCE_EXHAUSTED;
        kept->refusal_text = "the node is out of memory";
        leave_empty_row(waiting, kept);
        workers_put(rest->workers, &kept->task);
        pthread_mutex_unlock(&rest->lock);
        return;
    }
    enter(waiting, kept);
    atomic_thread_fence(memory_order_seq_cst); /* the thread that makes the change checks for waiters, so one of us sees the other */
    if (is_job && !rest->refuses)
        look_at_rows(waiting);
    else if (!is_job && has_come(rest, &rest->entry[kept->waiter.index]))
        wake(waiting, kept);
    else if (rest->refuses && kept->waiter.wait.kind != WAIT_THAW)
        refuse(waiting, kept, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    make_room_in(waiting, share);
    pthread_mutex_unlock(&rest->lock);
}

bool waiting_hold(struct waiting *waiting, struct kept *kept)
{
    struct waiting_rest *rest = waiting->rest;
    kept->waiter.wait.kind = WAIT_LOCK;
    pthread_mutex_lock(&rest->lock);
    bool has_room = make_room(rest);
    if (has_room)
        enter(waiting, kept);
    if (has_room && is_over(rest, kept->waiter.share)) {
        leave(waiting, kept);
        has_room = false;
    }
    pthread_mutex_unlock(&rest->lock);
    return has_room;
}

void waiting_release(struct waiting *waiting, struct kept *kept)
{
    pthread_mutex_lock(&waiting->rest->lock);
    leave(waiting, kept);
    pthread_mutex_unlock(&waiting->rest->lock);
}

bool waiting_has_row(struct waiting *waiting, uint64_t place)
{
    struct waiting_rest *rest = waiting->rest;
    if (atomic_load(&waiting->rows) == 0)
        return false;
    pthread_mutex_lock(&rest->lock);
    bool has_row = find_row(rest, place);
    pthread_mutex_unlock(&rest->lock);
    return has_row;
}

void waiting_end_turn(struct waiting *waiting, struct kept *kept)
{
    struct waiting_rest *rest = waiting->rest;
    struct row *row = kept->waiter.row;
    pthread_mutex_lock(&rest->lock);
    MC_ASSERT(row->has_turn == kept);
    kept->waiter.row = NULL;
    row->has_turn = NULL;
    if (row->first) {
        inform_row(rest, row, &kept->waiter.wait);
        look_at_rows(waiting);
    }
    free_row_if_empty(waiting, row);
    pthread_mutex_unlock(&rest->lock);
}

void waiting_set_alarm(struct waiting *waiting, struct alarm *alarm, uint64_t at_ns)
{
    struct waiting_rest *rest = waiting->rest;
    pthread_mutex_lock(&rest->lock);
    alarm->timer.kind = IS_ALARM;
    if (at_ns == UINT64_MAX)
        timers_stop(&rest->timers, &alarm->timer);
    else if (!atomic_load(&alarm->rang))
        timers_set(&rest->timers, &alarm->timer, at_ns);
    if (at_ns < rest->wake_ns)
        pthread_cond_signal(&rest->changed);
    pthread_mutex_unlock(&rest->lock);
}

/** Refuses the connection's requests that were checked before its `revocations`-th loss of rights, or all of them if that is 0. */
static void refuse_watching(struct waiting *waiting, const struct conn *conn, struct share *share, uint32_t revocations)
{
    struct waiting_rest *rest = waiting->rest;
    if (atomic_load(&waiting->watching) == 0)
        return;
    pthread_mutex_lock(&rest->lock);
    for (struct kept *kept = share->oldest, *newer; kept; kept = newer) {
        newer = kept->waiter.newer;
        if (kept->conn == conn && waiting_is_watching(kept->waiter.wait.kind) && (!revocations || kept->revocations < revocations))
            refuse(waiting, kept, MCOMP_UNAVAILABLE, revocations ? "the client's rights changed while the request waited" : NODE_STOPPING_TEXT);
    }
    pthread_mutex_unlock(&rest->lock);
}

void waiting_end(struct waiting *waiting, const struct conn *conn, struct share *share)
{
    refuse_watching(waiting, conn, share, 0);
}

void waiting_revoke(struct waiting *waiting, const struct conn *conn, struct share *share, uint32_t revocations)
{
    if (revocations > 0)
        refuse_watching(waiting, conn, share, revocations);
}

/* ---- the thread ---- */

/** Handles the expired timer of a request, a FIFO or the alarm. */
static void ring(struct waiting *waiting, struct timer *timer)
{
    if (timer->kind == IS_ROW) {
        call_first(waiting, (struct row *)(void *)((char *)timer - offsetof(struct row, timer)));
        return;
    }
    if (timer->kind == IS_REQUEST) {
        wake(waiting, (struct kept *)(void *)((char *)timer - offsetof(struct kept, waiter.timer)));
        return;
    }
    struct alarm *alarm = (struct alarm *)(void *)((char *)timer - offsetof(struct alarm, timer));
    atomic_store(&alarm->rang, true);
    workers_put(waiting->rest->workers, &alarm->task);
}

static void sleep_until(struct waiting_rest *rest, uint64_t at_ns)
{
    const struct timespec until = {.tv_sec = (time_t)(at_ns / 1000000000u), .tv_nsec = (long)(at_ns % 1000000000u)};
    rest->wake_ns = at_ns;
    if (at_ns == UINT64_MAX)
        pthread_cond_wait(&rest->changed, &rest->lock);
    else
        (void)pthread_cond_timedwait(&rest->changed, &rest->lock, &until);
}

static void *waiting_main(void *arg)
{
    struct waiting *waiting = arg;
    struct waiting_rest *rest = waiting->rest;
    uint64_t looked_ns = 0, pace_ns = LOOK_PACE_NS;
    (void)pthread_setname_np(pthread_self(), "waiting");
    pthread_mutex_lock(&rest->lock);
    while (!rest->stopping) {
        uint64_t now_ns = clock_mono_ns(), due_ns = timers_due_ns(&rest->timers);
        uint64_t look_ns = looked_ns + (atomic_load(&rest->told) ? pace_ns : LOOK_ALONE_NS);
        if (atomic_load(&waiting->watching) == 0)
            look_ns = UINT64_MAX;
        if (now_ns >= due_ns) {
            ring(waiting, timers_take(&rest->timers, now_ns));
        } else if (now_ns >= look_ns) {
            atomic_store(&rest->told, false);
            look_at_rows(waiting);
            look_at_all(waiting, WAIT_PAGE);
            looked_ns = clock_mono_ns();
            pace_ns = LOOK_REST * (looked_ns - now_ns) > LOOK_PACE_NS ? LOOK_REST * (looked_ns - now_ns) : LOOK_PACE_NS;
        } else {
            sleep_until(rest, due_ns < look_ns ? due_ns : look_ns);
        }
    }
    pthread_mutex_unlock(&rest->lock);
    return NULL;
}

/* ---- startup and shutdown ---- */

static void free_rest(struct waiting_rest *rest)
{
    timers_free(&rest->timers);
    free(rest->entry);
    free(rest->bucket);
    free(rest);
}

enum mcomp_status waiting_start(struct waiting *waiting, struct segment *segment, struct workers *workers, uint64_t bytes_max, struct err *err)
{
    struct waiting_rest *rest = calloc(1, sizeof *rest);
    if (rest) {
        rest->bucket = calloc((size_t)1 << BUCKETS_SHIFT, sizeof(struct kept *));
    }
    if (!rest || !rest->bucket || !make_room(rest)) {
        if (rest)
            free_rest(rest);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for requests that wait");
    }
    rest->segment = segment;
    rest->workers = workers;
    rest->bytes_max = bytes_max;
    rest->seed = clock_mono_ns() * UINT64_C(0xd1342543de82ef95) ^ (uintptr_t)rest;
    pthread_mutex_init(&rest->lock, NULL);
    clock_cond_init(&rest->changed);
    waiting->rest = rest;
    int rc = pthread_create(&rest->thread, NULL, waiting_main, waiting);
    if (rc == 0)
        return MCOMP_OK;
    waiting->rest = NULL;
    free_rest(rest);
    return err_thread(err, rc, "start the thread of requests that wait");
}

void waiting_refuse_all(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    if (!rest)
        return;
    pthread_mutex_lock(&rest->lock);
    rest->refuses = true;
    for (uint32_t i = rest->count; i > 0; i--)
        if (rest->entry[i - 1].kind == WAIT_LINE || waiting_is_watching(rest->entry[i - 1].kind))
            refuse(waiting, rest->entry[i - 1].kept, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    pthread_mutex_unlock(&rest->lock);
}

void waiting_stop(struct waiting *waiting)
{
    struct waiting_rest *rest = waiting->rest;
    if (!rest)
        return;
    pthread_mutex_lock(&rest->lock);
    rest->stopping = true;
    pthread_cond_signal(&rest->changed);
    pthread_mutex_unlock(&rest->lock);
    pthread_join(rest->thread, NULL);
    MC_ASSERT(rest->count == 0);
    pthread_cond_destroy(&rest->changed);
    pthread_mutex_destroy(&rest->lock);
    free_rest(rest);
    waiting->rest = NULL;
}
