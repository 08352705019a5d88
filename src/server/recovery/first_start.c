/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/first_start.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "net/link/dialler.h"
#include "server/recovery/lost_memory.h"
#include "server/txn/txn_peers.h"
#include "storage/segment/segment.h"

#define START_S 2. /* response timeout before the node starts */
#define LATER_S 2. /* response timeout while the node is serving */
#define RETRY_NS UINT64_C(1000000000)
#define QUERIES_PER_RETRY 4u /* each further group of this many unanswered queries delays the retry by RETRY_NS */
#define STALL_NS UINT64_C(300000000)         /* a query that connects, and fails later than this, has stalled */
#define STALL_RETRY_NS UINT64_C(15000000000) /* mean delay for each group of stalled queries */
#define STALLED_GROUPS_MAX 4u
#define RECHECK_NS UINT64_C(60000000000) /* interval for checking whether the snapshots with the lost data are gone */
#define QUERY_ID 1u

/* ---- querying other nodes for snapshots of this node's data ---- */

struct snapshot_evidence {
    uint64_t oldest_ns;             /* time of the oldest snapshot of the grid in its current shape, or 0 if none */
    uint32_t round;                 /* that snapshot's round; 0 if its server is too old to report it */
    uint32_t node;                  /* the node that has it */
    uint32_t node_count;            /* highest count that any node reported */
    uint32_t newest_round;          /* round of the newest usable snapshot, or 0 */
    uint64_t newest_ns;             /* that snapshot's time */
    uint32_t missing;               /* number of nodes that have not responded */
    uint32_t stalled;               /* number of those that accepted the connection, but were too slow */
    bool responded[GRID_NODES_MAX]; /* indexed by node; includes responses to earlier queries */
};

struct snapshot_query {
    struct dialler dialler;
    struct ev_loop *loop; /* owned */
    ev_timer limit;
    uint64_t started_ns;
    struct snapshot_evidence *history; /* borrowed */
    uint32_t waiting;                  /* number of nodes still pending */
    bool *is_done;                     /* owned; indexed by node */
};

static void finish_node(struct snapshot_query *survey, uint32_t node, bool responded)
{
    if (survey->is_done[node])
        return;
    survey->is_done[node] = true;
    survey->history->responded[node] = responded;
    survey->history->missing -= responded;
    survey->history->stalled +=
        !responded && dialler_connect_ns(&survey->dialler, node) && clock_mono_ns() - survey->started_ns > STALL_NS;
    if (--survey->waiting == 0)
        ev_break(survey->loop, EVBREAK_ALL);
}

static struct outgoing *build_query(uint32_t self)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Recover recover = MCOMP__V1__RECOVER__INIT;
    recover.look = true;
    recover.history_node = self;
    request.id = QUERY_ID;
    request.op_case = MCOMP__V1__REQUEST__OP_RECOVER;
    request.recover = &recover;
    return outgoing_message(&request.base);
}

/* Dialler callbacks. */

static struct outgoing *build_hello_cb(void *arg, uint32_t node)
{
    const struct snapshot_query *survey = arg;
    return txn_peers_build_hello(survey->dialler.config, node);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err UNUSED)
{
    finish_node(arg, node, false);
}

static void keep_newest(struct snapshot_evidence *evidence, uint32_t round, uint64_t time_ns)
{
    if (round <= evidence->newest_round)
        return;
    evidence->newest_round = round;
    evidence->newest_ns = time_ns;
}

static void handle_response(struct snapshot_query *survey, uint32_t node, const Mcomp__V1__Response *response)
{
    struct snapshot_evidence *evidence = survey->history;
    uint64_t oldest_ns =
        response->result_case == MCOMP__V1__RESPONSE__RESULT_RECOVER ? response->recover->history_ns : 0;
    if (oldest_ns && (!evidence->oldest_ns || response->recover->history_round < evidence->round)) {
        evidence->oldest_ns = oldest_ns;
        evidence->round = response->recover->history_round;
        evidence->node = node;
    }
    if (response->result_case == MCOMP__V1__RESPONSE__RESULT_RECOVER)
        keep_newest(evidence, response->recover->saved_round, response->recover->saved_cut_ns);
    /* A server that is still starting does not count as a response. */
    finish_node(survey, node, response->status != MCOMP__V1__STATUS__STATUS_UNAVAILABLE);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct snapshot_query *survey = arg;
    struct err err;
    Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, bytes, body);
    if (response && response->result_case == MCOMP__V1__RESPONSE__RESULT_HELLO &&
        response->hello->node_count > survey->history->node_count)
        survey->history->node_count = response->hello->node_count;
    /* accept any Hello response: a process can reply without serving the node */
    if (dialler_is_greeting(&survey->dialler, node)) {
        dialler_accept(&survey->dialler, node);
    } else if (response && response->id == QUERY_ID) {
        handle_response(survey, node, response);
    } else {
        err_set(&err, MCOMP_INTERNAL, "unexpected response");
        dialler_refuse(&survey->dialler, node, &err);
    }
    mcomp__v1__response__free_unpacked(response, NULL);
}

static void timeout_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void send_queries(struct snapshot_query *survey, uint32_t self, uint32_t nodes, double seconds)
{
    survey->waiting = survey->history->missing;
    survey->started_ns = clock_mono_ns();
    for (uint32_t i = 0; i < nodes; i++) {
        struct outgoing *query = survey->history->responded[i] ? NULL : build_query(self);
        if (query)
            dialler_send(&survey->dialler, i, query);
    }
    ev_timer_init(&survey->limit, timeout_cb, seconds, 0.);
    ev_timer_start(survey->loop, &survey->limit);
    ev_run(survey->loop, 0);
    for (uint32_t i = 0; i < nodes; i++)
        if (!survey->history->responded[i])
            finish_node(survey, i, false);
}

/** Queries the home processes of the nodes that have not confirmed this node's start yet. Blocks for up to `seconds`,
 * but only briefly if every machine responds or refuses the connection. */
static void query_other_nodes(const struct lost_memory *lost, double seconds, struct snapshot_evidence *evidence)
{
    const struct config *config = lost->config;
    const uint32_t nodes = config_node_count(config);
    struct snapshot_query survey = {.history = evidence};
    const struct dialler_callbacks calls = {
        .build_greeting = build_hello_cb, .frame = frame_cb, .lost = lost_cb, .arg = &survey};
    struct err ignored;
    *evidence = (struct snapshot_evidence){0};
    for (uint32_t i = 0; i < nodes; i++) {
        evidence->responded[i] = i == lost->node || lost->has_confirmed_start[i];
        evidence->missing += !evidence->responded[i];
    }
    if (!evidence->missing)
        return;
    survey.loop = ev_loop_new(EVFLAG_AUTO);
    survey.is_done = calloc(GRID_NODES_MAX, sizeof *survey.is_done);
    if (survey.loop && survey.is_done &&
        dialler_open(&survey.dialler, config, LOOKUP_HOME_PROCESSES, survey.loop, FRAME_OVERHEAD_BYTES, &calls,
                     &ignored) == MCOMP_OK) {
        send_queries(&survey, lost->node, nodes, seconds);
        dialler_close(&survey.dialler);
    }
    free(survey.is_done);
    if (survey.loop)
        ev_loop_destroy(survey.loop);
}

/* ---- acting on the result ---- */

/** Excludes the nodes that have responded from later queries. If every node of a new grid queried all others until they
 *  responded at the same time, the connections alone could keep the grid too busy for that. */
static void record_confirmations(struct lost_memory *lost, const struct snapshot_evidence *evidence)
{
    for (uint32_t i = 0; i < GRID_NODES_MAX; i++)
        lost->has_confirmed_start[i] = evidence->responded[i];
}

static void log_found_snapshot(const struct snapshot_evidence *evidence, enum log_level level, const char *what)
{
    char when[CLOCK_TEXT_BYTES];
    log_line(level, "recover", "new", "",
             "this machine remembers no memory of the node, but node %" PRIu32
             " has a snapshot of %s with data of it: %s",
             evidence->node, clock_format_utc(evidence->oldest_ns, when), what);
}

static bool has_segment(const struct lost_memory *lost, bool second)
{
    struct segment_found found;
    struct err ignored; /* opening the segment will report the same error */
    return segment_find(lost->config->grid, lost->node | (second ? SEGMENT_SECOND : 0), &found, &ignored) != MCOMP_OK ||
           found.exists;
}

enum mcomp_status first_start_check(struct lost_memory *lost, bool second, struct err *err)
{
    const struct config *config = lost->config;
    struct persistent_state *state = &lost->state;
    const struct bad_snapshots none = {0};
    struct rollback rollback = node_state_rollback(state);
    struct local_snapshot snapshot;
    struct snapshot_evidence evidence = {.node = lost->node};
    if (node_state_had_data(state) || state->was_reset || config->on_loss == CONFIG_ON_LOSS_EMPTY ||
        has_segment(lost, second))
        return MCOMP_OK;
    local_snapshots_find(config, &none, &rollback, &snapshot);
    local_snapshots_find_added(config, lost->node, &snapshot);
    evidence.oldest_ns = snapshot.history_ns;
    if (!evidence.oldest_ns)
        query_other_nodes(lost, START_S, &evidence);
    if (evidence.node_count > config_node_count(config) && config_listed_nodes(config) == config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the grid has grown to %" PRIu32 " nodes, and %s has no added_node %" PRIu32
                       ": copy the file from "
                       "another node",
                       evidence.node_count, config->path, config->nodes);
    state->file_is_lost = evidence.oldest_ns != 0;
    if (state->file_is_lost) {
        log_found_snapshot(&evidence, LOG_WARN, "that data counts as lost");
    } else if (evidence.missing) {
        record_confirmations(lost, &evidence);
        node_state_set_empty_start(state);
    }
    return MCOMP_OK;
}

/** Returns true if the oldest snapshot predates this segment. A snapshot needs all nodes, so this compares rounds with
 *  those that the segment took part in. It falls back to timestamps only if an older version left the rounds
 *  unknown. */
static bool predates_memory(const struct lost_memory *lost, const struct snapshot_evidence *evidence, uint64_t zeros_ns)
{
    struct segment_found found;
    if (segment_find(lost->config->grid, lost->node | (lost->state.node & STATE_FILE_SECOND ? SEGMENT_SECOND : 0),
                     &found, NULL) != MCOMP_OK)
        return evidence->oldest_ns <= zeros_ns;
    if (found.max_round == 0 || evidence->round > found.max_round)
        return true;
    if (evidence->round && found.first_cut && lost->config->copies == 1)
        return evidence->round < found.first_cut;
    return evidence->oldest_ns <= zeros_ns;
}

/** Reports a disk that was rolled back. A journal records each snapshot's round before the snapshot can complete, so it
 *  is old if it lacks one. The time only rules out snapshots from before the node was added or reset. */
static void check_replayed_journal(struct lost_memory *lost, uint64_t replayed_ns, struct snapshot_evidence *evidence)
{
    const struct rollback rollback = node_state_rollback(&lost->state);
    struct local_snapshot local;
    struct segment_found found;
    local_snapshots_find(lost->config, &(struct bad_snapshots){0}, &rollback, &local);
    keep_newest(evidence, local.round, local.cut_ns);
    bool is_old = segment_find(lost->config->grid, lost->node, &found, NULL) == MCOMP_OK &&
                  evidence->newest_round > found.last_cut && evidence->newest_ns > replayed_ns;
    if (is_old || !evidence->missing)
        lost->state.replayed_ns = 0;
    if (!is_old)
        return;
    node_state_set_loss(&lost->state, JOURNAL_LOSS_OLD_DISK);
    log_line(LOG_ERROR, "journal", "replay", "",
             "the disk was rolled back, and acknowledged changes may be lost: the snapshot of round %08" PRIx32
             " is newer than the journal. Put the right disk back, or restore that snapshot",
             evidence->newest_round);
}

/** Returns the delay before the missing nodes are queried again. Many stalled queries indicate busy processors, which
 *  more abandoned TLS handshakes would keep busy. The nodes then wait longer, and take turns. */
static uint64_t choose_retry_ns(const struct lost_memory *lost, const struct snapshot_evidence *evidence)
{
    uint32_t groups = evidence->stalled / QUERIES_PER_RETRY;
    uint64_t stall_ns = STALL_RETRY_NS * MIN(groups, STALLED_GROUPS_MAX);
    return RETRY_NS * (1 + evidence->missing / QUERIES_PER_RETRY) + stall_ns / 2 +
           stall_ns * lost->node / config_node_count(lost->config);
}

uint64_t first_start_recheck(struct lost_memory *lost)
{
    struct snapshot_evidence evidence;
    uint64_t zeros_ns = node_state_empty_start_ns(&lost->state);
    uint64_t replayed_ns = lost->state.replayed_ns;
    bool is_lost;
    if (!zeros_ns && !replayed_ns)
        return 0;
    query_other_nodes(lost, LATER_S, &evidence);
    if (replayed_ns)
        check_replayed_journal(lost, replayed_ns, &evidence);
    if (!zeros_ns || !evidence.oldest_ns || !predates_memory(lost, &evidence, zeros_ns)) {
        record_confirmations(lost, &evidence);
        if (!evidence.missing)
            node_state_resolve_empty_start(&lost->state, false);
        return evidence.missing ? choose_retry_ns(lost, &evidence) : 0;
    }
    if (lost->state.hides_old_data)
        return RECHECK_NS;
    if (!recovery_report_loss(lost->recovery, &is_lost))
        return RETRY_NS;
    log_found_snapshot(&evidence, LOG_ERROR,
                       is_lost ? "the node, which began with zeros before it could ask, refuses requests from now on"
                               : "the node began with zeros before it could ask, and has new data by now");
    node_state_resolve_empty_start(&lost->state, !is_lost);
    return is_lost ? 0 : RECHECK_NS;
}
