/* SPDX-License-Identifier: Apache-2.0 */
#include "server/txn/txn_cleanup.h"

#include <ev.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/time_units.h"
#include "core/txn/collector.h"
#include "core/txn/participant.h"
#include "core/txn/resolver.h"
#include "net/tls/context.h"
#include "server/request/execute.h"
#include "server/request/workers.h"
#include "server/txn/txn_peers.h"

#define TICK_BUSY_S 0.02
#define TICK_IDLE_S 1.
#define STOP_TIMEOUT_NS 3000000000u /* Time that a stopping server waits for long transactions to be resolved. */

/** An in-doubt transaction. Once it is resolved, a worker applies the outcome. */
struct in_doubt_txn {
    struct task task; /* must be first */
    LIST_ENTRY(in_doubt_txn) link;
    struct lane_id id;
    uint64_t scan; /* Number of the last scan that found it. */
    struct resolver resolver;
    struct lane_participant participants[];
};

/** A session that is being collected. */
struct session_collection {
    uint32_t session;
    uint64_t generation; /* 0 until the session is first read. */
    uint64_t active_ns;  /* Time of the client's last activity when collection started. */
    struct collector collector;
    /* Participants of the transaction whose commit is being sent. */
    struct lane_participant participants[GRID_NODES_MAX];
};

struct txn_cleanup {
    const struct node *node; /* borrowed */
    struct workers *workers; /* borrowed */
    uint32_t thread_index;
    uint32_t sessions;
    struct ev_loop *loop; /* owned */
    ev_async wake;
    ev_timer tick;
    pthread_t thread;
    struct txn_peers peers;
    _Atomic bool has_disconnects;            /* A connection with sessions has closed since the last scan. */
    struct in_doubt_txn **in_doubt_by_lane;  /* owned; indexed by session * LANES + lane */
    LIST_HEAD(, in_doubt_txn) in_doubt_list; /* owned */
    uint64_t scans;                          /* Number of scans so far. */
    struct session_collection **collection;  /* owned, as are its elements; indexed by session */
    bool collecting;                         /* Some session is being collected. */
    uint64_t next_search_ns;                 /* When to search for abandoned sessions again. */
    uint64_t oldest_found_ns;                /* Oldest prepare time found by the current scan. */
    _Atomic uint64_t end_ns;                 /* Deadline for the thread to exit, or UINT64_MAX if it is not stopping. */
    _Atomic uint32_t in_doubt;
    _Atomic uint64_t oldest_ns; /* Prepare time of the oldest prepared transaction, or UINT64_MAX. */
};

/* ---- transactions in doubt ---- */

static struct in_doubt_txn **in_doubt_slot(const struct txn_cleanup *cleanup, uint32_t session, uint32_t lane)
{
    return &cleanup->in_doubt_by_lane[(uint64_t)session * LANES + lane];
}

static bool same_id(const struct lane_id *a, const struct lane_id *b)
{
    return a->session == b->session && a->lane == b->lane && a->generation == b->generation &&
           a->sequence == b->sequence;
}

/** Removes the transaction from the in-doubt list, without freeing it. */
static void remove_in_doubt(struct txn_cleanup *cleanup, struct in_doubt_txn *txn)
{
    struct in_doubt_txn **at = in_doubt_slot(cleanup, txn->id.session, txn->id.lane);
    LIST_REMOVE(txn, link);
    if (*at == txn)
        *at = NULL;
    atomic_fetch_sub_explicit(&cleanup->in_doubt, 1, memory_order_relaxed);
}

static void log_txn(const struct lane_id *id, const char *what)
{
    char keys[128];
    snprintf(keys, sizeof keys, "session=%" PRIu32 " lane=%" PRIu32 " sequence=%" PRIu64, id->session, id->lane,
             id->sequence);
    log_line(LOG_WARN, "txn", "resolve", keys, "%s", what);
}

/** Starts resolving a prepared transaction. Its session must be locked. If out of memory, a later scan retries. */
static void add_in_doubt(struct txn_cleanup *cleanup, const struct lane_id *id, uint64_t now_ns)
{
    const struct node *node = cleanup->node;
    struct err err;
    uint32_t count, self;
    const struct lane_participant *participants =
        segment_lane_participants(node->segment, id->session, id->lane, &count);
    if (participant_check(participants, count, node->number, config_node_count(node->config), id, &self, &err) !=
        MCOMP_OK) {
        log_txn(id, "the record of its participants is damaged: it cannot be resolved");
        return;
    }
    struct in_doubt_txn *txn = calloc(1, sizeof *txn + count * sizeof *participants);
    if (!txn)
        return;
    txn->id = *id;
    txn->scan = cleanup->scans;
    memcpy(txn->participants, participants, count * sizeof *participants);
    resolver_start(&txn->resolver, txn->participants, count, self, now_ns);
    LIST_INSERT_HEAD(&cleanup->in_doubt_list, txn, link);
    *in_doubt_slot(cleanup, id->session, id->lane) = txn;
    atomic_fetch_add_explicit(&cleanup->in_doubt, 1, memory_order_relaxed);
}

/** Checks whether a prepared lane is in doubt. Its session must be locked. */
static void scan_lane(struct txn_cleanup *cleanup, uint32_t session, uint32_t lane, bool frozen, uint64_t now_ns)
{
    struct segment *segment = cleanup->node->segment;
    struct lane_view view;
    segment_lane_view(segment, session, lane, &view);
    if (view.state != LANE_PREPARED)
        return;
    const struct lane_id id = {session, lane, view.generation, view.sequence};
    uint64_t prepared_ns = segment_lane_prepared_ns(segment, session, lane);
    if (prepared_ns < cleanup->oldest_found_ns)
        cleanup->oldest_found_ns = prepared_ns;
    struct in_doubt_txn *txn = *in_doubt_slot(cleanup, session, lane);
    if (txn && same_id(&txn->id, &id)) {
        txn->scan = cleanup->scans;
        if (frozen)
            resolver_hurry(&txn->resolver, now_ns);
        return;
    }
    if (now_ns >= prepared_ns + (frozen ? RESOLVER_FROZEN_NS : RESOLVER_DOUBT_NS) ||
        txn_sessions_is_disconnected(cleanup->node->sessions, session))
        add_in_doubt(cleanup, &id, now_ns);
}

/** Scans all prepared transactions and updates the in-doubt list. */
static void scan_prepared(struct txn_cleanup *cleanup, uint64_t now_ns)
{
    struct segment *segment = cleanup->node->segment;
    bool frozen = segment_is_frozen(segment);
    uint32_t session = 0, lane = 0;
    cleanup->oldest_found_ns = UINT64_MAX;
    cleanup->scans++;
    for (; segment_next_prepared(segment, &session, &lane); lane++) {
        struct in_doubt_txn *txn = *in_doubt_slot(cleanup, session, lane);
        if (segment_session_lock_try(segment, session)) {
            scan_lane(cleanup, session, lane, frozen, now_ns);
            segment_session_unlock(segment, session);
        } else if (txn) {
            /* another thread holds the session's lock, so keep the transaction until the next scan */
            txn->scan = cleanup->scans;
        }
    }
    atomic_store_explicit(&cleanup->oldest_ns, cleanup->oldest_found_ns, memory_order_relaxed);
    for (struct in_doubt_txn *txn = LIST_FIRST(&cleanup->in_doubt_list), *next; txn; txn = next) {
        next = LIST_NEXT(txn, link);
        if (txn->scan == cleanup->scans)
            continue;
        remove_in_doubt(cleanup, txn);
        free(txn);
    }
}

/** Applies a resolved outcome on a worker. Does nothing during a restore, which closes all sessions. */
static void apply_outcome(struct task *task, const struct executor *executor)
{
    struct in_doubt_txn *txn = (struct in_doubt_txn *)task;
    const struct node *node = executor->node;
    uint32_t writer = executor->writer;
    struct txn_request work = {.message = txn->resolver.conclusion == RESOLVER_COMMIT ? TXN_COMMIT : TXN_ABORT,
                               .id = txn->id};
    struct txn_sessions_result outcome_record;
    uint32_t ticket = restore_gate_enter(node->gate, writer);
    if (ticket) {
        segment_session_lock(node->segment, txn->id.session);
        enum segment_outcome outcome = txn_sessions_apply(node->sessions, writer, true, &work, &outcome_record);
        segment_session_unlock(node->segment, txn->id.session);
        restore_gate_leave(node->gate, writer, ticket);
        MC_ASSERT(outcome == SEGMENT_DONE);
        if (outcome_record.fresh)
            txn_sessions_count_cleanup(node->sessions, writer, false);
        if (txn->resolver.misused)
            log_txn(
                &txn->id,
                "its client broke the protocol: another participant has a later transaction, or never received this one");
    }
    free(txn);
}

/** Passes the transaction to a worker if its outcome is known. */
static void submit_if_resolved(struct txn_cleanup *cleanup, struct in_doubt_txn *txn)
{
    if (txn->resolver.conclusion == RESOLVER_IN_DOUBT)
        return;
    remove_in_doubt(cleanup, txn);
    txn->task.run = apply_outcome;
    workers_submit(cleanup->workers, &txn->task);
}

/** Returns the owner on whose behalf other nodes are queried, so that a client cannot use this node to affect other
 *  users' transactions. */
static uint64_t owner_of(const struct txn_cleanup *cleanup, uint32_t session)
{
    return tls_context_get_default() ? txn_sessions_owner(cleanup->node->sessions, session) : 0;
}

static void send_queries(struct txn_cleanup *cleanup, uint64_t now_ns)
{
    for (struct in_doubt_txn *txn = LIST_FIRST(&cleanup->in_doubt_list), *next; txn; txn = next) {
        uint32_t index;
        next = LIST_NEXT(txn, link);
        while (resolver_next(&txn->resolver, now_ns, &index)) {
            const struct peer_call call = {
                .message = TXN_RESOLVE, .own = txn->id, .owner = owner_of(cleanup, txn->id.session), .index = index};
            txn_peers_send(&cleanup->peers, txn->participants[index].node, &call, &txn->participants[index].id, now_ns);
        }
        submit_if_resolved(cleanup, txn);
    }
}

/* ---- abandoned sessions ---- */

/** Gives the collector the state of the lane that it asked for. The session must be locked. */
static void pass_lane_to_collector(struct txn_cleanup *cleanup, struct session_collection *collection,
                                   const struct lane_view *view, uint64_t now_ns)
{
    const struct node *node = cleanup->node;
    uint32_t lane = collection->collector.lane, count = 0, self = 0;
    struct err err;
    if (view->state == LANE_COMMITTED) {
        const struct lane_id id = {collection->session, lane, view->generation, view->sequence};
        const struct lane_participant *participants =
            segment_lane_participants(node->segment, collection->session, lane, &count);
        if (count > 1 && participant_check(participants, count, node->number, config_node_count(node->config), &id,
                                           &self, &err) != MCOMP_OK) {
            log_txn(&id, "the record of its participants is damaged: they are not notified");
            count = 0;
        }
        if (count) /* memcpy() must not get a null pointer */
            memcpy(collection->participants, participants, count * sizeof *participants);
    }
    collector_on_lane(&collection->collector, view, collection->participants, count, self, now_ns);
}

/** Advances the collection as far as possible without waiting for other nodes. Returns false once it has finished or
 *  was cancelled. */
static bool advance_collection(struct txn_cleanup *cleanup, struct session_collection *collection, uint64_t now_ns)
{
    const struct node *node = cleanup->node;
    struct collector *collector = &collection->collector;
    bool over = false;
    collector_on_time(collector, now_ns);
    while (collector->look && !over) {
        struct lane_view view;
        struct err err;
        segment_session_lock(node->segment, collection->session);
        segment_lane_view(node->segment, collection->session, collector->lane, &view);
        if (!collection->generation)
            collection->generation = view.generation;
        over = view.generation == 0 || view.generation != collection->generation ||
               txn_sessions_last_active_ns(node->sessions, collection->session) != collection->active_ns;
        if (!over) {
            pass_lane_to_collector(cleanup, collection, &view, now_ns);
            over = collector->done;
            if (over &&
                txn_sessions_close_session(node->sessions, collection->session, view.generation, 0, &err) == MCOMP_OK)
                txn_sessions_count_cleanup(node->sessions, cleanup->thread_index, true);
        }
        segment_session_unlock(node->segment, collection->session);
    }
    uint32_t index;
    while (!over && collector_next(collector, now_ns, &index)) {
        const struct peer_call call = {
            .message = TXN_COMMIT,
            .own = {collection->session, collector->lane, collection->generation, collector->sequence},
            .owner = owner_of(cleanup, collection->session),
            .index = index};
        const struct lane_participant *to = &collection->participants[index];
        txn_peers_send(&cleanup->peers, to->node, &call, &to->id, now_ns);
    }
    return !over;
}

/** Starts collecting a session. Returns NULL if out of memory; the next scan retries. */
static struct session_collection *start_collection(const struct txn_cleanup *cleanup, uint32_t session)
{
    struct session_collection *collection = calloc(1, sizeof *collection);
    if (!collection)
        return NULL;
    collection->session = session;
    collection->active_ns = txn_sessions_last_active_ns(cleanup->node->sessions, session);
    collector_start(&collection->collector);
    return collection;
}

static void collect_all(struct txn_cleanup *cleanup, uint64_t now_ns)
{
    bool searches = txn_sessions_take_shortage(cleanup->node->sessions) || now_ns >= cleanup->next_search_ns;
    if (searches)
        cleanup->next_search_ns = now_ns + (uint64_t)(TICK_IDLE_S * 1e9);
    if (!searches && !cleanup->collecting)
        return;
    cleanup->collecting = false;
    for (uint32_t i = 0; i < cleanup->sessions; i++) {
        struct session_collection **at = &cleanup->collection[i];
        if (searches && !*at && txn_sessions_is_abandoned(cleanup->node->sessions, i, now_ns))
            *at = start_collection(cleanup, i);
        if (*at && !advance_collection(cleanup, *at, now_ns)) {
            free(*at);
            *at = NULL;
        }
        cleanup->collecting |= *at != NULL;
    }
}

/* ---- the loop ---- */

static void answer_cb(void *arg, const struct peer_call *call, enum txn_says outcome_code)
{
    struct txn_cleanup *cleanup = arg;
    if (call->message == TXN_COMMIT) {
        struct session_collection *collection = cleanup->collection[call->own.session];
        if (collection && collection->generation == call->own.generation)
            collector_on_answer(&collection->collector, call->own.lane, call->own.sequence, call->index, outcome_code);
        return;
    }
    struct in_doubt_txn *txn = *in_doubt_slot(cleanup, call->own.session, call->own.lane);
    if (!txn || !same_id(&txn->id, &call->own))
        return;
    resolver_on_answer(&txn->resolver, call->index, outcome_code);
    submit_if_resolved(cleanup, txn);
}

static void set_tick_rate(struct txn_cleanup *cleanup, bool busy)
{
    double pause_s = busy ? TICK_BUSY_S : TICK_IDLE_S;
    if (cleanup->tick.repeat == pause_s)
        return;
    cleanup->tick.repeat = pause_s;
    ev_timer_again(cleanup->loop, &cleanup->tick);
}

static void run_scan(struct txn_cleanup *cleanup)
{
    uint64_t now_ns = clock_mono_ns();
    uint32_t ticket = restore_gate_enter(cleanup->node->gate, cleanup->thread_index);
    if (ticket) { /* otherwise a restore is running, which closes all sessions */
        scan_prepared(cleanup, now_ns);
        send_queries(cleanup, now_ns);
        collect_all(cleanup, now_ns);
        set_tick_rate(cleanup, !LIST_EMPTY(&cleanup->in_doubt_list) || cleanup->collecting ||
                                   !txn_sessions_unwatch(cleanup->node->sessions));
        restore_gate_leave(cleanup->node->gate, cleanup->thread_index, ticket);
    }
    txn_peers_tick(&cleanup->peers, now_ns);
}

/** Exits the loop if the server is stopping. First tries to resolve long transactions, since an older server would
 *  consider a segment with one in doubt damaged. */
static void exit_if_done(struct txn_cleanup *cleanup)
{
    uint64_t end_ns = atomic_load(&cleanup->end_ns);
    if (clock_mono_ns() >= end_ns || (end_ns != UINT64_MAX && !segment_has_long_prepared(cleanup->node->segment)))
        ev_break(cleanup->loop, EVBREAK_ALL);
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    run_scan(watcher->data);
    exit_if_done(watcher->data);
}

static void wake_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct txn_cleanup *cleanup = watcher->data;
    if (atomic_exchange(&cleanup->has_disconnects, false))
        run_scan(cleanup); /* transactions of disconnected clients are in doubt immediately */
    else
        set_tick_rate(cleanup, true);
    exit_if_done(cleanup);
}

static void *txn_cleanup_main(void *arg)
{
    struct txn_cleanup *cleanup = arg;
    (void)pthread_setname_np(pthread_self(), "resolving");
    run_scan(cleanup); /* resolve the transactions that an earlier server left prepared */
    ev_run(cleanup->loop, 0);
    return NULL;
}

/* ---- called by other threads ---- */

static void prepared_cb(void *arg)
{
    struct txn_cleanup *cleanup = arg;
    ev_async_send(cleanup->loop, &cleanup->wake);
}

void txn_cleanup_disconnect(struct txn_cleanup *cleanup, uint64_t conn)
{
    txn_sessions_disconnect(cleanup->node->sessions, conn, clock_mono_ns());
    atomic_store(&cleanup->has_disconnects, true);
    ev_async_send(cleanup->loop, &cleanup->wake);
}

void txn_cleanup_fill_status(const struct txn_cleanup *cleanup, Mcomp__V1__StatusResult *result)
{
    uint64_t oldest_ns = atomic_load_explicit(&cleanup->oldest_ns, memory_order_relaxed), now_ns = clock_mono_ns();
    result->in_doubt = atomic_load_explicit(&cleanup->in_doubt, memory_order_relaxed);
    result->prepared_oldest_ms = result->prepared && oldest_ns < now_ns ? (now_ns - oldest_ns) / NS_PER_MS : 0;
}

/* ---- startup and shutdown ---- */

void txn_cleanup_stop(struct txn_cleanup *cleanup)
{
    if (!cleanup)
        return;
    atomic_store(&cleanup->end_ns, clock_mono_ns() + STOP_TIMEOUT_NS);
    ev_async_send(cleanup->loop, &cleanup->wake);
    pthread_join(cleanup->thread, NULL);
}

void txn_cleanup_free(struct txn_cleanup *cleanup)
{
    if (!cleanup)
        return;
    for (struct in_doubt_txn *txn; (txn = LIST_FIRST(&cleanup->in_doubt_list)); free(txn))
        LIST_REMOVE(txn, link);
    for (uint32_t i = 0; cleanup->collection && i < cleanup->sessions; i++)
        free(cleanup->collection[i]);
    txn_peers_close(&cleanup->peers);
    if (cleanup->loop)
        ev_loop_destroy(cleanup->loop);
    free(cleanup->in_doubt_by_lane);
    free(cleanup->collection);
    free(cleanup);
}

static enum mcomp_status start_thread(struct txn_cleanup *cleanup, struct err *err)
{
    const struct node *node = cleanup->node;
    cleanup->in_doubt_by_lane = calloc((size_t)cleanup->sessions * LANES, sizeof(struct in_doubt_txn *));
    cleanup->collection = calloc(cleanup->sessions, sizeof(struct session_collection *));
    cleanup->loop = ev_loop_new(EVFLAG_AUTO);
    if (!cleanup->in_doubt_by_lane || !cleanup->collection || !cleanup->loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       "cannot create the event loop of the thread that resolves transactions");
    enum mcomp_status code =
        txn_peers_open(&cleanup->peers, node->config, node->number, cleanup->loop, answer_cb, cleanup, node->feed, err);
    if (code != MCOMP_OK)
        return code;
    ev_async_init(&cleanup->wake, wake_cb);
    ev_timer_init(&cleanup->tick, tick_cb, TICK_IDLE_S, TICK_IDLE_S);
    cleanup->wake.data = cleanup->tick.data = cleanup;
    ev_async_start(cleanup->loop, &cleanup->wake);
    ev_timer_start(cleanup->loop, &cleanup->tick);
    txn_sessions_on_prepared(node->sessions, prepared_cb, cleanup);
    int rc = pthread_create(&cleanup->thread, NULL, txn_cleanup_main, cleanup);
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread that resolves transactions");
}

enum mcomp_status txn_cleanup_start(struct txn_cleanup **out, const struct node *node, struct workers *workers,
                                    uint32_t thread_index, struct err *err)
{
    struct txn_cleanup *cleanup = calloc(1, sizeof *cleanup);
    if (!cleanup)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the thread that resolves transactions");
    *cleanup = (struct txn_cleanup){.node = node,
                                    .workers = workers,
                                    .thread_index = thread_index,
                                    .sessions = segment_session_limit(node->segment),
                                    .end_ns = UINT64_MAX,
                                    .oldest_ns = UINT64_MAX};
    enum mcomp_status code = start_thread(cleanup, err);
    if (code == MCOMP_OK)
        *out = cleanup;
    else
        txn_cleanup_free(cleanup);
    return code;
}
