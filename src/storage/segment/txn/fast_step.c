/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/fast_step.h"

#include <string.h>

#include "base/hot_path.h"
#include "base/le.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/contract.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "storage/segment/semaphore.h"
#include "storage/segment/txn/decide.h"

bool fast_step_is_new(const struct segment *segment, const struct lane_id *id)
{
    const struct sessions *sessions = &segment->sessions;
    MC_ASSERT(id->session < sessions->count);
    if (id->lane >= LANES || id->generation == 0 || id->generation != sessions->session[id->session].generation)
        return false;
    uint64_t word = lane_get(&sessions->table[id->session].lane[id->lane]);
    return id->sequence > lane_sequence(word) && id->sequence <= LANE_SEQUENCE_MAX &&
           lane_state(word) != LANE_PREPARED && lane_state(word) != LANE_COMMITTING;
}

bool fast_step_begin(struct fast_step *step, struct segment *segment, uint32_t writer, uint64_t offset)
{
    struct stripe *stripe = &segment->stripes[offset >> STRIPE_SHIFT];
    struct change_log *changes = segment->changes;
    contract_begin_change(segment, writer, offset, 1);
    /* so nothing is reserved */
    MC_ASSERT(recording_execute_bytes(FAST_STORES_MAX, FAST_STORE_BYTES_MAX + FAST_REPLY_BYTES) <=
              RECORDING_SMALL_BYTES);
    if (!recording_begin(&changes, RECORDING_SMALL_BYTES, false))
        return false;
    uint32_t ticket = changes ? gate_enter_recording(&segment->gate, writer) : gate_enter(&segment->gate, writer);
    if (ticket == 0)
        return false;
    *step = (struct fast_step){segment, stripe, changes, writer, ticket};
    if (!semaphore_write_try(stripe)) {
        gate_leave(&segment->gate, writer, ticket);
        return false;
    }
    if (!sequence_is_locked(stripe))
        return true;
    fast_step_end(step);
    return false;
}

/* Fills the redo record without marking it valid. */
static ALWAYS_INLINE void fill_redo(const struct fast_step *step, struct redo_record *redo,
                                    const struct step_store *stores, uint32_t count)
{
    uint64_t start = (uint64_t)(step->stripe - step->segment->stripes) << STRIPE_SHIFT, bytes = 0;
    MC_ASSERT(count >= 1 && count <= FAST_STORES_MAX);
    copy_compiler_barrier(); /* the previous record must be invalidated before it is overwritten */
    redo->range_count = count;
    uint8_t *data = redo_data(redo);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t offset = stores[i].offset, length = stores[i].length;
        MC_ASSERT(length <= FAST_STORE_BYTES_MAX - bytes && offset - start <= STRIPE_BYTES - length);
        redo->range[i] = (struct redo_range){offset, length};
        copy_in(data + bytes, stores[i].data, length);
        bytes += length;
    }
    redo->data_bytes = bytes;
}

/* Returns how much of a new reply must be recorded. Replies are padded with zeros, and a copy already has the padding
 * if the lane's former reply was of the same kind. Call it before lane_begin(). */
static uint32_t changed_reply_bytes(const struct layout_lane *lane, const uint8_t reply[FAST_REPLY_BYTES])
{
    uint32_t bytes = FAST_REPLY_BYTES;
    if (lane_state(lane_get(lane)) != LANE_COMMITTED || lane->first_unit != LAYOUT_INLINE ||
        lane->failed_compare != OVERFLOW_NONE || lane->answer_bytes != FAST_REPLY_BYTES ||
        memcmp(lane->body + bytes / 2, reply + bytes / 2, bytes / 2) != 0)
        return bytes;
    for (bytes /= 2; bytes > 0 && le64_get(lane->body + bytes - 8) == le64_get(reply + bytes - 8);)
        bytes -= 8;
    return bytes;
}

HOT_PATH void fast_step_commit(const struct fast_step *step, const struct lane_id *id, const struct step_store *stores,
                               uint32_t count, const uint8_t reply[FAST_REPLY_BYTES])
{
    struct segment *segment = step->segment;
    struct redo_record *redo = redo_of(segment, step->writer);
    struct layout_lane *lane = &segment->sessions.table[id->session].lane[id->lane];
    uint64_t word = lane_word(id->sequence, LANE_COMMITTED, LANE_REASON_NONE);
    uint32_t recorded_bytes = step->changes ? RECORDING_LANE_HEADER_BYTES + changed_reply_bytes(lane, reply) : 0;
    CONTRACT(contract_has_session(segment, id) && fast_step_is_new(segment, id));
    fill_redo(step, redo, stores, count);
    lane_begin(&segment->sessions, lane, id->sequence);
    lane_put_inline_reply(lane, reply, FAST_REPLY_BYTES);
    *redo_lane(redo, segment->redo_stride) = (struct redo_lane){(uint64_t)id->session * LANES + id->lane, word};
    (void)sequence_begin(step->stripe);
    redo_store_lane_locked(&segment->preserve, redo, lane, word);
    if (step->changes)
        recording_put_redo(step->changes, redo, lane, recorded_bytes);
    sequence_end(step->stripe);
}
_Static_assert(FAST_REPLY_BYTES <= LAYOUT_INLINE_BYTES, "the reply fits into the lane");

void fast_step_refuse(const struct fast_step *step, const struct lane_id *id, uint32_t refusal)
{
    struct lane_view view;
    CONTRACT(contract_has_session(step->segment, id) && fast_step_is_new(step->segment, id));
    decide_abort(step->segment, id, LANE_COMPARE, refusal | STEP_REFUSAL, &view);
}

void fast_step_store(const struct fast_step *step, const struct step_store *stores, uint32_t count)
{
    struct redo_record *redo = redo_of(step->segment, step->writer);
    fill_redo(step, redo, stores, count);
    (void)sequence_begin(step->stripe);
    redo_store_locked(&step->segment->preserve, redo);
    if (step->changes)
        recording_put_redo(step->changes, redo, NULL, 0);
    sequence_end(step->stripe);
}

void fast_step_end(const struct fast_step *step)
{
    semaphore_write_release(step->stripe);
    gate_leave(&step->segment->gate, step->writer, step->ticket);
    CONTRACT(contract_writer_is_idle(step->segment, step->writer));
}
