/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/comparison.h"

#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "core/journal/proof.h"
#include "net/link/dialler.h"
#include "net/wire/wire.h"
#include "server/journal/evidence.h"
#include "server/txn/txn_peers.h"

#define TICK_MS 20
#define REMEDY_TEXT "Put the right files back, or accept the data with 'mcomp recover journal'"

static struct {
    const struct config *config; /* borrowed; this and the next four are constant after comparison_init() */
    uint32_t node;
    bool second;
    void (*found_old)(void *arg);
    void *arg;
    _Atomic bool is_required, is_stopping;
    _Atomic uint32_t old_node; /* the node whose journal is proven to be old, or PROOF_NO_NODE */
    _Atomic enum journal_doubt doubt;
    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t changed;
    pthread_t thread;
    bool is_started;
    bool must_compare; /* the process waits for its first comparison */
    bool was_queried;  /* another process has sent a query since the thread last woke */
} self = {.old_node = PROOF_NO_NODE, .lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

/* ---- asking the other processes ---- */

/** The connections to the home processes of all nodes, or to their second processes. */
struct side {
    struct round *round;
    uint32_t number;
    struct dialler dialler;
    bool is_pending[GRID_NODES_MAX]; /* The round waits for this process. */
};

struct round {
    struct ev_loop *loop; /* owned */
    struct side sides[2];
    uint32_t pending;
    struct proof proof;
};

static bool is_over(void)
{
    return !atomic_load(&self.is_required) || atomic_load(&self.is_stopping);
}

static struct outgoing *build_hello_cb(void *arg UNUSED, uint32_t node)
{
    return txn_peers_build_hello(self.config, node);
}

static struct outgoing *build_query(void)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Recover recover = MCOMP__V1__RECOVER__INIT;
    recover.compare_journals = true;
    request.id = 1;
    request.op_case = MCOMP__V1__REQUEST__OP_RECOVER;
    request.recover = &recover;
    return outgoing_message(&request.base);
}

static void finish_query(struct side *side, uint32_t node, bool was_cut_off)
{
    if (!side->is_pending[node])
        return;
    side->is_pending[node] = false;
    side->round->pending--;
    if (was_cut_off)
        proof_add_cut_off(&side->round->proof);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err UNUSED)
{
    struct side *side = arg;
    finish_query(side, node, dialler_connect_ns(&side->dialler, node) != 0);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct side *side = arg;
    struct proof_report report;
    if (dialler_is_greeting(&side->dialler, node)) { /* a process that does not serve refuses only the Hello */
        dialler_accept(&side->dialler, node);
        return;
    }
    Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, bytes, body);
    if (response && response->result_case == MCOMP__V1__RESPONSE__RESULT_RECOVER &&
        response->recover->journal_end.len == sizeof report.end &&
        response->recover->journal_seen.len == sizeof report.seen) {
        memcpy(&report.end, response->recover->journal_end.data, sizeof report.end);
        memcpy(report.seen, response->recover->journal_seen.data, sizeof report.seen);
        proof_add_report(&side->round->proof, node, side->number, &report);
    }
    finish_query(side, node, response && response->status == MCOMP__V1__STATUS__STATUS_UNAVAILABLE);
    mcomp__v1__response__free_unpacked(response, NULL);
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher UNUSED, int events UNUSED)
{
}

static void query_side(struct round *round, uint32_t number)
{
    struct side *side = &round->sides[number];
    const struct dialler_callbacks calls = {
        .build_greeting = build_hello_cb, .frame = frame_cb, .lost = lost_cb, .arg = side};
    struct err ignored; /* without responses there is no proof */
    side->round = round;
    side->number = number;
    dialler_close(&side->dialler);
    bool is_open = dialler_open(&side->dialler, self.config, number ? LOOKUP_SECOND_PROCESSES : LOOKUP_HOME_PROCESSES,
                                round->loop, FRAME_OVERHEAD_BYTES, &calls, &ignored) == MCOMP_OK;
    for (uint32_t node = 0; node < round->proof.nodes; node++) {
        struct outgoing *query = is_open && proof_must_query(&round->proof, node, number) ? build_query() : NULL;
        side->is_pending[node] = query != NULL;
        round->pending += query != NULL;
        if (query)
            dialler_send(&side->dialler, node, query);
    }
}

/** Returns false if the process has not loaded its journal. */
static bool get_own_report(struct proof_report *report)
{
    bool is_loaded = evidence_get_end(&report->end);
    memcpy(report->seen, evidence_get().seen, sizeof report->seen);
    return is_loaded;
}

static enum proof_verdict run_round(struct round *round)
{
    struct proof *proof = &round->proof;
    struct proof_report own;
    ev_timer tick;
    proof_begin_round(proof, config_node_count(self.config), get_own_report(&own) ? &own : NULL);
    round->pending = 0;
    ev_now_update(round->loop);
    for (uint32_t side = 0; side < self.config->copies; side++)
        query_side(round, side);
    ev_timer_init(&tick, tick_cb, TICK_MS / 1e3, TICK_MS / 1e3);
    ev_timer_start(round->loop, &tick);
    while (round->pending && !(proof->scope == PROOF_SCOPE_ALL ? is_over() : atomic_load(&self.is_stopping)) &&
           clock_mono_ns() < proof->deadline_ns)
        ev_run(round->loop, EVRUN_ONCE);
    ev_timer_stop(round->loop, &tick);
    return proof_end_round(proof, clock_mono_ns());
}

/* ---- the thread ---- */

static void sleep_until(uint64_t until_ns)
{
    do
        (void)poll(NULL, 0, TICK_MS);
    while (!is_over() && clock_mono_ns() < until_ns);
}

/** Returns when there is no proof, or no longer one. */
static void compare(struct round *round)
{
    char text[ERR_TEXT_BYTES];
    struct proof *proof = &round->proof;
    proof_start(proof, clock_mono_ns());
    for (enum proof_verdict verdict; !is_over() && (verdict = run_round(round)) != PROOF_NONE;) {
        if (verdict == PROOF_REFUSE && atomic_exchange(&self.old_node, proof->old_node) != proof->old_node)
            log_line(LOG_ERROR, "journal", "compare", "", "%s", comparison_copy_refusal(text));
        sleep_until(verdict == PROOF_REFUSE ? clock_mono_ns() + PROOF_REPEAT_NS : 0);
    }
}

/** Returns true if no proof against this process is possible any more, as after a mark or an operator's consent. */
static bool has_no_end(void)
{
    struct journal_point end;
    return !evidence_get_end(&end) || !end.stream;
}

/** Looks for a proof against this node while it serves. */
static void recheck(struct round *round)
{
    enum proof_verdict verdict;
    atomic_store(&self.old_node, PROOF_NO_NODE);
    proof_start_recheck(&round->proof, clock_mono_ns());
    do
        verdict = run_round(round);
    while (verdict == PROOF_CONTINUE);
    if (verdict != PROOF_OWN_IS_OLD)
        return;
    comparison_set_doubt(JOURNAL_DOUBT_OLD);
    if (has_no_end()) /* an operator has accepted the journals meanwhile */
        comparison_set_doubt(JOURNAL_DOUBT_NONE);
    else
        self.found_old(self.arg);
}

/** Returns false if the thread is to stop. Otherwise sets *must_compare, unless the reason to wake is a query. */
static bool wait_for_work(bool *must_compare)
{
    LOCK_GUARD(&self.lock);
    while (!self.must_compare && !self.was_queried && !atomic_load(&self.is_stopping))
        pthread_cond_wait(&self.changed, &self.lock);
    *must_compare = self.must_compare;
    if (self.must_compare)
        self.must_compare = false;
    else
        self.was_queried = false;
    return !atomic_load(&self.is_stopping);
}

static void *comparison_main(void *arg UNUSED)
{
    (void)pthread_setname_np(pthread_self(), "comparison");
    struct round *round = calloc(1, sizeof *round);
    if (round)
        proof_init(&round->proof, self.node, self.second, self.config->copies);
    for (bool must_compare; wait_for_work(&must_compare);) {
        bool is_open = round && (round->loop = ev_loop_new(EVFLAG_AUTO));
        if (is_open && must_compare) /* which does nothing unless it is still required */
            compare(round);
        else if (is_open && !comparison_is_required() && !has_no_end())
            recheck(round);
        if (must_compare && !atomic_load(&self.is_stopping)) /* first, because closing may wait for a name server */
            atomic_store(&self.is_required, false);
        if (is_open) {
            dialler_close(&round->sides[0].dialler);
            dialler_close(&round->sides[1].dialler);
            ev_loop_destroy(round->loop);
        }
    }
    free(round);
    return NULL;
}

/** Sets one of the thread's reasons to wake, and starts the thread if necessary. Returns false if that fails. */
static bool wake_thread(bool *reason)
{
    LOCK_GUARD(&self.lock);
    *reason = true;
    if (!self.is_started && !atomic_load(&self.is_stopping))
        self.is_started = pthread_create(&self.thread, NULL, comparison_main, NULL) == 0;
    pthread_cond_signal(&self.changed);
    return self.is_started;
}

/* ---- public functions ---- */

void comparison_init(const struct config *config, uint32_t node, bool second, void (*found_old)(void *arg), void *arg)
{
    self.config = config;
    self.node = node;
    self.second = second;
    self.found_old = found_old;
    self.arg = arg;
}

void comparison_require(void)
{
    atomic_store(&self.is_required, config_node_count(self.config) > 1);
}

void comparison_waive(void)
{
    enum journal_doubt copy = JOURNAL_DOUBT_COPY;
    (void)atomic_compare_exchange_strong(&self.doubt, &copy, JOURNAL_DOUBT_NONE);
    atomic_store(&self.is_required, false);
}

void comparison_set_doubt(enum journal_doubt doubt)
{
    char text[ERR_TEXT_BYTES];
    if (atomic_exchange(&self.doubt, doubt) != doubt && doubt)
        log_line(LOG_ERROR, "journal", "compare", "", "%s", comparison_copy_refusal(text));
}

enum journal_doubt comparison_get_doubt(void)
{
    return atomic_load(&self.doubt);
}

bool comparison_is_required(void)
{
    return atomic_load(&self.is_required) || comparison_get_doubt();
}

bool comparison_allows_serving(void)
{
    if (atomic_load(&self.is_required) && !wake_thread(&self.must_compare))
        atomic_store(&self.is_required, false);
    return !comparison_is_required();
}

const char *comparison_copy_refusal(char text[ERR_TEXT_BYTES])
{
    enum journal_doubt doubt = comparison_get_doubt();
    uint32_t node = atomic_load(&self.is_required) ? atomic_load(&self.old_node) : PROOF_NO_NODE;
    text[0] = 0;
    if (node != PROOF_NO_NODE || doubt == JOURNAL_DOUBT_OLD)
        snprintf(text, ERR_TEXT_BYTES,
                 JOURNALS_DIFFER_TEXT ": node %" PRIu32 " lacks changes that it had stored. " REMEDY_TEXT,
                 node != PROOF_NO_NODE ? node : self.node);
    else if (doubt)
        snprintf(
            text, ERR_TEXT_BYTES,
            "the journal of node %" PRIu32
            " is a copy of a file that was not closed cleanly, or is an older copy, and may lack changes. " REMEDY_TEXT,
            self.node);
    return text;
}

void comparison_handle(const Mcomp__V1__Recover *request, Mcomp__V1__RecoverResult *result)
{
    static _Thread_local struct proof_report report;
    static _Thread_local char refusal[ERR_TEXT_BYTES];
    bool is_loaded = get_own_report(&report);
    if (request->accept_journals && is_loaded) {
        if (comparison_copy_refusal(refusal)[0])
            log_line(LOG_WARN, "recover", "done", "",
                     "as chosen, the node continues with a journal that may lack changes");
        evidence_void();
        comparison_set_doubt(JOURNAL_DOUBT_NONE);
        comparison_waive();
    } else if (request->compare_journals && is_loaded) {
        result->journal_end = (ProtobufCBinaryData){sizeof report.end, (uint8_t *)&report.end};
        result->journal_seen = (ProtobufCBinaryData){sizeof report.seen, (uint8_t *)report.seen};
        result->journal_refusal = (char *)comparison_copy_refusal(refusal);
        if (report.end.stream && config_node_count(self.config) > 1)
            (void)wake_thread(&self.was_queried);
    }
}

struct outgoing *comparison_respond(const Mcomp__V1__Request *request, const struct identity *caller)
{
    Mcomp__V1__RecoverResult result = MCOMP__V1__RECOVER_RESULT__INIT;
    if (request->op_case != MCOMP__V1__REQUEST__OP_RECOVER ||
        (!request->recover->compare_journals && !request->recover->accept_journals) ||
        (caller && caller->role != IDENTITY_NODE && caller->role != IDENTITY_ADMIN))
        return NULL;
    comparison_handle(request->recover, &result);
    Mcomp__V1__Response response = wire_response_ok(request->id, MCOMP__V1__RESPONSE__RESULT_RECOVER, &result);
    return outgoing_message(&response.base);
}

void comparison_stop(void)
{
    pthread_mutex_lock(&self.lock);
    bool is_started = self.is_started;
    atomic_store(&self.is_stopping, true);
    pthread_cond_signal(&self.changed);
    pthread_mutex_unlock(&self.lock);
    if (is_started)
        pthread_join(self.thread, NULL);
}
