/* SPDX-License-Identifier: Apache-2.0 */
/** Request handlers for the steps of a restore. The state machine is in restore_gate.h. */
#include <inttypes.h>

#include "base/clock.h"
#include "core/snapshot/number.h"
#include "server/journal/writer.h"
#include "server/migration/shared.h"
#include "server/names/directory/extent.h"
#include "server/names/name_fetcher.h"
#include "server/recovery/lost_memory.h"
#include "server/request/execute.h"
#include "server/request/feed.h"
#include "server/request/lock_service.h"
#include "server/request/structure_map.h"
#include "storage/segment/changes/journaled.h"

/** Makes later snapshots use round numbers above `round`. Ignores very high numbers, which may come from another grid
 *  and would exhaust the counter. */
static void raise_round(const struct node *node, uint32_t round)
{
    if (round_counter(round) < ROUND_COUNTER_MAX / 2)
        segment_raise_max_round(node->segment, round);
}

enum execute_result run_restore_begin(const struct executor *executor, const struct wire_request *request,
                                      struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__RestoreBegin *begin = request->full->restore_begin;
    struct segment_restore params = {
        .id = begin->restore_id, .file = begin->file, .round = begin->round, .node_count = begin->node_count};
    bool lost = request->full->op_case == MCOMP__V1__REQUEST__OP_RESTORE_LOST;
    Mcomp__V1__RestoreBeginResult result = MCOMP__V1__RESTORE_BEGIN_RESULT__INIT;
    struct err err;
    /* A node that was reset may not have known this snapshot. The sender's next poll shows it as abandoned. */
    if (lost && params.round && node_state_abandon_erased(&node->lost->state, params.round))
        return reply_fail(
            node, request, reply, MCOMP_FAILED_PRECONDITION,
            "the node was reset after this snapshot: to use it anyway, run 'mcomp snapshot restore FILE'");
    enum mcomp_status code = restore_gate_begin(node->gate, &params, lost, &err);
    if (code != MCOMP_OK)
        return reply_fail(node, request, reply, code, err.text);
    if (lost) /* if this file proves damaged and an older one is restored, new snapshots must still rank above it */
        raise_round(node, params.round);
    recovery_wake(node->lost->recovery); /* watch the restore, in case its client abandons it */
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RESTORE_BEGIN, &result);
}

enum execute_result run_restore_data(const struct executor *executor, const struct wire_request *request,
                                     struct reply *reply)
{
    const struct node *node = executor->node;
    /* an empty request may have any address */
    uint64_t offset = request->length + request->desired ? request->address - node->base : 0;
    Mcomp__V1__RestoreDataResult result = MCOMP__V1__RESTORE_DATA_RESULT__INIT;
    enum mcomp_status code;
    struct err err;
    bool busy = false;
    if (wire_restore_crc(request->address, request->desired, request->data, request->length) != request->crc32c)
        code =
            err_set(&err, MCOMP_DATA_LOSS,
                    "data for 0x%" PRIx64 " does not match its checksum: it was changed in transit", request->address);
    else
        code = restore_gate_store(node->gate, request->operand, offset, request->length, request->data,
                                  request->desired, !executor->may_sleep, &busy, &err);
    if (code != MCOMP_OK)
        return reply_fail(node, request, reply, code, err.text);
    if (busy)
        return EXECUTED_WORKER;
    waiting_notify_unlock_all(node->waiting); /* the first RestoreData closed all sessions and their transactions */
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RESTORE_DATA, &result);
}

enum execute_result run_new_region_epoch(const struct executor *executor, const struct wire_request *request,
                                         struct reply *reply)
{
    const struct node *node = executor->node;
    Mcomp__V1__NewRegionEpochResult result = MCOMP__V1__NEW_REGION_EPOCH_RESULT__INIT;
    struct err err;
    /* rights by name must end before the memory is reused */
    if (!reply->caller->awaited_fetch && name_fetcher_is_needed(node->names)) {
        reply->wait.kind = WAIT_NAMES;
        reply->wait.fetch = name_fetcher_request(node->names, NAME_FETCH_FOR_REUSE);
        return EXECUTED_WAIT;
    }
    if (reply->caller->awaited_fetch &&
        name_fetcher_get_result(node->names, reply->caller->awaited_fetch, NAME_FETCH_FOR_REUSE, &err) != MCOMP_OK)
        return reply_fail(node, request, reply, err.code, err.text);
    const Mcomp__V1__NewRegionEpoch *range = request->full->new_region_epoch;
    uint64_t offset, length = node_clip_range(node, range->address, range->length, &offset);
    /* A client that drops a structure zeroes it next. */
    if (reply->caller->guarded == executor->node->structure_map && length >= DICT_BLOCK_BYTES)
        structure_map_remove(node, offset);
    if (length)
        restore_gate_renew_range(node->gate, offset, length);
    else
        restore_gate_renew_region_epoch(node->gate);
    result.region_epoch = segment_region_epoch(node->segment);
    result.is_viewed = length && segment_is_viewed(node->segment, offset, length);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_NEW_REGION_EPOCH, &result);
}

/** Updates the journal before the node serves restored data. After a rollback to a mark, repeats that mark, so that all
 *  nodes keep a common one. After any other restore, abandons a journal that is still waiting for a decision. */
static enum mcomp_status update_journal(const struct node *node, const struct segment_restore *restore, struct err *err)
{
    if (node->lost->journal.is_waiting)
        return journal_recovery_discard(&node->lost->journal, node->config, node->number, err);
    if (restore->file != SEGMENT_RESTORE_JOURNAL || !node->journal)
        return MCOMP_OK;
    if (!feed_wait(node->feed)) /* the rollback must be durable first */
        return err_set(err, MCOMP_UNAVAILABLE, "the server stops");
    journal_writer_repeat_mark(node->journal, restore->id);
    return MCOMP_OK;
}

/** Starts serving the restored data, once all nodes are complete. */
static enum mcomp_status start_serving(const struct node *node, uint32_t writer, uint64_t id, struct err *err)
{
    struct segment_restore restore;
    bool manual = false, lost = segment_lost_s(node->segment) != 0;
    if (segment_restore_get(node->segment, &restore) == SEGMENT_RESTORE_COMPLETE && restore.id == id) {
        enum mcomp_status journal_code = update_journal(node, &restore, err);
        if (journal_code != MCOMP_OK)
            return journal_code;
        if (restore.file && node_state_data_record(&node->lost->state) == DATA_RECORD_UNWRITTEN)
            node_state_set_written(&node->lost->state);
        lock_service_revoke_all(node->locks, writer);
        migration_forget_verdicts(node->migration);
        name_fetcher_discard(node->names);
        directory_extent_update(node);
        structure_map_scan(node);
        raise_round(node, restore.round);
    }
    enum mcomp_status code = restore_gate_serve(node->gate, id, &manual, &restore, err);
    if (code != MCOMP_OK)
        return code;
    if (lost) {
        /* A rollback learned from another process must not abandon future snapshots. */
        raise_round(node, (uint32_t)node_state_rollback(&node->lost->state).round);
        raise_round(node, round_number_behind_gap(segment_max_round(node->segment)));
        node->lost->recovered_mark_ns = restore.file == SEGMENT_RESTORE_JOURNAL && node->journal
                                            ? journal_writer_mark_utc(node->journal, restore.id)
                                            : 0;
        node->lost->recovered_ns = restore.file ? clock_utc_ns() : 0;
    }
    if (manual) { /* use a new round, so that each rollback has a distinct number */
        raise_round(node, round_number_after(segment_max_round(node->segment), 0));
        node_state_set_rollback(&node->lost->state, restore.file, segment_max_round(node->segment));
    }
    node_state_sync_rollback(&node->lost->state, node->segment);
    node_state_save(&node->lost->state, segment_info(node->segment).id);
    return MCOMP_OK;
}

enum execute_result run_restore_end(const struct executor *executor, const struct wire_request *request,
                                    struct reply *reply)
{
    const struct node *node = executor->node;
    bool complete = request->full->restore_end->phase == MCOMP__V1__RESTORE_END__PHASE__PHASE_COMPLETE;
    Mcomp__V1__RestoreEndResult result = MCOMP__V1__RESTORE_END_RESULT__INIT;
    struct err err;
    enum mcomp_status code = complete ? restore_gate_complete(node->gate, request->operand, &err)
                                      : start_serving(node, executor->writer, request->operand, &err);
    if (code != MCOMP_OK)
        return reply_fail(node, request, reply, code, err.text);
    /* wait for the disk even with journal = "1s", or a replay could leave the node unable to serve */
    if (node->journal && !feed_wait(node->feed))
        return reply_fail(node, request, reply, MCOMP_UNAVAILABLE, "the server stops");
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RESTORE_END, &result);
}
