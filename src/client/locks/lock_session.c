/* SPDX-License-Identifier: Apache-2.0 */
#include "client/locks/lock_session.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/le.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "client/conn/send.h"
#include "client/locks/by_name.h"
#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/submit.h"
#include "core/regions/lock_table.h"

#define LEASE_MS 10000u /* lease assumed until the node's first response */
#define LEASE_MS_MIN 1000u
#define LEASE_MS_MAX 30000u
#define RENEWALS 3u         /* renewals per lease period */
#define RETRY_NS 100000000u /* delay before a failed background request is retried */
#define BURST_RETRIES 3u

enum lock_state { LOCK_REQUESTED, LOCK_HELD, LOCK_LOST, LOCK_RELEASING };

/** A background request, which no caller waits for. */
struct background_request {
    struct query query; /* its `arg` points to this request */
    struct op *op;      /* NULL unless the request is in flight */
    /** Called when the request succeeds (OK) or fails permanently. */
    void (*done)(struct background_request *background, enum mcomp_status status);
    struct node_locks *node_state;
    struct mcomp_lock *lock; /* NULL if the request applies to all locks on the node */
};

TAILQ_HEAD(lock_list, mcomp_lock);

/** A session's locks and lease on one node. */
struct node_locks {
    struct lock_session *lock_session;
    struct conn *conn;
    struct lock_list locks; /* locks in state HELD or LOST */
    uint32_t pending_takes; /* number of lock requests in flight */
    uint32_t epoch;         /* conn->epoch of the connection on which these locks were acquired or reclaimed */
    uint32_t lease_ms;
    /* last requested lease length, or 0. Sent with each Take, in case the server has restarted */
    uint32_t requested_lease_ms;
    uint32_t deferred_lease_ms; /* a shorter one that was requested while other locks relied on that, or 0 */
    uint64_t lease_ticket;
    uint64_t expiry_ns, renew_ns;    /* our estimate of the lease's expiry, and when to renew it */
    _Atomic uint64_t expiry_boot_ns; /* expiry on CLOCK_BOOTTIME, which also runs during suspend; read by any thread */
    struct background_request keep;
    Mcomp__V1__KeepOwner keep_message;
};

struct lock_session {
    struct mcomp_queue *queue;
    struct query alarm; /* never sent; only lets the renewal timer's operation find this session */
    uint8_t owner[QUEUE_NAME_BYTES];
    uint64_t tickets;
    struct lock_list others; /* locks in state REQUESTED or RELEASING */
    char name[MCOMP_LOCK_NAME_BYTES];
    struct node_locks *node_states[]; /* owned; indexed by node, NULL until first used */
};

struct mcomp_lock {
    TAILQ_ENTRY(mcomp_lock) link;
    struct mcomp_lock *next; /* link in the list of locks to release; see lock_release_link() */
    struct node_locks *node_state;
    uint64_t address, value, memory, holder;
    uint8_t fence[ATOMIC_WORD_BYTES]; /* `value` in the grid's byte order */
    bool take_pending;                /* the caller's take operation is in flight */
    bool taken;                       /* the node granted the lock */
    bool is_stale;                    /* the grant's request is so old that the lease may have expired since */
    uint8_t retries_left;             /* after a refusal because the client has too many locks and requests */
    uint32_t lease_ms;                /* the lease that the caller relies on */
    uint64_t deadline_ns;             /* end of the caller's wait */
    _Atomic uint8_t state;            /* enum lock_state; read by any thread */
    Mcomp__V1__Take take;
    Mcomp__V1__Release release;
    struct query query;                   /* query of the caller's take operation */
    struct background_request background; /* used to reclaim or release the lock */
    mcomp_callback callback;
    void *arg;
    struct mcomp_lock_options options;
    char name[MCOMP_LOCK_NAME_BYTES];
};

/* ---- background requests ---- */

static void finish_background(struct piece *piece, enum mcomp_status status)
{
    struct op *op = piece->op;
    struct background_request *background = op->query->arg;
    piece_drop(piece);
    op_end_internal(op);
    background->op = NULL;
    background->done(background, status);
}

static void on_background_done(struct piece *piece)
{
    finish_background(piece, MCOMP_OK);
}

static void on_background_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *reason)
{
    (void)outcome; /* all background requests are idempotent */
    finish_background(piece, reason->code);
}

static const struct role role_background = {.done = on_background_done, .failed = on_background_failed};

/** Sends a background request, which is resent after each reconnect. Does nothing if it is already in flight. If memory
 *  runs out, the renewal timer retries. */
static void send_background(struct background_request *background, enum wire_op kind, void *message, query_taker *take,
                            void (*done)(struct background_request *background, enum mcomp_status status))
{
    struct conn *conn = background->node_state->conn;
    struct op *op = background->op ? NULL : op_internal(conn->queue, &role_background);
    struct piece *piece = op ? piece_new(op, conn, kind) : NULL;
    if (op && !piece)
        op_end_internal(op);
    if (!piece)
        return;
    background->query = query_create(kind, message, take, background);
    background->done = done;
    background->op = op;
    op->query = &background->query;
    /* Nothing may overtake a Take of its own lock. */
    if (background->lock ? background->lock->take_pending : background->node_state->epoch != conn->epoch)
        conn_append(conn, piece);
    else
        conn_append_urgent(conn, piece);
}

/* ---- the lease ---- */

/** Schedules the renewal timer for `at_ns`, unless it is due earlier. */
static void set_alarm(struct lock_session *lock_session, uint64_t at_ns)
{
    if (at_ns < lock_session->queue->alarm->deadline_ns)
        op_set_deadline(lock_session->queue->alarm, at_ns);
}

static void mark_all_lost(struct node_locks *node_state);

static void set_expiry(struct node_locks *node_state, uint64_t expiry_ns)
{
    node_state->expiry_ns = expiry_ns;
    atomic_store_explicit(&node_state->expiry_boot_ns, expiry_ns + clock_ns(CLOCK_BOOTTIME) - clock_mono_ns(),
                          memory_order_relaxed);
}

/** Records the lease length that the node may apply from now on. */
static void set_lease(struct node_locks *node_state, uint32_t lease_ms)
{
    uint64_t now_ns = clock_mono_ns(), lease_ns = lease_ms * NS_PER_MS;
    node_state->lease_ms = lease_ms;
    node_state->renew_ns = earlier(node_state->renew_ns, now_ns + lease_ns / RENEWALS);
    if (now_ns + lease_ns < node_state->expiry_ns)
        set_expiry(node_state, now_ns + lease_ns);
    set_alarm(node_state->lock_session, node_state->renew_ns);
}

/** Extends the lease after a response to a request sent at `sent_ns`. If the lease has already expired, the locks stay
 *  lost, since the caller may have seen that. */
static void extend_lease(struct node_locks *node_state, uint64_t sent_ns)
{
    uint64_t lease_ns = node_state->lease_ms * NS_PER_MS;
    if (clock_mono_ns() >= node_state->expiry_ns)
        mark_all_lost(node_state);
    if (sent_ns + lease_ns <= node_state->expiry_ns)
        return; /* this request waited for a lock, and later requests have extended the lease further */
    node_state->renew_ns = sent_ns + lease_ns / RENEWALS;
    set_expiry(node_state, sent_ns + lease_ns);
}

static void mark_lost(struct mcomp_lock *lock)
{
    if (atomic_load(&lock->state) != LOCK_HELD)
        return;
    atomic_store(&lock->state, LOCK_LOST);
    if (lock->options.lost)
        lock->options.lost(lock->options.arg, lock);
}

/* ---- releasing ---- */

static void free_if_done(struct mcomp_lock *lock)
{
    if (lock->take_pending || lock->background.op)
        return;
    TAILQ_REMOVE(&lock->node_state->lock_session->others, lock, link);
    free(lock);
}

static void on_released(struct background_request *background, enum mcomp_status status)
{
    if (status == MCOMP_OK)
        extend_lease(background->node_state, background->query.sent_ns);
    free_if_done(background->lock);
}

static void submit_release(struct mcomp_lock *lock,
                           void (*done)(struct background_request *background, enum mcomp_status status))
{
    lock->release = (Mcomp__V1__Release)MCOMP__V1__RELEASE__INIT;
    lock->release.address = lock->address;
    lock->release.owner = lock->take.owner;
    lock->release.ticket = lock->take.ticket;
    lock->release.value = lock->value;
    lock->release.memory = lock->memory;
    send_background(&lock->background, WIRE_OP_RELEASE, &lock->release, NULL, done);
}

static void send_release(struct mcomp_lock *lock)
{
    struct lock_session *lock_session = lock->node_state->lock_session;
    submit_release(lock, on_released);
    if (!lock->background.op)
        set_alarm(lock_session, lock_session->queue->now_ns + RETRY_NS);
}

static void on_lost_lock_released(struct background_request *background, enum mcomp_status status UNUSED)
{
    if (atomic_load(&background->lock->state) == LOCK_RELEASING)
        send_release(background->lock);
}

/** Releases a lost lock on the node so that others can take it. The caller keeps its handle. */
static void release_lost_lock(struct mcomp_lock *lock)
{
    submit_release(lock, on_lost_lock_released);
}

void lock_session_release(struct mcomp_lock *lock)
{
    enum lock_state state = atomic_load(&lock->state);
    if (state == LOCK_HELD || state == LOCK_LOST) {
        TAILQ_REMOVE(&lock->node_state->locks, lock, link);
        TAILQ_INSERT_TAIL(&lock->node_state->lock_session->others, lock, link);
    }
    atomic_store(&lock->state, LOCK_RELEASING);
    if (lock->node_state->deferred_lease_ms)
        set_alarm(lock->node_state->lock_session, 0);
    if (!lock->background.op) /* otherwise a reclaim is in flight, and the release follows it */
        send_release(lock);
}

/* ---- reclaiming ---- */

static bool handle_reclaim_result(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct background_request *background = query->arg;
    background->lock->taken = response->take->taken;
    return true;
}

static void on_reclaimed(struct background_request *background, enum mcomp_status status)
{
    struct mcomp_lock *lock = background->lock;
    if (status == MCOMP_OK) {
        background->node_state->epoch = background->node_state->conn->epoch;
        extend_lease(background->node_state, background->query.sent_ns);
    }
    if (atomic_load(&lock->state) == LOCK_RELEASING)
        send_release(lock);
    else if (atomic_load(&lock->state) == LOCK_LOST)
        release_lost_lock(lock);
    else if (status != MCOMP_OK || !lock->taken)
        mark_lost(lock);
}

/** Reclaims all held locks, because the node has forgotten them or associates them with an older connection. */
static void reclaim_all(struct node_locks *node_state)
{
    struct mcomp_lock *lock;
    TAILQ_FOREACH (lock, &node_state->locks, link) {
        lock->take.address = lock->address;
        lock->take.lock = (char *)"";
        lock->take.value = lock->value;
        lock->take.memory = lock->memory;
        lock->take.lease_ms = node_state->requested_lease_ms;
        if (atomic_load(&lock->state) == LOCK_HELD)
            send_background(&lock->background, WIRE_OP_TAKE, &lock->take, handle_reclaim_result, on_reclaimed);
    }
}

/* ---- renewing ---- */

static bool handle_renewal_result(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct background_request *background = query->arg;
    const Mcomp__V1__KeepOwnerResult *result = response->keep_owner;
    struct mcomp_lock *lock, *next;
    if (!result->known)
        background->node_state->epoch--; /* a mismatched epoch makes the renewal timer reclaim all locks */
    for (lock = TAILQ_FIRST(&background->node_state->locks); lock; lock = next) {
        next = TAILQ_NEXT(lock, link);
        for (size_t i = 0; i < result->n_lost; i++)
            if (result->lost[i] == lock->take.ticket)
                mark_lost(lock);
    }
    return true;
}

static void on_renewed(struct background_request *background, enum mcomp_status status)
{
    if (status == MCOMP_OK)
        extend_lease(background->node_state, background->query.sent_ns);
    set_alarm(background->node_state->lock_session, 0);
}

/** Marks all locks on the node as lost, because the lease has expired by our clock. */
static void mark_all_lost(struct node_locks *node_state)
{
    struct mcomp_lock *lock;
    TAILQ_FOREACH (lock, &node_state->locks, link) {
        if (atomic_load(&lock->state) != LOCK_HELD)
            continue;
        mark_lost(lock);
        if (!lock->background.op)
            release_lost_lock(lock);
    }
}

static bool holds_any_lock(const struct node_locks *node_state)
{
    const struct mcomp_lock *lock = TAILQ_FIRST(&node_state->locks);
    while (lock && atomic_load(&lock->state) != LOCK_HELD)
        lock = TAILQ_NEXT(lock, link);
    return lock;
}

/** Shortens the lease once no lock relies on a longer one. */
static void apply_deferred_lease(struct node_locks *node_state)
{
    const uint32_t lease_ms = node_state->deferred_lease_ms;
    const struct mcomp_lock *lock;
    if (!lease_ms || node_state->pending_takes)
        return;
    TAILQ_FOREACH (lock, &node_state->locks, link)
        if (lock->lease_ms > lease_ms && atomic_load(&lock->state) == LOCK_HELD)
            return;
    node_state->requested_lease_ms = lease_ms;
    node_state->deferred_lease_ms = 0;
    set_lease(node_state, MIN(lease_ms, node_state->lease_ms));
    reclaim_all(node_state); /* sends the new lease */
}

/** Expires, reclaims or renews the locks on one node, as needed. Returns when to run again. */
static uint64_t maintain_node(struct node_locks *node_state, uint64_t now_ns)
{
    if (now_ns >= node_state->expiry_ns)
        mark_all_lost(node_state);
    apply_deferred_lease(node_state);
    if (node_state->pending_takes == 0 && !holds_any_lock(node_state))
        return NEVER;
    if (node_state->epoch != node_state->conn->epoch)
        reclaim_all(node_state);
    if (now_ns >= node_state->renew_ns) {
        send_background(&node_state->keep, WIRE_OP_KEEP_OWNER, &node_state->keep_message, handle_renewal_result,
                        on_renewed);
        node_state->renew_ns = now_ns + RETRY_NS;
    }
    return now_ns < node_state->expiry_ns ? earlier(node_state->expiry_ns, node_state->renew_ns) : node_state->renew_ns;
}

static void on_alarm(struct op *op, bool cancelled UNUSED)
{
    struct lock_session *lock_session = op->query->arg;
    struct mcomp_lock *lock;
    uint64_t now_ns = lock_session->queue->now_ns, next_ns = NEVER;
    op->deadline_ns = NEVER;
    for (uint32_t node = 0; node < config_listed_nodes(&lock_session->queue->grid->config); node++)
        if (lock_session->node_states[node])
            next_ns = earlier(next_ns, maintain_node(lock_session->node_states[node], now_ns));
    TAILQ_FOREACH (lock, &lock_session->others, link)
        if (atomic_load(&lock->state) == LOCK_RELEASING && !lock->background.op)
            send_release(lock); /* retry after running out of memory */
    set_alarm(lock_session, next_ns);
}

static const struct role role_alarm = {.on_time = on_alarm};

/* ---- taking ---- */

static struct lock_session *open_session(struct mcomp_queue *queue)
{
    struct lock_session *lock_session = calloc(1, sizeof *lock_session + GRID_NODES_MAX * sizeof(struct node_locks *));
    struct op *alarm = lock_session ? op_internal(queue, &role_alarm) : NULL;
    char host[64] = "";
    if (!alarm) {
        free(lock_session);
        return NULL;
    }
    lock_session->queue = queue;
    lock_session->alarm.arg = lock_session;
    alarm->query = &lock_session->alarm;
    TAILQ_INIT(&lock_session->others);
    queue_choose_name(queue, lock_session->owner);
    (void)gethostname(host, sizeof host - 1);
    snprintf(lock_session->name, sizeof lock_session->name, "%s %ld", host, (long)getpid());
    queue->alarm = alarm;
    queue->lock_session = lock_session;
    return lock_session;
}

static struct node_locks *get_node_state(struct lock_session *lock_session, uint32_t node)
{
    struct node_locks *node_state = lock_session->node_states[node];
    struct conn *conn = conn_get(lock_session->queue, node);
    if (node_state || !conn)
        return node_state;
    node_state = calloc(1, sizeof *node_state);
    if (!node_state)
        return NULL;
    *node_state = (struct node_locks){.lock_session = lock_session,
                                      .conn = conn,
                                      .lease_ms = LEASE_MS,
                                      .renew_ns = NEVER,
                                      .keep = {.node_state = node_state}};
    TAILQ_INIT(&node_state->locks);
    node_state->keep_message = (Mcomp__V1__KeepOwner)MCOMP__V1__KEEP_OWNER__INIT;
    node_state->keep_message.owner = (ProtobufCBinaryData){QUEUE_NAME_BYTES, lock_session->owner};
    lock_session->node_states[node] = node_state;
    return node_state;
}

static bool handle_take_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_lock *lock = query->arg;
    const Mcomp__V1__TakeResult *result = response->take;
    struct node_locks *node_state = lock->node_state;
    uint32_t lease_ms = result->lease_ms ? result->lease_ms : node_state->lease_ms;
    if (lease_ms != node_state->lease_ms && lock->take.ticket >= node_state->lease_ticket)
        set_lease(node_state, lease_ms);
    uint64_t lease_ns = earlier(lease_ms, node_state->lease_ms) * NS_PER_MS;
    lock->taken = result->taken;
    lock->is_stale = result->taken && clock_mono_ns() > query->sent_ns + lease_ns - lease_ns / RENEWALS;
    if (lock->is_stale)
        return true;
    lock->address = lock->take.lock[0] ? result->address : lock->address;
    lock->value = result->value;
    lock->memory = result->memory;
    lock->holder = result->holder;
    le64_put(lock->fence, result->value);
    return true;
}

/** Reports a failed lock request to the caller, and withdraws it from the node if it may have been received. */
static void fail_take(struct mcomp_lock *lock, const struct mcomp_completion *completion)
{
    struct mcomp_error error;
    mcomp_callback callback = lock->callback;
    void *arg = lock->arg;
    bool withdrawn = atomic_load(&lock->state) == LOCK_RELEASING,
         was_sent = lock->query.sent_ns && lock->node_state->conn->state == CONN_READY;
    enum mcomp_status status = withdrawn                        ? MCOMP_CANCELLED
                               : completion->status == MCOMP_OK ? MCOMP_DEADLINE_EXCEEDED
                                                                : completion->status;
    if (completion->error)
        error = *completion->error;
    if (withdrawn)
        error_set(&error, status, 0, lock->node_state->conn->node, "the lock was released before it was taken");
    else if (status == MCOMP_DEADLINE_EXCEEDED && was_sent && lock->take.lock[0])
        error_set(&error, status, 0, lock->node_state->conn->node, "the lock %s is held by others", lock->take.lock);
    else if (status == MCOMP_DEADLINE_EXCEEDED && was_sent)
        error_set(&error, status, 0, lock->node_state->conn->node, "the lock at 0x%" PRIx64 " is held by others",
                  lock->address);
    if (withdrawn && lock->taken) /* the node had deferred the request, so the release may have overtaken it */
        send_release(lock);
    else if (completion->status == MCOMP_OK || completion->status == MCOMP_INVALID_ARGUMENT || !lock->query.sent_ns)
        free_if_done(lock);
    else if (!withdrawn)
        lock_session_release(lock);
    callback(arg, &(struct mcomp_completion){status, 0, &error});
}

static void on_take_done(void *arg, const struct mcomp_completion *completion);

static enum mcomp_status submit_take(struct mcomp_lock *lock, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct conn *conn = lock->node_state->conn;
    struct submission submission = {.kind = WIRE_OP_TAKE, .node = conn->node, .query = &lock->query};
    enum mcomp_status status = submit_async(conn->queue, &submission, timeout_ms, on_take_done, lock, error);
    lock->deadline_ns = submission.deadline_ns;
    lock->take_pending = status == MCOMP_OK;
    lock->node_state->pending_takes += lock->take_pending;
    return status;
}

static void on_take_done(void *arg, const struct mcomp_completion *completion)
{
    struct mcomp_lock *lock = arg;
    struct node_locks *node_state = lock->node_state;
    lock->take_pending = false;
    node_state->pending_takes--;
    if (node_state->deferred_lease_ms)
        set_alarm(node_state->lock_session, 0);
    if (completion->status == MCOMP_OK)
        extend_lease(node_state, lock->query.sent_ns);
    /* In a burst, the request may have overtaken the releases of earlier locks. */
    bool is_early = completion->status == MCOMP_FAILED_PRECONDITION && lock->retries_left > 0;
    lock->retries_left -= is_early;
    if ((!is_early && (completion->status != MCOMP_OK || !lock->taken)) ||
        atomic_load(&lock->state) == LOCK_RELEASING) {
        fail_take(lock, completion);
        return;
    }
    if (is_early || lock->is_stale) { /* the node confirms a stale grant, or queues the ticket again */
        uint64_t left_ms = (lock->deadline_ns - earlier(lock->deadline_ns, clock_mono_ns())) / NS_PER_MS + 1;
        struct mcomp_error error;
        if (submit_take(lock, (uint32_t)earlier(left_ms, MCOMP_NO_TIMEOUT), &error) != MCOMP_OK)
            fail_take(lock, &(struct mcomp_completion){error.status, 0, &error});
        return;
    }
    if (TAILQ_EMPTY(&node_state->locks))
        node_state->epoch = node_state->conn->epoch;
    TAILQ_REMOVE(&node_state->lock_session->others, lock, link);
    TAILQ_INSERT_TAIL(&node_state->locks, lock, link);
    atomic_store(&lock->state, LOCK_HELD);
    set_alarm(node_state->lock_session, node_state->renew_ns);
    lock->callback(lock->arg, &(struct mcomp_completion){MCOMP_OK, 0, NULL});
}

enum mcomp_status lock_check_options(const struct mcomp_lock_options *options, struct mcomp_error *error)
{
    if (options->name && strlen(options->name) >= MCOMP_LOCK_NAME_BYTES)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "the name of a lock's holder has %zu bytes; the maximum is %u", strlen(options->name),
                         MCOMP_LOCK_NAME_BYTES - 1);
    if (options->lease_ms && (options->lease_ms < LEASE_MS_MIN || options->lease_ms > LEASE_MS_MAX))
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a lease of %" PRIu32 " ms is out of range: %u to %u", options->lease_ms, LEASE_MS_MIN,
                         LEASE_MS_MAX);
    return MCOMP_OK;
}

static enum mcomp_status check_take_arguments(const struct mcomp *grid, uint64_t address,
                                              const struct mcomp_lock_options *options, struct mcomp_error *error)
{
    struct submission word = {.kind = WIRE_OP_TAKE, .address = address, .length = ATOMIC_WORD_BYTES};
    if (address % ATOMIC_WORD_BYTES)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a lock cannot be at 0x%" PRIx64 ": its address must be a multiple of %u", address,
                         ATOMIC_WORD_BYTES);
    enum mcomp_status status = lock_check_options(options, error);
    return status == MCOMP_OK ? plan_check_word(grid, &word, error) : status;
}

/** Returns the lease to send for a lock that asks for `lease_ms`. It does not shrink while other locks rely on it. */
static uint32_t choose_lease_ms(const struct node_locks *node_state, uint32_t lease_ms)
{
    uint32_t current_ms = node_state->requested_lease_ms;
    bool is_shorter = lease_ms < (current_ms ? current_ms : LEASE_MS);
    return !lease_ms || (is_shorter && (node_state->pending_takes || holds_any_lock(node_state))) ? current_ms
                                                                                                  : lease_ms;
}

/** Adopts the lease of a new request. Earlier requests get it too, since they may be sent again. */
static void request_lease(struct node_locks *node_state, const Mcomp__V1__Take *take)
{
    struct mcomp_lock *lock;
    node_state->requested_lease_ms = take->lease_ms;
    node_state->lease_ticket = take->ticket;
    TAILQ_FOREACH (lock, &node_state->locks, link)
        lock->take.lease_ms = take->lease_ms;
    TAILQ_FOREACH (lock, &node_state->lock_session->others, link)
        if (lock->node_state == node_state)
            lock->take.lease_ms = take->lease_ms;
}

enum mcomp_status lock_queue_take(struct mcomp_queue *queue, const char *place, uint64_t address,
                                  const struct mcomp_lock_options *options, struct mcomp_lock **out,
                                  uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    static const struct mcomp_lock_options none = {0};
    options = options ? options : &none;
    enum mcomp_status status = check_take_arguments(queue->grid, place ? 0 : address, options, error);
    if (status != MCOMP_OK)
        return status;
    address = place ? lock_by_name_address(config_grid_bytes(&queue->grid->config)) : address;
    uint32_t node = split_node(&queue->grid->segment, address);
    struct lock_session *lock_session = queue->lock_session ? queue->lock_session : open_session(queue);
    struct node_locks *node_state = lock_session ? get_node_state(lock_session, node) : NULL;
    struct mcomp_lock *lock = node_state ? calloc(1, sizeof *lock) : NULL;
    if (!lock)
        return error_memory(error);
    *lock = (struct mcomp_lock){.node_state = node_state,
                                .address = address,
                                .retries_left = node_state->pending_takes > WINDOW_CALLS ? BURST_RETRIES : 0,
                                .background = {.node_state = node_state, .lock = lock},
                                .callback = callback,
                                .arg = arg,
                                .options = *options};
    snprintf(lock->name, sizeof lock->name, "%s", options->name ? options->name : lock_session->name);
    lock->take = (Mcomp__V1__Take)MCOMP__V1__TAKE__INIT;
    lock->take.address = address;
    lock->take.owner = (ProtobufCBinaryData){QUEUE_NAME_BYTES, lock_session->owner};
    lock->take.ticket = ++lock_session->tickets;
    lock->take.shared = options->shared;
    /* the client enforces the timeout itself, by cancelling the request with Release */
    lock->take.wait_ms = options->no_wait ? 0 : UINT32_MAX;
    lock->take.lease_ms = choose_lease_ms(node_state, options->lease_ms);
    lock->take.name = lock->name;
    lock->take.lock = (char *)(place ? place : "");
    lock->query = query_create(WIRE_OP_TAKE, &lock->take, handle_take_result, lock);
    lock->query.begun_ns = clock_mono_ns();
    lock->query.waited_us = &lock->take.waited_us;
    status = submit_take(lock, timeout_ms, error);
    if (status != MCOMP_OK) {
        free(lock);
        return status;
    }
    TAILQ_INSERT_TAIL(&lock_session->others, lock, link);
    uint32_t lease_ms = lock->take.lease_ms;
    if (options->lease_ms)
        node_state->deferred_lease_ms = options->lease_ms == lease_ms ? 0 : options->lease_ms;
    lock->lease_ms = node_state->deferred_lease_ms ? node_state->deferred_lease_ms : lease_ms ? lease_ms : LEASE_MS;
    if (lease_ms != node_state->requested_lease_ms)
        request_lease(node_state, &lock->take);
    /* a longer lease applies only once the node confirms it */
    set_lease(node_state, lease_ms && lease_ms < node_state->lease_ms ? lease_ms : node_state->lease_ms);
    *out = lock;
    return MCOMP_OK;
}

enum mcomp_status mcomp_queue_lock_take(struct mcomp_queue *queue, uint64_t address,
                                        const struct mcomp_lock_options *options, struct mcomp_lock **lock,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                        struct mcomp_error *error)
{
    return lock_queue_take(queue, NULL, address, options, lock, timeout_ms, callback, arg, error);
}

/* ---- closing ---- */

static void send_session_end(struct node_locks *node_state)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    node_state->keep_message.end = true;
    request.op_case = MCOMP__V1__REQUEST__OP_KEEP_OWNER;
    request.keep_owner = &node_state->keep_message;
    conn_send_last(node_state->conn, &request);
}

static void free_locks(struct lock_list *locks)
{
    for (struct mcomp_lock *lock; (lock = TAILQ_FIRST(locks));) {
        TAILQ_REMOVE(locks, lock, link);
        free(lock);
    }
}

void lock_session_close(struct mcomp_queue *queue)
{
    struct lock_session *lock_session = queue->lock_session;
    if (!lock_session)
        return;
    for (uint32_t node = 0; node < config_listed_nodes(&queue->grid->config); node++) {
        struct node_locks *node_state = lock_session->node_states[node];
        if (!node_state)
            continue;
        send_session_end(node_state);
        free_locks(&node_state->locks);
        free(node_state);
    }
    free_locks(&lock_session->others);
    free(lock_session);
    queue->lock_session = NULL;
}

bool lock_session_is_busy(const struct mcomp_queue *queue)
{
    const struct lock_session *lock_session = queue->lock_session;
    bool busy = lock_session && !TAILQ_EMPTY(&lock_session->others);
    for (uint32_t node = 0; lock_session && node < config_listed_nodes(&queue->grid->config); node++)
        busy |= lock_session->node_states[node] && !TAILQ_EMPTY(&lock_session->node_states[node]->locks);
    return busy;
}

bool lock_session_is_reclaiming(const struct mcomp_queue *queue)
{
    const struct lock_session *lock_session = queue->lock_session;
    const struct mcomp_lock *lock = NULL;
    for (uint32_t node = 0; lock_session && !lock && node < config_listed_nodes(&queue->grid->config); node++) {
        lock = lock_session->node_states[node] ? TAILQ_FIRST(&lock_session->node_states[node]->locks) : NULL;
        while (lock && !lock->background.op)
            lock = TAILQ_NEXT(lock, link);
    }
    return lock;
}

/* ---- thread-safe accessors ---- */

struct mcomp_lock **lock_release_link(struct mcomp_lock *lock)
{
    return &lock->next;
}

struct mcomp_queue *lock_session_queue(const struct mcomp_lock *lock)
{
    return lock->node_state->lock_session->queue;
}

int mcomp_lock_is_held(const struct mcomp_lock *lock)
{
    return atomic_load(&lock->state) == LOCK_HELD &&
           clock_ns(CLOCK_BOOTTIME) < atomic_load_explicit(&lock->node_state->expiry_boot_ns, memory_order_relaxed);
}

enum mcomp_status mcomp_lock_fence(const struct mcomp_lock *lock, struct mcomp_txn *txn, struct mcomp_error *error)
{
    size_t skip = lock->take.shared ? 2 : 0; /* skip the count of shared holders, which may change */
    return txn_compare_address(txn, lock->address + skip, lock->fence + skip, sizeof lock->fence - skip, error);
}

uint64_t mcomp_lock_number(const struct mcomp_lock *lock)
{
    return lock->value >> 16;
}

uint64_t mcomp_lock_address(const struct mcomp_lock *lock)
{
    return lock->address;
}

uint64_t mcomp_lock_holder_id(const struct mcomp_lock *lock)
{
    return lock->holder;
}
