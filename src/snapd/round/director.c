/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/director.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "base/units.h"
#include "config/keepers.h"
#include "core/snapshot/leader.h"
#include "core/snapshot/schedule.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/files/listing.h"
#include "snapd/files/outdated.h"
#include "snapd/labels/labeler.h"
#include "snapd/past/marker.h"
#include "snapd/round/runner.h"
#include "snapd/snapd.h"

#define REQUEST_ROUNDS 3u   /* a request is tried in so many rounds, if nodes are only unwilling at that moment */
#define REQUEST_ROUNDS_TWOFOLD 7u /* the same where a node may be about to change to its other process: with the pauses that takes 3 s at least */
#define BUSY_ROUNDS 128u    /* roughly this many rounds count towards RoundStatus.busy_percent */
#define LOOK_NS 200000000u  /* between two looks at who serves a node that has two processes */
#define RESTORE_POLL_NS 2000000000u /* The interval between checks for restored data that no snapshot has. */
#define STOP_NS 1000000000u /* how long the last messages to the nodes may take */

struct director {
    struct snapd *snapd;         /* borrowed */
    const struct config *config; /* borrowed */
    pthread_t thread;
    struct inbox inbox;

    /* the thread's own, once it runs */
    struct ev_loop *loop;        /* owned */
    ev_timer due;                /* the next thing that time brings */
    struct leader leader;
    bool led;                    /* as far as it was logged */
    bool is_deputy_needed;       /* node 0 has reported that it cannot write snapshots */
    bool is_deputising;          /* this process takes the snapshots for that reason, without leading */
    struct schedule schedule;
    struct peers peers;
    struct runner runner;
    struct marker marker;
    struct task_list waiting;    /* TAKE_SNAPSHOT: as long as there is one, rounds are asked for */
    struct task_list lists;      /* LIST */
    struct board_state board;
    uint64_t done_ns;            /* when the last round was completed, or the process started */
    uint64_t busy_ns, elapsed_ns; /* decaying sums of the rounds' durations, and of the times from one round to the next */
    struct restore_watch restore_watch;
    uint64_t restore_poll_ns;    /* When to check for a restore again. */
    bool stopping;
    uint64_t stop_ns;            /* when it ends at the latest */
};

/** Whether this process leads: its node is the one that does, and it acts for that. */
static bool leads(const struct director *director)
{
    return director->leader.leads && snapd_acts(director->snapd);
}

/** Returns true if this process would take the snapshots that node 0 cannot write. */
static bool is_deputy(const struct director *director)
{
    uint32_t node = director->snapd->node;
    return node != 0 && node == config_snapshot_deputy(director->config) && snapd_acts(director->snapd);
}

static bool takes_snapshots(const struct director *director)
{
    return director->led || director->is_deputising;
}

/* ---- the board ---- */

static Mcomp__Snapshot__V1__RoundStatus__Phase phase_of(enum round_phase phase)
{
    switch (phase) {
    case ROUND_FREEZING: return MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_FREEZE;
    case ROUND_CUTTING: return MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_CUT;
    case ROUND_COLLECTING: return MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_COLLECT;
    case ROUND_COMMITTING: return MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_COMMIT;
    default: return MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_IDLE;
    }
}

static void post(void *arg)
{
    struct director *director = arg;
    struct board_state *board = &director->board;
    const struct runner *runner = &director->runner;
    board->leader = leader_node(&director->leader);
    board->phase = phase_of(runner->round.phase);
    board->full_overdue = director->led && runner->differ.policy.is_overdue;
    board->stamps_failed = runner->differ.stamps_failed;
    board->paced_ns = director->led ? runner->paced_ns : 0;
    if (runner_is_running(runner)) {
        bool collected = runner->round.phase == ROUND_COLLECTING || runner->round.phase == ROUND_COMMITTING;
        board->round = runner->round.number;
        board->nodes = runner->round.nodes;
        board->started_ns = runner->round.started_ns;
        board->bytes_written = runner->file_bytes;
        for (uint32_t i = 0; i < runner->round.nodes; i++)
            board->node_bytes[i] = collected ? runner->collect.node[i].got : 0;
    }
    board_post(&director->snapd->board, board);
}

/* ---- requests ---- */

static void answer_taken(struct task *task, struct runner *runner)
{
    Mcomp__Snapshot__V1__TakeSnapshotResult taken = MCOMP__SNAPSHOT__V1__TAKE_SNAPSHOT_RESULT__INIT;
    char directory[PATH_MAX];
    if (realpath(runner->snapd->config->snapshot.directory, directory)) {
        text_make_utf8(directory, strlen(directory));
        taken.directory = directory;
    }
    taken.file = runner->file;
    taken.header = &runner->header;
    taken.leader = runner->snapd->node;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_TAKE_SNAPSHOT;
    response.take_snapshot = &taken;
    task->reply = exchange_result(task->id, &response);
    if (task->label[0]) {
        task->round = runner->header.round;
        snprintf(task->file, sizeof task->file, "%s", runner->file);
    }
}

/** Redirects the client to the leading node. If that is this node, the client must find its acting process again. */
static void answer_elsewhere(const struct director *director, struct task *task, uint32_t leader)
{
    char text[96];
    if (director->stopping)
        snprintf(text, sizeof text, "the snapshot process is shutting down");
    else if (leader == director->snapd->node)
        snprintf(text, sizeof text, "node %" PRIu32 " is failing over, or its server is slow: try again", leader);
    else
        snprintf(text, sizeof text, "node %" PRIu32 " leads: ask that node", leader);
    Mcomp__Snapshot__V1__TakeSnapshotResult taken = MCOMP__SNAPSHOT__V1__TAKE_SNAPSHOT_RESULT__INIT;
    taken.leader = leader;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    response.id = task->id;
    response.status = exchange_status_put(director->stopping ? MCOMP_UNAVAILABLE : MCOMP_ABORTED);
    response.message = text;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_TAKE_SNAPSHOT;
    response.take_snapshot = &taken;
    task->reply = outgoing_message(&response.base);
}

/** Go through those who wait for a snapshot; keep says whether they wait on, after having answered them if not. */
static void visit_waiting(struct director *director, bool (*keep)(struct director *director, struct task *task, const void *arg), const void *arg)
{
    struct task_list list = director->waiting;
    director->waiting = (struct task_list){0};
    for (struct task *task; (task = task_list_take(&list));) {
        if (keep(director, task, arg))
            task_list_put(&director->waiting, task);
        else if (task->file[0])
            labeler_put(director->snapd->labeler, task);
        else
            snapd_return(director->snapd, task);
    }
}

static bool keep_unless_abandoned(struct director *director UNUSED, struct task *task, const void *arg UNUSED)
{
    if (!atomic_load(&task->abandoned))
        return true;
    task_answer(task, MCOMP_ABORTED, "");
    return false;
}

static bool keep_none(struct director *director, struct task *task, const void *arg UNUSED)
{
    answer_elsewhere(director, task, leader_node(&director->leader));
    return false;
}

/** The round is over that served those who are `started`. why: it was discarded, and they are answered with that; NULL: it is done. */
static bool keep_unless_served(struct director *director, struct task *task, const void *why)
{
    const struct err *err = why;
    if (!task->started)
        return true;
    if (err && director->board.write_error[0])
        answer_elsewhere(director, task, config_snapshot_deputy(director->config));
    else if (err)
        task_answer(task, err->code, err->text);
    else
        answer_taken(task, &director->runner);
    return false;
}

/** Nodes were unwilling in that round: another one is tried. */
static bool keep_patient(struct director *director, struct task *task, const void *why)
{
    if (task->started && ++task->failures < (director->config->copies > 1 ? REQUEST_ROUNDS_TWOFOLD : REQUEST_ROUNDS))
        task->started = false;
    return keep_unless_served(director, task, why);
}

static void take_request(struct director *director, struct task *task)
{
    /* Node 0 may just have failed, and sent the client here. The request waits for its report. */
    bool asks_leader = !director->stopping && is_deputy(director) && peers_send(&director->peers, 0, &(struct peer_call){.op = PEER_PING});
    if (director->stopping || !(leads(director) || asks_leader)) {
        keep_none(director, task, NULL);
        snapd_return(director->snapd, task);
        return;
    }
    /* It joins a round whose cut is yet to come, unless that would take a periodic snapshot for one user's own. */
    task->started = director->runner.round.phase == ROUND_FREEZING && (director->runner.is_requested || !task->user[0]);
    director->runner.is_requested |= task->started;
    if (task->started && !task->user[0])
        snprintf(director->runner.user, sizeof director->runner.user, SNAPSHOT_ANY_USER);
    task_list_put(&director->waiting, task);
}

/* ---- rounds ---- */

static uint64_t rate_of(const Mcomp__Snapshot__V1__Header *header)
{
    uint64_t collecting_ns = header->collect_ns - header->cut_ns;
    return collecting_ns ? (uint64_t)((double)header->segment_size * header->nodes * 1e9 / (double)collecting_ns) : 0;
}

static void log_done(const struct director *director, bool recovered)
{
    const struct runner *runner = &director->runner;
    const Mcomp__Snapshot__V1__Header *header = &runner->header;
    char keys[400], pause[UNITS_TEXT_BYTES], duration[UNITS_TEXT_BYTES], bytes[UNITS_TEXT_BYTES];
    snprintf(keys, sizeof keys,
             "round=%" PRIu32 " freeze_ns=%" PRIu64 " cut_ns=%" PRIu64 " collect_ns=%" PRIu64 " commit_ns=%" PRIu64 " longest_pause_ns=%" PRIu64
             " pages=%" PRIu64 " pages_preserved=%" PRIu64 " bytes_preserved=%" PRIu64 " bytes=%" PRIu64 " collect_bytes_per_s=%" PRIu64,
             header->round, header->freeze_ns, header->cut_ns - header->freeze_ns, header->collect_ns - header->cut_ns,
             director->board.last_commit_ns, header->longest_pause_ns, header->pages_stored, header->pages_preserved,
             header->pages_preserved * SNAPSHOT_PAGE_BYTES, runner->file_bytes, rate_of(header));
    log_line(LOG_INFO, "round", "done", keys, "%s: %s%s in %s, writers paused for %s%s", runner->file,
             runner->differ.kind == ROUND_KIND_DIFFERENTIAL ? "a differential of " : "", units_format_bytes(runner->file_bytes, bytes),
             units_format_duration(header->duration_ns, duration), units_format_duration(header->longest_pause_ns, pause),
             recovered ? "; previous rounds had failed" : "");
}

static void log_failed(const struct director *director, const struct err *why, enum schedule_log due)
{
    char keys[128];
    snprintf(keys, sizeof keys, "round=%" PRIu32 " code=%s failures=%" PRIu32, director->runner.round.number, status_name(why->code),
             director->schedule.failures);
    log_line(due == SCHEDULE_LOG_FAILURE ? LOG_WARN : LOG_DEBUG, "round", "failed", keys, "no snapshot: %s", why->text);
}

static uint64_t random_u64(void)
{
    uint64_t value = 0;
    if (getrandom(&value, sizeof value, GRND_NONBLOCK) != (ssize_t)sizeof value)
        value = clock_mono_ns();
    return value;
}

static void measure_busy_time(struct director *director, uint64_t now_ns)
{
    director->busy_ns = director->busy_ns - director->busy_ns / BUSY_ROUNDS + (now_ns - director->runner.round.started_ns);
    director->elapsed_ns = director->elapsed_ns - director->elapsed_ns / BUSY_ROUNDS + (now_ns - director->done_ns);
    director->done_ns = now_ns;
    director->board.busy_percent = (uint32_t)(director->busy_ns / (director->elapsed_ns / 100 + 1));
}

/** The runner's call. */
static void round_ended(void *arg, const struct err *why, bool again)
{
    struct director *director = arg;
    const struct runner *runner = &director->runner;
    struct board_state *board = &director->board;
    uint64_t now_ns = clock_mono_ns();
    if (!why) {
        board->last_bytes = runner->file_bytes;
        board->last_commit_ns = now_ns - runner->round.collected_ns;
        log_done(director, schedule_on_done(&director->schedule, !snapshot_is_user(runner->user), now_ns) == SCHEDULE_LOG_RECOVERY);
        director->schedule.owed |= runner->needs_full_round;
        measure_busy_time(director, now_ns);
        board->rounds_done++;
        board->last_error[0] = board->write_error[0] = '\0';
        snprintf(board->last_file, sizeof board->last_file, "%s", runner->file);
        board->last = runner->header;
        board->has_last = true;
        files_rescan(director->snapd->files, takes_snapshots(director));
    } else {
        log_failed(director, why, schedule_on_failed(&director->schedule, random_u64(), now_ns));
        board->rounds_failed++;
        board->last_error_reason = why->reason;
        snprintf(board->last_error, sizeof board->last_error, "%s", why->text);
        if (runner->has_write_failed && director->snapd->node == 0 && config_snapshot_deputy(director->config))
            snprintf(board->write_error, sizeof board->write_error, "%.*s; node %" PRIu32 " takes the snapshots meanwhile", (int)ERR_TEXT_BYTES - 64,
                     why->text, config_snapshot_deputy(director->config));
    }
    post(director);
    again |= why && why->code == MCOMP_UNAVAILABLE && director->config->copies > 1;
    visit_waiting(director, again ? keep_patient : keep_unless_served, why);
}

/** Returns the Header.taken_for of the next round. A user's snapshots do not replace periodic ones, so the two alternate while both are due. */
static const char *find_user(const struct director *director)
{
    const struct task *first = director->waiting.first;
    if (!first)
        return "";
    for (const struct task *task = first; task; task = task->next)
        if (!task->user[0])
            return SNAPSHOT_ANY_USER;
    return director->schedule.owed && snapshot_is_user(director->runner.user) ? "" : first->user;
}

static void start_round(struct director *director, uint64_t now_ns)
{
    const char *user = find_user(director);
    schedule_on_started(&director->schedule);
    for (struct task *task = director->waiting.first; task; task = task->next)
        task->started = user[0] != 0;
    director->runner.is_requested = user[0] != 0;
    runner_start(&director->runner, user, now_ns);
    if (!runner_is_running(&director->runner))
        return;
    char keys[64];
    snprintf(keys, sizeof keys, "round=%" PRIu32, director->runner.round.number);
    log_line(LOG_DEBUG, "round", "begin", keys, "freezing %" PRIu32 " nodes", director->runner.round.nodes);
}

/* ---- leading ---- */

static void ping(struct director *director)
{
    struct peer_call call = {.op = PEER_PING};
    for (uint32_t i = 0; i < director->snapd->node; i++) {
        if (!director->leader.asks[i])
            continue;
        if (peers_await(&director->peers, i, PEER_PING, 0)) { /* nothing for a whole interval */
            if (!peers_are_connected(&director->peers, i))
                continue; /* it goes on trying */
            peers_reset(&director->peers, i, "it does not answer");
        }
        (void)peers_send(&director->peers, i, &call);
    }
}

static void note_leadership(struct director *director)
{
    bool now = leads(director);
    if (now == director->led)
        return;
    director->led = now;
    files_rescan(director->snapd->files, takes_snapshots(director));
    if (!director->led && director->leader.leads)
        log_line(LOG_INFO, "leader", "yield", "", "the server has handed the node over, or does not respond: this process stops leading");
    else if (!director->led)
        log_line(LOG_INFO, "leader", "yield", "", "node %" PRIu32 " is back: it leads", leader_node(&director->leader));
    else if (director->snapd->node > 0)
        log_line(LOG_WARN, "leader", "takeover", "", "all nodes before this one are silent: this node leads from now on");
}

static void update_deputy(struct director *director)
{
    bool is_deputising = director->is_deputy_needed && is_deputy(director);
    if (is_deputising == director->is_deputising)
        return;
    director->is_deputising = is_deputising;
    files_rescan(director->snapd->files, takes_snapshots(director));
    if (is_deputising)
        log_line(LOG_WARN, "leader", "deputy", "", "node 0 cannot write snapshots: this node takes them meanwhile");
    else
        log_line(LOG_INFO, "leader", "deputy", "", "this node no longer takes the snapshots for node 0");
}

/* ---- the loop ---- */

static uint64_t earliest(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/** Returns true if a request waits until node 0 has reported whether it needs its deputy. */
static bool awaits_leader(const struct director *director)
{
    return director->waiting.first && !takes_snapshots(director) && is_deputy(director) && peers_await(&director->peers, 0, PEER_PING, 0);
}

/** Returns true if this process looks out for restores now. Without periodic snapshots, scripts may rely on which files exist. */
static bool watches_restores(const struct director *director)
{
    return director->schedule.interval_ns > 0 && takes_snapshots(director) && !director->stopping && !runner_is_running(&director->runner) &&
           !marker_is_busy(&director->marker);
}

/** Brings the next periodic snapshot forward after a restore of a file from elsewhere, since a recovery could not get that data back. */
static void check_for_restore(struct director *director, uint64_t now_ns)
{
    if (!watches_restores(director) || now_ns < director->restore_poll_ns)
        return;
    director->restore_poll_ns = now_ns + RESTORE_POLL_NS;
    director->schedule.owed |= outdated_lacks_restored_data(director->snapd, &director->restore_watch);
}

static void arm(struct director *director, uint64_t now_ns)
{
    uint64_t next_ns = runner_next_ns(&director->runner);
    if (director->stopping)
        next_ns = earliest(next_ns, now_ns + STOP_NS / 50);
    else
        next_ns = earliest(next_ns, leader_next_ns(&director->leader));
    if (!director->stopping && !marker_is_busy(&director->marker))
        next_ns = earliest(next_ns, schedule_next_ns(&director->schedule, director->waiting.first && !awaits_leader(director)));
    if (watches_restores(director))
        next_ns = earliest(next_ns, director->restore_poll_ns);
    if (director->config->copies > 1)
        next_ns = earliest(next_ns, now_ns + LOOK_NS);
    next_ns = earliest(next_ns, marker_next_ns(&director->marker, now_ns));
    if (next_ns == UINT64_MAX) {
        ev_timer_stop(director->loop, &director->due);
        return;
    }
    ev_now_update(director->loop);
    director->due.repeat = next_ns > now_ns ? (double)(next_ns - now_ns) / 1e9 : 1e-6;
    ev_timer_again(director->loop, &director->due);
}

static bool holds_writers(const struct director *director)
{
    return director->runner.round.phase == ROUND_FREEZING || director->runner.round.phase == ROUND_CUTTING;
}

/** Is there nothing left to be said? */
static bool may_end(const struct director *director, uint64_t now_ns)
{
    return director->stopping && (now_ns >= director->stop_ns || peers_are_drained(&director->peers));
}

/** Whatever is due now is done, and the timer set for what is due next. Every event ends here, but not at once: all that has arrived comes before what is
 *  late, so that a leader that could not run for a while does not take its own absence for the nodes' silence. */
static void due_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct director *director = watcher->data;
    uint64_t now_ns = clock_mono_ns();
    runner_on_time(&director->runner, now_ns);
    if (may_end(director, now_ns))
        ev_break(director->loop, EVBREAK_ALL);
    if (!director->stopping) {
        if (leader_on_time(&director->leader, now_ns))
            ping(director);
        note_leadership(director);
        update_deputy(director);
        check_for_restore(director, now_ns);
        if (!marker_is_busy(&director->marker) && schedule_due(&director->schedule, takes_snapshots(director), director->waiting.first, now_ns))
            start_round(director, now_ns);
        if (!takes_snapshots(director) && director->waiting.first && !runner_is_running(&director->runner) && !awaits_leader(director))
            visit_waiting(director, keep_none, NULL);
    }
    marker_on_timer(&director->marker, director->led && !director->stopping && !holds_writers(director), now_ns);
    /* Not while writers are held: a directory may be slow. */
    bool quick = holds_writers(director) || marker_is_busy(&director->marker);
    struct task *list = quick ? NULL : task_list_take(&director->lists);
    if (list) {
        list->reply = listing_answer(director->snapd, list->id, list->user);
        snapd_return(director->snapd, list);
    }
    if (director->lists.first && !quick)
        inbox_wake(&director->inbox);
    post(director);
    arm(director, now_ns);
}

static void settle_soon(struct director *director)
{
    ev_feed_event(director->loop, &director->due, EV_TIMER);
}

static void begin_stop(struct director *director)
{
    uint64_t now_ns = clock_mono_ns();
    if (director->stopping)
        return;
    director->stopping = true;
    director->stop_ns = now_ns + STOP_NS;
    runner_fail(&director->runner, MCOMP_UNAVAILABLE, "the leading snapshot process is shutting down", now_ns);
    visit_waiting(director, keep_none, NULL);
}

static void wake_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct director *director = watcher->data;
    bool stop;
    struct task_list list = inbox_take(&director->inbox, &stop);
    for (struct task *task; (task = task_list_take(&list));) {
        if (task->op == TASK_PULL)
            peers_take_own(&director->peers, task);
        else if (task->op == TASK_LIST)
            task_list_put(&director->lists, task);
        else
            take_request(director, task);
    }
    visit_waiting(director, keep_unless_abandoned, NULL);
    if (stop)
        begin_stop(director);
    settle_soon(director);
}

static void answer_cb(void *arg, uint32_t node, const struct peer_call *call, const struct exchange_response *response)
{
    struct director *director = arg;
    struct exchange_round round;
    bool has_status = call->op == PEER_PING && exchange_round_decode(&round, response);
    if (has_status)
        leader_on_told(&director->leader, node, round.leader);
    else
        leader_on_heard(&director->leader, node);
    if (has_status && node == 0)
        director->is_deputy_needed = round.has_directory_problem;
    runner_on_answer(&director->runner, node, call, response, clock_mono_ns());
    marker_on_response(&director->marker, node, call, response, clock_mono_ns());
    settle_soon(director);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct director *director = arg;
    director->is_deputy_needed &= node != 0;
    runner_on_lost(&director->runner, node, err, clock_mono_ns());
    marker_on_disconnect(&director->marker, node, err, clock_mono_ns());
    settle_soon(director);
}

static void *director_main(void *arg)
{
    struct director *director = arg;
    files_rescan(director->snapd->files, director->led);
    settle_soon(director);
    ev_run(director->loop, 0);
    for (struct task *task; (task = task_list_take(&director->lists));) {
        task_answer(task, MCOMP_UNAVAILABLE, "the snapshot process is shutting down");
        snapd_return(director->snapd, task);
    }
    atomic_store(&director->snapd->director_ended, true);
    inbox_wake(&director->snapd->answers);
    return NULL;
}

/* ---- called by other threads ---- */

void director_put(struct director *director, struct task *task)
{
    inbox_put(&director->inbox, task);
}

void director_wake(struct director *director)
{
    inbox_wake(&director->inbox);
}

void director_begin_stop(struct director *director)
{
    inbox_stop(&director->inbox);
}

/* ---- life ---- */

/** Remove leftovers of a crash, close files that an older version left readable for all, and see which numbers were used. A directory that cannot be read
 *  costs no more than rounds that fail. */
static uint32_t look_at_directory(const struct config *config)
{
    const char *directory = config->snapshot.directory;
    struct err err;
    uint32_t removed = 0, highest = 0;
    if (snapshot_highest_round(directory, config->grid, &highest, &err) != MCOMP_OK)
        log_err(LOG_WARN, "director", "sweep", "", &err);
    if (snapshot_sweep(directory, config->grid, &removed, &err) != MCOMP_OK)
        log_err(LOG_WARN, "director", "sweep", "", &err);
    if (snapshot_close_to_others(directory, config->grid, &err) != MCOMP_OK)
        log_err(LOG_WARN, "director", "sweep", "", &err);
    if (removed > 0)
        log_line(LOG_INFO, "director", "sweep", "", "removed %" PRIu32 " file(s) that were left incomplete in %s", removed, directory);
    return highest;
}

static void destroy(struct director *director)
{
    peers_close(&director->peers);
    differ_free(&director->runner.differ);
    inbox_close(&director->inbox);
    ev_loop_destroy(director->loop);
    free(director);
}

enum mcomp_status director_start(struct director **out, struct snapd *snapd, struct err *err)
{
    const struct config *config = snapd->config;
    struct director *director = calloc(1, sizeof *director);
    struct ev_loop *loop = ev_loop_new(EVFLAG_AUTO);
    if (!director || !loop) {
        free(director);
        if (loop)
            ev_loop_destroy(loop);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make the director's event loop");
    }
    uint64_t now_ns = clock_mono_ns();
    director->snapd = snapd;
    director->config = config;
    director->loop = loop;
    director->done_ns = now_ns;
    inbox_open(&director->inbox, loop, wake_cb, director);
    ev_init(&director->due, due_cb);
    ev_set_priority(&director->due, EV_MINPRI);
    director->due.data = director;
    leader_init(&director->leader, snapd->node, GRID_NODES_MAX, config->snapshot.takeover_ns, now_ns);
    director->led = leads(director);
    schedule_init(&director->schedule, config->snapshot.interval_ns, now_ns);
    runner_init(&director->runner, snapd, &director->peers, look_at_directory(config));
    marker_init(&director->marker, snapd, &director->peers);
    director->runner.ended = round_ended;
    director->runner.changed = post;
    director->runner.arg = director;
    struct peers_calls calls = {.answer = answer_cb, .lost = lost_cb, .arg = director};
    enum mcomp_status code = peers_open(&director->peers, snapd, loop, &calls, err);
    if (code == MCOMP_OK) {
        int rc = pthread_create(&director->thread, NULL, director_main, director);
        if (rc != 0)
            code = err_thread(err, rc, "start the director thread");
    }
    if (code != MCOMP_OK) {
        destroy(director);
        return code;
    }
    *out = director;
    return MCOMP_OK;
}

void director_stop(struct director *director)
{
    if (!director)
        return;
    director_begin_stop(director);
    pthread_join(director->thread, NULL);
    destroy(director);
}
