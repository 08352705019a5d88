/* SPDX-License-Identifier: Apache-2.0 */
#include "client/locks/lock_session.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/le.h"
#include "client/conn/send.h"
#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/submit.h"

#define LEASE_MS 10000u      /* until the first answer */
#define LEASE_MS_MIN 1000u
#define LEASE_MS_MAX 30000u
#define RENEWALS 3u          /* in a lease */
#define AGAIN_NS 100000000u  /* pause before what could not be done is tried again */

enum lock_state { LOCK_ASKS, LOCK_HELD, LOCK_LOST, LOCK_LEAVES };

/** A request that no caller waits for. */
struct errand {
    struct query query; /* its arg: the errand */
    struct op *op;      /* NULL: it is not under way */
    /** It was answered (OK), or refused for good. */
    void (*done)(struct errand *errand, enum mcomp_status status);
    struct post *post;
    struct mcomp_lock *lock; /* NULL: it concerns all of the post */
};

TAILQ_HEAD(locks, mcomp_lock);

/** What a keeper has at one node. */
struct post {
    struct lock_session *lock_session;
    struct conn *conn;
    struct locks locks;            /* HELD and LOST */
    uint32_t asks;                 /* callers that wait for locks */
    uint32_t epoch;                /* of the connection on which the node knows them */
    uint32_t lease_ms;
    uint32_t wanted_ms;            /* the lease that was asked for last, by this ticket; 0: none was. A new server learns it from each Take */
    uint64_t lease_ticket;
    uint64_t end_ns, renew_ns;     /* of the lease, as far as we know */
    _Atomic uint64_t end_boot_ns;  /* the same as end_ns by a clock that goes on while the machine sleeps. Any thread may look */
    struct errand keep;
    Mcomp__V1__KeepOwner keep_message;
};

struct lock_session {
    struct mcomp_queue *queue;
    struct query alarm; /* only to find the keeper from its operation */
    uint8_t owner[QUEUE_NAME_BYTES];
    uint64_t tickets;
    struct locks others; /* ASKS and LEAVES */
    char name[MCOMP_LOCK_NAME_BYTES];
    struct post *posts[]; /* owned; by node, NULL: never used */
};

struct mcomp_lock {
    TAILQ_ENTRY(mcomp_lock) link;
    struct mcomp_lock *next; /* lock_session_next() */
    struct post *post;
    uint64_t address, value, memory, holder;
    uint8_t fence[ATOMIC_WORD_BYTES]; /* value, as the grid has it */
    bool asks;             /* the caller's operation is under way */
    bool taken;            /* its answer */
    _Atomic uint8_t state; /* enum lock_state; any thread may look */
    Mcomp__V1__Take take;
    Mcomp__V1__Release release;
    struct query query;    /* of the caller's operation */
    struct errand errand;  /* a claim, or the release */
    mcomp_callback callback;
    void *arg;
    struct mcomp_lock_options options;
    char name[MCOMP_LOCK_NAME_BYTES];
};

/* ---- errands ---- */

static void end_errand(struct piece *piece, enum mcomp_status status)
{
    struct op *op = piece->op;
    struct errand *errand = op->query->arg;
    piece_drop(piece);
    op_end_internal(op);
    errand->op = NULL;
    errand->done(errand, status);
}

static void errand_done(struct piece *piece)
{
    end_errand(piece, MCOMP_OK);
}

static void errand_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *why)
{
    (void)outcome; /* all of them may be repeated */
    end_errand(piece, why->code);
}

static const struct role role_errand = {.done = errand_done, .failed = errand_failed};

/** Send it, and again whenever the connection is lost. Does nothing if it is under way; if there is no memory, the alarm tries again. */
static void run_errand(struct errand *errand, enum wire_op kind, void *message, query_taker *take,
                       void (*done)(struct errand *errand, enum mcomp_status status))
{
    struct conn *conn = errand->post->conn;
    struct op *op = errand->op ? NULL : op_internal(conn->queue, &role_errand);
    struct piece *piece = op ? piece_new(op, conn, kind) : NULL;
    if (op && !piece)
        op_end_internal(op);
    if (!piece)
        return;
    errand->query = query_of(kind, message, take, errand);
    errand->done = done;
    errand->op = op;
    op->query = &errand->query;
    conn_append(conn, piece);
}

/* ---- the lease ---- */

/** The alarm is due then, or earlier. */
static void set_alarm(struct lock_session *lock_session, uint64_t at_ns)
{
    if (at_ns < lock_session->queue->alarm->deadline_ns)
        op_set_deadline(lock_session->queue->alarm, at_ns);
}

static void lose_all(struct post *post);

static void set_end(struct post *post, uint64_t end_ns)
{
    post->end_ns = end_ns;
    atomic_store_explicit(&post->end_boot_ns, end_ns + clock_ns(CLOCK_BOOTTIME) - clock_mono_ns(), memory_order_relaxed);
}

/** The node may count with this lease from now on. */
static void set_lease(struct post *post, uint32_t lease_ms)
{
    uint64_t now_ns = clock_mono_ns(), lease_ns = lease_ms * UINT64_C(1000000);
    post->lease_ms = lease_ms;
    post->renew_ns = earlier(post->renew_ns, now_ns + lease_ns / RENEWALS);
    if (now_ns + lease_ns < post->end_ns)
        set_end(post, now_ns + lease_ns);
    set_alarm(post->lock_session, post->renew_ns);
}

/** An answer has come to what was sent then. If it is too late, the caller may have seen that his locks are lost, and lost they stay. */
static void heard(struct post *post, uint64_t sent_ns)
{
    uint64_t lease_ns = post->lease_ms * UINT64_C(1000000);
    if (clock_mono_ns() >= post->end_ns)
        lose_all(post);
    if (sent_ns + lease_ns <= post->end_ns)
        return; /* it has waited for a lock meanwhile */
    post->renew_ns = sent_ns + lease_ns / RENEWALS;
    set_end(post, sent_ns + lease_ns);
}

static void lose(struct mcomp_lock *lock)
{
    if (atomic_load(&lock->state) != LOCK_HELD)
        return;
    atomic_store(&lock->state, LOCK_LOST);
    if (lock->options.lost)
        lock->options.lost(lock->options.arg, lock);
}

/* ---- leaving ---- */

static void free_if_done(struct mcomp_lock *lock)
{
    if (lock->asks || lock->errand.op)
        return;
    TAILQ_REMOVE(&lock->post->lock_session->others, lock, link);
    free(lock);
}

static void released(struct errand *errand, enum mcomp_status status)
{
    if (status == MCOMP_OK)
        heard(errand->post, errand->query.sent_ns);
    free_if_done(errand->lock);
}

static void run_release(struct mcomp_lock *lock, void (*done)(struct errand *errand, enum mcomp_status status))
{
    lock->release = (Mcomp__V1__Release)MCOMP__V1__RELEASE__INIT;
    lock->release.address = lock->address;
    lock->release.owner = lock->take.owner;
    lock->release.ticket = lock->take.ticket;
    lock->release.value = lock->value;
    lock->release.memory = lock->memory;
    run_errand(&lock->errand, WIRE_OP_RELEASE, &lock->release, NULL, done);
}

static void send_release(struct mcomp_lock *lock)
{
    struct lock_session *lock_session = lock->post->lock_session;
    run_release(lock, released);
    if (!lock->errand.op)
        set_alarm(lock_session, lock_session->queue->now_ns + AGAIN_NS);
}

static void given_back(struct errand *errand, enum mcomp_status status UNUSED)
{
    if (atomic_load(&errand->lock->state) == LOCK_LEAVES)
        send_release(errand->lock);
}

/** It is lost to the caller, who still has the handle: let others have it. */
static void give_back(struct mcomp_lock *lock)
{
    run_release(lock, given_back);
}

void lock_session_release(struct mcomp_lock *lock)
{
    enum lock_state state = atomic_load(&lock->state);
    if (state == LOCK_HELD || state == LOCK_LOST) {
        TAILQ_REMOVE(&lock->post->locks, lock, link);
        TAILQ_INSERT_TAIL(&lock->post->lock_session->others, lock, link);
    }
    atomic_store(&lock->state, LOCK_LEAVES);
    if (!lock->errand.op) /* else it is being claimed, and released behind that */
        send_release(lock);
}

/* ---- claiming ---- */

static bool take_claim(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct errand *errand = query->arg;
    errand->lock->taken = response->take->taken;
    return true;
}

static void claimed(struct errand *errand, enum mcomp_status status)
{
    struct mcomp_lock *lock = errand->lock;
    if (status == MCOMP_OK) {
        errand->post->epoch = errand->post->conn->epoch;
        heard(errand->post, errand->query.sent_ns);
    }
    if (atomic_load(&lock->state) == LOCK_LEAVES)
        send_release(lock);
    else if (atomic_load(&lock->state) == LOCK_LOST)
        give_back(lock);
    else if (status != MCOMP_OK || !lock->taken)
        lose(lock);
}

/** The node does not know what we have, or knows it on another connection. */
static void claim_all(struct post *post)
{
    struct mcomp_lock *lock;
    TAILQ_FOREACH(lock, &post->locks, link) {
        lock->take.value = lock->value;
        lock->take.memory = lock->memory;
        lock->take.lease_ms = post->wanted_ms;
        if (atomic_load(&lock->state) == LOCK_HELD)
            run_errand(&lock->errand, WIRE_OP_TAKE, &lock->take, take_claim, claimed);
    }
}

/* ---- keeping ---- */

static bool take_keep(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct errand *errand = query->arg;
    const Mcomp__V1__KeepOwnerResult *result = response->keep_owner;
    struct mcomp_lock *lock, *next;
    if (!result->known)
        errand->post->epoch--; /* the alarm claims all */
    for (lock = TAILQ_FIRST(&errand->post->locks); lock; lock = next) {
        next = TAILQ_NEXT(lock, link);
        for (size_t i = 0; i < result->n_lost; i++)
            if (result->lost[i] == lock->take.ticket)
                lose(lock);
    }
    return true;
}

static void kept(struct errand *errand, enum mcomp_status status)
{
    if (status == MCOMP_OK)
        heard(errand->post, errand->query.sent_ns);
    set_alarm(errand->post->lock_session, 0);
}

/** The lease is over, whatever the node thinks. */
static void lose_all(struct post *post)
{
    struct mcomp_lock *lock;
    TAILQ_FOREACH(lock, &post->locks, link) {
        if (atomic_load(&lock->state) != LOCK_HELD)
            continue;
        lose(lock);
        if (!lock->errand.op)
            give_back(lock);
    }
}

static bool holds(const struct post *post)
{
    const struct mcomp_lock *lock = TAILQ_FIRST(&post->locks);
    while (lock && atomic_load(&lock->state) != LOCK_HELD)
        lock = TAILQ_NEXT(lock, link);
    return lock;
}

/** Do what is due at one node, and say when to come again. */
static uint64_t look_after(struct post *post, uint64_t now_ns)
{
    if (now_ns >= post->end_ns)
        lose_all(post);
    if (post->asks == 0 && !holds(post))
        return NEVER;
    if (post->epoch != post->conn->epoch)
        claim_all(post);
    if (now_ns >= post->renew_ns) {
        run_errand(&post->keep, WIRE_OP_KEEP_OWNER, &post->keep_message, take_keep, kept);
        post->renew_ns = now_ns + AGAIN_NS;
    }
    return now_ns < post->end_ns ? earlier(post->end_ns, post->renew_ns) : post->renew_ns;
}

static void on_alarm(struct op *op, bool cancelled UNUSED)
{
    struct lock_session *lock_session = op->query->arg;
    struct mcomp_lock *lock;
    uint64_t now_ns = lock_session->queue->now_ns, next_ns = NEVER;
    op->deadline_ns = NEVER;
    for (uint32_t node = 0; node < lock_session->queue->grid->config.nodes; node++)
        if (lock_session->posts[node])
            next_ns = earlier(next_ns, look_after(lock_session->posts[node], now_ns));
    TAILQ_FOREACH(lock, &lock_session->others, link)
        if (atomic_load(&lock->state) == LOCK_LEAVES && !lock->errand.op)
            send_release(lock); /* there was no memory for it */
    set_alarm(lock_session, next_ns);
}

static const struct role role_alarm = {.on_time = on_alarm};

/* ---- taking ---- */

static struct lock_session *open_keeper(struct mcomp_queue *queue)
{
    uint32_t nodes = queue->grid->config.nodes;
    struct lock_session *lock_session = calloc(1, sizeof *lock_session + nodes * sizeof(struct post *));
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

static struct post *post_at(struct lock_session *lock_session, uint32_t node)
{
    struct post *post = lock_session->posts[node];
    struct conn *conn = conn_get(lock_session->queue, node);
    if (post || !conn)
        return post;
    post = calloc(1, sizeof *post);
    if (!post)
        return NULL;
    *post = (struct post){.lock_session = lock_session, .conn = conn, .lease_ms = LEASE_MS, .renew_ns = NEVER, .keep = {.post = post}};
    TAILQ_INIT(&post->locks);
    post->keep_message = (Mcomp__V1__KeepOwner)MCOMP__V1__KEEP_OWNER__INIT;
    post->keep_message.owner = (ProtobufCBinaryData){QUEUE_NAME_BYTES, lock_session->owner};
    lock_session->posts[node] = post;
    return post;
}

static bool take_answer(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_lock *lock = query->arg;
    const Mcomp__V1__TakeResult *result = response->take;
    lock->taken = result->taken;
    lock->value = result->value;
    lock->memory = result->memory;
    lock->holder = result->holder;
    le64_put(lock->fence, result->value);
    if (result->lease_ms && result->lease_ms != lock->post->lease_ms && lock->take.ticket >= lock->post->lease_ticket)
        set_lease(lock->post, result->lease_ms);
    return true;
}

/** The caller learns that he has not got it, and the node that he does not want it any more, if it may know of him. */
static void give_up(struct mcomp_lock *lock, const struct mcomp_completion *completion)
{
    struct mcomp_error error;
    mcomp_callback callback = lock->callback;
    void *arg = lock->arg;
    bool withdrawn = atomic_load(&lock->state) == LOCK_LEAVES, asked = lock->query.sent_ns && lock->post->conn->state == CONN_READY;
    enum mcomp_status status = withdrawn ? MCOMP_CANCELLED : completion->status == MCOMP_OK ? MCOMP_DEADLINE_EXCEEDED : completion->status;
    if (completion->error)
        error = *completion->error;
    if (withdrawn)
        error_set(&error, status, 0, lock->post->conn->node, "the lock was released before it was taken");
    else if (status == MCOMP_DEADLINE_EXCEEDED && asked)
        error_set(&error, status, 0, lock->post->conn->node, "the lock at 0x%" PRIx64 " is held by others", lock->address);
    if (completion->status == MCOMP_OK || !lock->query.sent_ns)
        free_if_done(lock);
    else if (!withdrawn)
        lock_session_release(lock);
    callback(arg, &(struct mcomp_completion){status, 0, &error});
}

static void asked(void *arg, const struct mcomp_completion *completion)
{
    struct mcomp_lock *lock = arg;
    struct post *post = lock->post;
    lock->asks = false;
    post->asks--;
    if (completion->status == MCOMP_OK)
        heard(post, lock->query.sent_ns);
    if (completion->status != MCOMP_OK || !lock->taken || atomic_load(&lock->state) == LOCK_LEAVES) {
        give_up(lock, completion);
        return;
    }
    if (TAILQ_EMPTY(&post->locks))
        post->epoch = post->conn->epoch;
    TAILQ_REMOVE(&post->lock_session->others, lock, link);
    TAILQ_INSERT_TAIL(&post->locks, lock, link);
    atomic_store(&lock->state, LOCK_HELD);
    set_alarm(post->lock_session, post->renew_ns);
    lock->callback(lock->arg, &(struct mcomp_completion){MCOMP_OK, 0, NULL});
}

static enum mcomp_status check(const struct mcomp *grid, uint64_t address, const struct mcomp_lock_options *options, struct mcomp_error *error)
{
    struct submission word = {.kind = WIRE_OP_TAKE, .address = address, .length = ATOMIC_WORD_BYTES};
    if (address % ATOMIC_WORD_BYTES)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "a lock cannot be at 0x%" PRIx64 ": its address must be a multiple of %u", address,
                         ATOMIC_WORD_BYTES);
    if (options->name && strlen(options->name) >= MCOMP_LOCK_NAME_BYTES)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the name of a lock's holder has %zu bytes; the maximum is %u",
                         strlen(options->name), MCOMP_LOCK_NAME_BYTES - 1);
    if (options->lease_ms && (options->lease_ms < LEASE_MS_MIN || options->lease_ms > LEASE_MS_MAX))
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "a lease of %" PRIu32 " ms is out of range: %u to %u", options->lease_ms,
                         LEASE_MS_MIN, LEASE_MS_MAX);
    return plan_check_word(grid, &word, error);
}

enum mcomp_status mcomp_queue_lock_take(struct mcomp_queue *queue, uint64_t address, const struct mcomp_lock_options *options, struct mcomp_lock **out,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    static const struct mcomp_lock_options none = {0};
    options = options ? options : &none;
    enum mcomp_status status = check(queue->grid, address, options, error);
    if (status != MCOMP_OK)
        return status;
    uint32_t node = split_node(&queue->grid->segment, address);
    struct lock_session *lock_session = queue->lock_session ? queue->lock_session : open_keeper(queue);
    struct post *post = lock_session ? post_at(lock_session, node) : NULL;
    struct mcomp_lock *lock = post ? calloc(1, sizeof *lock) : NULL;
    if (!lock)
        return error_memory(error);
    *lock = (struct mcomp_lock){.post = post, .address = address, .asks = true, .errand = {.post = post, .lock = lock}, .callback = callback, .arg = arg,
                                .options = *options};
    snprintf(lock->name, sizeof lock->name, "%s", options->name ? options->name : lock_session->name);
    lock->take = (Mcomp__V1__Take)MCOMP__V1__TAKE__INIT;
    lock->take.address = address;
    lock->take.owner = (ProtobufCBinaryData){QUEUE_NAME_BYTES, lock_session->owner};
    lock->take.ticket = ++lock_session->tickets;
    lock->take.shared = options->shared;
    lock->take.wait_ms = options->no_wait ? 0 : UINT32_MAX; /* the time-out is ours: then we release it */
    lock->take.lease_ms = options->lease_ms ? options->lease_ms : post->wanted_ms;
    lock->take.name = lock->name;
    lock->query = query_of(WIRE_OP_TAKE, &lock->take, take_answer, lock);
    lock->query.begun_ns = clock_mono_ns();
    lock->query.waited_us = &lock->take.waited_us;
    struct submission wanted = {.kind = WIRE_OP_TAKE, .node = node, .query = &lock->query};
    status = submit_later(queue, &wanted, timeout_ms, asked, lock, error);
    if (status != MCOMP_OK) {
        free(lock);
        return status;
    }
    TAILQ_INSERT_TAIL(&lock_session->others, lock, link);
    post->asks++;
    if (options->lease_ms) {
        post->wanted_ms = options->lease_ms;
        post->lease_ticket = lock->take.ticket;
    }
    set_lease(post, options->lease_ms && options->lease_ms < post->lease_ms ? options->lease_ms : post->lease_ms); /* a longer one when the node has answered */
    *out = lock;
    return MCOMP_OK;
}

/* ---- the end ---- */

static void say_end(struct post *post)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    post->keep_message.end = true;
    request.op_case = MCOMP__V1__REQUEST__OP_KEEP_OWNER;
    request.keep_owner = &post->keep_message;
    conn_send_last(post->conn, &request);
}

static void free_locks(struct locks *locks)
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
    for (uint32_t node = 0; node < queue->grid->config.nodes; node++) {
        struct post *post = lock_session->posts[node];
        if (!post)
            continue;
        say_end(post);
        free_locks(&post->locks);
        free(post);
    }
    free_locks(&lock_session->others);
    free(lock_session);
    queue->lock_session = NULL;
}

bool lock_session_is_busy(const struct mcomp_queue *queue)
{
    const struct lock_session *lock_session = queue->lock_session;
    bool busy = lock_session && !TAILQ_EMPTY(&lock_session->others);
    for (uint32_t node = 0; lock_session && node < queue->grid->config.nodes; node++)
        busy |= lock_session->posts[node] && !TAILQ_EMPTY(&lock_session->posts[node]->locks);
    return busy;
}

bool lock_session_claims(const struct mcomp_queue *queue)
{
    const struct lock_session *lock_session = queue->lock_session;
    const struct mcomp_lock *lock = NULL;
    for (uint32_t node = 0; lock_session && !lock && node < queue->grid->config.nodes; node++) {
        lock = lock_session->posts[node] ? TAILQ_FIRST(&lock_session->posts[node]->locks) : NULL;
        while (lock && !lock->errand.op)
            lock = TAILQ_NEXT(lock, link);
    }
    return lock;
}

/* ---- what any thread may ask ---- */

struct mcomp_lock **lock_session_next(struct mcomp_lock *lock)
{
    return &lock->next;
}

struct mcomp_queue *lock_session_queue(const struct mcomp_lock *lock)
{
    return lock->post->lock_session->queue;
}

int mcomp_lock_is_held(const struct mcomp_lock *lock)
{
    return atomic_load(&lock->state) == LOCK_HELD && clock_ns(CLOCK_BOOTTIME) < atomic_load_explicit(&lock->post->end_boot_ns, memory_order_relaxed);
}

enum mcomp_status mcomp_lock_fence(const struct mcomp_lock *lock, struct mcomp_txn *txn, struct mcomp_error *error)
{
    size_t skip = lock->take.shared ? 2 : 0; /* how many share it may change */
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
