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
#include "base/units.h"
#include "mcomp_region.h"
#include "restore/restore.h"
#include "server/recovery/other_process.h"
#include "server/recovery/survey.h"

#define PAUSE_NS UINT64_C(300000000)       /* between two looks at the others */
#define PAUSE_OF_NODE_NS UINT64_C(20000000) /* longer by this for each node, since each may be looking at each */
#define SNAPSHOT_PAUSE_NS UINT64_C(60000000000) /* between two looks for the first snapshot */
#define LOOK_PAUSE_NS UINT64_C(5000000000)  /* between two looks whether others have changed anything, for which they read folders */
#define STEP_TIMEOUT_MS 20000u
#define WATCH_MS 100 /* from one look at what the node's other process does to the next */

struct order {
    enum mcomp_recover_choice choice; /* 0: none */
    uint64_t saved_file;
};

struct recovery {
    struct recovery_options options;
    struct other_process other;
    pthread_mutex_t serving;       /* held while a function of the server runs; guards: */
    struct recovery_server server; /* all zero: this process does not serve the node */
    pthread_t thread;
    bool started;
    int stop_fd; /* readable from recovery_stop() on */
    _Atomic bool stopping;
    pthread_mutex_t lock;   /* guards what follows */
    pthread_cond_t changed; /* monotonic clock */
    bool woken;
    struct order order;     /* being carried out, or about to be */
    struct order next;      /* a person's, made while order was UNCHANGED */
    struct saved_bad bad;
    char failure[RECOVERY_TEXT_BYTES]; /* of the last order */
    char doing[RECOVERY_TEXT_BYTES];
    /* the thread's own */
    uint64_t settle_ns; /* until options.settle is to be called again; 0: it is not */
    char said[RECOVERY_TEXT_BYTES];
    uint64_t total; /* bytes that the restore under way is about */
    const char *what; /* it does */
    const struct restore_plan *plan;
    uint64_t look_ns; /* when to look again whether others have changed anything, monotonic */
    bool unchanged;   /* they had not at the last look */
    bool is_at_mark;  /* at the last look, the node was back at a mark and did not serve yet */
};

/* ---- telling ---- */

static bool is_closed(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->serving);
    bool closed = recovery->server.is_closed && recovery->server.is_closed(recovery->server.gate);
    pthread_mutex_unlock(&recovery->serving);
    return closed;
}

static bool is_serving(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->serving);
    bool serving = recovery->server.is_closed != NULL;
    pthread_mutex_unlock(&recovery->serving);
    return serving;
}

/** Keep it for those who ask. */
static void show(struct recovery *recovery, const char *text)
{
    pthread_mutex_lock(&recovery->lock);
    snprintf(recovery->doing, sizeof recovery->doing, "%s", text);
    pthread_mutex_unlock(&recovery->lock);
    pthread_mutex_lock(&recovery->serving);
    if (recovery->server.say)
        recovery->server.say(recovery->server.gate, text);
    pthread_mutex_unlock(&recovery->serving);
}

static void say(struct recovery *recovery, const char *format, ...) PRINTF_LIKE(2, 3);
static void say(struct recovery *recovery, const char *format, ...)
{
    char whole[2 * ERR_TEXT_BYTES], text[RECOVERY_TEXT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(whole, sizeof whole, format, args);
    va_end(args);
    text_show(text, sizeof text, whole, strlen(whole)); /* clients get it, so it is cut between characters */
    if (strcmp(text, recovery->said) == 0)
        return;
    snprintf(recovery->said, sizeof recovery->said, "%s", text);
    show(recovery, text);
    if (text[0])
        log_line(LOG_INFO, "recover", "look", "", "%s", text);
}

/* ---- looking for snapshots ---- */

/** The newest in this machine's folder. */
static void find_own(struct recovery *recovery, struct recovery_found *found)
{
    struct saved *saved = &found->saved;
    pthread_mutex_lock(&recovery->lock);
    struct saved_bad bad = recovery->bad;
    pthread_mutex_unlock(&recovery->lock);
    struct note_back back = recovery->options.back(recovery->options.arg);
    *found = (struct recovery_found){0};
    saved_find(recovery->options.config, &bad, &back, saved);
    if (recovery->options.had_snapshot(recovery->options.arg, saved->round != 0) && !saved->round && !saved->problem[0])
        snprintf(saved->problem, sizeof saved->problem, "there were snapshots in %.300s, and now there are none: is its disk mounted?",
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
    snprintf(text, sizeof text, "%s: %" PRIu64 " %%", recovery->what, percent);
    show(recovery, text);
}

static void note_failure(struct recovery *recovery, const char *why)
{
    pthread_mutex_lock(&recovery->lock);
    text_show(recovery->failure, sizeof recovery->failure, why, strlen(why));
    pthread_mutex_unlock(&recovery->lock);
}

/** If the node with the directory of regions is among those that get an older one, others have to know: clients use regions there that it may not have.
 *  only: by node; NULL: all get one. */
static void doubt_regions(struct mcomp *grid, const bool *only)
{
    uint32_t count = mcomp_nodes(grid);
    struct mcomp_error error;
    if (!only || !only[count - 1])
        return;
    for (uint32_t node = 0; node < count; node++)
        if (!only[node] && mcomp_region_doubt(grid, node, STEP_TIMEOUT_MS, &error) != MCOMP_OK)
            log_line(LOG_WARN, "recover", "regions", "", "clients may go on to use regions that are gone, until they reconnect: %s", error.text);
}

/** Whether the nodes that are not restored serve the bytes of the snapshot. */
static bool others_are_unchanged(void *arg, struct err *err)
{
    struct recovery *recovery = arg;
    const struct restore_plan *plan = recovery->plan;
    struct asking asking;
    uint32_t node = 0;
    if (!asking_open(&asking, plan->grid)) {
        err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
        return false;
    }
    asking_all(&asking, true, &recovery->stopping);
    while (node < asking.count && (plan->only[node] || decide_is_unchanged(&asking.nodes[node], snapshot_reader_header(plan->reader)->round)))
        node++;
    bool unchanged = node == asking.count;
    asking_close(&asking);
    if (!unchanged)
        err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " may have changed since the snapshot", node);
    return unchanged;
}

/** Run a plan, of which grid, only, lost and may_change are set. saved: the file, or NULL for zeros. Returns whether it is done. */
static bool run_plan(struct recovery *recovery, struct restore_plan *plan, const struct saved *saved, enum restore_standing standing, uint64_t id)
{
    struct restore_result result = {0};
    struct err err;
    char keys[64];
    plan->timeout_ms = STEP_TIMEOUT_MS;
    plan->stop_fd = recovery->stop_fd;
    plan->stopped = is_stopped;
    plan->progress = show_progress;
    plan->arg = recovery;
    recovery->plan = plan;
    enum mcomp_status status = saved ? snapshot_reader_open_fitting(&plan->reader, saved->path, mcomp_size(plan->grid), &err) : MCOMP_OK;
    bool has_journal = recovery->options.config->journal.mode != CONFIG_JOURNAL_OFF;
    if (saved && saved->problem[0])
        log_line(LOG_WARN, "recover", "skip", "", "a newer snapshot cannot be used: %s", saved->problem);
    if (status == MCOMP_OK && saved && (!plan->lost || recovery->is_at_mark || has_journal)) /* data in memory or in a journal is at stake */
        status = restore_verify(plan, &err);
    if (status == MCOMP_OK) {
        doubt_regions(plan->grid, plan->only);
        restore_run(plan, standing, id, &result);
    }
    snapshot_reader_close(plan->reader);
    plan->reader = NULL;
    bool bad = status != MCOMP_OK ? status != MCOMP_CANCELLED && status != MCOMP_RESOURCE_EXHAUSTED : result.file_bad;
    if (bad) {
        pthread_mutex_lock(&recovery->lock);
        saved_add_bad(&recovery->bad, saved->path);
        pthread_mutex_unlock(&recovery->lock);
    }
    if (result.effect == RESTORE_DONE && status == MCOMP_OK) {
        if (result.regions_problem[0])
            log_line(LOG_WARN, "recover", "regions", "", "%s", result.regions_problem);
        snprintf(keys, sizeof keys, "duration_ns=%" PRIu64, result.elapsed_ns);
        log_line(LOG_WARN, "recover", "done", keys, "%s", recovery->what);
        say(recovery, "%s", "");
        return true;
    }
    const char *why = status != MCOMP_OK ? err.text : result.error.text;
    log_line(LOG_WARN, "recover", "fail", "", "%s: %s", recovery->what, why);
    say(recovery, "%s: that failed: %s", recovery->what, why);
    note_failure(recovery, why);
    return false;
}

/** Wait for a moment, while the node's other process restores a snapshot. */
static bool watch_other(void *arg, const char *doing)
{
    struct recovery *recovery = arg;
    struct pollfd stop = {.fd = recovery->stop_fd, .events = POLLIN};
    if (doing[0])
        show(recovery, doing);
    (void)poll(&stop, 1, WATCH_MS);
    return !is_stopped(recovery);
}

/** The snapshot is in the folder of the node's other process. */
static void delegate(struct recovery *recovery, enum mcomp_recover_choice choice, const struct recovery_found *found)
{
    struct mcomp_error error;
    char who[RECOVERY_TEXT_BYTES];
    other_process_describe(&recovery->other, who, sizeof who);
    log_line(LOG_WARN, "recover", "begin", "", "%s; %s has it", recovery->what, who);
    if (other_process_restore(&recovery->other, choice, found->saved.identity, watch_other, recovery, &error) == MCOMP_OK) {
        log_line(LOG_WARN, "recover", "done", "", "%s", recovery->what);
        say(recovery, "%s", "");
        return;
    }
    log_line(LOG_WARN, "recover", "fail", "", "%s, by %s: %s", recovery->what, who, error.text);
    say(recovery, "%s, by %s: that failed: %s", recovery->what, who, error.text);
    note_failure(recovery, error.text);
}

static const char *describe(char text[RECOVERY_TEXT_BYTES], const char *who, const struct saved *saved)
{
    char when[CLOCK_TEXT_BYTES];
    if (saved)
        snprintf(text, RECOVERY_TEXT_BYTES, "%s the snapshot of %s", who, clock_format_utc(saved->cut_ns, when));
    else
        snprintf(text, RECOVERY_TEXT_BYTES, "%s zeros", who);
    return text;
}

/* ---- coming back without a person ---- */

/** All nodes have lost their bytes. */
static void restore_all(struct recovery *recovery, struct mcomp *grid, bool from_snapshot)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    struct recovery_found found;
    char what[RECOVERY_TEXT_BYTES];
    if (from_snapshot)
        recovery_find(recovery, &found);
    if (from_snapshot && !found.saved.round)
        return; /* it went, or was found damaged: look again */
    recovery->total = mcomp_size(grid);
    recovery->what = describe(what, from_snapshot ? "all nodes lost their memory, and get" : "all nodes lost their memory, have no snapshot, and get",
                              from_snapshot ? &found.saved : NULL);
    if (from_snapshot && found.elsewhere) {
        delegate(recovery, MCOMP_RECOVER_ALL, &found);
        return;
    }
    log_line(LOG_WARN, "recover", "begin", "", "%s", recovery->what);
    (void)run_plan(recovery, &plan, from_snapshot ? &found.saved : NULL, RESTORE_ANEW, 0);
}

static void finish_all(struct recovery *recovery, struct mcomp *grid, uint64_t id)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    recovery->what = "all nodes have their data and serve it";
    (void)run_plan(recovery, &plan, NULL, RESTORE_FINISH, id);
}

/** All nodes lost their memory, and have this moment in their journals. Those that are not asked now, or do not hear it, are asked after the next look. */
static void go_back_to_mark(struct recovery *recovery, struct mcomp *grid, const struct asking *asking, uint64_t time_ns)
{
    struct mcomp_error error;
    bool all = true;
    for (uint32_t node = 0; node < asking->count; node++) {
        if (decide_is_marked(&asking->nodes[node], time_ns) ||
            mcomp_node_recover(grid, node, MCOMP_RECOVER_MARK, time_ns, STEP_TIMEOUT_MS, &error) == MCOMP_OK)
            continue;
        say(recovery, "all nodes are to come back from their journals, but node %" PRIu32 " does not: %s", node, error.text);
        all = false;
    }
    if (all)
        say(recovery, "all nodes lost their memory, and come back from their journals, to the newest mark that all have");
}

static void obey(struct recovery *recovery, struct mcomp *grid, const struct asking *asking, struct decision decision)
{
    uint32_t self = recovery->options.node;
    switch (decision.step) {
    case DECIDE_REST:
        say(recovery, "%s", "");
        break;
    case DECIDE_WAIT:
        if (asking->error.status == MCOMP_UNAVAILABLE || asking->error.status == MCOMP_DEADLINE_EXCEEDED)
            say(recovery, "it waits for node %" PRIu32 " (%s), which does not answer", decision.node, mcomp_node_address(grid, decision.node));
        else
            say(recovery, "it waits for node %" PRIu32 ": %s", decision.node, asking->error.text);
        break;
    case DECIDE_MISSING:
        say(recovery, "it waits for %s, whose machine may have a newer snapshot: start it, or run 'mcomp recover' if it will not come back",
            asking->missing[decision.node]);
        break;
    case DECIDE_WATCH:
        say(recovery, "node %" PRIu32 " %s", decision.node, asking->nodes[decision.node].restoring ? "is being restored" : "is about to restore all nodes");
        break;
    case DECIDE_ASK:
        say(recovery, "node %" PRIu32 " has its data, so you must decide: run 'mcomp recover'", decision.node);
        break;
    case DECIDE_BY_HAND:
        say(recovery, "the restore that was interrupted has to be run again");
        break;
    case DECIDE_STUCK:
        say(recovery, "all nodes lost their memory, and no snapshot of node %" PRIu32 " can be used (%s): repair them, or run 'mcomp recover'",
            decision.node, asking->problem);
        break;
    case DECIDE_APART:
        say(recovery, "all nodes lost their memory, and their journals have no moment of the last seconds in common, as when a node was down before or lost "
            "its journal. You must decide: run 'mcomp recover'");
        break;
    case DECIDE_MARK:
        go_back_to_mark(recovery, grid, asking, decision.time_ns);
        break;
    case DECIDE_FINISH:
        finish_all(recovery, grid, asking->nodes[self].restore_id);
        break;
    case DECIDE_RESTORE:
    case DECIDE_ZEROS:
        restore_all(recovery, grid, decision.step == DECIDE_RESTORE);
        break;
    }
}

/** The setting on_loss decides for the lost nodes, of which the first one acts. False: it does not. */
static bool obey_setting(struct recovery *recovery, struct mcomp *grid, struct asking *asking)
{
    struct mcomp_error error;
    uint32_t first = 0;
    if (recovery->options.config->on_loss != CONFIG_ON_LOSS_SNAPSHOT)
        return false;
    while (!asking->nodes[first].lost)
        first++;
    if (first != recovery->options.node)
        return true;
    asking_all(asking, true, &recovery->stopping);
    struct decision decision = decide_for_lost(asking->nodes, asking->count);
    if (decision.step == DECIDE_STUCK)
        return false;
    if (decision.step == DECIDE_WAIT || decision.step == DECIDE_MISSING) {
        obey(recovery, grid, asking, decision);
        return true;
    }
    bool found = decision.step == DECIDE_RESTORE;
    uint32_t actor = found ? decision.node : first;
    enum mcomp_recover_choice choice = found ? MCOMP_RECOVER_SNAPSHOT : MCOMP_RECOVER_EMPTY;
    if (mcomp_node_recover(grid, actor, choice, found ? asking->saved_file[actor] : 0, STEP_TIMEOUT_MS, &error) == MCOMP_OK)
        say(recovery, "on_loss = \"snapshot\": node %" PRIu32 " brings the lost nodes their bytes", actor);
    else
        say(recovery, "on_loss = \"snapshot\": %s", error.text);
    return true;
}

/** Returns true if a node serves data. Nodes that serve the restore or mark `except_id` do not count, unless that is 0. */
static bool is_any_served(const struct asking *asking, uint64_t except_id)
{
    for (uint32_t i = 0; i < asking->count; i++)
        if (asking->nodes[i].answered && asking->nodes[i].bytes == DECIDE_SERVED && (!except_id || asking->nodes[i].restore_id != except_id))
            return true;
    return false;
}

/** on_loss = "journal": other nodes went on, so this one gets all that its journal has. False: it has none, or no other node serves its bytes. */
static bool return_alone(struct recovery *recovery, struct mcomp *grid, struct asking *asking)
{
    struct mcomp_error error;
    uint32_t self = recovery->options.node;
    asking_each(asking, &recovery->stopping);
    if (!asking->nodes[self].has_journal || !is_any_served(asking, 0))
        return false;
    say(recovery, "on_loss = \"journal\": another node has its data, so this one comes back with all that its journal has");
    return mcomp_node_recover(grid, self, MCOMP_RECOVER_JOURNAL, 0, STEP_TIMEOUT_MS, &error) == MCOMP_OK;
}

/** on_loss = "empty": this node begins with zeros, whatever others have. With a journal, only if one has its data: otherwise they all come back. */
static void begin_empty(struct recovery *recovery, struct mcomp *grid, struct asking *asking)
{
    struct restore_plan plan = {.grid = grid, .lost = true};
    bool *only = calloc(asking->count, sizeof *only);
    const struct decide_node *own = &asking->nodes[recovery->options.node];
    bool lost = only && asking_one(asking, recovery->options.node) && own->lost;
    if (lost && (own->has_journal || (own->restore_id && recovery->options.config->journal.mode == CONFIG_JOURNAL_1S))) { /* or it is on its way back */
        asking_each(asking, &recovery->stopping);
        lost = is_any_served(asking, own->restore_id);
    }
    if (lost) {
        only[recovery->options.node] = true;
        plan.only = only;
        recovery->total = mcomp_segment_size(grid);
        recovery->what = "on_loss = \"empty\": this node begins with zeros";
        (void)run_plan(recovery, &plan, NULL, RESTORE_ANEW, 0);
    }
    free(only);
}

/** If the others have changed nothing since the newest snapshot, the lost nodes get their part of it. False: a person has to decide. */
static bool return_unasked(struct recovery *recovery, struct mcomp *grid, struct asking *asking)
{
    struct mcomp_recovery said = {0};
    struct mcomp_error error;
    uint32_t holder;
    if (recovery->options.config->on_loss != CONFIG_ON_LOSS_ASK || asking->nodes[recovery->options.node].has_journal)
        return false;
    if (clock_mono_ns() < recovery->look_ns)
        return recovery->unchanged;
    asking_all(asking, true, &recovery->stopping);
    bool unchanged = decide_unchanged(asking->nodes, asking->count, &holder);
    if (unchanged && recovery->unchanged && mcomp_node_recovery(grid, holder, 0, &said, STEP_TIMEOUT_MS, &error) != MCOMP_OK)
        said.failure[0] = 0; /* else it tells of the last time, which the next order clears */
    recovery->unchanged = unchanged &&
                          mcomp_node_recover(grid, holder, MCOMP_RECOVER_UNCHANGED, asking->saved_file[holder], STEP_TIMEOUT_MS, &error) == MCOMP_OK;
    recovery->look_ns = clock_mono_ns() + LOOK_PAUSE_NS;
    if (recovery->unchanged && said.failure[0])
        say(recovery, "node %" PRIu32 " tries again to restore its part of the newest snapshot; solve the problem or run 'mcomp recover': %s", holder,
            said.failure);
    else if (recovery->unchanged)
        say(recovery, "no other node has changed since the newest snapshot, so node %" PRIu32 " brings this node's part of it; what was written here after it "
            "is gone", holder);
    return recovery->unchanged;
}

static void look_around(struct recovery *recovery, struct mcomp *grid)
{
    struct asking asking;
    if (!asking_open(&asking, grid)) {
        say(recovery, "the node is out of memory");
        return;
    }
    if (recovery->options.config->on_loss == CONFIG_ON_LOSS_EMPTY)
        begin_empty(recovery, grid, &asking);
    if (recovery->options.config->on_loss == CONFIG_ON_LOSS_JOURNAL && return_alone(recovery, grid, &asking)) {
        asking_close(&asking);
        return;
    }
    asking.back = recovery->options.back(recovery->options.arg);
    asking_all(&asking, false, &recovery->stopping);
    recovery->options.learn_back(recovery->options.arg, &asking.back);
    struct decision decision = decide(asking.nodes, asking.count, recovery->options.node);
    bool chooses = decision.step == DECIDE_ZEROS || (decision.step == DECIDE_FINISH && asking.nodes[decision.node].journal_round);
    if (chooses || (decision.step == DECIDE_WATCH && !asking.nodes[decision.node].restoring)) {
        asking_all(&asking, true, &recovery->stopping); /* all is lost: what is there to come back with? */
        decision = decide(asking.nodes, asking.count, recovery->options.node);
    }
    recovery->is_at_mark = asking.nodes[recovery->options.node].journal_round != 0;
    bool returns = decision.step == DECIDE_ASK && (obey_setting(recovery, grid, &asking) || return_unasked(recovery, grid, &asking));
    if (!is_stopped(recovery) && !returns)
        obey(recovery, grid, &asking, decision);
    asking_close(&asking);
}

/* ---- what people choose ---- */

/** Nodes that do not serve their bytes; memory: since they lost them, and not because somebody's restore was interrupted. Returns how many. *silent:
 *  the first node that does not answer; the number of nodes: all do. */
static uint32_t find_lost(struct recovery *recovery, struct mcomp *grid, bool memory, bool *lost, uint32_t *silent)
{
    struct asking asking;
    uint32_t count = 0;
    *silent = mcomp_nodes(grid);
    if (!asking_open(&asking, grid))
        return 0;
    asking_each(&asking, &recovery->stopping);
    for (uint32_t i = 0; i < asking.count; i++) {
        lost[i] = asking.nodes[i].answered && asking.nodes[i].bytes != DECIDE_SERVED && (asking.nodes[i].lost || !memory);
        count += lost[i];
        *silent = !asking.nodes[i].answered && i < *silent ? i : *silent;
    }
    asking_close(&asking);
    return count;
}

/** The node that asked for help may be one that this one does not reach, such as a new machine whose address it does not know. */
static void note_silent(struct recovery *recovery, struct mcomp *grid, uint32_t node)
{
    char why[ERR_TEXT_BYTES];
    snprintf(why, sizeof why, "node %" PRIu32 " does not reach node %" PRIu32 " at %s: check the network, and this address in its mcomp.cfg",
             recovery->options.node, node, mcomp_node_address(grid, node));
    log_line(LOG_WARN, "recover", "fail", "", "%s", why);
    note_failure(recovery, why);
}

static const char *describe_choice(enum mcomp_recover_choice choice)
{
    switch (choice) {
    case MCOMP_RECOVER_ALL:
        return "all nodes lost their memory, and get";
    case MCOMP_RECOVER_REWIND:
        return "as chosen, all nodes go back to";
    case MCOMP_RECOVER_UNCHANGED:
        return "no other node has changed since, so the nodes that lost their memory get";
    default:
        return "as chosen, the nodes that lost their memory get";
    }
}

/** *found: the snapshot that the choice is about, unless it is about none. */
static void carry_out(struct recovery *recovery, struct mcomp *grid, const struct order *order, const struct recovery_found *found)
{
    struct restore_plan plan = {.grid = grid, .lost = order->choice != MCOMP_RECOVER_REWIND};
    char what[RECOVERY_TEXT_BYTES];
    bool all = order->choice == MCOMP_RECOVER_REWIND || order->choice == MCOMP_RECOVER_ALL;
    bool unchanged = order->choice == MCOMP_RECOVER_UNCHANGED;
    bool *only = calloc(mcomp_nodes(grid), sizeof *only);
    uint32_t silent = 0, lost = only ? find_lost(recovery, grid, unchanged, only, &silent) : 0;
    if (!only)
        note_failure(recovery, "the node is out of memory");
    plan.only = all ? NULL : only;
    plan.may_change = unchanged ? others_are_unchanged : NULL;
    recovery->total = all ? mcomp_size(grid) : lost * mcomp_segment_size(grid);
    recovery->what = describe(what, describe_choice(order->choice), found ? &found->saved : NULL);
    if (only && (all || lost > 0)) {
        log_line(LOG_WARN, "recover", "begin", "", "%s%s", recovery->what, unchanged ? "; what was written to them after it is gone" : "");
        (void)run_plan(recovery, &plan, found ? &found->saved : NULL, RESTORE_ANEW, 0);
    } else if (only && silent < mcomp_nodes(grid)) {
        note_silent(recovery, grid, silent);
    }
    free(only);
}

/** Others go on, and this node gets all that its journal has, which may be older than what they know of. */
static void come_back_alone(struct recovery *recovery, struct mcomp *grid)
{
    struct err err;
    bool *only = calloc(mcomp_nodes(grid), sizeof *only);
    uint32_t silent;
    if (only && find_lost(recovery, grid, false, only, &silent) > 0)
        doubt_regions(grid, only);
    free(only);
    if (recovery->options.come_back(recovery->options.arg, &err) != MCOMP_OK)
        note_failure(recovery, err.text);
}

static void obey_order(struct recovery *recovery, struct mcomp *grid, const struct order *order)
{
    struct recovery_found found;
    if (order->choice == MCOMP_RECOVER_JOURNAL) {
        come_back_alone(recovery, grid);
        return;
    }
    if (order->choice == MCOMP_RECOVER_EMPTY) {
        carry_out(recovery, grid, order, NULL);
        return;
    }
    recovery_find(recovery, &found);
    if (!found.saved.round || found.saved.identity != order->saved_file) {
        note_failure(recovery, "the snapshot is gone, or there is a newer one by now: look again");
    } else if (found.elsewhere) {
        recovery->what = "as chosen, nodes are restored from a snapshot";
        delegate(recovery, order->choice, &found);
    } else {
        carry_out(recovery, grid, order, &found);
    }
}

/* ---- the thread ---- */

/** A folder that is empty when all is lost may only not be mounted yet: so it is kept in mind that there was a snapshot. */
static void note_snapshots(struct recovery *recovery)
{
    struct recovery_found found;
    if (!recovery->options.had_snapshot(recovery->options.arg, false))
        find_own(recovery, &found);
}

/** Wait until there is something to do. False: the end. */
static bool wait_for_work(struct recovery *recovery, uint64_t pause_ns, struct order *order)
{
    bool knows = recovery->options.had_snapshot(recovery->options.arg, false);
    bool closed = is_closed(recovery);
    uint64_t until_ns = clock_mono_ns() + (closed ? pause_ns : recovery->settle_ns ? recovery->settle_ns : SNAPSHOT_PAUSE_NS);
    pthread_mutex_lock(&recovery->lock);
    while (!is_stopped(recovery) && !recovery->order.choice && !recovery->woken) {
        bool rests = !closed && knows && !recovery->settle_ns;
        if (!clock_cond_wait(&recovery->changed, &recovery->lock, rests ? UINT64_MAX : until_ns))
            break;
    }
    recovery->woken = false;
    *order = recovery->order;
    pthread_mutex_unlock(&recovery->lock);
    return !is_stopped(recovery);
}

/** An order has been carried out. */
static void begin_next(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->lock);
    recovery->order = recovery->next;
    recovery->next = (struct order){0};
    if (recovery->order.choice)
        recovery->failure[0] = 0;
    pthread_mutex_unlock(&recovery->lock);
}

static void *run(void *arg)
{
    struct recovery *recovery = arg;
    const struct recovery_options *options = &recovery->options;
    uint64_t pause_ns = 0;
    (void)pthread_setname_np(pthread_self(), "recovery");
    struct order order;
    while (wait_for_work(recovery, pause_ns, &order)) {
        struct mcomp_error error;
        struct mcomp *grid;
        pause_ns = PAUSE_NS + PAUSE_OF_NODE_NS * options->config->nodes;
        if (!order.choice && !is_closed(recovery)) {
            note_snapshots(recovery);
            recovery->settle_ns = is_serving(recovery) ? options->settle(options->arg) : 0;
            continue;
        }
        if (asking_connect(&grid, options->config, options->node, options->second, options->listen_at, &error) != MCOMP_OK) {
            say(recovery, "it cannot ask the other nodes: %s", error.text);
        } else if (order.choice) {
            obey_order(recovery, grid, &order);
        } else {
            look_around(recovery, grid);
        }
        mcomp_close(grid);
        if (!order.choice)
            continue;
        begin_next(recovery);
    }
    return NULL;
}

/* ---- what others call ---- */

enum mcomp_status recovery_start(struct recovery **out, const struct recovery_options *options, struct err *err)
{
    struct recovery *recovery = calloc(1, sizeof *recovery);
    if (!recovery)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for recoveries");
    recovery->options = *options;
    recovery->other = (struct other_process){options->config, options->node, options->second};
    recovery->woken = true;
    pthread_mutex_init(&recovery->serving, NULL);
    pthread_mutex_init(&recovery->lock, NULL);
    clock_cond_init(&recovery->changed);
    recovery->stop_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int reason = recovery->stop_fd < 0 ? errno : pthread_create(&recovery->thread, NULL, run, recovery);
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
    pthread_mutex_destroy(&recovery->serving);
    free(recovery);
}

void recovery_wake(struct recovery *recovery)
{
    pthread_mutex_lock(&recovery->lock);
    recovery->woken = true;
    pthread_cond_signal(&recovery->changed);
    pthread_mutex_unlock(&recovery->lock);
}

void recovery_serve(struct recovery *recovery, const struct recovery_server *server)
{
    struct recovery_work work;
    recovery_get_work(recovery, &work);
    pthread_mutex_lock(&recovery->serving);
    recovery->server = server ? *server : (struct recovery_server){0};
    if (server)
        server->say(server->gate, work.doing);
    pthread_mutex_unlock(&recovery->serving);
    recovery_wake(recovery);
}

bool recovery_lose(struct recovery *recovery, bool *lost)
{
    pthread_mutex_lock(&recovery->serving);
    bool may = recovery->server.lose && recovery->server.lose(recovery->server.gate, lost);
    pthread_mutex_unlock(&recovery->serving);
    return may;
}

void recovery_find(struct recovery *recovery, struct recovery_found *found)
{
    struct mcomp_recovery said;
    struct mcomp_error error;
    find_own(recovery, found);
    if (!other_process_exists(&recovery->other) || !is_serving(recovery))
        return;
    struct note_back back = recovery->options.back(recovery->options.arg);
    if (other_process_look(&recovery->other, &back, &said, &error) != MCOMP_OK) {
        other_process_describe(&recovery->other, found->missing, sizeof found->missing);
        return;
    }
    struct saved *saved = &found->saved;
    struct saved oldest = *saved;
    if (!saved->history_ns || (said.history_round && said.history_round < saved->history_round))
        oldest = (struct saved){.history_ns = said.history_ns, .history_round = said.history_round};
    if (said.saved_round > saved->round) {
        found->elsewhere = true;
        *saved = (struct saved){.round = said.saved_round, .cut_ns = said.saved_cut_ns, .identity = said.saved_file};
    }
    saved->history_ns = oldest.history_ns;
    saved->history_round = oldest.history_round;
    if (!saved->problem[0])
        snprintf(saved->problem, sizeof saved->problem, "%s", said.saved_problem);
}

enum mcomp_status recovery_order(struct recovery *recovery, enum mcomp_recover_choice choice, uint64_t saved_file, struct err *err)
{
    struct recovery_found found;
    if (choice != MCOMP_RECOVER_EMPTY && choice != MCOMP_RECOVER_JOURNAL) {
        recovery_find(recovery, &found);
        if (!found.saved.round)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " has no snapshot that can be used", recovery->options.node);
        if (found.saved.identity != saved_file)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "the newest snapshot of node %" PRIu32 " has been replaced by a newer one: look again",
                           recovery->options.node);
    }
    pthread_mutex_lock(&recovery->lock);
    bool unasked = recovery->order.choice == MCOMP_RECOVER_UNCHANGED && choice != MCOMP_RECOVER_UNCHANGED;
    struct order *order = unasked ? &recovery->next : &recovery->order;
    bool same = order->choice == choice && order->saved_file == saved_file, free_now = !order->choice;
    if (free_now) {
        *order = (struct order){choice, saved_file};
        recovery->failure[0] = 0;
    }
    pthread_cond_signal(&recovery->changed);
    pthread_mutex_unlock(&recovery->lock);
    if (!free_now && !same)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " is carrying out another choice: wait until it is done", recovery->options.node);
    return MCOMP_OK;
}

void recovery_get_work(struct recovery *recovery, struct recovery_work *work)
{
    pthread_mutex_lock(&recovery->lock);
    work->working = recovery->order.choice != 0;
    memcpy(work->doing, recovery->doing, sizeof recovery->doing);
    memcpy(work->failure, recovery->failure, sizeof recovery->failure);
    pthread_mutex_unlock(&recovery->lock);
}
