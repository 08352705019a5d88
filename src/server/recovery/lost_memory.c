/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/lost_memory.h"

#include <string.h>

#include "base/text.h"
#include "server/journal/comparison.h"
#include "server/recovery/first_start.h"
#include "server/recovery/other_process.h"
#include "server/recovery/partial_restore.h"

static bool snapshot_cb(void *arg, bool now)
{
    struct lost_memory *lost = arg;
    return node_state_had_snapshot(&lost->state, now);
}

static struct rollback get_rollback_cb(void *arg)
{
    struct lost_memory *lost = arg;
    return node_state_rollback(&lost->state);
}

static void merge_rollback_cb(void *arg, const struct rollback *rollback)
{
    struct lost_memory *lost = arg;
    node_state_merge_rollback(&lost->state, rollback);
}

static enum mcomp_status replay_journal_cb(void *arg, struct err *err)
{
    struct lost_memory *lost = arg;
    if (!other_process_has_journal(lost->config))
        return journal_recovery_decide(&lost->journal, 0, err);
    lost->hand_over(lost->hand_over_arg);
    return MCOMP_OK;
}

/** Checks whether the node may continue with all that a journal has. Lacking the last second is safe: memory changes
 *  its owner only after a sync. */
static enum mcomp_status check_journal_choice(const struct lost_memory *lost, struct err *err)
{
    if (other_process_has_journal(lost->config))
        return partial_restore_check_old_data(lost->config, "the other process's older copy", err);
    if (!lost->journal.is_waiting)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "this node has no journal to come back from, or has come back");
    return lost->journal.is_salvaged ? partial_restore_check_old_data(lost->config, "the salvaged journal", err)
                                     : MCOMP_OK;
}

static bool may_replay_journal_cb(void *arg)
{
    struct err ignored;
    return check_journal_choice(arg, &ignored) == MCOMP_OK;
}

static uint64_t recheck_cb(void *arg)
{
    return first_start_recheck(arg);
}

enum mcomp_status lost_memory_open(struct lost_memory *lost, const struct config *config, uint32_t node, bool second,
                                   const struct config_endpoint *listen_at, struct err *err)
{
    const struct recovery_options options = {.config = config,
                                             .node = node,
                                             .second = second,
                                             .listen_at = listen_at,
                                             .had_snapshot = snapshot_cb,
                                             .get_rollback = get_rollback_cb,
                                             .merge_rollback = merge_rollback_cb,
                                             .replay_journal = replay_journal_cb,
                                             .may_replay_journal = may_replay_journal_cb,
                                             .recheck_empty_start = recheck_cb,
                                             .arg = lost};
    *lost = (struct lost_memory){.config = config, .node = node};
    node_state_open(&lost->state, config, node | (second ? STATE_FILE_SECOND : 0));
    return recovery_start(&lost->recovery, &options, err);
}

void lost_memory_stop(struct lost_memory *lost)
{
    recovery_stop(lost->recovery);
}

void lost_memory_close(struct lost_memory *lost)
{
    recovery_free(lost->recovery);
    lost->recovery = NULL;
    node_state_close(&lost->state);
}

static void fill_journal_fields(const struct journal_recovery *recovery, Mcomp__V1__RecoverResult *result,
                                struct recover_buffers *buffers)
{
    result->has_journal = recovery->is_waiting;
    result->journal_ns = recovery->is_waiting ? recovery->age_ns : 0;
    result->n_mark = recovery->is_waiting ? recovery->count : 0;
    result->mark = buffers->mark;
    for (uint32_t i = 0; i < result->n_mark; i++) {
        buffers->marks[i] = (Mcomp__V1__JournalMark)MCOMP__V1__JOURNAL_MARK__INIT;
        buffers->marks[i].first_ns = recovery->marks[i].mark.first_ns;
        buffers->marks[i].last_ns = recovery->marks[i].mark.last_ns;
        buffers->marks[i].later_ns = recovery->marks[i].later_ns;
        buffers->mark[i] = &buffers->marks[i];
    }
}

enum mcomp_status lost_memory_handle_recover(struct lost_memory *lost, const Mcomp__V1__Recover *request,
                                             Mcomp__V1__RecoverResult *result, struct recover_buffers *buffers,
                                             struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    if (request->back_round)
        node_state_merge_rollback(&lost->state, &(struct rollback){request->back_file, request->back_round});
    if (request->choice == MCOMP__V1__RECOVER__CHOICE__CHOICE_MARK)
        code = journal_recovery_decide(&lost->journal, request->saved_file, err);
    else if (request->choice == MCOMP__V1__RECOVER__CHOICE__CHOICE_JOURNAL &&
             check_journal_choice(lost, err) != MCOMP_OK)
        code = err->code;
    else if (request->choice != MCOMP__V1__RECOVER__CHOICE__CHOICE_UNSPECIFIED)
        code = recovery_submit(lost->recovery, (enum mcomp_recover_choice)request->choice, request->saved_file, err);
    if (code != MCOMP_OK)
        return code;
    buffers->source = (struct recovery_source){0};
    if (request->look) {
        recovery_find_snapshot(lost->recovery, &buffers->source);
        local_snapshots_find_added(lost->config, request->history_node, &buffers->source.snapshot);
    }
    recovery_get_status(lost->recovery, &buffers->status);
    fill_journal_fields(&lost->journal, result, buffers);
    comparison_handle(request, result);
    result->has_journal |= buffers->source.can_use_other_copy;
    result->has_other_copy = buffers->source.has_other_copy;
    result->other_copy_ns = buffers->source.other_copy_ns;
    const struct local_snapshot *snapshot = &buffers->source.snapshot;
    struct rollback rollback = node_state_rollback(&lost->state);
    result->working = buffers->status.working;
    result->failure = buffers->status.failure;
    result->doing = buffers->status.activity;
    result->reason = reason_to_wire(buffers->status.reason);
    result->state_problem = (char *)node_state_problem(&lost->state, buffers->state_problem);
    result->saved_round = snapshot->round;
    result->saved_cut_ns = snapshot->cut_ns;
    result->saved_file = snapshot->identity;
    /* may contain arbitrary paths */
    text_show(buffers->saved_problem, sizeof buffers->saved_problem, snapshot->problem, strlen(snapshot->problem));
    result->saved_problem = buffers->saved_problem;
    result->missing = buffers->source.missing;
    result->history_ns = snapshot->history_ns;
    result->history_round = snapshot->history_round;
    result->zeros_ns = lost->state.hides_old_data ? node_state_empty_start_ns(&lost->state) : 0;
    result->returned_ns = lost->recovered_ns;
    result->returned_moment_ns = lost->recovered_mark_ns;
    result->back_file = rollback.file;
    result->back_round = (uint32_t)rollback.round;
    return MCOMP_OK;
}
