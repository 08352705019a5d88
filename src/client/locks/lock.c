/* SPDX-License-Identifier: Apache-2.0 */
/** Locks as the user has them. Those of a handle are on one queue, which its threads share: whoever needs it runs it, for himself and for all who wait. When
 *  nobody does, a thread of ours looks in now and then, so that the nodes hear of the program and lost connections are made again. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/text.h"
#include "client/call.h"
#include "client/locks/lock_session.h"

#define WATCH_MS_MAX 60000u
#define LOOK_NS UINT64_C(250000000) /* a lost connection must be there again within a second, */
#define CLAIM_NS UINT64_C(10000000) /* and that takes several steps */

/** A thread that takes a lock. */
struct wait {
    TAILQ_ENTRY(wait) link; /* in locker.waits, until it is done */
    struct wait *next;      /* in locker.asks */
    pthread_cond_t woken;   /* it is done, or is to lead */
    uint64_t address;
    const struct mcomp_lock_options *options; /* may be NULL */
    struct mcomp_lock **lock;
    uint32_t timeout_ms;
    struct locker *locker;
    bool done;
    enum mcomp_status status;
    struct mcomp_error *error; /* caller's; may be NULL */
};

struct locker {
    struct mcomp_queue *queue; /* owned; of whoever leads */
    int wake_fd;               /* readable: there is something new for who leads */
    pthread_t thread;
    pthread_mutex_t lock;      /* guards what follows */
    pthread_cond_t stop;
    bool led, stopping;
    bool rests;                /* the thread waits for the first lock */
    TAILQ_HEAD(, wait) waits;
    struct wait *asks, **asks_end;  /* what the next to run the queue is to do, */
    struct mcomp_lock *releases;    /* and this, in no order */
};

/* ---- running the queue ---- */

/** The caller has the lock. */
static void end_wait_locked(struct wait *wait, enum mcomp_status status)
{
    wait->status = status;
    wait->done = true;
    TAILQ_REMOVE(&wait->locker->waits, wait, link);
    pthread_cond_signal(&wait->woken);
}

static void taken(void *arg, const struct mcomp_completion *completion)
{
    struct wait *wait = arg;
    if (completion->error && wait->error)
        *wait->error = *completion->error;
    LOCK_GUARD(&wait->locker->lock);
    end_wait_locked(wait, completion->status);
}

/** Do what others want to be done. The caller leads, and has the lock; not while this works. */
static void do_asked_locked(struct locker *locker)
{
    struct wait *wait = locker->asks;
    struct mcomp_lock *lock = locker->releases;
    locker->asks = NULL;
    locker->asks_end = &locker->asks;
    locker->releases = NULL;
    pthread_mutex_unlock(&locker->lock);
    for (struct mcomp_lock *next; lock; lock = next) {
        next = *lock_session_next(lock);
        lock_session_release(lock);
    }
    for (struct wait *next; wait; wait = next) {
        next = wait->next; /* it may be gone when it is done */
        enum mcomp_status status =
            mcomp_queue_lock_take(locker->queue, wait->address, wait->options, wait->lock, wait->timeout_ms, taken, wait, wait->error);
        if (status == MCOMP_OK)
            continue;
        pthread_mutex_lock(&locker->lock);
        end_wait_locked(wait, status);
        pthread_mutex_unlock(&locker->lock);
    }
    mcomp_queue_flush(locker->queue);
    pthread_mutex_lock(&locker->lock);
}

/** Run the queue for all until this wait is done; NULL: once, without waiting. The caller has the lock, and nobody leads. */
static void lead_locked(struct locker *locker, const struct wait *wait)
{
    struct pollfd polled[] = {{.fd = mcomp_queue_fd(locker->queue), .events = POLLIN}, {.fd = locker->wake_fd, .events = POLLIN}};
    uint64_t times;
    locker->led = true;
    do {
        do_asked_locked(locker);
        if (wait && wait->done)
            break;
        pthread_mutex_unlock(&locker->lock);
        if (wait)
            (void)poll(polled, 2, -1);
        if (polled[1].revents)
            (void)!read(locker->wake_fd, &times, sizeof times);
        (void)mcomp_queue_run(locker->queue, 0);
        pthread_mutex_lock(&locker->lock);
    } while (wait && !wait->done);
    locker->led = false;
    if (!TAILQ_EMPTY(&locker->waits))
        pthread_cond_signal(&TAILQ_FIRST(&locker->waits)->woken);
}

/** Who leads has something new to do. The caller has the lock. */
static void wake_leader_locked(struct locker *locker)
{
    uint64_t one = 1;
    if (locker->led)
        (void)!write(locker->wake_fd, &one, sizeof one);
}

static void *locker_main(void *arg)
{
    struct locker *locker = arg;
    (void)pthread_setname_np(pthread_self(), "mcomp-locks");
    LOCK_GUARD(&locker->lock);
    while (!locker->stopping) {
        uint64_t until_ns = clock_mono_ns() + (!locker->led && lock_session_claims(locker->queue) ? CLAIM_NS : LOOK_NS);
        (void)clock_cond_wait(&locker->stop, &locker->lock, locker->rests ? NEVER : until_ns);
        if (locker->led)
            continue;
        lead_locked(locker, NULL);
        locker->rests = !lock_session_is_busy(locker->queue);
    }
    return NULL;
}

/* ---- life ---- */

void locker_close(struct locker *locker)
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

static enum mcomp_status open_locker(struct mcomp *grid, struct locker **out, struct mcomp_error *error)
{
    struct err err;
    struct locker *locker = calloc(1, sizeof *locker);
    if (!locker)
        return error_memory(error);
    enum mcomp_status status = mcomp_queue_open(grid, &locker->queue, error);
    if (status != MCOMP_OK) {
        free(locker);
        return status;
    }
    pthread_mutex_init(&locker->lock, NULL);
    TAILQ_INIT(&locker->waits);
    locker->asks_end = &locker->asks;
    clock_cond_init(&locker->stop);
    locker->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int rc = locker->wake_fd < 0 ? errno : pthread_create(&locker->thread, NULL, locker_main, locker);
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

/** The handle's, made when first needed. */
static enum mcomp_status get_locker(struct mcomp *grid, struct locker **locker, struct mcomp_error *error)
{
    enum mcomp_status status = MCOMP_OK;
    *locker = atomic_load(&grid->locker);
    if (*locker)
        return MCOMP_OK;
    LOCK_GUARD(&grid->lock);
    if (!atomic_load(&grid->locker)) {
        status = open_locker(grid, locker, error);
        if (status == MCOMP_OK)
            atomic_store(&grid->locker, *locker);
    }
    *locker = atomic_load(&grid->locker);
    return status;
}

/* ---- taking and releasing ---- */

enum mcomp_status mcomp_lock_take(struct mcomp *grid, uint64_t address, const struct mcomp_lock_options *options, struct mcomp_lock **lock,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    struct wait wait = {.address = address, .options = options, .lock = lock, .timeout_ms = timeout_ms, .error = error};
    enum mcomp_status status = get_locker(grid, &wait.locker, error);
    if (status != MCOMP_OK)
        return status;
    struct locker *locker = wait.locker;
    pthread_cond_init(&wait.woken, NULL);
    pthread_mutex_lock(&locker->lock);
    TAILQ_INSERT_TAIL(&locker->waits, &wait, link);
    *locker->asks_end = &wait;
    locker->asks_end = &wait.next;
    wake_leader_locked(locker);
    if (locker->rests) {
        locker->rests = false;
        pthread_cond_signal(&locker->stop);
    }
    while (!wait.done) {
        if (locker->led)
            pthread_cond_wait(&wait.woken, &locker->lock);
        else
            lead_locked(locker, &wait);
    }
    pthread_mutex_unlock(&locker->lock);
    pthread_cond_destroy(&wait.woken);
    return wait.status;
}

void mcomp_lock_release(struct mcomp_lock *lock)
{
    if (!lock)
        return;
    struct mcomp_queue *queue = lock_session_queue(lock);
    struct locker *locker = atomic_load(&queue->grid->locker);
    if (!locker || locker->queue != queue) {
        lock_session_release(lock);
        return;
    }
    LOCK_GUARD(&locker->lock);
    *lock_session_next(lock) = locker->releases;
    locker->releases = lock;
    if (locker->led)
        wake_leader_locked(locker);
    else
        lead_locked(locker, NULL);
}

/* ---- who has it ---- */

struct holders {
    struct mcomp_lock_state *state;
    struct mcomp_lock_holder *list;
    size_t capacity;
};

static bool take_holders(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct holders *to = query->arg;
    const Mcomp__V1__HoldersResult *from = response->holders;
    *to->state = (struct mcomp_lock_state){.version = from->version, .number = from->value >> 16, .shared = from->total && (from->value & 0xffff) != 0xffff,
                                           .holders = from->total, .waiting = from->waiting, .unclaimed = from->unclaimed};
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
    return true;
}

enum mcomp_status mcomp_lock_watch(struct mcomp *grid, uint64_t address, uint64_t seen, uint32_t wait_ms, struct mcomp_lock_state *state,
                                   struct mcomp_lock_holder *list, size_t capacity, struct mcomp_error *error)
{
    struct submission word = {.address = address, .length = ATOMIC_WORD_BYTES};
    struct holders answer = {state, list, capacity};
    Mcomp__V1__Holders wanted = MCOMP__V1__HOLDERS__INIT;
    enum mcomp_status status = operations[WIRE_OP_COMPARE_AND_SWAP].check(grid, &word, error);
    if (status != MCOMP_OK)
        return status;
    wanted.address = address;
    wanted.seen = seen;
    wanted.wait_ms = wait_ms < WATCH_MS_MAX ? wait_ms : WATCH_MS_MAX;
    return call_node(grid, WIRE_OP_HOLDERS, split_node(&grid->segment, address), &wanted, take_holders, &answer, grid->timeout_ms + wanted.wait_ms, error);
}
