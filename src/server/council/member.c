/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/member.h"

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/random.h"
#include "base/test_defects.h"
#include "copies.pb-c.h"
#include "core/council/incarnation.h"
#include "net/daemon/deadline.h"
#include "net/wire/wire.h"
#include "server/council/admission.h"
#include "server/council/files.h"
#include "server/council/incarnation_file.h"
#include "server/council/internal.h"
#include "server/monitor/process_status.h"
#include "storage/segment/segment.h"

#define NO_LEADER_WARN_TICKS 30u /* Ticks without a leader before a warning is logged. */
/* Ticks of outdated table rows before we assume that a new council has formed. A partitioned leader steps down
 * sooner. */
#define STALE_LEADER_TICKS 50u

#define UNRELATED_TEXT                                                                                                 \
    "the node's two processes have unrelated data, perhaps because one of them runs on an old disk: if both respond, " \
    "stop the one whose data is to be given up, run 'mcompd --reset' for it, and start it"

#define MISSING_TEXT                                                                                                \
    "the council was recovered, and waits for the node's other process, which may have newer data: start it, on a " \
    "new machine if its own is gone"

#define OLD_DISK_TEXT \
    "this process has started with an old disk, so writes that its machine acknowledged alone may be missing"

/** A connection queued for the member's thread. */
struct pending_conn {
    struct pending_conn *next;
    struct channel channel;
    size_t count;
    uint8_t bytes[]; /* Input received so far. Includes the complete first frame. */
};

struct council_member {
    struct council_member_options options;
    struct ev_loop *loop; /* owned */
    pthread_t thread;
    bool started;
    ev_async wake;
    ev_timer tick;
    ev_prepare prepare;
    struct council_poll poll;
    struct council_admission admission;
    struct council_service service;
    struct incarnation_file incarnation;
    _Atomic bool is_superseded;  /* A process with a newer state directory has replaced this one. */
    struct council_voter *voter; /* owned; NULL if this process is not a voter */
    uint32_t leaderless_ticks;   /* Ticks without a leader. */
    uint32_t stale_ticks;        /* Consecutive ticks in which the leader's row was older than ours. */
    _Atomic bool stopping;
    struct port_probe *probe; /* owned */
    bool has_logged_rollback;
    bool may_have_marker;          /* The file of council_files_rollback_marker() existed at the last check. */
    _Atomic bool has_journal_news; /* `alone_lsn` has changed since the voters were last polled. */

    pthread_mutex_t lock;              /* Guards the fields below. */
    uint64_t start_id;                 /* Random ID of this run of the process. */
    uint64_t previous_start_id;        /* The ID that ours has replaced in the row, or 0. */
    uint64_t alone_history, alone_lsn; /* See council_member_report_journal(). */
    uint64_t generation;               /* Generation of this process's memory, reported in each poll. */
    struct council_row row;            /* Newest version of this node's row in the council's table. */
    bool got_leader_row;               /* The leader has sent a row since the last tick. */
    bool leader_is_stale;              /* The leader's last row was older than `row`. */
    enum council_obstacle obstacle;    /* From the leader's last reply. */
    bool stop_announced;               /* See council_member_announce_stop(). */
    bool is_loading;                   /* The process must not propose START yet (council_member_options.loading). */
    bool has_incarnation; /* Set once the incarnation number is stored, or storing it has failed. Gates START. */
    bool has_started;     /* The council has applied this process's START proposal. */
    enum council_kind proposal;
    uint64_t proposal_entry;          /* Log entry of the table row that the proposal is based on. */
    struct pending_conn *pending;     /* owned */
    char wait_reason[ERR_TEXT_BYTES]; /* Human-readable reason why there is no usable table row. */
};

static bool has_own_start_locked(const struct council_member *member)
{
    return member->row.start_id[member->options.side] == member->start_id;
}

/** Picks a new start ID, so that the council sees a new process. */
static void renew_start_id_locked(struct council_member *member)
{
    const struct incarnation_file *incarnation = &member->incarnation;
    member->start_id = random_nonzero();
    if (incarnation->state == INCARNATION_STORED)
        member->start_id = incarnation_build_start_id(incarnation->number, (uint32_t)member->start_id);
    member->has_started = false;
    member->proposal = COUNCIL_NOTHING;
}

/** Reads the current generation from this process's segment, regardless of which thread has it open. */
static void read_generation(struct council_member *member)
{
    const struct council_member_options *options = &member->options;
    struct segment_found found;
    struct err err;
    if (segment_find(options->config->grid, options->node | (options->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0),
                     &found, &err) != MCOMP_OK)
        return;
    LOCK_GUARD(&member->lock);
    if (found.exists && !found.marked && !found.replaying)
        member->generation = COUNCIL_GENERATION_ONLY;
    else if (!found.whole)
        member->generation = COUNCIL_GENERATION_NONE;
    else
        member->generation = found.generation == 0 ? 0 : COUNCIL_GENERATION_NONE + found.generation;
}

/* ---- incarnations ---- */

/** Tells the process to exit, and keeps it from starting again. */
static void mark_superseded(struct council_member *member)
{
    if (atomic_exchange(&member->is_superseded, true))
        return;
    member->options.changed(member->options.arg);
    incarnation_file_mark_replaced(&member->incarnation);
}

/** Gives a state directory without a number the one after that in the leader's row. */
static void choose_incarnation(struct council_member *member, const struct council_row *row)
{
    const enum incarnation_state state = member->incarnation.state;
    const uint64_t current_id = row->start_id[member->options.side];
    if (member->is_superseded || (state != INCARNATION_MISSING && state != INCARNATION_VOID))
        return;
    /* The directory was in use before there were numbers, and another one has taken a number since. */
    if (state == INCARNATION_MISSING && member->options.predates_incarnations && incarnation_is_known(current_id))
        mark_superseded(member);
    else
        incarnation_file_store(&member->incarnation, incarnation_get_next(current_id));
}

/** Lets the process propose START once its number is on disk, and detects that it has been superseded. */
static void update_incarnation(struct council_member *member)
{
    const enum incarnation_state state = member->incarnation.state;
    pthread_mutex_lock(&member->lock);
    if (!member->has_incarnation && (state == INCARNATION_STORED || state == INCARNATION_UNWRITABLE)) {
        member->has_incarnation = true;
        renew_start_id_locked(member);
    }
    bool is_superseded = incarnation_is_superseded(member->start_id, member->row.start_id[member->options.side]);
    pthread_mutex_unlock(&member->lock);
    if (is_superseded || member->poll.is_superseded)
        mark_superseded(member);
}

enum mcomp_status council_member_check_incarnation(struct council_member *member, struct err *err)
{
    return member->is_superseded ? incarnation_file_report_replaced(&member->incarnation, err) : MCOMP_OK;
}

/* ---- rows and proposals ---- */

/** Returns true if `row` is older than the row that this process has, or comes from a log that lacks its entries. */
static bool is_stale_locked(const struct council_member *member, const struct council_row *row)
{
    const struct council_row *own = &member->row;
    uint64_t start_id = row->start_id[member->options.side];
    if (has_own_start_locked(member) && (start_id == 0 || start_id == member->previous_start_id))
        return true;
    return row->entry < own->entry || (row->entry == own->entry && (row->primary_epoch != own->primary_epoch ||
                                                                    row->has_backup != own->has_backup));
}

/** Records this node's row of the council's table. It comes from the leader, or from this voter's own table, which may
 *  lag. */
static void record_row(struct council_member *member, const struct council_row *row, bool from_leader)
{
    LOCK_GUARD(&member->lock);
    member->got_leader_row = member->got_leader_row || from_leader;
    bool is_stale = is_stale_locked(member, row);
    member->leader_is_stale = from_leader ? is_stale : member->leader_is_stale;
    if (!is_stale && row->entry > member->row.entry) {
        if (!has_own_start_locked(member))
            member->previous_start_id = member->row.start_id[member->options.side];
        member->row = *row;
        deadline_set_dispensable(row->primary_epoch != 0 && row->side != member->options.side && !row->has_backup);
        member->options.changed(member->options.arg);
    }
    member->has_started = member->has_started || has_own_start_locked(member);
}

/** Returns the cause and remedy of an obstacle that needs an operator, or NULL. */
static const char *describe_obstacle(enum council_obstacle obstacle)
{
    return obstacle == COUNCIL_UNRELATED_COPIES  ? UNRELATED_TEXT
           : obstacle == COUNCIL_PARTNER_MISSING ? MISSING_TEXT
                                                 : NULL;
}

static void on_leader_row(void *arg, const struct council_row *row, enum council_obstacle obstacle)
{
    struct council_member *member = arg;
    record_row(member, row, true);
    choose_incarnation(member, row);
    update_incarnation(member); /* before the next poll, whose START a leader of version 0.9 would apply */
    LOCK_GUARD(&member->lock);
    const char *text = describe_obstacle(obstacle);
    if (text && member->obstacle != obstacle)
        log_line(LOG_ERROR, "copies", "council", "", "%s", text);
    member->obstacle = obstacle;
}

/** Detects that the council has lost entries with its directories, so that its table is older than ours. Rejoins as
 *  a newly started server would. */
static void detect_new_council(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    if (member->got_leader_row)
        member->stale_ticks = member->leader_is_stale ? member->stale_ticks + 1 : 0;
    member->got_leader_row = false;
    if (member->stale_ticks < STALE_LEADER_TICKS)
        return;
    member->stale_ticks = 0;
    member->row = (struct council_row){0};
    deadline_set_dispensable(false);
    /* a resync may have completed or started since the process started */
    member->options.copy.exists = member->generation != COUNCIL_GENERATION_NONE;
    member->options.copy.history = member->options.copy.predecessor = 0;
    renew_start_id_locked(member);
    log_line(
        LOG_WARN, "copies", "council", "",
        "the council was reset, and no longer knows which process of each node has the newest data: this process rejoins");
    member->options.changed(member->options.arg);
}

static void fill_poll(void *arg, struct council_poll_request *request)
{
    struct council_member *member = arg;
    LOCK_GUARD(&member->lock);
    *request = (struct council_poll_request){
        .node = member->options.node,
        .side = member->options.side,
        .seen_entry = member->row.entry,
        .start_id = member->start_id,
        .has_copy = member->options.copy.exists,
        .generation = member->generation,
        .lsn = member->options.copy.lsn,
        .history = member->options.copy.history,
        .predecessor = member->options.copy.predecessor,
        .replayed = member->options.copy.replayed,
        .stopping = member->stop_announced,
        .alone_history = member->alone_history,
        .alone_lsn = member->alone_lsn,
    };
    if (member->has_started && member->row.has_backup && member->row.side != request->side)
        request->partner_unreachable = port_probe_is_closed(member->probe, request->node, member->row.side);
    if (member->is_loading)
        request->loading = 1 + (member->options.loading ? atomic_load(member->options.loading) : 0);
    else if (deadline_is_stalled() || !member->has_incarnation || member->is_superseded)
        request->loading = 1; /* the leader then treats this process as unresponsive, but still sends it rows */
    else if (!member->has_started)
        request->proposal = COUNCIL_START;
    else if (member->proposal_entry == member->row.entry)
        request->proposal = member->proposal;
}

bool council_member_row(struct council_member *member, struct council_row *row, char text[ERR_TEXT_BYTES])
{
    LOCK_GUARD(&member->lock);
    bool is_own = has_own_start_locked(member);
    *row = is_own ? member->row : (struct council_row){0};
    if (is_own)
        text[0] = '\0';
    else if (member->has_started)
        snprintf(text, ERR_TEXT_BYTES, "another process has started in its place: stop one of the two");
    else
        memcpy(text, member->wait_reason, ERR_TEXT_BYTES);
    return is_own;
}

void council_member_restart(struct council_member *member, struct council_copy copy)
{
    LOCK_GUARD(&member->lock);
    member->options.copy = copy;
    member->options.loading = NULL;
    renew_start_id_locked(member);
    ev_async_send(member->loop, &member->wake);
}

void council_member_propose(struct council_member *member, enum council_kind proposal, uint64_t entry)
{
    LOCK_GUARD(&member->lock);
    member->proposal = proposal;
    member->proposal_entry = entry;
    ev_async_send(member->loop, &member->wake);
}

void council_member_report_journal(struct council_member *member, uint64_t history, uint64_t lsn)
{
    LOCK_GUARD(&member->lock);
    if (lsn != member->alone_lsn)
        atomic_store(&member->has_journal_news, true);
    member->alone_history = history;
    member->alone_lsn = lsn;
}

void council_member_announce_stop(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    member->stop_announced = true;
    ev_async_send(member->loop, &member->wake);
}

bool council_member_partner_is_stopping(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    return member->obstacle == COUNCIL_BOTH_STOPPING;
}

/* ---- the loop ---- */

/** Runs the leader's duties: records this process's own poll and proposes log entries. Repeats once if a decision is
 *  waiting for a newer poll. */
static void run_leader(struct council_member *member)
{
    struct council_leader *leader = council_voter_leader(member->voter);
    struct council_poll_request request;
    for (int i = 0; i < 2; i++) {
        fill_poll(member, &request);
        request.token = council_leader_next_token(leader);
        (void)council_voter_record_poll(member->voter, &request);
        council_voter_propose_due(member->voter);
        if (!council_leader_is_waiting_for(leader, request.node, request.side))
            return;
    }
}

bool council_member_is_evicted(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    return member->is_superseded || (member->has_started && !has_own_start_locked(member));
}

/** Applies changes of leader or table, and replies to the polls that wait for them. */
static void process_changes(struct council_member *member)
{
    struct council_voter *voter = member->voter;
    uint32_t before = member->service.leader;
    update_incarnation(member);
    if (!voter) {
        member->service.leader = member->poll.leader;
        council_poll_set_paused(&member->poll, council_member_is_evicted(member));
        return;
    }
    bool led = council_voter_leader(voter);
    member->service.leader = council_voter_update_leader(voter);
    bool leads = council_voter_leader(voter);
    council_poll_set_paused(&member->poll, leads || council_member_is_evicted(member));
    council_poll_suggest_leader(&member->poll, member->service.leader);
    if (leads && !(DEFECT(LOADING_STOPS_COUNCIL) && member->is_loading))
        run_leader(member);
    const struct council_row row = council_voter_row(voter, member->options.node);
    if (leads)
        on_leader_row(member, &row,
                      council_leader_get_obstacle(council_voter_leader(voter), member->options.node, &row));
    else
        record_row(member, &row, false);
    council_service_send_replies(&member->service, leads != led || member->service.leader != before);
}

/** Runs before the event loop blocks. */
static void prepare_cb(struct ev_loop *loop UNUSED, ev_prepare *watcher, int events UNUSED)
{
    process_changes(watcher->data);
}

static void update_status(struct council_member *member)
{
    char reason[ERR_TEXT_BYTES], waits[ERR_TEXT_BYTES];
    bool has_leader = member->service.leader != UINT32_MAX;
    enum reason code = REASON_NONE;
    if (member->voter && !has_leader)
        code = council_voter_explain_no_leader(member->voter, reason);
    else
        memcpy(reason, member->poll.wait_reason, sizeof reason);
    if (has_leader)
        snprintf(
            waits, sizeof waits,
            "the council has not decided yet which process serves this node. It may be waiting for the other process. "
            "Unless that is running, start that, or a new one if its machine is gone");
    else
        snprintf(waits, sizeof waits, "the council cannot say which process serves this node: %.400s", reason);
    pthread_mutex_lock(&member->lock);
    const char *obstacle = describe_obstacle(member->obstacle);
    if (has_leader && obstacle)
        snprintf(waits, sizeof waits, "%s", obstacle);
    bool changed = strcmp(member->wait_reason, waits) != 0;
    memcpy(member->wait_reason, waits, sizeof waits);
    pthread_mutex_unlock(&member->lock);
    if (changed) /* refresh the process's status */
        member->options.changed(member->options.arg);
    if (has_leader && member->leaderless_ticks >= NO_LEADER_WARN_TICKS)
        log_line(LOG_INFO, "copies", "council", "", "the council has a leader again, on node %u",
                 member->service.leader);
    member->leaderless_ticks = has_leader ? 0 : member->leaderless_ticks + 1;
    if (has_leader || member->leaderless_ticks >= NO_LEADER_WARN_TICKS) /* an election is not a problem */
        process_status_set_council(member->poll.voters, code,
                                   has_leader  ? ""
                                   : reason[0] ? reason
                                               : "it has no leader");
    if (member->leaderless_ticks == NO_LEADER_WARN_TICKS)
        log_line(LOG_WARN, "copies", "council", "", "no process can take over until the council has a leader: %s",
                 reason);
}

/** Creates the marker file once a voter reports an old disk, and publishes the warning while that file exists. */
static void check_old_disk(struct council_member *member)
{
    const struct council_member_options *options = &member->options;
    char path[COUNCIL_PATH_BYTES];
    struct err err;
    bool is_new =
        !member->has_logged_rollback && (member->poll.was_rolled_back || council_voter_was_rolled_back(member->voter));
    if (!is_new && !member->may_have_marker)
        return;
    council_files_rollback_marker(options->config, options->node, options->side, path);
    if (is_new) {
        member->has_logged_rollback = true;
        log_line(LOG_ERROR, "copies", "rollback", "", OLD_DISK_TEXT ": check the data, then delete %s", path);
        if (durable_file_write(options->config->state, strrchr(path, '/') + 1, OLD_DISK_TEXT "\n", sizeof OLD_DISK_TEXT,
                               &err) != MCOMP_OK)
            log_err(LOG_WARN, "copies", "rollback", "", &err); /* the warning then lasts until a restart */
    }
    member->may_have_marker = access(path, F_OK) == 0;
    process_status_set_old_disk_marker(is_new || member->may_have_marker ? path : "");
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct council_member *member = watcher->data;
    read_generation(member);
    council_voter_tick(member->voter);
    if (council_voter_leader(member->voter))
        council_leader_tick(council_voter_leader(member->voter));
    process_changes(member);
    council_service_send_replies(&member->service, true);
    detect_new_council(member);
    check_old_disk(member);
    if (atomic_exchange(&member->has_journal_news, false) && !council_member_is_evicted(member))
        council_poll_all(&member->poll);
    update_status(member);
}

/** Returns true if the connection's first request may proceed. Otherwise sends a refusal and closes the connection. */
static bool admit_conn(struct council_member *member, struct channel *channel,
                       const Mcomp__Copies__V1__Request *request)
{
    const Mcomp__Copies__V1__Sender *sender =
        request->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN  ? request->join->sender
        : request->op_case == MCOMP__COPIES__V1__REQUEST__OP_ASK ? request->ask->sender
                                                                 : NULL;
    Mcomp__Copies__V1__Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__AskResult result = MCOMP__COPIES__V1__ASK_RESULT__INIT;
    struct err err;
    /* This comes first, because a refusal of its address does not make a process stop serving. */
    if (member->voter && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_ASK &&
        council_admission_is_superseded(&member->admission, member->voter, channel_peer(channel), request->ask)) {
        result.superseded = true;
        response.status = wire_status_put(MCOMP_OK);
        response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_ASK;
        response.ask = &result;
    } else if (council_admission_check(&member->admission, channel_peer(channel), sender, &err) != MCOMP_OK) {
        response.status = wire_status_put(err.code);
        response.message = err.text;
    } else {
        return true;
    }
    response.id = request->id;
    struct outgoing *out = outgoing_message(&response.base);
    if (out)
        (void)channel_send(channel, out->part, 1);
    free(out);
    channel_close(channel);
    return false;
}

/** Dispatches a connection that started with `request` or `join`. */
static void dispatch_conn(struct council_member *member, struct pending_conn *pending)
{
    size_t header;
    uint64_t body;
    (void)wire_frame_peek(pending->bytes, pending->count, FRAME_OVERHEAD_BYTES, &header, &body);
    Mcomp__Copies__V1__Request *request = mcomp__copies__v1__request__unpack(NULL, body, pending->bytes + header);
    if (request && !admit_conn(member, &pending->channel, request)) {
        mcomp__copies__v1__request__free_unpacked(request, NULL);
        return;
    }
    if (request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN) {
        uint8_t *join = malloc(mcomp__copies__v1__join__get_packed_size(request->join));
        if (join && member->voter && pending->count == header + body) /* a voter sends nothing more before our reply */
            council_voter_accept(member->voter, &pending->channel, join,
                                 mcomp__copies__v1__join__pack(request->join, join));
        else
            channel_close(&pending->channel);
        free(join);
    } else {
        council_service_accept(&member->service, &pending->channel, pending->bytes, pending->count);
    }
    mcomp__copies__v1__request__free_unpacked(request, NULL);
}

/** Lets the process propose START. The generation is read first, so that the leader never gets the one from before the
 *  replay. */
static void finish_loading(struct council_member *member)
{
    read_generation(member);
    LOCK_GUARD(&member->lock);
    member->is_loading = false;
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct council_member *member = watcher->data;
    pthread_mutex_lock(&member->lock);
    struct pending_conn *pending = member->pending;
    bool has_loaded = member->is_loading && !member->options.loading;
    member->pending = NULL;
    pthread_mutex_unlock(&member->lock);
    if (has_loaded)
        finish_loading(member);
    update_incarnation(member);
    while (pending) {
        struct pending_conn *next = pending->next;
        dispatch_conn(member, pending);
        free(pending);
        pending = next;
    }
    council_poll_now(&member->poll); /* the proposal may have changed */
    if (atomic_load(&member->stopping))
        ev_break(loop, EVBREAK_ALL);
}

void council_member_accept(struct council_member *member, struct channel *channel, const uint8_t *bytes, size_t count)
{
    struct pending_conn *pending = malloc(sizeof *pending + count);
    if (!pending) {
        channel_close(channel);
        return;
    }
    *pending = (struct pending_conn){.channel = *channel, .count = count};
    memcpy(pending->bytes, bytes, count);
    LOCK_GUARD(&member->lock);
    pending->next = member->pending;
    member->pending = pending;
    ev_async_send(member->loop, &member->wake);
}

/* ---- startup and shutdown ---- */

static void changed_cb(void *arg)
{
    struct council_member *member = arg;
    ev_async_send(member->loop, &member->wake);
}

static void *council_member_main(void *arg)
{
    struct council_member *member = arg;
    (void)pthread_setname_np(pthread_self(), "seat");
    ev_run(member->loop, 0);
    return NULL;
}

static void init_loop(struct council_member *member)
{
    ev_async_init(&member->wake, wake_cb);
    ev_timer_init(&member->tick, tick_cb, 0., VOTER_TICK_NS / 1e9);
    ev_prepare_init(&member->prepare, prepare_cb);
    member->wake.data = member->tick.data = member->prepare.data = member;
    ev_async_start(member->loop, &member->wake);
    ev_timer_start(member->loop, &member->tick);
    ev_prepare_start(member->loop, &member->prepare);
}

static enum mcomp_status start_member(struct council_member *member, struct err *err)
{
    const struct config *config = member->options.config;
    uint32_t node = member->options.node;
    enum council_side side = member->options.side;
    member->incarnation =
        (struct incarnation_file){.config = config, .node = node, .side = side, .written = changed_cb, .arg = member};
    if (incarnation_file_open(&member->incarnation, err) != MCOMP_OK)
        return err->code;
    member->start_id = random_nonzero();
    update_incarnation(member);
    read_generation(member);
    member->loop = ev_loop_new(EVFLAG_AUTO);
    if (!member->loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create an event loop");
    init_loop(member);
    member->poll = (struct council_poll){.config = config,
                                         .node = node,
                                         .side = side,
                                         .loop = member->loop,
                                         .fill = fill_poll,
                                         .row = on_leader_row,
                                         .arg = member};
    enum mcomp_status code = council_poll_open(&member->poll, err);
    if (code == MCOMP_OK)
        code = port_probe_start(&member->probe, config, err);
    if (code == MCOMP_OK && side == COUNCIL_HOME && node < consensus_voters(config))
        code = council_voter_open(&member->voter, config, node, changed_cb, member, err);
    if (code != MCOMP_OK)
        return code;
    member->admission = (struct council_admission){.config = config, .node = node, .loop = member->loop};
    member->service = (struct council_service){
        .config = config, .loop = member->loop, .voter = member->voter, .leader = UINT32_MAX, .probe = member->probe};
    int rc = pthread_create(&member->thread, NULL, council_member_main, member);
    member->started = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread for the council");
}

enum mcomp_status council_member_open(struct council_member **out, const struct council_member_options *options,
                                      struct err *err)
{
    struct council_member *member = calloc(1, sizeof *member);
    if (!member)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the connection to the council");
    member->options = *options;
    member->may_have_marker = true;
    member->is_loading = options->loading != NULL;
    pthread_mutex_init(&member->lock, NULL);
    snprintf(member->wait_reason, sizeof member->wait_reason,
             "the council has not been asked yet which process serves this node");
    process_status_set_council(consensus_voters(options->config), REASON_NONE, "it has not answered yet");
    enum mcomp_status code = start_member(member, err);
    if (code == MCOMP_OK)
        *out = member;
    else
        council_member_close(member);
    return code;
}

void council_member_close(struct council_member *member)
{
    if (!member)
        return;
    if (member->started) {
        atomic_store(&member->stopping, true);
        ev_async_send(member->loop, &member->wake);
        pthread_join(member->thread, NULL);
    }
    incarnation_file_wait(&member->incarnation);
    council_voter_close(member->voter);
    council_service_close(&member->service);
    council_admission_close(&member->admission);
    council_poll_close(&member->poll);
    port_probe_stop(member->probe);
    while (member->pending) {
        struct pending_conn *pending = member->pending;
        member->pending = pending->next;
        channel_close(&pending->channel);
        free(pending);
    }
    if (member->loop)
        ev_loop_destroy(member->loop);
    pthread_mutex_destroy(&member->lock);
    free(member);
}
