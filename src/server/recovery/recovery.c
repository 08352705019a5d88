/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/recovery.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "net/daemon/rights.h"
#include "restore/restore.h"
#include "server/recovery/describe.h"
#include "server/recovery/other_process.h"
#include "server/recovery/partial_restore.h"
#include "server/recovery/relocate.h"
#include "server/recovery/saved_names.h"
#include "server/recovery/survey.h"
#include "storage/snapshot/damage.h"

#define PAUSE_NS UINT64_C(300000000)            /* base interval for polling the other nodes */
#define PAUSE_PER_NODE_NS UINT64_C(20000000)    /* added per node, since every node may poll every other */
#define SNAPSHOT_PAUSE_NS UINT64_C(60000000000) /* interval for checking for the first snapshot */
/* interval for checking others for changes, which scans their directories */
#define CHECK_PAUSE_NS UINT64_C(5000000000)
#define QUICK_RETRIES 3u /* after this many failures, on_loss repeats its order only every CHECK_PAUSE_NS */
#define STEP_TIMEOUT_MS 20000u
#define WATCH_MS 100 /* interval for polling the node's other process */

struct recovery_order {
    enum mcomp_recover_choice choice; /* 0 if none */
    uint64_t snapshot_id;
};

struct recovery {
    struct recovery_options options;
    struct other_process other;
    pthread_mutex_t server_lock;   /* protects `server`; held during its callbacks */
    struct recovery_server server; /* zeroed unless this process serves the node */
    pthread_t thread;
    bool started;
    int stop_fd; /* readable after recovery_stop() */
    _Atomic bool stopping;
    pthread_mutex_t lock;   /* protects the fields below */
    pthread_cond_t changed; /* uses the monotonic clock */
    bool woken;
    struct recovery_order order; /* the running or pending order */
    struct recovery_order next;  /* an operator's order queued after an automatic one */
    struct bad_snapshots bad;
    char failure[RECOVERY_TEXT_BYTES]; /* why the last order failed */
    char activity[RECOVERY_TEXT_BYTES];
    enum reason reason; /* the code for `activity` */
    /* The fields below are private to the thread. */
    uint64_t recheck_ns; /* delay until the next call of options.recheck_empty_start, or 0 for none */
    char last_logged[RECOVERY_TEXT_BYTES];
    uint64_t total;          /* size of the running restore in bytes */
    const char *description; /* description of the running restore */
    const struct restore_plan *plan;
    uint64_t check_ns; /* monotonic time of the next check for changes on other nodes */
    uint64_t retry_ns; /* monotonic time at which on_loss may repeat an order that keeps failing */
    uint32_t failures; /* consecutive failures of such orders */
    bool unchanged;    /* the last check found no changes */
    bool any_serves;   /* at the last call of find_lost_nodes(), a node was serving its data */
    uint32_t awaited;  /* one more than the number of the node that the last poll had to wait for, or 0 */
    bool is_at_mark;   /* at the last poll, the node had rolled back to a mark and was not serving yet */
};

/* ---- status ---- */

static bool is_closed(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->server_lock);
    bool closed = recovery->server.is_closed && recovery->server.is_closed(recovery->server.gate);
    pthread_mutex_unlock(&recovery->server_lock);
    return closed;
}

static bool is_serving(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->server_lock);
    bool serving = recovery->server.is_closed != NULL;
    pthread_mutex_unlock(&recovery->server_lock);
    return serving;
}

/** Publishes the status text for Recover requests and error messages. */
static void publish_status(struct recovery *recovery, const char *text)
{
    pthread_mutex_lock(&recovery->lock);
    snprintf(recovery->activity, sizeof recovery->activity, "%s", text);
    recovery->reason = REASON_NONE;
    pthread_mutex_unlock(&recovery->lock);
    pthread_mutex_lock(&recovery->server_lock);
    if (recovery->server.set_status)
        recovery->server.set_status(recovery->server.gate, text);
    pthread_mutex_unlock(&recovery->server_lock);
}

static void log_status(struct recovery *recovery, const char *format, ...) PRINTF_LIKE(2, 3);
static void log_status(struct recovery *recovery, const char *format, ...)
{
    char full[2 * ERR_TEXT_BYTES], text[RECOVERY_TEXT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(full, sizeof full, format, args);
    va_end(args);
    text_show(text, sizeof text, full, strlen(full)); /* clients see it, so truncate at a character boundary */
    if (strcmp(text, recovery->last_logged) == 0)
        return;
    snprintf(recovery->last_logged, sizeof recovery->last_logged, "%s", text);
    publish_status(recovery, text);
    if (text[0])
        log_line(LOG_INFO, "recover", "look", "", "%s", text);
}

/** Marks the published status as one that needs `mcomp recover`. */
static void require_operator(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->lock);
    recovery->reason = REASON_NEEDS_RECOVER;
    pthread_mutex_unlock(&recovery->lock);
}

/* ---- finding snapshots ---- */

/** Finds the newest usable snapshot in this machine's directory. */
static void find_local_snapshot(struct recovery *recovery, struct recovery_source *source)
{
    struct local_snapshot *snapshot = &source->snapshot;
    pthread_mutex_lock(&recovery->lock);
    struct bad_snapshots bad = recovery->bad;
    pthread_mutex_unlock(&recovery->lock);
    struct rollback rollback = recovery->options.get_rollback(recovery->options.arg);
    *source = (struct recovery_source){.other_record = DATA_RECORD_NONE};
    local_snapshots_find(recovery->options.config, &bad, &rollback, snapshot);
    if (recovery->options.had_snapshot(recovery->options.arg, snapshot->round != 0) && !snapshot->round &&
        !snapshot->problem[0])
        snprintf(snapshot->problem, sizeof snapshot->problem,
                 "there were snapshots in %.300s, and now there are none: is its disk mounted?",
                 recovery->options.config->snapshot.directory);
}

/* ---- restoring ---- */

static bool is_stopped(void *arg)
{
    struct recovery *recovery = arg;
    return atomic_load(&recovery->stopping);
}

static void show_progress(void *arg, uint64_t done)
{
    struct recovery *recovery = arg;
    char text[RECOVERY_TEXT_BYTES];
    uint64_t percent = recovery->total ? done / (recovery->total / 100 + 1) : 0;
    snprintf(text, sizeof text, "%s: %" PRIu64 " %%", recovery->description, percent);
    publish_status(recovery, text);
}

static void set_failure(struct recovery *recovery, const char *reason)
{
    pthread_mutex_lock(&recovery->lock);
    text_show(recovery->failure, sizeof recovery->failure, reason, strlen(reason));
    pthread_mutex_unlock(&recovery->lock);
}

/** Returns true if all nodes outside the restore still serve exactly the snapshot's data. */
static bool others_are_unchanged(void *arg, struct err *err)
{
    struct recovery *recovery = arg;
    const struct restore_plan *plan = recovery->plan;
    struct survey survey;
    uint32_t node = 0;
    if (!survey_open(&survey, plan->grid)) {
        err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
        return false;
    }
    survey_query_all(&survey, true, &recovery->stopping);
    while (node < survey.count &&
           (plan->only[node] ||
            decide_node_is_unchanged(&survey.nodes[node], snapshot_reader_header(plan->reader)->round)))
        node++;
    bool unchanged = node == survey.count;
    survey_close(&survey);
    if (!unchanged)
        err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " may have changed since the snapshot", node);
    return unchanged;
}

/** Loads the saved names if the directory's node is to start empty. With rights by name, the name tables are used. */
static bool load_names(const struct recovery *recovery, const struct restore_plan *plan, struct region_directory *names)
{
    const struct config *config = recovery->options.config;
    return !plan->reader && plan->follows_migrations && !plan->load_table && config->copies == 1 &&
           recovery->options.node == config->nodes - 1 && saved_names_load(config, plan->only, names);
}

/** Keeps later attempts from a snapshot that could not be read, or from all that need its base if the fault is there.
 *  Records damage for `doctor` and the alerts. `reader` is NULL if the file could not be opened. */
static void exclude_snapshot(struct recovery *recovery, const struct snapshot_reader *reader,
                             const struct local_snapshot *snapshot, enum mcomp_status status, const char *reason)
{
    const char *base = reader ? snapshot_reader_failed_base(reader) : NULL;
    struct err err;
    pthread_mutex_lock(&recovery->lock);
    local_snapshots_mark_bad(&recovery->bad, base ? base : snapshot->path);
    pthread_mutex_unlock(&recovery->lock);
    if (reader && status == MCOMP_DATA_LOSS && damage_record(reader, reason, &err) != MCOMP_OK)
        log_err(LOG_WARN, "recover", "record", "", &err);
}

/** Runs a restore of `snapshot`, or of zeros if that is NULL. The caller sets the plan's grid, only, lost and
 *  may_change. Returns true on success. */
static bool run_plan(struct recovery *recovery, struct restore_plan *plan, const struct local_snapshot *snapshot,
                     enum restore_mode mode, uint64_t id)
{
    struct restore_result result = {0};
    struct region_directory names;
    struct err err;
    char keys[64];
    plan->nodes = survey_count_nodes(plan->grid);
    partial_restore_protect_users(plan, recovery->options.config);
    plan->relocator = &live_relocator;
    plan->max_regions = recovery->options.config->max_regions;
    plan->state_directory = recovery->options.config->state;
    snprintf(plan->move_file, sizeof plan->move_file, "%s.%" PRIu32 ".move", recovery->options.config->grid,
             recovery->options.node);
    plan->uses_added_nodes = recovery->options.config->migration == CONFIG_MIGRATION_FULL;
    plan->timeout_ms = STEP_TIMEOUT_MS;
    plan->stop_fd = recovery->stop_fd;
    plan->stopped = is_stopped;
    plan->progress = show_progress;
    plan->arg = recovery;
    recovery->plan = plan;
    enum mcomp_status status =
        snapshot ? snapshot_reader_open_fitting(&plan->reader, snapshot->path, restore_grid_bytes(plan), &err)
                 : MCOMP_OK;
    bool has_journal = recovery->options.config->journal.mode != CONFIG_JOURNAL_OFF;
    if (snapshot && snapshot->problem[0])
        log_line(LOG_WARN, "recover", "skip", "", "a newer snapshot cannot be used: %s", snapshot->problem);
    /* memory or a journal would be overwritten */
    if (status == MCOMP_OK && snapshot && (!plan->lost || recovery->is_at_mark || has_journal))
        status = restore_verify(plan, &err);
    if (status == MCOMP_OK) {
        partial_restore_invalidate_regions(plan->grid, plan->only, plan->nodes, STEP_TIMEOUT_MS);
        plan->names = load_names(recovery, plan, &names) ? &names : NULL;
        restore_run(plan, mode, id, &result);
        if (plan->names)
            region_directory_free(&names);
        plan->names = NULL;
    }
    bool bad = status != MCOMP_OK ? status != MCOMP_CANCELLED && status != MCOMP_RESOURCE_EXHAUSTED : result.file_bad;
    const char *reason = status != MCOMP_OK ? err.text : result.error.text;
    if (bad)
        exclude_snapshot(recovery, plan->reader, snapshot, status != MCOMP_OK ? status : result.error.status, reason);
    snapshot_reader_close(plan->reader);
    plan->reader = NULL;
    if (result.effect == RESTORE_DONE && status == MCOMP_OK) {
        if (result.regions_problem[0])
            log_line(LOG_WARN, "recover", "regions", "", "%s", result.regions_problem);
        snprintf(keys, sizeof keys, "duration_ns=%" PRIu64, result.elapsed_ns);
        log_line(LOG_WARN, "recover", "done", keys, "%s", recovery->description);
        log_status(recovery, "%s%s", result.regions_problem[0] ? RESTORE_WARNING_PREFIX : "", result.regions_problem);
        return true;
    }
    log_line(LOG_WARN, "recover", "fail", "", "%s: %s", recovery->description, reason);
    log_status(recovery, "%s: that failed: %s", recovery->description, reason);
    set_failure(recovery, reason);
    return false;
}

/** Publishes the other process's progress and sleeps briefly. Returns false if this thread should stop. */
static bool watch_other_process(void *arg, const char *activity)
{
    struct recovery *recovery = arg;
    struct pollfd stop = {.fd = recovery->stop_fd, .events = POLLIN};
    if (activity[0])
        publish_status(recovery, activity);
    (void)poll(&stop, 1, WATCH_MS);
    return !is_stopped(recovery);
}

/** Delegates the restore to the node's other process, which has the snapshot. */
static void delegate_restore(struct recovery *recovery, enum mcomp_recover_choice choice,
                             const struct recovery_source *source)
{
    struct mcomp_error error;
    char peer[RECOVERY_TEXT_BYTES];
    other_process_describe(&recovery->other, peer, sizeof peer);
    log_line(LOG_WARN, "recover", "begin", "", "%s; %s has it", recovery->description, peer);
    if (other_process_restore(&recovery->other, choice, source->snapshot.identity, watch_other_process, recovery,
                              &error) == MCOMP_OK) {
        log_line(LOG_WARN, "recover", "done", "", "%s", recovery->description);
        log_status(recovery, "%s", "");
        return;
    }
    log_line(LOG_WARN, "recover", "fail", "", "%s, by %s: %s", recovery->description, peer, error.text);
    log_status(recovery, "%s, by %s: that failed: %s", recovery->description, peer, error.text);
    set_failure(recovery, error.text);
}

/* ---- automatic recovery ---- */

/** Restores all nodes after all of them lost their memory. */
static void restore_all(struct recovery *recovery, struct mcomp *grid, const struct survey *survey, bool from_snapshot)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    struct recovery_source source;
    char what[RECOVERY_TEXT_BYTES];
    struct err err;
    if (from_snapshot)
        recovery_find_snapshot(recovery, &source);
    if (from_snapshot && !source.snapshot.round)
        return; /* the file was deleted or found damaged; retry at the next poll */
    if (from_snapshot && local_snapshots_check_nodes(recovery->options.config, &source.snapshot,
                                                     survey_count_nodes(grid), &err) != MCOMP_OK) {
        log_status(recovery, "%s", err.text);
        return;
    }
    recovery->total = survey_count_nodes(grid) * mcomp_segment_size(grid);
    recovery->description = describe_restore(what,
                                             from_snapshot ? "all nodes lost their memory, and get"
                                                           : "all nodes lost their memory, have no snapshot, and get",
                                             from_snapshot ? &source.snapshot : NULL);
    /* run_plan() reports this process's own unusable files. */
    if (from_snapshot && survey->problem[0] && (!source.snapshot.problem[0] || source.on_other_process))
        log_line(LOG_WARN, "recover", "skip", "", "a snapshot that may be newer cannot be used: %s", survey->problem);
    if (from_snapshot && source.on_other_process) {
        delegate_restore(recovery, MCOMP_RECOVER_ALL, &source);
        return;
    }
    log_line(LOG_WARN, "recover", "begin", "", "%s", recovery->description);
    (void)run_plan(recovery, &plan, from_snapshot ? &source.snapshot : NULL, RESTORE_FULL, 0);
}

static void finish_restore_on_all(struct recovery *recovery, struct mcomp *grid, uint64_t id)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    recovery->description = "all nodes have their data and serve it";
    (void)run_plan(recovery, &plan, NULL, RESTORE_FINISH, id);
}

/** Tells all nodes to roll back to their common mark at `time_ns`. Nodes that fail to do so are told again after the
 *  next poll. */
static void roll_back_to_mark(struct recovery *recovery, struct mcomp *grid, const struct survey *survey,
                              uint64_t time_ns)
{
    struct mcomp_error error;
    bool all = true;
    for (uint32_t node = 0; node < survey->count; node++) {
        if (decide_is_at_mark(&survey->nodes[node], time_ns) ||
            mcomp_node_recover(grid, node, MCOMP_RECOVER_MARK, time_ns, STEP_TIMEOUT_MS, &error) == MCOMP_OK)
            continue;
        log_status(recovery, "all nodes are to come back from their journals, but node %" PRIu32 " does not: %s", node,
                   error.text);
        all = false;
    }
    if (all)
        log_status(recovery,
                   "all nodes lost their memory, and come back from their journals, to the newest mark that all have");
}

static void apply_decision(struct recovery *recovery, struct mcomp *grid, const struct survey *survey,
                           struct decision decision)
{
    uint32_t self = recovery->options.node;
    switch (decision.step) {
    case DECIDE_IDLE:
        log_status(recovery, "%s", "");
        break;
    case DECIDE_WAIT:
        recovery->awaited = decision.node + 1;
        if (survey->error.status == MCOMP_UNAVAILABLE || survey->error.status == MCOMP_DEADLINE_EXCEEDED)
            log_status(recovery, "it waits for node %" PRIu32 " (%s), which does not answer", decision.node,
                       mcomp_node_address(grid, decision.node));
        else
            log_status(recovery, "it waits for node %" PRIu32 ": %s", decision.node, survey->error.text);
        break;
    case DECIDE_MISSING:
        log_status(
            recovery,
            "it waits for %s, whose machine may have a newer snapshot: start it, or run 'mcomp recover' if it will not come back",
            survey->missing[decision.node]);
        break;
    case DECIDE_WATCH:
        log_status(recovery, "node %" PRIu32 " %s", decision.node,
                   survey->nodes[decision.node].restoring ? "is being restored" : "is about to restore all nodes");
        break;
    case DECIDE_ASK_OPERATOR:
        log_status(recovery, "node %" PRIu32 " has its data, so you must decide: run 'mcomp recover'", decision.node);
        require_operator(recovery);
        break;
    case DECIDE_MANUAL:
        log_status(recovery, "the restore that was interrupted has to be run again");
        break;
    case DECIDE_STUCK:
        log_status(recovery,
                   "all nodes lost their memory, and no snapshot of node %" PRIu32
                   " can be used (%s): repair them, or run 'mcomp recover'",
                   decision.node, survey->problem);
        require_operator(recovery);
        break;
    case DECIDE_NO_SNAPSHOT:
        log_status(recovery, "all nodes lost their memory, and there is no snapshot: run 'mcomp recover'");
        require_operator(recovery);
        break;
    case DECIDE_DIVERGED:
        log_status(
            recovery,
            "all nodes lost their memory, and their journals have no moment of the last seconds in common, as when a node was down "
            "before or lost its journal. You must decide: run 'mcomp recover'");
        require_operator(recovery);
        break;
    case DECIDE_ROLL_BACK:
        roll_back_to_mark(recovery, grid, survey, decision.time_ns);
        break;
    case DECIDE_FINISH:
        finish_restore_on_all(recovery, grid, survey->nodes[self].restore_id);
        break;
    case DECIDE_RESTORE:
    case DECIDE_START_EMPTY:
        restore_all(recovery, grid, survey, decision.step == DECIDE_RESTORE);
        break;
    }
}

/** Applies on_loss = "snapshot", which the first lost node executes. Returns false if the setting does not resolve the
 *  loss. */
static bool apply_loss_policy(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    struct mcomp_error error;
    struct mcomp_recovery report;
    uint32_t first = 0;
    if (recovery->options.config->on_loss != CONFIG_ON_LOSS_SNAPSHOT)
        return false;
    while (!survey->nodes[first].lost)
        first++;
    if (first != recovery->options.node) {
        if (mcomp_node_recovery(grid, first, 0, &report, STEP_TIMEOUT_MS, &error) == MCOMP_OK)
            log_status(recovery, "%s", report.doing);
        return true;
    }
    survey_query_all(survey, true, &recovery->stopping);
    struct decision decision = decide_for_lost_nodes(survey->nodes, survey->count);
    if (decision.step == DECIDE_STUCK)
        return false;
    if (decision.step == DECIDE_WAIT || decision.step == DECIDE_MISSING) {
        apply_decision(recovery, grid, survey, decision);
        return true;
    }
    bool found = decision.step == DECIDE_RESTORE;
    uint32_t actor = found ? decision.node : first;
    enum mcomp_recover_choice choice = found ? MCOMP_RECOVER_SNAPSHOT : MCOMP_RECOVER_EMPTY;
    if (mcomp_node_recovery(grid, actor, 0, &report, STEP_TIMEOUT_MS, &error) != MCOMP_OK)
        report = (struct mcomp_recovery){0};
    if (report.working)
        return true;
    if (report.failure[0]) {
        log_status(recovery, "the automatic recovery has failed, and is retried: %s", report.failure);
        if (recovery->failures >= QUICK_RETRIES && clock_mono_ns() < recovery->retry_ns)
            return true;
        recovery->failures++;
        recovery->retry_ns = clock_mono_ns() + CHECK_PAUSE_NS;
    }
    if (mcomp_node_recover(grid, actor, choice, found ? survey->snapshot_ids[actor] : 0, STEP_TIMEOUT_MS, &error) !=
        MCOMP_OK)
        log_status(recovery, "on_loss = \"snapshot\": %s", error.text);
    else if (!report.failure[0])
        log_status(recovery, "on_loss = \"snapshot\": node %" PRIu32 " brings the lost nodes their bytes", actor);
    return true;
}

/** Returns true if a node serves data. Nodes that serve the restore or mark `except_id` do not count, unless that is
 *  0. */
static bool is_any_served(const struct survey *survey, uint64_t except_id)
{
    for (uint32_t i = 0; i < survey->count; i++)
        if (survey->nodes[i].answered && survey->nodes[i].data_state == DECIDE_SERVED &&
            (!except_id || survey->nodes[i].restore_id != except_id))
            return true;
    return false;
}

/** Applies on_loss = "journal": replays this node's entire journal. Returns false if it has none, no other node is
 *  serving, or the request fails. */
static bool try_journal_replay(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    struct mcomp_error error;
    uint32_t self = recovery->options.node;
    survey_query_each(survey, &recovery->stopping);
    if (!survey->nodes[self].has_journal || !is_any_served(survey, 0) ||
        !recovery->options.may_replay_journal(recovery->options.arg))
        return false;
    log_status(
        recovery,
        "on_loss = \"journal\": another node has its data, so this one comes back with all that its journal has");
    return mcomp_node_recover(grid, self, MCOMP_RECOVER_JOURNAL, 0, STEP_TIMEOUT_MS, &error) == MCOMP_OK;
}

/** Applies on_loss = "empty": starts this node with zeros. With a journal, does so only if another node is serving;
 *  otherwise all recover together. */
static void start_empty(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    bool *only = calloc(GRID_NODES_MAX, sizeof *only);
    const struct decide_node *local = &survey->nodes[recovery->options.node];
    bool lost = only && survey_query_node(survey, recovery->options.node) && local->lost;
    /* or is rolling back to a mark */
    if (lost &&
        (local->has_journal || (local->restore_id && recovery->options.config->journal.mode == CONFIG_JOURNAL_1S))) {
        survey_query_each(survey, &recovery->stopping);
        lost = is_any_served(survey, local->restore_id);
    }
    if (lost) {
        only[recovery->options.node] = true;
        plan.only = only;
        plan.follows_migrations = plan.skips_silent_nodes =
            partial_restore_rebuilds_directory(recovery->options.config, recovery->options.node) &&
            (rights_use_patterns() || survey_others_serve(survey, recovery->options.node, &recovery->stopping));
        recovery->total = mcomp_segment_size(grid);
        recovery->description = "on_loss = \"empty\": this node begins with zeros";
        (void)run_plan(recovery, &plan, NULL, RESTORE_FULL, 0);
    }
    free(only);
}

/** Restores the lost nodes from the newest snapshot if the other nodes have not changed since. Returns false if the
 *  operator must decide. */
static bool try_auto_restore(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    struct mcomp_recovery report = {0};
    struct mcomp_error error;
    uint32_t holder;
    if (recovery->options.config->on_loss != CONFIG_ON_LOSS_ASK || survey->nodes[recovery->options.node].has_journal)
        return false;
    if (clock_mono_ns() < recovery->check_ns)
        return recovery->unchanged;
    survey_query_all(survey, true, &recovery->stopping);
    bool unchanged = decide_all_unchanged(survey->nodes, survey->count, &holder);
    if (unchanged && recovery->unchanged &&
        mcomp_node_recovery(grid, holder, 0, &report, STEP_TIMEOUT_MS, &error) != MCOMP_OK)
        report.failure[0] = 0; /* drop the previous attempt's error, which the next order clears anyway */
    recovery->unchanged =
        unchanged && mcomp_node_recover(grid, holder, MCOMP_RECOVER_UNCHANGED, survey->snapshot_ids[holder],
                                        STEP_TIMEOUT_MS, &error) == MCOMP_OK;
    recovery->check_ns = clock_mono_ns() + CHECK_PAUSE_NS;
    if (recovery->unchanged && report.failure[0]) {
        log_status(
            recovery,
            "node %" PRIu32
            " tries again to restore its part of the newest snapshot; solve the problem or run 'mcomp recover': %s",
            holder, report.failure);
        require_operator(recovery);
    } else if (recovery->unchanged)
        log_status(recovery,
                   "no other node has changed since the newest snapshot, so node %" PRIu32
                   " brings this node's part of it; what was written "
                   "here after it is gone",
                   holder);
    return recovery->unchanged;
}

/** With two copies and a journal, a lost node's other process may have newer data than any snapshot, which only an
 *  operator may give up. Returns true unless all lost nodes are known to have no such copy. */
static bool awaits_other_copy(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    survey_query_all(survey, true, &recovery->stopping);
    uint32_t node = 0;
    while (node < survey->count && survey->nodes[node].answered &&
           !(survey->nodes[node].lost && survey->nodes[node].has_other_copy))
        node++;
    if (node == survey->count)
        return false;
    if (!survey->nodes[node].answered)
        apply_decision(recovery, grid, survey, (struct decision){DECIDE_WAIT, node, 0});
    else {
        log_status(recovery,
                   "the other process of node %" PRIu32 " %s an older copy, so you must decide: run 'mcomp recover'",
                   node, survey->nodes[node].has_journal ? "has" : "may have");
        require_operator(recovery);
    }
    return true;
}

/** Returns true if the node that the last poll had to wait for still does not respond. No decision is possible then, so
 *  the others are not asked: after a power cut, each poll would connect all nodes to each other. */
static bool is_still_waiting(struct recovery *recovery, struct mcomp *grid, struct survey *survey)
{
    uint32_t awaited = recovery->awaited;
    recovery->awaited = 0;
    if (!awaited || awaited > survey->count || recovery->options.config->on_loss == CONFIG_ON_LOSS_EMPTY ||
        recovery->options.config->on_loss == CONFIG_ON_LOSS_JOURNAL || survey_query_node(survey, awaited - 1))
        return false;
    apply_decision(recovery, grid, survey, (struct decision){DECIDE_WAIT, awaited - 1, 0});
    return true;
}

static void poll_and_decide(struct recovery *recovery, struct mcomp *grid)
{
    struct survey survey;
    if (!survey_open(&survey, grid)) {
        log_status(recovery, "the node is out of memory");
        return;
    }
    survey.rollback = recovery->options.get_rollback(recovery->options.arg);
    bool must_wait =
        is_still_waiting(recovery, grid, &survey) ||
        (other_process_has_journal(recovery->options.config) && awaits_other_copy(recovery, grid, &survey));
    /* a node that waits must not offer abandoned snapshots either */
    recovery->options.merge_rollback(recovery->options.arg, &survey.rollback);
    if (!must_wait && recovery->options.config->on_loss == CONFIG_ON_LOSS_EMPTY)
        start_empty(recovery, grid, &survey);
    if (must_wait ||
        (recovery->options.config->on_loss == CONFIG_ON_LOSS_JOURNAL && try_journal_replay(recovery, grid, &survey))) {
        survey_close(&survey);
        return;
    }
    survey_query_all(&survey, false, &recovery->stopping);
    recovery->options.merge_rollback(recovery->options.arg, &survey.rollback);
    struct decision decision = decide(survey.nodes, survey.count, recovery->options.node);
    bool chooses = decision.step == DECIDE_NO_SNAPSHOT || decision.step == DECIDE_START_EMPTY ||
                   (decision.step == DECIDE_FINISH && survey.nodes[decision.node].journal_round);
    if (chooses || (decision.step == DECIDE_WATCH && !survey.nodes[decision.node].restoring)) {
        survey_query_after_total_loss(&survey, recovery->options.config, &recovery->stopping);
        decision = decide(survey.nodes, survey.count, recovery->options.node);
    }
    if (recovery->options.config->on_loss == CONFIG_ON_LOSS_SNAPSHOT ||
        recovery->options.config->on_loss == CONFIG_ON_LOSS_EMPTY)
        decision = decide_accept_loss(decision, recovery->options.node);
    recovery->is_at_mark = survey.nodes[recovery->options.node].journal_round != 0;
    bool handled = decision.step == DECIDE_ASK_OPERATOR &&
                   (apply_loss_policy(recovery, grid, &survey) || try_auto_restore(recovery, grid, &survey));
    if (!is_stopped(recovery) && !handled)
        apply_decision(recovery, grid, &survey, decision);
    survey_close(&survey);
}

/* ---- operator's choices ---- */

/** Flags the non-serving nodes in `lost` and returns their count. If `memory` is set, ignores nodes that only have an
 *  interrupted restore. Sets *unreachable_node to the first node that does not respond, or to the node count. */
static uint32_t find_lost_nodes(struct recovery *recovery, struct mcomp *grid, bool memory, bool *lost,
                                uint32_t *unreachable_node)
{
    struct survey survey;
    uint32_t count = 0;
    *unreachable_node = survey_count_nodes(grid);
    if (!survey_open(&survey, grid))
        return 0;
    (memory ? survey_query_each : survey_wait_for_unserved)(&survey, &recovery->stopping);
    for (uint32_t i = 0; i < survey.count; i++) {
        lost[i] = survey.nodes[i].answered && survey.nodes[i].data_state != DECIDE_SERVED &&
                  (survey.nodes[i].lost || !memory);
        count += lost[i];
        *unreachable_node = !survey.nodes[i].answered && i < *unreachable_node ? i : *unreachable_node;
    }
    recovery->any_serves = is_any_served(&survey, 0);
    survey_close(&survey);
    return count;
}

/** Fails the recovery order because a node is unreachable. That may be the lost node itself, on a new machine whose
 *  address this node does not know. */
static void fail_unreachable(struct recovery *recovery, struct mcomp *grid, uint32_t node)
{
    char reason[ERR_TEXT_BYTES];
    snprintf(reason, sizeof reason,
             "node %" PRIu32 " does not reach node %" PRIu32
             " at %s: check the network, and this address in its mcomp.cfg",
             recovery->options.node, node, mcomp_node_address(grid, node));
    log_line(LOG_WARN, "recover", "fail", "", "%s", reason);
    set_failure(recovery, reason);
}

/** Runs the restore for a recovery order. `source` is the snapshot, or NULL to restore zeros. */
static void restore_for_order(struct recovery *recovery, struct mcomp *grid, const struct recovery_order *order,
                              const struct recovery_source *source)
{
    struct restore_plan plan = {.grid = grid, .lost = order->choice != MCOMP_RECOVER_REWIND};
    char what[RECOVERY_TEXT_BYTES];
    bool all = order->choice == MCOMP_RECOVER_REWIND || order->choice == MCOMP_RECOVER_ALL;
    bool unchanged = order->choice == MCOMP_RECOVER_UNCHANGED;
    bool *only = calloc(GRID_NODES_MAX, sizeof *only);
    uint32_t unreachable_node = 0,
             lost = only ? find_lost_nodes(recovery, grid, unchanged, only, &unreachable_node) : 0;
    if (!only)
        set_failure(recovery, "the node is out of memory");
    plan.only = all ? NULL : only;
    /* an earlier recovery may have adjusted even unchanged nodes */
    plan.follows_migrations = !all && (source || (only && only[mcomp_nodes(grid) - 1]));
    plan.skips_silent_nodes =
        !source || !recovery->any_serves || recovery->options.config->migration == CONFIG_MIGRATION_OFF;
    plan.may_change = unchanged ? others_are_unchanged : NULL;
    recovery->total = (all ? survey_count_nodes(grid) : lost) * mcomp_segment_size(grid);
    recovery->description = describe_restore(what, describe_choice(order->choice), source ? &source->snapshot : NULL);
    if (only && (all || lost > 0)) {
        log_line(LOG_WARN, "recover", "begin", "", "%s%s", recovery->description,
                 unchanged ? "; what was written to them after it is gone" : "");
        (void)run_plan(recovery, &plan, source ? &source->snapshot : NULL, RESTORE_FULL, 0);
    } else if (only && unreachable_node < survey_count_nodes(grid)) {
        fail_unreachable(recovery, grid, unreachable_node);
    }
    free(only);
}

/** Replays this node's entire journal while the other nodes keep running. Its data may then be older than theirs. */
static void replay_own_journal(struct recovery *recovery, struct mcomp *grid)
{
    struct err err;
    bool *only = calloc(GRID_NODES_MAX, sizeof *only);
    uint32_t unreachable_node;
    if (only && find_lost_nodes(recovery, grid, false, only, &unreachable_node) > 0)
        partial_restore_invalidate_regions(grid, only, survey_count_nodes(grid), STEP_TIMEOUT_MS);
    free(only);
    if (recovery->options.replay_journal(recovery->options.arg, &err) != MCOMP_OK)
        set_failure(recovery, err.text);
}

static void execute_order(struct recovery *recovery, struct mcomp *grid, const struct recovery_order *order)
{
    struct recovery_source source;
    struct mcomp_error error;
    struct err err;
    if (order->choice == MCOMP_RECOVER_JOURNAL) {
        if (other_process_has_journal(recovery->options.config) && !is_closed(recovery))
            set_failure(recovery, "the node has its data");
        else if (other_process_has_journal(recovery->options.config) &&
                 other_process_accept_copy(&recovery->other, &error) != MCOMP_OK)
            set_failure(recovery, error.text);
        else
            replay_own_journal(recovery, grid);
        return;
    }
    if (order->choice == MCOMP_RECOVER_EMPTY) {
        restore_for_order(recovery, grid, order, NULL);
        return;
    }
    recovery_find_snapshot(recovery, &source);
    if (!source.snapshot.round || source.snapshot.identity != order->snapshot_id) {
        set_failure(recovery, "the snapshot is gone, or there is a newer one now: check again");
    } else if (local_snapshots_check_nodes(recovery->options.config, &source.snapshot, survey_count_nodes(grid),
                                           &err) != MCOMP_OK) {
        set_failure(recovery, err.text);
    } else if (source.on_other_process) {
        recovery->description = "as chosen, nodes are restored from a snapshot";
        delegate_restore(recovery, order->choice, &source);
    } else {
        restore_for_order(recovery, grid, order, &source);
    }
}

/* ---- the thread ---- */

/** Records that a snapshot exists, so that an empty directory after a reboot can be recognized as an unmounted disk. */
static void record_snapshot_seen(struct recovery *recovery)
{
    struct recovery_source source;
    if (!recovery->options.had_snapshot(recovery->options.arg, false))
        find_local_snapshot(recovery, &source);
}

/** Waits for an order, a wakeup or the next poll. Returns false if the thread should stop. */
static bool wait_for_work(struct recovery *recovery, uint64_t pause_ns, struct recovery_order *order)
{
    bool had_snapshot = recovery->options.had_snapshot(recovery->options.arg, false);
    bool closed = is_closed(recovery);
    uint64_t until_ns = clock_mono_ns() + (closed                 ? pause_ns
                                           : recovery->recheck_ns ? recovery->recheck_ns
                                                                  : SNAPSHOT_PAUSE_NS);
    pthread_mutex_lock(&recovery->lock);
    while (!is_stopped(recovery) && !recovery->order.choice && !recovery->woken) {
        bool idle = !closed && had_snapshot && !recovery->recheck_ns;
        if (!clock_cond_wait(&recovery->changed, &recovery->lock, idle ? UINT64_MAX : until_ns))
            break;
    }
    recovery->woken = false;
    *order = recovery->order;
    pthread_mutex_unlock(&recovery->lock);
    return !is_stopped(recovery);
}

/** Completes the current order and promotes the queued one, if any. */
static void advance_order(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->lock);
    recovery->order = recovery->next;
    recovery->next = (struct recovery_order){0};
    if (recovery->order.choice)
        recovery->failure[0] = 0;
    pthread_mutex_unlock(&recovery->lock);
}

static void *recovery_main(void *arg)
{
    struct recovery *recovery = arg;
    const struct recovery_options *options = &recovery->options;
    uint64_t pause_ns = 0;
    (void)pthread_setname_np(pthread_self(), "recovery");
    struct recovery_order order;
    while (wait_for_work(recovery, pause_ns, &order)) {
        struct mcomp_error error;
        struct mcomp *grid;
        pause_ns = PAUSE_NS + PAUSE_PER_NODE_NS * config_node_count(options->config);
        if (!order.choice && !is_closed(recovery)) {
            recovery->failures = 0;
            record_snapshot_seen(recovery);
            recovery->recheck_ns = is_serving(recovery) ? options->recheck_empty_start(options->arg) : 0;
            continue;
        }
        if (survey_connect(&grid, options->config, options->node, options->second, options->listen_at, &error) !=
            MCOMP_OK) {
            log_status(recovery, "it cannot ask the other nodes: %s", error.text);
        } else if (order.choice) {
            execute_order(recovery, grid, &order);
        } else {
            poll_and_decide(recovery, grid);
        }
        mcomp_close(grid);
        if (order.choice)
            advance_order(recovery);
    }
    return NULL;
}

/* ---- public functions ---- */

enum mcomp_status recovery_start(struct recovery **out, const struct recovery_options *options, struct err *err)
{
    struct recovery *recovery = calloc(1, sizeof *recovery);
    if (!recovery)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for recoveries");
    recovery->options = *options;
    recovery->other = (struct other_process){options->config, options->node, options->second};
    recovery->woken = true;
    pthread_mutex_init(&recovery->server_lock, NULL);
    pthread_mutex_init(&recovery->lock, NULL);
    clock_cond_init(&recovery->changed);
    recovery->stop_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int reason = recovery->stop_fd < 0 ? errno : pthread_create(&recovery->thread, NULL, recovery_main, recovery);
    recovery->started = reason == 0;
    if (reason == 0) {
        *out = recovery;
        return MCOMP_OK;
    }
    recovery_free(recovery);
    return err_sys(err, reason, "cannot start the thread for recoveries");
}

void recovery_stop(struct recovery *recovery)
{
    if (!recovery)
        return;
    pthread_mutex_lock(&recovery->lock);
    atomic_store(&recovery->stopping, true);
    pthread_cond_signal(&recovery->changed);
    pthread_mutex_unlock(&recovery->lock);
    if (recovery->stop_fd >= 0)
        (void)eventfd_write(recovery->stop_fd, 1);
    if (recovery->started)
        pthread_join(recovery->thread, NULL);
    recovery->started = false;
}

void recovery_free(struct recovery *recovery)
{
    if (!recovery)
        return;
    if (recovery->stop_fd >= 0)
        close(recovery->stop_fd);
    pthread_cond_destroy(&recovery->changed);
    pthread_mutex_destroy(&recovery->lock);
    pthread_mutex_destroy(&recovery->server_lock);
    free(recovery);
}

void recovery_wake(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->lock);
    recovery->woken = true;
    pthread_cond_signal(&recovery->changed);
    pthread_mutex_unlock(&recovery->lock);
}

void recovery_set_server(struct recovery *recovery, const struct recovery_server *server)
{
    struct recovery_status status;
    recovery_get_status(recovery, &status);
    pthread_mutex_lock(&recovery->server_lock);
    recovery->server = server ? *server : (struct recovery_server){0};
    if (server)
        server->set_status(server->gate, status.activity);
    pthread_mutex_unlock(&recovery->server_lock);
    recovery_wake(recovery);
}

bool recovery_report_loss(struct recovery *recovery, bool *lost)
{
    pthread_mutex_lock(&recovery->server_lock);
    bool may = recovery->server.report_loss && recovery->server.report_loss(recovery->server.gate, lost);
    pthread_mutex_unlock(&recovery->server_lock);
    return may;
}

void recovery_find_snapshot(struct recovery *recovery, struct recovery_source *source)
{
    struct mcomp_recovery report;
    struct mcomp_error error;
    find_local_snapshot(recovery, source);
    if (!other_process_exists(&recovery->other) || !is_serving(recovery))
        return;
    struct rollback rollback = recovery->options.get_rollback(recovery->options.arg);
    if (other_process_query(&recovery->other, &rollback, &report, &error) != MCOMP_OK) {
        other_process_describe(&recovery->other, source->missing, sizeof source->missing);
        source->has_other_copy = other_process_has_journal(recovery->options.config);
        source->other_record = DATA_RECORD_WRITTEN;
        return;
    }
    if (report.back_round > rollback.round) { /* only the primary of that time has recorded it */
        recovery->options.merge_rollback(recovery->options.arg,
                                         &(struct rollback){report.back_file, report.back_round});
        find_local_snapshot(recovery, source);
    }
    source->has_other_copy = report.has_other_copy;
    source->other_record =
        report.unchanged_since <= DATA_RECORD_UNWRITTEN ? report.unchanged_since : DATA_RECORD_WRITTEN;
    source->can_use_other_copy = report.has_other_copy && report.has_journal && is_closed(recovery);
    source->other_copy_ns = report.other_copy_ns;
    source->on_other_process = other_process_merge_snapshot(&report, &source->snapshot);
}

enum mcomp_status recovery_submit(struct recovery *recovery, enum mcomp_recover_choice choice, uint64_t snapshot_id,
                                  struct err *err)
{
    struct recovery_source source;
    if (choice != MCOMP_RECOVER_EMPTY && choice != MCOMP_RECOVER_JOURNAL) {
        recovery_find_snapshot(recovery, &source);
        if (!source.snapshot.round)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " has no snapshot that can be used",
                           recovery->options.node);
        if (source.snapshot.identity != snapshot_id)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "the newest snapshot of node %" PRIu32 " has been replaced by a newer one: check again",
                           recovery->options.node);
    }
    pthread_mutex_lock(&recovery->lock);
    enum mcomp_recover_choice automatic =
        recovery->options.config->on_loss == CONFIG_ON_LOSS_SNAPSHOT ? MCOMP_RECOVER_SNAPSHOT : MCOMP_RECOVER_UNCHANGED;
    bool is_automatic = recovery->order.choice == automatic && choice != automatic;
    struct recovery_order *order = is_automatic ? &recovery->next : &recovery->order;
    bool same = order->choice == choice && order->snapshot_id == snapshot_id, free_now = !order->choice;
    if (free_now) {
        *order = (struct recovery_order){choice, snapshot_id};
        recovery->failure[0] = 0;
    }
    pthread_cond_signal(&recovery->changed);
    pthread_mutex_unlock(&recovery->lock);
    if (!free_now && !same)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " is carrying out another choice: wait until it is done",
                       recovery->options.node);
    return MCOMP_OK;
}

void recovery_get_status(struct recovery *recovery, struct recovery_status *status)
{
    pthread_mutex_lock(&recovery->lock);
    status->working = recovery->order.choice != 0;
    status->reason = recovery->reason;
    memcpy(status->activity, recovery->activity, sizeof recovery->activity);
    memcpy(status->failure, recovery->failure, sizeof recovery->failure);
    pthread_mutex_unlock(&recovery->lock);
}
