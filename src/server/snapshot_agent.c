/* SPDX-License-Identifier: Apache-2.0 */
#include "server/snapshot_agent.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/priority.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "core/snapshot/freeze.h"
#include "server/journal/evidence.h"
#include "server/journal/replicated.h"
#include "server/journal/writer.h"
#include "server/names/name_fetcher.h"
#include "server/recovery/lost_memory.h"
#include "server/recovery/restore_gate.h"
#include "server/request/feed.h"
#include "server/request/node.h"
#include "server/pacing/pacing.h"
#include "server/request/waiting.h"
#include "storage/segment/node_count.h"
#include "storage/segment/segment.h"

#define HOLD_MS_MAX 1000u

/** State of a hold: a short pause of all writers, during which a mark (a point in time shared by all nodes) is written
 *  to the journal. */
struct hold {
    uint64_t mark; /* ID of the mark, or 0 if writers are not held. */
    bool drained;  /* No write is in progress, and the leader has been told. */
    uint64_t since_ns, lease_end_ns;
    uint64_t gap_end_ns;            /* No new hold starts before this time, so that writers cannot be starved. */
    struct segment_command pending; /* The HOLD to answer once the segment has drained. */
};

/** All fields except `stopping` are private to the running thread. */
struct snapshot_agent {
    const struct node *node; /* borrowed */
    struct freeze freeze;
    struct segment_command pending; /* The FREEZE to answer once the segment has drained. */
    struct hold hold;               /* Active only while `freeze` is not holding writers. */
    uint32_t progress;              /* Progress of the capture at the last check. */
    _Atomic bool stopping;
    pthread_t thread;
};

static void send_answer(struct snapshot_agent *agent, const struct segment_command *command,
                        const struct freeze_effects *effects)
{
    _Static_assert(FREEZE_ANSWER_FROZEN == (int)SEGMENT_ANSWER_FROZEN && FREEZE_ANSWER_OK == (int)SEGMENT_ANSWER_OK,
                   "answers travel as they are");
    if (effects->answer == FREEZE_ANSWER_NONE || command->kind == SEGMENT_COMMAND_END)
        return;
    struct segment_answer reply = {
        .result = effects->answer, .max_round = agent->freeze.max_round, .pause_ns = effects->pause_ns};
    /* wait for the backup or journal, because the snapshot process forwards the answer to other nodes */
    if (feed_wait(agent->node->feed))
        segment_mailbox_answer(agent->node->segment, command, &reply);
}

/** Applies the effects to the segment. Call it before send_answer(), which reports them as done. */
static void apply_effects(struct snapshot_agent *agent, const struct freeze_effects *effects)
{
    if (effects->store_max_round) {
        segment_set_max_round(agent->node->segment, agent->freeze.max_round);
        node_state_begin_round(&agent->node->lost->state, agent->freeze.max_round);
    }
    if (effects->close_gate)
        segment_freeze(agent->node->segment);
    if (effects->end_capture)
        segment_capture_end(agent->node->segment, agent->freeze.cut_round);
    if (effects->cut) {
        segment_cut(agent->node->segment, agent->freeze.cut_round);
        pacing_begin_round(agent->node->pacing);
    }
    if (effects->open_gate) {
        segment_thaw(agent->node->segment);
        waiting_notify_thaw(agent->node->waiting);
        /* a recovery takes a region that the snapshot has, and the name table lacks, for dropped */
        if (agent->node->names)
            (void)name_fetcher_request(agent->node->names, NAME_FETCH_FOR_ACCESS);
    }
}

/** Checks the capture, which writers or the snapshot process may have advanced or ended without this thread. */
static void check_capture(struct snapshot_agent *agent)
{
    bool live;
    uint32_t progress = segment_capture_progress(agent->node->segment);
    if (progress != agent->progress)
        freeze_on_progress(&agent->freeze, agent->freeze.cut_round, clock_mono_ns());
    agent->progress = progress;
    if (segment_last_cut(agent->node->segment, &live) == agent->freeze.cut_round && !live)
        agent->freeze.capture_live = false;
}

/** Returns true if the command's round or mark leaves out an added node. Call it after restore_gate_freeze_begin(),
 *  which keeps the count from rising. */
static bool omits_node(const struct snapshot_agent *agent, const struct segment_command *command)
{
    return command->node_count < segment_node_count(agent->node->segment) && !DEFECT(ROUND_OMITS_NODE);
}

/* ---- marks ---- */

static void send_mark_answer(struct snapshot_agent *agent, const struct segment_command *command,
                             enum segment_answer_result result, uint64_t pause_ns)
{
    struct segment_answer reply = {.result = result, .max_round = agent->freeze.max_round, .pause_ns = pause_ns};
    if (result == SEGMENT_ANSWER_FROZEN) {
        reply.last_time_ns = journal_writer_newest_mark(agent->node->journal, &reply.last_shift_ns);
        reply.idle = journal_writer_is_at_mark(agent->node->journal);
        reply.durable = evidence_issue(journal_writer_durable_point(agent->node->journal));
    }
    segment_mailbox_answer(agent->node->segment, command, &reply);
}

static void release_hold(struct snapshot_agent *agent)
{
    agent->hold = (struct hold){.gap_end_ns = clock_mono_ns() + FREEZE_GAP_NS};
    segment_thaw(agent->node->segment);
    waiting_notify_thaw(agent->node->waiting);
}

static void begin_hold(struct snapshot_agent *agent, const struct segment_command *command)
{
    uint64_t now_ns = clock_mono_ns();
    bool allowed = agent->node->journal && !agent->hold.mark && agent->freeze.mode == FREEZE_NORMAL && command->mark &&
                   command->lease_ms <= HOLD_MS_MAX && now_ns >= agent->hold.gap_end_ns;
    if (!allowed || !restore_gate_freeze_begin(agent->node->gate)) {
        send_mark_answer(agent, command, SEGMENT_ANSWER_BUSY, 0);
        return;
    }
    if (omits_node(agent, command)) {
        restore_gate_freeze_end(agent->node->gate);
        send_mark_answer(agent, command, SEGMENT_ANSWER_GROWN, 0);
        return;
    }
    agent->hold = (struct hold){.mark = command->mark,
                                .since_ns = now_ns,
                                .lease_end_ns = now_ns + command->lease_ms * NS_PER_MS,
                                .pending = *command};
    segment_freeze(agent->node->segment);
    restore_gate_freeze_end(agent->node->gate);
}

/** Handles a command that concerns a mark, or rejects one that conflicts with a hold. Returns false for other commands.
 *  It never waits for the disk: if the journal loses records, it loses the mark too. */
static bool handle_mark_command(struct snapshot_agent *agent, const struct segment_command *command)
{
    struct hold *hold = &agent->hold;
    uint64_t now_ns = clock_mono_ns(), pause_ns = now_ns - hold->since_ns;
    if (hold->mark && now_ns >= hold->lease_end_ns)
        release_hold(agent);
    bool held = hold->mark && hold->mark == command->mark;
    switch (command->kind) {
    case SEGMENT_COMMAND_HOLD:
        begin_hold(agent, command);
        return true;
    case SEGMENT_COMMAND_MARK:
        if (held && hold->drained) /* first, so that it reaches the backup with the mark's ticket */
            evidence_observe(command->seen);
        if (held && hold->drained &&
            journal_writer_add_mark(agent->node->journal, command->time_ns, command->shift_ns, command->measured,
                                    command->idle))
            send_mark_answer(agent, command, SEGMENT_ANSWER_CUT, pause_ns);
        else
            send_mark_answer(agent, command, SEGMENT_ANSWER_REFUSED, pause_ns);
        break;
    case SEGMENT_COMMAND_RELEASE:
        send_mark_answer(agent, command, SEGMENT_ANSWER_OK, 0);
        break;
    case SEGMENT_COMMAND_FREEZE:
        if (hold->mark)
            send_mark_answer(agent, command, SEGMENT_ANSWER_BUSY, 0);
        return hold->mark != 0;
    default:
        return false;
    }
    if (held)
        release_hold(agent);
    return true;
}

static void check_hold(struct snapshot_agent *agent)
{
    struct hold *hold = &agent->hold;
    if (!hold->mark)
        return;
    if (clock_mono_ns() >= hold->lease_end_ns) {
        release_hold(agent);
    } else if (!hold->drained && segment_wait_drained(agent->node->segment, 0)) {
        hold->drained = true;
        send_mark_answer(agent, &hold->pending, SEGMENT_ANSWER_FROZEN, 0);
    }
}

/* ---- snapshots ---- */

static void handle_freeze(struct snapshot_agent *agent, const struct segment_command *command)
{
    struct freeze_effects effects;
    if (!restore_gate_freeze_begin(agent->node->gate)) { /* a restore is running, so there is nothing to snapshot */
        const struct segment_answer reply = {.result = SEGMENT_ANSWER_RESTORING, .max_round = agent->freeze.max_round};
        segment_mailbox_answer(agent->node->segment, command, &reply);
        return;
    }
    if (omits_node(agent, command)) {
        restore_gate_freeze_end(agent->node->gate);
        segment_mailbox_answer(
            agent->node->segment, command,
            &(struct segment_answer){.result = SEGMENT_ANSWER_GROWN, .max_round = agent->freeze.max_round});
        return;
    }
    freeze_know_round(&agent->freeze, segment_max_round(agent->node->segment)); /* a restore may have raised it */
    freeze_on_freeze(&agent->freeze, command->round, (uint64_t)command->lease_ms * NS_PER_MS, clock_mono_ns(),
                     &effects);
    if (effects.answer == FREEZE_ANSWER_NONE) /* do not store a command that was rejected */
        agent->pending = *command;
    apply_effects(agent, &effects);
    /* Unlock the gate first: send_answer() may wait for the main thread, which also takes the gate's lock. */
    restore_gate_freeze_end(agent->node->gate);
    send_answer(agent, command, &effects);
}

static void handle_command(struct snapshot_agent *agent, const struct segment_command *command)
{
    static void (*const decide[])(struct freeze *freeze, uint32_t round, uint64_t now_ns,
                                  struct freeze_effects *effects) = {[SEGMENT_COMMAND_CUT] = freeze_on_cut,
                                                                     [SEGMENT_COMMAND_UNFREEZE] = freeze_on_unfreeze,
                                                                     [SEGMENT_COMMAND_END] = freeze_on_end};
    struct freeze_effects effects;
    if (handle_mark_command(agent, command))
        return;
    check_capture(agent);
    if (command->kind == SEGMENT_COMMAND_FREEZE) {
        handle_freeze(agent, command);
        return;
    }
    /* the mailbox admits no other kinds */
    decide[command->kind](&agent->freeze, command->round, clock_mono_ns(), &effects);
    apply_effects(agent, &effects);
    send_answer(agent, command, &effects);
}

static void check_drained(struct snapshot_agent *agent)
{
    struct freeze_effects effects;
    if (agent->freeze.mode != FREEZE_DRAINING || !segment_wait_drained(agent->node->segment, 0))
        return;
    freeze_on_drained(&agent->freeze, clock_mono_ns(), &effects);
    apply_effects(agent, &effects);
    send_answer(agent, &agent->pending, &effects);
}

static void check_timeouts(struct snapshot_agent *agent)
{
    struct freeze_effects effects;
    bool held = agent->freeze.mode != FREEZE_NORMAL;
    check_capture(agent);
    freeze_on_time(&agent->freeze, clock_mono_ns(), &effects);
    if (held && effects.open_gate) {
        char keys[48];
        snprintf(keys, sizeof keys, "round=%" PRIu32, agent->freeze.round);
        log_line(LOG_WARN, "agent", "lease", keys,
                 "the lease ran out before the snapshot's leader took its cut: writers continue");
    }
    apply_effects(agent, &effects);
    send_answer(agent, &agent->pending, &effects);
}

static uint32_t wait_ms(const struct snapshot_agent *agent)
{
    uint64_t next_ns = freeze_next_ns(&agent->freeze), now_ns = clock_mono_ns();
    next_ns = agent->hold.mark && agent->hold.lease_end_ns < next_ns ? agent->hold.lease_end_ns : next_ns;
    if (next_ns == UINT64_MAX)
        return SEGMENT_NO_TIMEOUT;
    return next_ns <= now_ns ? 0 : (uint32_t)((next_ns - now_ns) / NS_PER_MS + 1);
}

static void *snapshot_agent_main(void *arg)
{
    struct snapshot_agent *agent = arg;
    (void)pthread_setname_np(pthread_self(), "agent");
    priority_prompt(); /* writers wait for this thread between freeze and cut */
    while (!atomic_load(&agent->stopping)) {
        struct segment_command command;
        bool pending = segment_mailbox_wait(agent->node->segment, wait_ms(agent), &command);
        check_drained(agent);
        if (pending)
            handle_command(agent, &command);
        check_drained(agent); /* if no writer was active at the freeze, none will signal this thread */
        check_timeouts(agent);
        check_hold(agent);
    }
    if (agent->freeze.mode != FREEZE_NORMAL || agent->hold.mark) {
        segment_thaw(agent->node->segment);
        waiting_notify_thaw(agent->node->waiting);
    }
    pacing_end_round(agent->node->pacing);
    return NULL;
}

enum mcomp_status snapshot_agent_start(struct snapshot_agent **out, const struct node *node, struct err *err)
{
    struct snapshot_agent *agent = calloc(1, sizeof *agent);
    if (!agent)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the snapshot agent");
    bool live;
    uint32_t cut_round = segment_last_cut(node->segment, &live);
    agent->node = node;
    agent->progress = segment_capture_progress(node->segment);
    freeze_init(&agent->freeze, segment_max_round(node->segment), cut_round, live, clock_mono_ns());
    pacing_resume_round(node->pacing);
    int rc = pthread_create(&agent->thread, NULL, snapshot_agent_main, agent);
    if (rc != 0) {
        free(agent);
        return err_thread(err, rc, "start the snapshot agent's thread");
    }
    *out = agent;
    return MCOMP_OK;
}

void snapshot_agent_stop(struct snapshot_agent *agent)
{
    if (!agent)
        return;
    atomic_store(&agent->stopping, true);
    segment_mailbox_interrupt(agent->node->segment);
    pthread_join(agent->thread, NULL);
    free(agent);
}
