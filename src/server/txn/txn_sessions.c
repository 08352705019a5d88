/* SPDX-License-Identifier: Apache-2.0 */
#include "server/txn/txn_sessions.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/time_units.h"
#include "core/txn/collector.h"
#include "core/txn/participant.h"
#include "server/conn/tenants.h"
#include "server/monitor/stats.h"

#define EVICT_TRIES 8u /* Sessions tried for immediate eviction, and the most that may be revoked at once. */
/* After this much idle time, a connected client is assumed to have received all its replies. */
#define REVOKED_NS UINT64_C(500000000)
#define RECYCLE_NS UINT64_C(100000000)    /* Idle time before a session with a committed transaction is recycled. */
#define SCARCE_NS (2 * COLLECTOR_LOST_NS) /* How long sessions count as scarce after a client found none free. */

/** Volatile state of a session's client. */
struct session_client {
    _Atomic uint64_t active_ns; /* Time of the last activity, or 0 if the session is unused. */
    _Atomic uint64_t lost_ns;   /* When its connection to this server closed, or 0. */
    _Atomic uint64_t conn;      /* Number of the connection that used it last, or 0 if that has closed. */
    _Atomic uint64_t owner;     /* Cached value of txn_sessions_owner(). */
    _Atomic uint64_t tenant;    /* Tenant that opened it, or 0 if it was opened on another server. */
    _Atomic bool revoked;       /* Needed by another client. It accepts no new transactions and is collected soon. */
    _Atomic bool has_waited;    /* See txn_sessions_mark_waiting(). */
};

/** Prepares announced for the next transaction of a lane. */
struct expected_prepare {
    _Atomic uint64_t sequence; /* Sequence number of the announced Prepares. */
    _Atomic uint32_t count;    /* Number of announced Prepares. */
    struct participant_wait wait;
};

/** Per-thread counters, on their own cache lines. */
struct txn_counters {
    _Alignas(64) stat_counter committed;
    stat_counter busy, compare, frozen, other; /* Aborts, by reason. */
    stat_counter resolved, collected;
};

struct txn_sessions {
    struct segment *segment; /* borrowed */
    void (*prepared)(void *arg);
    void *prepared_arg;
    uint32_t sessions;                 /* Maximum number of sessions. */
    struct session_client *clients;    /* owned; one per session */
    struct expected_prepare *expected; /* owned; one per lane */
    uint32_t threads;
    struct txn_counters *counts; /* owned; one per thread */
    _Atomic uint64_t refused_ns; /* When a client last found no free session, or 0. */
    _Atomic bool has_shortage;   /* See txn_sessions_take_shortage(). */
    _Alignas(64) _Atomic bool watched;
};

/* ---- startup and shutdown ---- */

enum mcomp_status txn_sessions_open(struct txn_sessions **out, struct segment *segment, uint32_t threads,
                                    struct err *err)
{
    struct txn_sessions *sessions = aligned_alloc(_Alignof(struct txn_sessions), sizeof *sessions);
    uint32_t limit = segment_session_limit(segment);
    if (sessions)
        *sessions = (struct txn_sessions){
            .segment = segment,
            .sessions = limit,
            .clients = calloc(limit, sizeof *sessions->clients),
            .expected = calloc((size_t)limit * LANES, sizeof *sessions->expected),
            .threads = threads,
            .counts = aligned_alloc(_Alignof(struct txn_counters), threads * sizeof *sessions->counts)};
    if (!sessions || !sessions->clients || !sessions->expected || !sessions->counts) {
        txn_sessions_close(sessions);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the state of %" PRIu32 " sessions", limit);
    }
    memset(sessions->counts, 0, threads * sizeof *sessions->counts);
    uint64_t now_ns = clock_coarse_ns();
    uint8_t client[SEGMENT_CLIENT_BYTES];
    for (uint32_t i = 0; i < limit; i++) {
        struct session_client *tracked = &sessions->clients[i];
        segment_session_lock(segment, i);
        /* The session counts as idle rather than lost. Its client may be slow to notice that the previous server is
         * gone, and then needs the records to learn which of its transactions were executed. */
        if (segment_session_client(segment, i, client)) {
            atomic_init(&tracked->active_ns, now_ns);
            atomic_init(&tracked->owner, le64_get(client));
        }
        segment_session_unlock(segment, i);
    }
    *out = sessions;
    return MCOMP_OK;
}

void txn_sessions_close(struct txn_sessions *sessions)
{
    if (!sessions)
        return;
    free(sessions->clients);
    free(sessions->expected);
    free(sessions->counts);
    free(sessions);
}

void txn_sessions_on_prepared(struct txn_sessions *sessions, void (*prepared)(void *arg), void *arg)
{
    sessions->prepared = prepared;
    sessions->prepared_arg = arg;
}

/* ---- sessions ---- */

bool txn_sessions_has_session(const struct txn_sessions *sessions, uint32_t session)
{
    return session < sessions->sessions;
}

void txn_sessions_touch(struct txn_sessions *sessions, uint32_t session, uint64_t conn, bool client)
{
    struct session_client *tracked = &sessions->clients[session];
    bool known = atomic_load_explicit(&tracked->conn, memory_order_relaxed) == conn;
    if (!known && !client)
        return;
    atomic_store_explicit(&tracked->active_ns, clock_coarse_ns(), memory_order_relaxed);
    if (known)
        return;
    atomic_store_explicit(&tracked->conn, conn, memory_order_relaxed);
    atomic_store_explicit(&tracked->lost_ns, 0, memory_order_relaxed);
}

void txn_sessions_mark_waiting(struct txn_sessions *sessions, uint32_t session)
{
    atomic_store_explicit(&sessions->clients[session].has_waited, true, memory_order_relaxed);
}

/** Builds the stored client ID. An owner replaces its first half, so that the owner survives restarts and is the same
 *  at all nodes. */
static void encode_client_id(uint8_t marked[SEGMENT_CLIENT_BYTES], const uint8_t client[SEGMENT_CLIENT_BYTES],
                             uint64_t owner)
{
    memcpy(marked, client, SEGMENT_CLIENT_BYTES);
    if (!owner)
        return;
    le64_put(marked + sizeof owner, le64_get(client) ^ le64_get(client + sizeof owner));
    le64_put(marked, owner);
}

bool txn_sessions_is_owner_unlocked(const struct txn_sessions *sessions, uint32_t session, uint64_t owner)
{
    return txn_sessions_has_session(sessions, session) &&
           atomic_load_explicit(&sessions->clients[session].owner, memory_order_relaxed) == owner;
}

uint64_t txn_sessions_owner(const struct txn_sessions *sessions, uint32_t session)
{
    uint8_t client[SEGMENT_CLIENT_BYTES];
    (void)segment_session_client(sessions->segment, session, client);
    return le64_get(client);
}

enum mcomp_status txn_sessions_close_session(struct txn_sessions *sessions, uint32_t session, uint64_t generation,
                                             uint64_t owner, struct err *err)
{
    struct lane_view view;
    segment_lane_view(sessions->segment, session, 0, &view);
    if (view.generation != generation || generation == 0 || (owner && txn_sessions_owner(sessions, session) != owner))
        return MCOMP_OK;
    for (uint32_t lane = 0; lane < LANES; lane++) {
        segment_lane_view(sessions->segment, session, lane, &view);
        if (view.state == LANE_PREPARED || view.state == LANE_COMMITTING)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "transaction %" PRIu64 " in lane %" PRIu32 " of session %" PRIu32
                           " is prepared and not decided: decide it first",
                           view.sequence, lane, session);
    }
    segment_session_close(sessions->segment, session);
    struct session_client *tracked = &sessions->clients[session];
    atomic_store_explicit(&tracked->active_ns, 0, memory_order_relaxed);
    atomic_store_explicit(&tracked->has_waited, false, memory_order_relaxed);
    atomic_store_explicit(&tracked->conn, 0, memory_order_relaxed);
    atomic_store_explicit(&tracked->lost_ns, 0, memory_order_relaxed);
    return MCOMP_OK;
}

/* ---- eviction when all sessions are in use ---- */

static uint64_t tenant_of(const struct txn_sessions *sessions, uint32_t session)
{
    const struct session_client *tracked = &sessions->clients[session];
    return atomic_load_explicit(&tracked->active_ns, memory_order_relaxed)
               ? atomic_load_explicit(&tracked->tenant, memory_order_relaxed)
               : 0;
}

/** Returns the tenant with the most sessions, in one pass. Tenants whose numbers collide modulo the table size are
 *  counted together, which in rare cases picks the wrong one. */
static uint64_t find_largest_tenant(const struct txn_sessions *sessions)
{
    enum { SHARES = 1021 };
    uint16_t count[SHARES] = {0}, most = 0;
    uint64_t largest = 0;
    for (uint32_t i = 0; i < sessions->sessions; i++) {
        uint64_t tenant = tenant_of(sessions, i);
        if (tenant && ++count[tenant % SHARES] > most) {
            most = count[tenant % SHARES];
            largest = tenant;
        }
    }
    return largest;
}

/** Returns true if a locked session without prepared transactions can be closed at once: its client is connected and
 *  has all replies, and no other node needs its records. */
static bool can_evict(const struct txn_sessions *sessions, uint32_t session, uint64_t *generation)
{
    struct lane_view view;
    uint32_t participants;
    if (txn_sessions_is_disconnected(sessions, session))
        return false;
    for (uint32_t lane = 0; lane < LANES; lane++) {
        segment_lane_view(sessions->segment, session, lane, &view);
        if (view.state == LANE_COMMITTED &&
            (segment_lane_participants(sessions->segment, session, lane, &participants), participants > 1))
            return false;
    }
    *generation = view.generation;
    return view.generation != 0;
}

/** Closes the session if that is harmless. Its client opens a new one when it finds out. */
static bool evict_session(struct txn_sessions *sessions, uint32_t session)
{
    uint64_t generation;
    struct err err;
    if (!segment_session_lock_try(sessions->segment, session))
        return false;
    bool done = can_evict(sessions, session, &generation) &&
                txn_sessions_close_session(sessions, session, generation, 0, &err) == MCOMP_OK;
    segment_session_unlock(sessions->segment, session);
    return done;
}

static bool is_revoked(const struct txn_sessions *sessions, uint32_t session)
{
    return atomic_load_explicit(&sessions->clients[session].revoked, memory_order_relaxed);
}

/** Closes a session of the tenant with the most, if `newcomer` has fewer. Returns false if none could be closed; some
 *  may then have been revoked, to be freed shortly. */
static bool evict_session_for(struct txn_sessions *sessions, uint64_t newcomer)
{
    uint64_t largest = find_largest_tenant(sessions), before_ns = 0;
    uint32_t most = 0, own = 0, revoked = 0;
    for (uint32_t i = 0; i < sessions->sessions; i++) {
        uint64_t tenant = tenant_of(sessions, i);
        most += tenant == largest;
        own += tenant == newcomer;
        revoked += tenant && is_revoked(sessions, i);
    }
    if (!largest || !tenant_must_yield(most, own))
        return false;
    for (uint32_t tries = 0; tries < EVICT_TRIES; tries++) { /* try the least active sessions first */
        uint32_t idlest = UINT32_MAX;
        uint64_t idlest_ns = UINT64_MAX;
        for (uint32_t i = 0; i < sessions->sessions; i++) {
            uint64_t active_ns = txn_sessions_last_active_ns(sessions, i);
            if (tenant_of(sessions, i) == largest && active_ns > before_ns && active_ns < idlest_ns &&
                !is_revoked(sessions, i)) {
                idlest_ns = active_ns;
                idlest = i;
            }
        }
        if (idlest == UINT32_MAX || evict_session(sessions, idlest))
            return idlest != UINT32_MAX;
        if (revoked < EVICT_TRIES) {
            atomic_store_explicit(&sessions->clients[idlest].revoked, true, memory_order_relaxed);
            revoked++;
        }
        before_ns = idlest_ns;
    }
    return false;
}

/** Returns true if the client of a locked session is between transactions. One that has yet to use its session keeps
 *  it, so that every client makes progress. */
static bool is_idle(const struct txn_sessions *sessions, uint32_t session, uint64_t now_ns)
{
    bool is_recent = now_ns < txn_sessions_last_active_ns(sessions, session) + RECYCLE_NS;
    bool was_used = atomic_load_explicit(&sessions->clients[session].has_waited, memory_order_relaxed);
    struct lane_view view;
    for (uint32_t lane = 0; lane < LANES; lane++) {
        segment_lane_view(sessions->segment, session, lane, &view);
        if (view.state == LANE_PREPARED || view.state == LANE_COMMITTING || (view.state == LANE_COMMITTED && is_recent))
            return false;
        was_used |= view.state != LANE_NONE;
    }
    return was_used;
}

/** Returns the longest-idle session that can be closed at once, or UINT32_MAX. Idle sessions whose records other nodes
 *  may need are revoked on the way. Considers only those of `tenant`, unless that is 0. */
static uint32_t find_idle_session(struct txn_sessions *sessions, uint64_t tenant, uint64_t now_ns)
{
    uint32_t idlest = UINT32_MAX;
    uint64_t idlest_ns = UINT64_MAX, generation;
    for (uint32_t i = 0; i < sessions->sessions; i++) {
        uint64_t active_ns = txn_sessions_last_active_ns(sessions, i), holder = tenant_of(sessions, i);
        if (active_ns >= idlest_ns || (tenant && holder && holder != tenant) ||
            txn_sessions_is_disconnected(sessions, i) || !segment_session_lock_try(sessions->segment, i))
            continue;
        bool is_candidate = is_idle(sessions, i, now_ns);
        if (is_candidate && can_evict(sessions, i, &generation)) {
            idlest_ns = active_ns;
            idlest = i;
        } else if (is_candidate && now_ns > active_ns + REVOKED_NS) {
            atomic_store_explicit(&sessions->clients[i].revoked, true, memory_order_relaxed);
        }
        segment_session_unlock(sessions->segment, i);
    }
    return idlest;
}

/** Closes an idle session of `tenant`, or of any tenant if it has no session. Returns false if there is none. */
static bool recycle_session(struct txn_sessions *sessions, uint64_t tenant)
{
    uint64_t now_ns = clock_coarse_ns(), generation;
    bool has_session = false;
    struct err err;
    for (uint32_t i = 0; i < sessions->sessions && !has_session; i++)
        has_session = tenant_of(sessions, i) == tenant;
    uint32_t session = find_idle_session(sessions, has_session ? tenant : 0, now_ns);
    if (session == UINT32_MAX || !segment_session_lock_try(sessions->segment, session))
        return false;
    bool done = is_idle(sessions, session, now_ns) && can_evict(sessions, session, &generation) &&
                txn_sessions_close_session(sessions, session, generation, 0, &err) == MCOMP_OK;
    segment_session_unlock(sessions->segment, session);
    return done;
}

/** Opens the session in the segment and records its client. */
static enum mcomp_status open_session(struct txn_sessions *sessions, const struct txn_client *client,
                                      const uint8_t name[SEGMENT_CLIENT_BYTES], uint32_t *session, uint64_t *generation,
                                      struct err *err)
{
    /* try twice: the session may be collected before it is first marked as active, but not after */
    for (int i = 0; i < 2; i++) {
        enum mcomp_status code = segment_session_open(sessions->segment, name, session, generation, err);
        if (code != MCOMP_OK)
            return code;
        txn_sessions_touch(sessions, *session, client->conn, true);
    }
    atomic_store_explicit(&sessions->clients[*session].owner, le64_get(name), memory_order_relaxed);
    atomic_store_explicit(&sessions->clients[*session].tenant, client->tenant, memory_order_relaxed);
    atomic_store_explicit(&sessions->clients[*session].revoked, false, memory_order_relaxed);
    return MCOMP_OK;
}

enum mcomp_status txn_sessions_open_session(struct txn_sessions *sessions, const struct txn_client *client,
                                            uint32_t *session, uint64_t *generation, struct err *err)
{
    uint8_t name[SEGMENT_CLIENT_BYTES];
    encode_client_id(name, client->name, client->owner);
    enum mcomp_status code = open_session(sessions, client, name, session, generation, err);
    if (code == MCOMP_RESOURCE_EXHAUSTED &&
        (evict_session_for(sessions, client->tenant) || recycle_session(sessions, client->tenant)))
        code = open_session(sessions, client, name, session, generation, err);
    if (code == MCOMP_OK)
        return MCOMP_OK;
    atomic_store_explicit(&sessions->refused_ns, clock_coarse_ns(), memory_order_relaxed);
    if (!atomic_exchange(&sessions->has_shortage, true) && sessions->prepared)
        sessions->prepared(sessions->prepared_arg);
    return code;
}

bool txn_sessions_take_shortage(struct txn_sessions *sessions)
{
    return atomic_exchange(&sessions->has_shortage, false);
}

void txn_sessions_disconnect(struct txn_sessions *sessions, uint64_t conn, uint64_t now_ns)
{
    for (uint32_t i = 0; i < sessions->sessions; i++) {
        struct session_client *tracked = &sessions->clients[i];
        uint64_t found = atomic_load_explicit(&tracked->conn, memory_order_relaxed);
        if (found != conn)
            continue;
        atomic_store_explicit(&tracked->lost_ns, now_ns, memory_order_relaxed);
        /* Another connection has taken over, and may have cleared lost_ns before we set it. */
        if (!atomic_compare_exchange_strong(&tracked->conn, &found, 0))
            atomic_store_explicit(&tracked->lost_ns, 0, memory_order_relaxed);
    }
}

bool txn_sessions_is_disconnected(const struct txn_sessions *sessions, uint32_t session)
{
    return atomic_load_explicit(&sessions->clients[session].conn, memory_order_relaxed) == 0;
}

uint64_t txn_sessions_last_active_ns(const struct txn_sessions *sessions, uint32_t session)
{
    return atomic_load_explicit(&sessions->clients[session].active_ns, memory_order_relaxed);
}

bool txn_sessions_is_abandoned(const struct txn_sessions *sessions, uint32_t session, uint64_t now_ns)
{
    uint64_t active_ns = txn_sessions_last_active_ns(sessions, session);
    uint64_t lost_ns = atomic_load_explicit(&sessions->clients[session].lost_ns, memory_order_relaxed);
    uint64_t refused_ns = atomic_load_explicit(&sessions->refused_ns, memory_order_relaxed);
    if (active_ns && !lost_ns && is_revoked(sessions, session) && now_ns > active_ns + REVOKED_NS)
        return true;
    if (active_ns == 0 || now_ns <= active_ns + COLLECTOR_LOST_NS)
        return false;
    bool lost = lost_ns && now_ns > lost_ns + COLLECTOR_LOST_NS;
    bool scarce = refused_ns && now_ns <= refused_ns + SCARCE_NS;
    return lost || scarce || now_ns > active_ns + COLLECTOR_IDLE_NS;
}

/* ---- announced Prepares ---- */

static struct expected_prepare *expected_prepare_of(const struct txn_sessions *sessions, const struct lane_id *id)
{
    return &sessions->expected[(uint64_t)id->session * LANES + id->lane];
}

void txn_sessions_announce_prepare(struct txn_sessions *sessions, const struct lane_id *id, bool expected)
{
    if (!txn_sessions_has_session(sessions, id->session) || id->lane >= LANES)
        return;
    struct expected_prepare *lane = expected_prepare_of(sessions, id);
    if (expected) {
        atomic_store(&lane->sequence, id->sequence);
        atomic_fetch_add(&lane->count, 1);
    } else {
        atomic_fetch_sub(&lane->count, 1);
    }
}

/** Returns true if a Resolve should not abort the transaction yet, because its Prepare may be in transit. The client's
 *  own Resolve always arrives after its Prepare. */
static bool is_prepare_expected(struct txn_sessions *sessions, const struct txn_request *work)
{
    struct expected_prepare *lane = expected_prepare_of(sessions, &work->id);
    if (work->conn == 0 || segment_is_frozen(sessions->segment))
        return false;
    if (atomic_load(&lane->count) > 0 && atomic_load(&lane->sequence) == work->id.sequence)
        return true;
    uint64_t conn = atomic_load_explicit(&sessions->clients[work->id.session].conn, memory_order_relaxed);
    return conn != 0 && conn != work->conn && participant_may_wait(&lane->wait, work->id.sequence, clock_mono_ns());
}

/* ---- messages ---- */

/** Reports and counts an outcome that was just recorded. */
static ALWAYS_INLINE void report_outcome(struct txn_sessions *sessions, uint32_t writer, const struct lane_view *view,
                                         struct txn_sessions_result *outcome_record)
{
    struct txn_counters *counts = &sessions->counts[writer];
    MC_ASSERT(writer < sessions->threads);
    *outcome_record = (struct txn_sessions_result){.answer = participant_answer(view), .fresh = true};
    if (view->state == LANE_COMMITTED)
        stat_add(&counts->committed, 1);
    if (view->state != LANE_ABORTED)
        return;
    if (view->reason == LANE_MEMORY) /* idle clients' records use up the space, so collect their sessions sooner */
        atomic_store_explicit(&sessions->refused_ns, clock_coarse_ns(), memory_order_relaxed);
    stat_add(view->reason == LANE_BUSY      ? &counts->busy
             : view->reason == LANE_COMPARE ? &counts->compare
             : view->reason == LANE_FROZEN  ? &counts->frozen
                                            : &counts->other,
             1);
}

static enum segment_outcome apply_decision(struct txn_sessions *sessions, uint32_t writer, bool may_wait,
                                           const struct txn_request *work, const struct participant_decision *decision,
                                           struct lane_view *view)
{
    struct segment *segment = sessions->segment;
    enum segment_outcome outcome;
    switch (decision->action) {
    case PARTICIPANT_PREPARE:
        outcome = segment_prepare(segment, writer, &work->id, work->items, work->participants, work->participant_count,
                                  view, may_wait);
        if (outcome == SEGMENT_DONE && view->state == LANE_PREPARED && !atomic_exchange(&sessions->watched, true) &&
            sessions->prepared)
            sessions->prepared(sessions->prepared_arg);
        return outcome;
    case PARTICIPANT_EXECUTE:
        return segment_execute(segment, writer, &work->id, work->items, view, may_wait);
    case PARTICIPANT_COMMIT:
        outcome = segment_commit(segment, writer, &work->id, may_wait);
        break;
    default: /* ABORT and FORCE; the caller handles WAIT and ANSWER */
        outcome = segment_abort(segment, &work->id, decision->reason, may_wait);
        break;
    }
    if (outcome == SEGMENT_DONE)
        segment_lane_view(segment, work->id.session, work->id.lane, view);
    return outcome;
}

/** Returns true if the message would start a new transaction, of which there is no record yet. */
static bool starts_new_txn(const struct lane_view *view, const struct txn_request *work)
{
    return (work->message == TXN_PREPARE || work->message == TXN_EXECUTE) &&
           (view->state == LANE_NONE || work->id.sequence > view->sequence);
}

bool txn_sessions_accepts_new(const struct txn_sessions *sessions, uint32_t session, uint64_t owner)
{
    return !is_revoked(sessions, session) && (!owner || txn_sessions_owner(sessions, session) == owner);
}

void txn_sessions_count_committed(struct txn_sessions *sessions, uint32_t writer, uint32_t count)
{
    MC_ASSERT(writer < sessions->threads);
    stat_add(&sessions->counts[writer].committed, count);
}

void txn_sessions_count_refused(struct txn_sessions *sessions, uint32_t writer)
{
    MC_ASSERT(writer < sessions->threads);
    stat_add(&sessions->counts[writer].compare, 1);
}

/** Returns NO_SESSION, with the reason TOLD if the transaction is known not to have been executed. */
static struct txn_answer answer_no_session(const struct txn_sessions *sessions, const struct lane_id *id)
{
    bool is_unexecuted = segment_session_ended_before(sessions->segment, id);
    return (struct txn_answer){.says = TXN_NO_SESSION, .reason = is_unexecuted ? LANE_TOLD : LANE_REASON_NONE};
}

enum segment_outcome txn_sessions_apply(struct txn_sessions *sessions, uint32_t writer, bool may_wait,
                                        const struct txn_request *work, struct txn_sessions_result *outcome_record)
{
    struct lane_view view;
    segment_lane_view(sessions->segment, work->id.session, work->id.lane, &view);
    bool is_own = !work->owner || txn_sessions_owner(sessions, work->id.session) == work->owner;
    if (!is_own || (is_revoked(sessions, work->id.session) && starts_new_txn(&view, work))) {
        *outcome_record = (struct txn_sessions_result){.answer = answer_no_session(sessions, &work->id)};
        return SEGMENT_DONE;
    }
    struct participant_decision decision = participant_decide(&view, &work->id, work->message);
    if (decision.action == PARTICIPANT_ANSWER) {
        *outcome_record = (struct txn_sessions_result){.answer = decision.answer};
        if (outcome_record->answer.says == TXN_NO_SESSION)
            outcome_record->answer = answer_no_session(sessions, &work->id);
        return SEGMENT_DONE;
    }
    if (decision.action == PARTICIPANT_FORCE && work->message == TXN_RESOLVE && is_prepare_expected(sessions, work)) {
        *outcome_record = (struct txn_sessions_result){.later = true};
        return SEGMENT_DONE;
    }
    MC_ASSERT(decision.action != PARTICIPANT_WAIT); /* a commit holds the session's lock throughout */
    enum segment_outcome outcome = apply_decision(sessions, writer, may_wait, work, &decision, &view);
    if (outcome == SEGMENT_DONE)
        report_outcome(sessions, writer, &view, outcome_record);
    return outcome;
}

enum segment_outcome txn_sessions_execute_once(struct txn_sessions *sessions, uint32_t writer, bool may_wait,
                                               struct segment_items *items, struct txn_sessions_result *outcome_record)
{
    struct lane_view view = {0};
    enum segment_outcome outcome = segment_execute(sessions->segment, writer, NULL, items, &view, may_wait);
    if (outcome == SEGMENT_DONE)
        report_outcome(sessions, writer, &view, outcome_record);
    return outcome;
}

/* ---- watching ---- */

bool txn_sessions_unwatch(struct txn_sessions *sessions)
{
    struct segment_transaction_counts counts;
    /* pairs with the exchange in apply_decision(), so one side sees the other */
    atomic_exchange(&sessions->watched, false);
    segment_count_transactions(sessions->segment, &counts);
    if (counts.prepared == 0)
        return true;
    atomic_store(&sessions->watched, true);
    return false;
}

void txn_sessions_count_cleanup(struct txn_sessions *sessions, uint32_t writer, bool collected)
{
    struct txn_counters *counts = &sessions->counts[writer];
    stat_add(collected ? &counts->collected : &counts->resolved, 1);
}

/* ---- monitoring ---- */

struct listed_txn {
    Mcomp__V1__PreparedTransaction message; /* must be first */
    Mcomp__V1__TransactionId id;
    uint32_t node[GRID_NODES_MAX];
    uint64_t prepared_ns;
};

static bool describe_prepared_txn(struct txn_sessions *sessions, uint32_t session, uint32_t lane, uint64_t owner,
                                  struct listed_txn *listed)
{
    struct lane_view view;
    uint32_t count = 0;
    segment_session_lock(sessions->segment, session);
    segment_lane_view(sessions->segment, session, lane, &view);
    bool prepared = view.state == LANE_PREPARED && (!owner || txn_sessions_owner(sessions, session) == owner);
    if (prepared) {
        const struct lane_participant *participants =
            segment_lane_participants(sessions->segment, session, lane, &count);
        listed->prepared_ns = segment_lane_prepared_ns(sessions->segment, session, lane);
        for (uint32_t i = 0; i < count; i++)
            listed->node[i] = participants[i].node;
    }
    segment_session_unlock(sessions->segment, session);
    uint64_t now_ns = clock_mono_ns();
    listed->id = (Mcomp__V1__TransactionId)MCOMP__V1__TRANSACTION_ID__INIT;
    listed->id.session = session;
    listed->id.lane = lane;
    listed->id.generation = view.generation;
    listed->id.sequence = view.sequence;
    listed->message = (Mcomp__V1__PreparedTransaction)MCOMP__V1__PREPARED_TRANSACTION__INIT;
    listed->message.id = &listed->id;
    listed->message.age_ms = prepared && now_ns > listed->prepared_ns ? (now_ns - listed->prepared_ns) / NS_PER_MS : 0;
    listed->message.n_nodes = count;
    listed->message.nodes = listed->node;
    return prepared;
}

void *txn_sessions_list(struct txn_sessions *sessions, uint64_t owner, Mcomp__V1__ListTransactionsResult *result)
{
    struct listed_txn *row = malloc((TXNS_LIST_MAX + 1) * (sizeof *row + sizeof(Mcomp__V1__PreparedTransaction *))),
                      *spare = row;
    if (!row)
        return NULL;
    Mcomp__V1__PreparedTransaction **list = result->transactions =
        (Mcomp__V1__PreparedTransaction **)(row + TXNS_LIST_MAX + 1);
    for (uint32_t session = 0, lane = 0; segment_next_prepared(sessions->segment, &session, &lane); lane++) {
        size_t at = result->n_transactions;
        if (!describe_prepared_txn(sessions, session, lane, owner, spare))
            continue;
        result->total++;
        for (; at > 0 && ((struct listed_txn *)list[at - 1])->prepared_ns > spare->prepared_ns; at--)
            list[at] = list[at - 1];
        list[at] = &spare->message;
        if (result->n_transactions < TXNS_LIST_MAX)
            spare = &row[++result->n_transactions];
        else
            /* the list is full, so reuse the entry of the newest transaction */
            spare = (struct listed_txn *)list[TXNS_LIST_MAX];
    }
    return row;
}

void txn_sessions_fill_status(struct txn_sessions *sessions, Mcomp__V1__StatusResult *result)
{
    struct segment_transaction_counts now;
    segment_count_transactions(sessions->segment, &now);
    result->sessions = now.sessions;
    result->sessions_max = sessions->sessions;
    result->prepared = now.prepared;
    for (uint32_t i = 0; i < sessions->threads; i++) {
        const struct txn_counters *counts = &sessions->counts[i];
        result->transactions_committed += stat_get(&counts->committed);
        result->transactions_aborted_busy += stat_get(&counts->busy);
        result->transactions_aborted_compare += stat_get(&counts->compare);
        result->transactions_aborted_frozen += stat_get(&counts->frozen);
        result->transactions_aborted_other += stat_get(&counts->other);
        result->transactions_resolved += stat_get(&counts->resolved);
        result->sessions_collected += stat_get(&counts->collected);
    }
}
