/* SPDX-License-Identifier: Apache-2.0 */
/* Commit and abort. See transaction.c for the order of the stores. */
#include "storage/segment/txn/decide.h"

#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/contract.h"
#include "storage/segment/copy.h"
#include "storage/segment/redo.h"

void decide_abort(struct segment *segment, const struct lane_id *id, enum lane_reason reason, uint32_t failed_compare,
                  struct lane_view *view)
{
    *view = (struct lane_view){.state = LANE_ABORTED, .reason = reason, .failed_compare = failed_compare};
    if (!id)
        return;
    struct layout_lane *lane = lane_at(&segment->sessions, decide_lane_index(segment, id));
    lane_begin(&segment->sessions, lane, id->sequence);
    lane->failed_compare = failed_compare;
    lane_set(lane, id->sequence, LANE_ABORTED, reason);
    recording_put_lane_if_on(segment->changes, NULL, lane, RECORDING_LANE_HEADER_BYTES, NULL);
    view->generation = id->generation;
    view->sequence = id->sequence;
}

/* Marks a commit or abort as applied. Wakes the snapshot agent if the write gate is closed and was waiting only for
 * this transaction. The agent stores `closed` and then loads the count; we update the count and then load `closed`.
 * Both use seq_cst, so at least one sees the other's store. */
static void finish_decision(struct segment *segment, uint64_t number)
{
    if (sessions_note_decided(&segment->sessions, number) == 0 &&
        atomic_load_explicit(&segment->gate.closed, memory_order_seq_cst))
        gate_call(&segment->gate);
}

bool segment_find_lock(const struct segment *segment, uint64_t offset, uint64_t length, bool write, uint64_t *line)
{
    *line = lines_find(&segment->lines, segment->stripes, offset, length, write);
    return *line != LINES_NONE;
}

bool segment_last_conflict(const struct segment *segment, uint64_t *line, bool *write)
{
    uint64_t met = lines_last_met(write);
    return segment_find_lock(segment, met << LAYOUT_LINE_SHIFT, 1, *write, line);
}

void segment_set_unlocked(struct segment *segment, segment_unlocked unlocked, void *arg)
{
    segment->unlocked = unlocked;
    segment->unlocked_arg = arg;
}

static void notify_unlocked(const struct segment *segment, const struct lane_body *body)
{
    if (segment->unlocked)
        segment->unlocked(segment->unlocked_arg, body->locks, body->lock_count);
}

/* Returns the lane of a prepared transaction and fills *body. Its session must be locked. */
static struct layout_lane *find_prepared_lane(struct segment *segment, const struct lane_id *id, struct lane_body *body)
{
    struct layout_lane *lane = lane_at(&segment->sessions, decide_lane_index(segment, id));
    uint64_t word = lane_get(lane);
    MC_ASSERT((word & ~LANE_IN_ANNEX) == lane_word(id->sequence, LANE_PREPARED, LANE_REASON_NONE));
    lane_body_get(&segment->sessions, lane, word, body);
    return lane;
}

static enum segment_outcome commit_transaction(struct segment *segment, uint32_t writer, const struct lane_id *id,
                                               bool wait)
{
    struct lane_body body;
    struct layout_lane *lane = find_prepared_lane(segment, id, &body);
    MC_ASSERT(writer < segment->writers);
    /* Register at the write gate, because other threads use it to wait until no writer is saving pages for a
     * snapshot. */
    uint32_t ticket = gate_enter_decided(&segment->gate, writer);
    if (!lines_take_stripes(segment->stripes, body.locks, body.lock_count, !wait)) {
        gate_leave(&segment->gate, writer, ticket);
        return SEGMENT_BUSY;
    }
    lane_set_body(lane, id->sequence, LANE_COMMITTING, &body);
    lines_begin(segment->stripes, body.locks, body.lock_count);
    if (body.redo)
        redo_apply_locked(&segment->preserve, body.redo);
    lane_set(lane, id->sequence, LANE_COMMITTED, LANE_REASON_NONE);
    recording_put_lane_if_on(segment->changes, body.redo, lane, RECORDING_LANE_STATE_BYTES, NULL);
    lines_unlock(&segment->lines, body.locks, body.lock_count);
    lines_end(segment->stripes, body.locks, body.lock_count, -1);
    lines_give_stripes(segment->stripes, body.locks, body.lock_count);
    gate_leave(&segment->gate, writer, ticket);
    finish_decision(segment, decide_lane_index(segment, id));
    notify_unlocked(segment, &body);
    lane_body_shrink(&segment->sessions, lane, &body);
    return SEGMENT_DONE;
}

static uint64_t commit_log_bytes(struct segment *segment, const struct lane_id *id)
{
    struct lane_body body;
    (void)find_prepared_lane(segment, id, &body);
    return changes_record_max(body.redo_bytes);
}

enum segment_outcome segment_commit(struct segment *segment, uint32_t writer, const struct lane_id *id, bool wait)
{
    CONTRACT(contract_writer_is_idle(segment, writer));
    CONTRACT(contract_has_session(segment, id));
    struct change_log *changes = segment->changes;
    uint64_t capacity = changes ? commit_log_bytes(segment, id) : 0;
    if (!recording_begin(&changes, capacity, wait))
        return SEGMENT_BUSY;
    enum segment_outcome outcome = commit_transaction(segment, writer, id, wait);
    recording_end(changes, capacity);
    CONTRACT(outcome != SEGMENT_DONE || contract_lane_has_state(segment, id, LANE_COMMITTED));
    return contract_end_change(segment, writer, outcome, wait);
}

static enum segment_outcome abort_transaction(struct segment *segment, const struct lane_id *id,
                                              enum lane_reason reason, bool wait)
{
    uint64_t number = decide_lane_index(segment, id);
    if (lane_sequence(lane_get(lane_at(&segment->sessions, number))) != id->sequence) {
        struct lane_view view;
        decide_abort(segment, id, reason, 0, &view);
        return SEGMENT_DONE;
    }
    struct lane_body body;
    struct layout_lane *lane = find_prepared_lane(segment, id, &body);
    if (!lines_take_stripes(segment->stripes, body.locks, body.lock_count, !wait))
        return SEGMENT_BUSY;
    lane_set(lane, id->sequence, LANE_ABORTED, reason);
    recording_put_lane_if_on(segment->changes, NULL, lane, RECORDING_LANE_STATE_BYTES, NULL);
    lines_begin(segment->stripes, body.locks, body.lock_count);
    lines_unlock(&segment->lines, body.locks, body.lock_count);
    lines_end(segment->stripes, body.locks, body.lock_count, -1);
    lines_give_stripes(segment->stripes, body.locks, body.lock_count);
    notify_unlocked(segment, &body);
    lane_body_free(&segment->sessions, &body);
    finish_decision(segment, number);
    return SEGMENT_DONE;
}

enum segment_outcome segment_abort(struct segment *segment, const struct lane_id *id, enum lane_reason reason,
                                   bool wait)
{
    CONTRACT(contract_has_session(segment, id));
    struct change_log *changes = segment->changes;
    if (!recording_begin(&changes, RECORDING_EXTRA_BYTES, wait))
        return SEGMENT_BUSY;
    enum segment_outcome outcome = abort_transaction(segment, id, reason, wait);
    recording_end(changes, RECORDING_EXTRA_BYTES);
    CONTRACT(outcome != SEGMENT_DONE || contract_lane_has_state(segment, id, LANE_ABORTED));
    return contract_end(outcome, wait);
}
