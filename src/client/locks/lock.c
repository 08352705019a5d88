/* SPDX-License-Identifier: Apache-2.0 */
/** Blocking lock API. All locks of a handle share one queue, and one thread at a time (the leader) runs it on behalf of
 *  all waiting threads. When no thread is waiting, a background thread runs it periodically, to renew leases and
 *  reconnect. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/text.h"
#include "client/call.h"
#include "client/locks/by_name.h"
#include "client/locks/lock_session.h"

#define WATCH_MS_MAX 60000u
#define POLL_NS UINT64_C(250000000) /* background poll interval; a lost connection must be restored within a second */
/* shorter poll interval while reclaiming locks, which takes several round trips */
#define RECLAIM_POLL_NS UINT64_C(10000000)

/** A thread that is waiting for a lock. */
struct lock_waiter {
    TAILQ_ENTRY(lock_waiter) link; /* link in lock_dispatcher.waiters, until the request is done */
    struct lock_waiter *next;      /* link in lock_dispatcher.requests */
    pthread_cond_t woken;          /* signalled when done, or when this thread should become the leader */
    const char *place;             /* NULL for a lock by address */
    uint64_t address;
    const struct mcomp_lock_options *options; /* may be NULL */
    struct mcomp_lock **lock;
    uint32_t timeout_ms;
    struct lock_dispatcher *locker;
    bool done;
    enum mcomp_status status;
    struct mcomp_error *error; /* borrowed from the caller; may be NULL */
};

struct lock_dispatcher {
    struct mcomp_queue *queue; /* owned; used only by the current leader */
    int wake_fd;               /* eventfd that wakes the leader when there is new work */
    pthread_t thread;
    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t stop;
    bool has_leader, stopping;
    bool idle; /* the background thread sleeps until the next lock is taken */
    TAILQ_HEAD(, lock_waiter) waiters;
    struct lock_waiter *requests, **requests_end; /* lock requests for the leader to submit, in order */
    struct mcomp_lock *releases;                  /* locks for the leader to release, in any order */
};

/* ---- running the queue ---- */

/** Completes a waiter and wakes its thread. */
static void complete_waiter_locked(struct lock_waiter *waiter, enum mcomp_status status)
{
    waiter->status = status;
    waiter->done = true;
    TAILQ_REMOVE(&waiter->locker->waiters, waiter, link);
    pthread_cond_signal(&waiter->woken);
}

static void on_lock_taken(void *arg, const struct mcomp_completion *completion)
{
    struct lock_waiter *waiter = arg;
    if (completion->error && waiter->error)
        *waiter->error = *completion->error;
    LOCK_GUARD(&waiter->locker->lock);
    complete_waiter_locked(waiter, completion->status);
}

/** Submits the pending lock requests and releases. The caller is the leader. Drops the mutex while it works. */
static void submit_pending_locked(struct lock_dispatcher *locker)
{
    struct lock_waiter *waiter = locker->requests;
    struct mcomp_lock *lock = locker->releases;
    locker->requests = NULL;
    locker->requests_end = &locker->requests;
    locker->releases = NULL;
    pthread_mutex_unlock(&locker->lock);
    for (struct mcomp_lock *next; lock; lock = next) {
        next = *lock_release_link(lock);
        lock_session_release(lock);
    }
    for (struct lock_waiter *next; waiter; waiter = next) {
        next = waiter->next; /* the waiter may be freed once it is done */
        enum mcomp_status status =
            lock_queue_take(locker->queue, waiter->place, waiter->address, waiter->options, waiter->lock,
                            waiter->timeout_ms, on_lock_taken, waiter, waiter->error);
        if (status == MCOMP_OK)
            continue;
        pthread_mutex_lock(&locker->lock);
        complete_waiter_locked(waiter, status);
        pthread_mutex_unlock(&locker->lock);
    }
    mcomp_queue_flush(locker->queue);
    pthread_mutex_lock(&locker->lock);
}

/** Becomes the leader (the thread that runs the shared queue), and runs the queue until `waiter` is done, or once
 *  without blocking if it is NULL. There must be no other leader. */
static void run_as_leader_locked(struct lock_dispatcher *locker, const struct lock_waiter *waiter)
{
    struct pollfd polled[] = {{.fd = mcomp_queue_fd(locker->queue), .events = POLLIN},
                              {.fd = locker->wake_fd, .events = POLLIN}};
    uint64_t times;
    locker->has_leader = true;
    do {
        submit_pending_locked(locker);
        if (waiter && waiter->done)
            break;
        pthread_mutex_unlock(&locker->lock);
        if (waiter)
            (void)poll(polled, 2, -1);
        if (polled[1].revents)
            (void)!read(locker->wake_fd, &times, sizeof times);
        (void)mcomp_queue_run(locker->queue, 0);
        pthread_mutex_lock(&locker->lock);
    } while (waiter && !waiter->done);
    locker->has_leader = false;
    if (!TAILQ_EMPTY(&locker->waiters))
        pthread_cond_signal(&TAILQ_FIRST(&locker->waiters)->woken);
}

/** Wakes the leader, if there is one, to pick up new work. */
static void wake_leader_locked(struct lock_dispatcher *locker)
{
    uint64_t one = 1;
    if (locker->has_leader)
        (void)!write(locker->wake_fd, &one, sizeof one);
}

static void *dispatcher_main(void *arg)
{
    struct lock_dispatcher *locker = arg;
    (void)pthread_setname_np(pthread_self(), "mcomp-locks");
    LOCK_GUARD(&locker->lock);
    while (!locker->stopping) {
        uint64_t until_ns =
            clock_mono_ns() +
            (!locker->has_leader && lock_session_is_reclaiming(locker->queue) ? RECLAIM_POLL_NS : POLL_NS);
        (void)clock_cond_wait(&locker->stop, &locker->lock, locker->idle ? NEVER : until_ns);
        if (locker->has_leader)
            continue;
        run_as_leader_locked(locker, NULL);
        locker->idle = !lock_session_is_busy(locker->queue);
    }
    return NULL;
}

/* ---- setup and teardown ---- */

void lock_dispatcher_close(struct lock_dispatcher *locker)
{
    if (!locker)
        return;
    pthread_mutex_lock(&locker->lock);
    locker->stopping = true;
    pthread_cond_signal(&locker->stop);
    pthread_mutex_unlock(&locker->lock);
    pthread_join(locker->thread, NULL);
    mcomp_queue_close(locker->queue);
    close(locker->wake_fd);
    pthread_cond_destroy(&locker->stop);
    pthread_mutex_destroy(&locker->lock);
    free(locker);
}

static enum mcomp_status open_dispatcher(struct mcomp *grid, struct lock_dispatcher **out, struct mcomp_error *error)
{
    struct err err;
    struct lock_dispatcher *locker = calloc(1, sizeof *locker);
    if (!locker)
        return error_memory(error);
    enum mcomp_status status = mcomp_queue_open(grid, &locker->queue, error);
    if (status != MCOMP_OK) {
        free(locker);
        return status;
    }
    pthread_mutex_init(&locker->lock, NULL);
    TAILQ_INIT(&locker->waiters);
    locker->requests_end = &locker->requests;
    clock_cond_init(&locker->stop);
    locker->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int rc = locker->wake_fd < 0 ? errno : pthread_create(&locker->thread, NULL, dispatcher_main, locker);
    if (rc == 0) {
        *out = locker;
        return MCOMP_OK;
    }
    mcomp_queue_close(locker->queue);
    if (locker->wake_fd >= 0)
        close(locker->wake_fd);
    free(locker);
    err_sys(&err, rc, "start the thread that keeps locks");
    return error_from(error, MCOMP_NO_NODE, &err);
}

/** Returns the handle's lock dispatcher, creating it on first use. */
static enum mcomp_status get_dispatcher(struct mcomp *grid, struct lock_dispatcher **locker, struct mcomp_error *error)
{
    enum mcomp_status status = MCOMP_OK;
    *locker = atomic_load(&grid->locker);
    if (*locker)
        return MCOMP_OK;
    LOCK_GUARD(&grid->lock);
    if (!atomic_load(&grid->locker)) {
        status = open_dispatcher(grid, locker, error);
        if (status == MCOMP_OK)
            atomic_store(&grid->locker, *locker);
    }
    *locker = atomic_load(&grid->locker);
    return status;
}

/* ---- taking and releasing ---- */

enum mcomp_status lock_take(struct mcomp *grid, const char *place, uint64_t address,
                            const struct mcomp_lock_options *options, struct mcomp_lock **lock, uint32_t timeout_ms,
                            struct mcomp_error *error)
{
    struct lock_waiter waiter = {
        .place = place, .address = address, .options = options, .lock = lock, .timeout_ms = timeout_ms, .error = error};
    enum mcomp_status status = get_dispatcher(grid, &waiter.locker, error);
    if (status != MCOMP_OK)
        return status;
    struct lock_dispatcher *locker = waiter.locker;
    pthread_cond_init(&waiter.woken, NULL);
    pthread_mutex_lock(&locker->lock);
    TAILQ_INSERT_TAIL(&locker->waiters, &waiter, link);
    *locker->requests_end = &waiter;
    locker->requests_end = &waiter.next;
    wake_leader_locked(locker);
    if (locker->idle) {
        locker->idle = false;
        pthread_cond_signal(&locker->stop);
    }
    while (!waiter.done) {
        if (locker->has_leader)
            pthread_cond_wait(&waiter.woken, &locker->lock);
        else
            run_as_leader_locked(locker, &waiter);
    }
    pthread_mutex_unlock(&locker->lock);
    pthread_cond_destroy(&waiter.woken);
    return waiter.status;
}

enum mcomp_status mcomp_lock_take(struct mcomp *grid, uint64_t address, const struct mcomp_lock_options *options,
                                  struct mcomp_lock **lock, uint32_t timeout_ms, struct mcomp_error *error)
{
    return lock_take(grid, NULL, address, options, lock, timeout_ms, error);
}

void mcomp_lock_release(struct mcomp_lock *lock)
{
    if (!lock)
        return;
    struct mcomp_queue *queue = lock_session_queue(lock);
    struct lock_dispatcher *locker = atomic_load(&queue->grid->locker);
    if (!locker || locker->queue != queue) {
        lock_session_release(lock);
        return;
    }
    LOCK_GUARD(&locker->lock);
    *lock_release_link(lock) = locker->releases;
    locker->releases = lock;
    if (locker->has_leader)
        wake_leader_locked(locker);
    else
        run_as_leader_locked(locker, NULL);
}

/* ---- querying holders ---- */

static bool handle_holders(const struct query *query, const Mcomp__V1__Response *response)
{
    struct lock_holders *to = query->arg;
    const Mcomp__V1__HoldersResult *from = response->holders;
    to->address = from->address;
    *to->state = (struct mcomp_lock_state){.version = from->version,
                                           .number = from->value >> 16,
                                           .shared = from->total && (from->value & 0xffff) != 0xffff,
                                           .holders = from->total,
                                           .waiting = from->waiting,
                                           .unclaimed = from->unclaimed};
    for (size_t i = 0; i < to->capacity && i < from->total; i++) {
        struct mcomp_lock_holder *holder = &to->list[i];
        *holder = (struct mcomp_lock_holder){0};
        if (i >= from->n_holders)
            continue;
        holder->id = from->holders[i]->id;
        holder->held_ms = from->holders[i]->held_ms;
        text_show(holder->name, sizeof holder->name, from->holders[i]->name, strlen(from->holders[i]->name));
        text_show(holder->user, sizeof holder->user, from->holders[i]->user, strlen(from->holders[i]->user));
    }
    to->waiter_count = MIN(from->n_waiters, to->waiter_capacity);
    for (size_t i = 0; i < to->waiter_count; i++) {
        struct mcomp_lock_holder *waiter = &to->waiters[i];
        *waiter = (struct mcomp_lock_holder){.held_ms = from->waiters[i]->waited_ms};
        text_show(waiter->name, sizeof waiter->name, from->waiters[i]->name, strlen(from->waiters[i]->name));
        text_show(waiter->user, sizeof waiter->user, from->waiters[i]->user, strlen(from->waiters[i]->user));
    }
    return true;
}

enum mcomp_status lock_query_holders(struct mcomp *grid, Mcomp__V1__Holders *request, uint64_t seen, uint32_t wait_ms,
                                     struct lock_holders *holders, struct mcomp_error *error)
{
    request->seen = seen;
    request->with_waiters = holders->waiter_capacity > 0;
    request->wait_ms = MIN(wait_ms, WATCH_MS_MAX);
    return call_node(grid, WIRE_OP_HOLDERS, split_node(&grid->segment, request->address), request, handle_holders,
                     holders, grid->timeout_ms + request->wait_ms, error);
}

static enum mcomp_status query_holders_at(struct mcomp *grid, uint64_t address, uint64_t seen, uint32_t wait_ms,
                                          struct lock_holders *holders, struct mcomp_error *error)
{
    struct submission word = {.address = address, .length = ATOMIC_WORD_BYTES};
    Mcomp__V1__Holders request = MCOMP__V1__HOLDERS__INIT;
    request.address = address;
    enum mcomp_status status = operations[WIRE_OP_COMPARE_AND_SWAP].check(grid, &word, error);
    return status == MCOMP_OK ? lock_query_holders(grid, &request, seen, wait_ms, holders, error) : status;
}

enum mcomp_status lock_list_holders_at(struct mcomp *grid, uint64_t address, struct lock_holders *holders,
                                       struct mcomp_error *error)
{
    return query_holders_at(grid, address, 0, 0, holders, error);
}

enum mcomp_status mcomp_lock_watch(struct mcomp *grid, uint64_t address, uint64_t seen, uint32_t wait_ms,
                                   struct mcomp_lock_state *state, struct mcomp_lock_holder *list, size_t capacity,
                                   struct mcomp_error *error)
{
    struct lock_holders holders = {.state = state, .list = list, .capacity = capacity};
    return query_holders_at(grid, address, seen, wait_ms, &holders, error);
}
