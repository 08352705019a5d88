/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/lost_memory.h"

#include <string.h>

#include "base/text.h"
#include "server/recovery/first_start.h"

static bool snapshot_cb(void *arg, bool now)
{
    struct lost_memory *lost = arg;
    return node_state_had_snapshot(&lost->note, now);
}

static struct rollback get_rollback_cb(void *arg)
{
    struct lost_memory *lost = arg;
    return node_state_rollback(&lost->note);
}

static void merge_rollback_cb(void *arg, const struct rollback *back)
{
    struct lost_memory *lost = arg;
    node_state_merge_rollback(&lost->note, back);
}

static enum mcomp_status replay_journal_cb(void *arg, struct err *err)
{
    struct lost_memory *lost = arg;
    return journal_recovery_decide(&lost->journal, 0, err);
}

static uint64_t recheck_cb(void *arg)
{
    return first_start_recheck(arg);
}

enum mcomp_status lost_memory_open(struct lost_memory *lost, const struct config *config, uint32_t node, bool second, const struct config_endpoint *listen_at,
                                   struct err *err)
{
    const struct recovery_options options = {.config = config,
                                             .node = node,
                                             .second = second,
                                             .listen_at = listen_at,
                                             .had_snapshot = snapshot_cb,
                                             .back = get_rollback_cb,
                                             .learn_back = merge_rollback_cb,
                                             .come_back = replay_journal_cb,
                                             .settle = recheck_cb,
                                             .arg = lost};
    *lost = (struct lost_memory){.config = config, .node = node};
    node_state_open(&lost->note, config, node | (second ? STATE_FILE_SECOND : 0));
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
}

static void fill_journal_fields(const struct journal_recovery *back, Mcomp__V1__RecoverResult *result, struct recover_buffers *texts)
{
    result->has_journal = back->waits;
    result->journal_ns = back->waits ? back->age_ns : 0;
    result->n_mark = back->waits ? back->count : 0;
    result->mark = texts->mark;
    for (uint32_t i = 0; i < result->n_mark; i++) {
        texts->marks[i] = (Mcomp__V1__JournalMark)MCOMP__V1__JOURNAL_MARK__INIT;
        texts->marks[i].first_ns = back->marks[i].mark.first_ns;
        texts->marks[i].last_ns = back->marks[i].mark.last_ns;
        texts->marks[i].later_ns = back->marks[i].later_ns;
        texts->mark[i] = &texts->marks[i];
    }
}

enum mcomp_status lost_memory_handle(struct lost_memory *lost, const Mcomp__V1__Recover *request, Mcomp__V1__RecoverResult *result,
                                     struct recover_buffers *texts, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    if (request->back_round)
        node_state_merge_rollback(&lost->note, &(struct rollback){request->back_file, request->back_round});
    if (request->choice == MCOMP__V1__RECOVER__CHOICE__CHOICE_MARK)
        code = journal_recovery_decide(&lost->journal, request->saved_file, err);
    else if (request->choice == MCOMP__V1__RECOVER__CHOICE__CHOICE_JOURNAL && !lost->journal.waits)
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "this node has no journal to come back from, or has come back");
    else if (request->choice != MCOMP__V1__RECOVER__CHOICE__CHOICE_UNSPECIFIED)
        code = recovery_submit(lost->recovery, (enum mcomp_recover_choice)request->choice, request->saved_file, err);
    if (code != MCOMP_OK)
        return code;
    texts->found = (struct recovery_source){0};
    if (request->look)
        recovery_find(lost->recovery, &texts->found);
    recovery_get_status(lost->recovery, &texts->work);
    fill_journal_fields(&lost->journal, result, texts);
    const struct local_snapshot *saved = &texts->found.saved;
    struct rollback back = node_state_rollback(&lost->note);
    result->working = texts->work.working;
    result->failure = texts->work.failure;
    result->doing = texts->work.doing;
    result->state_problem = (char *)node_state_problem(&lost->note, texts->state_problem);
    result->saved_round = saved->round;
    result->saved_cut_ns = saved->cut_ns;
    result->saved_file = saved->identity;
    text_show(texts->saved_problem, sizeof texts->saved_problem, saved->problem, strlen(saved->problem)); /* may contain arbitrary paths */
    result->saved_problem = texts->saved_problem;
    result->missing = texts->found.missing;
    result->history_ns = saved->history_ns;
    result->history_round = saved->history_round;
    result->zeros_ns = lost->note.replaces_bytes ? node_state_empty_start_ns(&lost->note) : 0;
    result->returned_ns = lost->returned_ns;
    result->returned_moment_ns = lost->returned_moment_ns;
    result->back_file = back.file;
    result->back_round = (uint32_t)back.round;
    return MCOMP_OK;
}
