/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/multi_stripe_step.h"

#include <string.h>

#include "storage/segment/changes/recording.h"
#include "storage/segment/contract.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "storage/segment/semaphore.h"
#include "storage/segment/txn/fast_step.h"

bool multi_stripe_begin(struct multi_stripe_step *step, struct segment *segment, uint32_t writer)
{
    struct change_log *changes = segment->changes;
    CONTRACT(contract_writer_is_idle(segment, writer));
    /* so nothing is reserved */
    MC_ASSERT(recording_execute_bytes(STEP_STORES_MAX, MULTI_STRIPE_BYTES_MAX) <= RECORDING_SMALL_BYTES);
    if (!recording_begin(&changes, RECORDING_SMALL_BYTES, false))
        return false;
    step->segment = segment;
    step->changes = changes;
    step->writer = writer;
    step->stripe_count = 0;
    step->ticket = changes ? gate_enter_recording(&segment->gate, writer) : gate_enter(&segment->gate, writer);
    return step->ticket != 0;
}

static inline bool holds_stripe(const struct multi_stripe_step *step, const struct stripe *stripe)
{
    for (uint32_t i = 0; i < step->stripe_count; i++)
        if (step->stripe[i] == stripe)
            return true;
    return false;
}

const uint8_t *multi_stripe_lock(struct multi_stripe_step *step, uint64_t offset, uint64_t length)
{
    const struct segment *segment = step->segment;
    MC_ASSERT(length > 0 && offset < segment->size && length <= segment->size - offset);
    struct stripe *last = &segment->stripes[(offset + length - 1) >> STRIPE_SHIFT];
    for (struct stripe *stripe = &segment->stripes[offset >> STRIPE_SHIFT]; stripe <= last; stripe++) {
        if (!holds_stripe(step, stripe)) {
            if (step->stripe_count == MULTI_STRIPE_MAX || !semaphore_write_try(stripe))
                return NULL;
            step->stripe[step->stripe_count++] = stripe;
        }
        if (sequence_is_locked(stripe))
            return NULL;
    }
    return segment->bytes + offset;
}

/* Fills the redo record without marking it valid. */
static void fill_redo(const struct multi_stripe_step *step, struct redo_record *redo, const struct step_store *stores,
                      uint32_t count, uint32_t reply_bytes)
{
    uint64_t bytes = 0;
    MC_ASSERT(count >= 1 && count <= STEP_STORES_MAX);
    copy_compiler_barrier(); /* the previous record must be invalidated before it is overwritten */
    redo->range_count = count;
    uint8_t *data = redo_data(redo);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t offset = stores[i].offset, length = stores[i].length;
        MC_ASSERT(length > 0 && bytes + length + reply_bytes <= MULTI_STRIPE_BYTES_MAX &&
                  bytes + length <= step->segment->redo_bytes);
        MC_ASSERT(offset < step->segment->size && length <= step->segment->size - offset);
        CONTRACT(holds_stripe(step, &step->segment->stripes[offset >> STRIPE_SHIFT]) &&
                 holds_stripe(step, &step->segment->stripes[(offset + length - 1) >> STRIPE_SHIFT]));
        redo->range[i] = (struct redo_range){offset, length};
        memcpy(data + bytes, stores[i].data, length);
        bytes += length;
    }
    redo->data_bytes = bytes;
}

bool multi_stripe_commit(const struct multi_stripe_step *step, const struct lane_id *id,
                         const struct step_store *stores, uint32_t count, const uint8_t *reply, uint32_t reply_bytes)
{
    struct segment *segment = step->segment;
    struct sessions *sessions = &segment->sessions;
    struct redo_record *redo = redo_of(segment, step->writer);
    struct layout_lane *lane = &sessions->table[id->session].lane[id->lane];
    struct lane_body body = {.answer_bytes = reply_bytes};
    uint64_t word = lane_word(id->sequence, LANE_COMMITTED, LANE_REASON_NONE);
    bool is_inline = reply_bytes <= LAYOUT_INLINE_BYTES;
    CONTRACT(contract_has_session(segment, id) && fast_step_is_new(segment, id));
    if (!is_inline && !lane_body_reserve(sessions, &body))
        return false;
    fill_redo(step, redo, stores, count, reply_bytes);
    lane_begin(sessions, lane, id->sequence);
    if (is_inline) {
        lane_put_inline_reply(lane, reply, reply_bytes);
    } else {
        lane_put_body(sessions, lane, &body);
        memcpy(body.answer, reply, reply_bytes);
    }
    *redo_lane(redo, segment->redo_stride) = (struct redo_lane){(uint64_t)id->session * LANES + id->lane, word};
    for (uint32_t i = 0; i < step->stripe_count; i++)
        (void)sequence_begin(step->stripe[i]);
    redo_store_lane_locked(&segment->preserve, redo, lane, word);
    recording_put_lane_if_on(step->changes, redo, lane, RECORDING_LANE_HEADER_BYTES + (is_inline ? reply_bytes : 0),
                             is_inline ? NULL : &body);
    for (uint32_t i = 0; i < step->stripe_count; i++)
        sequence_end(step->stripe[i]);
    return true;
}

void multi_stripe_end(const struct multi_stripe_step *step)
{
    for (uint32_t i = 0; i < step->stripe_count; i++)
        semaphore_write_release(step->stripe[i]);
    gate_leave(&step->segment->gate, step->writer, step->ticket);
    CONTRACT(contract_writer_is_idle(step->segment, step->writer));
}
