/* SPDX-License-Identifier: Apache-2.0 */
/** Queries a node's recovery state after a memory loss, and sends it recovery commands. */
#include "mcomp_recover.h"

#include <string.h>

#include "base/text.h"
#include "client/call.h"
#include "client/submit.h"

_Static_assert(MCOMP_RECOVER_REWIND == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_REWIND &&
                   MCOMP_RECOVER_SNAPSHOT == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_SNAPSHOT &&
                   MCOMP_RECOVER_EMPTY == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_EMPTY &&
                   MCOMP_RECOVER_ALL == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_ALL &&
                   MCOMP_RECOVER_UNCHANGED == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_UNCHANGED &&
                   MCOMP_RECOVER_JOURNAL == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_JOURNAL &&
                   MCOMP_RECOVER_MARK == (int)MCOMP__V1__RECOVER__CHOICE__CHOICE_MARK,
               "choices travel as they are");

static bool handle_recover_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_recovery *to = query->arg;
    const Mcomp__V1__RecoverResult *from = response->recover;
    *to = (struct mcomp_recovery){.lost_ns = from->lost_ns,
                                  .restore_state = restore_state_from_wire(from->restore_state),
                                  .restore_id = from->restore_id,
                                  .restoring = from->restoring,
                                  .saved_round = from->saved_round,
                                  .saved_cut_ns = from->saved_cut_ns,
                                  .saved_file = from->saved_file,
                                  .working = from->working,
                                  .back_file = from->back_file,
                                  .back_round = from->back_round,
                                  .zeros_ns = from->zeros_ns,
                                  .history_ns = from->history_ns,
                                  .history_round = from->history_round,
                                  .returned_ns = from->returned_ns,
                                  .returned_moment_ns = from->returned_moment_ns,
                                  .unchanged_since = from->unchanged_since,
                                  .has_journal = from->has_journal,
                                  .journal_ns = from->journal_ns,
                                  .has_other_copy = from->has_other_copy,
                                  .other_copy_ns = from->other_copy_ns,
                                  .mark_round = from->mark_round,
                                  .journal_round = from->journal_round};
    text_show(to->missing, sizeof to->missing, from->missing, strlen(from->missing));
    text_show(to->saved_problem, sizeof to->saved_problem, from->saved_problem, strlen(from->saved_problem));
    text_show(to->doing, sizeof to->doing, from->doing, strlen(from->doing));
    text_show(to->state_problem, sizeof to->state_problem, from->state_problem, strlen(from->state_problem));
    text_show(to->oplog_problem, sizeof to->oplog_problem, from->oplog_problem, strlen(from->oplog_problem));
    text_show(to->failure, sizeof to->failure, from->failure, strlen(from->failure));
    return true;
}

struct mark_list {
    struct mcomp_journal_mark *at; /* borrowed from the caller */
    size_t capacity, count;
};

static bool handle_marks(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mark_list *to = query->arg;
    const Mcomp__V1__RecoverResult *from = response->recover;
    for (to->count = 0; to->count < from->n_mark && to->count < to->capacity; to->count++) {
        const Mcomp__V1__JournalMark *mark = from->mark[to->count];
        to->at[to->count] = (struct mcomp_journal_mark){mark->first_ns, mark->last_ns, mark->later_ns};
    }
    return true;
}

static enum mcomp_status send_recover(struct mcomp *grid, uint32_t node, Mcomp__V1__Recover *request,
                                      struct mcomp_recovery *recovery, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct query query = query_create(WIRE_OP_RECOVER, request, handle_recover_result, recovery);
    struct submission to = {.kind = WIRE_OP_RECOVER, .node = node, .query = &query};
    query.changes = request->choice != MCOMP__V1__RECOVER__CHOICE__CHOICE_UNSPECIFIED;
    return call_sync(grid, &to, timeout_ms, NULL, error);
}

enum mcomp_status mcomp_node_recovery(struct mcomp *grid, uint32_t node, int look, struct mcomp_recovery *recovery,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    request.look = look != 0;
    return send_recover(grid, node, &request, recovery, timeout_ms, error);
}

enum mcomp_status mcomp_node_marks(struct mcomp *grid, uint32_t node, struct mcomp_journal_mark *marks, size_t *count,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    struct mark_list list = {marks, *count, 0};
    struct query query = query_create(WIRE_OP_RECOVER, &request, handle_marks, &list);
    struct submission to = {.kind = WIRE_OP_RECOVER, .node = node, .query = &query};
    enum mcomp_status status = call_sync(grid, &to, timeout_ms, NULL, error);
    *count = status == MCOMP_OK ? list.count : 0;
    return status;
}

enum mcomp_status mcomp_node_recovery_back(struct mcomp *grid, uint32_t node, uint64_t back_file, uint32_t back_round,
                                           struct mcomp_recovery *recovery, uint32_t timeout_ms,
                                           struct mcomp_error *error)
{
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    request.look = true;
    request.back_file = back_file;
    request.back_round = back_round;
    return send_recover(grid, node, &request, recovery, timeout_ms, error);
}

enum mcomp_status mcomp_node_recover(struct mcomp *grid, uint32_t node, enum mcomp_recover_choice choice,
                                     uint64_t saved_file, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_recovery ignored;
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    request.choice = (Mcomp__V1__Recover__Choice)choice;
    request.saved_file = saved_file;
    return send_recover(grid, node, &request, &ignored, timeout_ms, error);
}
