/* SPDX-License-Identifier: Apache-2.0 */
/** The Recover request, which reports the node's recovery state and accepts the operator's choice. */
#include "server/request/execute.h"

#include <string.h>

#include "base/text.h"
#include "server/monitor/oplog.h"
#include "server/recovery/decide.h"
#include "server/recovery/lost_memory.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/node_count.h"

#define MARK_BYTES 40u /* maximum size of an encoded JournalMark */
#define TEXTS_BYTES                                                                                    \
    (sizeof(struct recovery_status) + sizeof(struct recovery_source) - sizeof(struct local_snapshot) + \
     4 * ERR_TEXT_BYTES + JOURNAL_LISTED_MARKS * MARK_BYTES + 2 * sizeof(struct journal_evidence))

uint64_t recover_reply_size(const struct wire_request *request UNUSED)
{
    return REPLY_SMALL_BYTES + TEXTS_BYTES;
}

/** Returns true if one of a node's processes knows that it has never held data, and the other does not disagree. */
static bool is_unwritten(enum data_record own, enum data_record other)
{
    return own != DATA_RECORD_WRITTEN && other != DATA_RECORD_WRITTEN &&
           (own == DATA_RECORD_UNWRITTEN || other == DATA_RECORD_UNWRITTEN);
}

/** Returns RecoverResult.unchanged_since. An added node that has never held data equals every snapshot, including those
 *  from before it joined. A lost node gives the same value if it had no data to lose. */
static uint32_t find_unchanged_round(const struct node *node, const struct recovery_source *source)
{
    if (segment_lost_s(node->segment) && is_unwritten(node_state_data_record(&node->lost->state), source->other_record))
        return DECIDE_UNCHANGED_ALWAYS;
    if (node->number >= node->config->nodes && !node_state_empty_start_ns(&node->lost->state) &&
        segment_is_pristine(node->segment))
        return DECIDE_UNCHANGED_ALWAYS;
    return segment_unchanged_since(node->segment);
}

enum execute_result run_recover(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    const struct node *node = executor->node;
    Mcomp__V1__RecoverResult result = MCOMP__V1__RECOVER_RESULT__INIT;
    Mcomp__V1__StatusResult status = MCOMP__V1__STATUS_RESULT__INIT;
    struct recover_buffers buffers;
    char oplog[ERR_TEXT_BYTES], oplog_shown[ERR_TEXT_BYTES];
    struct err err;
    if (lost_memory_handle_recover(node->lost, request->full->recover, &result, &buffers, &err) != MCOMP_OK)
        return reply_fail(node, request, reply, err.code, err.text);
    restore_gate_fill_status(node->gate, &status);
    result.lost_ns = status.lost_ns;
    result.restore_state = status.restore_state;
    result.restore_id = status.restore_id;
    if (status.restore_state == MCOMP__V1__RESTORE_STATE__RESTORE_STATE_COMPLETE &&
        status.restore_file == SEGMENT_RESTORE_JOURNAL) {
        result.mark_round = status.restore_round;
        result.journal_round = segment_max_round(node->segment);
    }
    result.restoring = restore_gate_has_active_restore(node->gate);
    result.unchanged_since = request->full->recover->look ? find_unchanged_round(node, &buffers.source) : 0;
    /* A reset of only one of two processes replaces a copy, and does not erase the node. */
    if (request->full->recover->look && status.lost_ns && buffers.source.other_record == DATA_RECORD_NONE)
        (void)node_state_apply_reset(&node->lost->state);
    oplog_problem(node->oplog, oplog);
    text_show(oplog_shown, sizeof oplog_shown, oplog, strlen(oplog)); /* may contain an arbitrary path */
    result.oplog_problem = oplog_shown;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RECOVER, &result);
}
