/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/fast_step.h"

#include <string.h>

#include "storage/segment/contract.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "storage/segment/semaphore.h"

bool fast_step_begin(struct fast_step *change, struct segment *segment, uint32_t writer, uint64_t offset)
{
    struct stripe *stripe = &segment->stripes[offset >> STRIPE_SHIFT];
    contract_begin_change(segment, writer, offset, 1);
    if (atomic_load_explicit(&segment->changes, memory_order_relaxed))
        return false;
    uint32_t ticket = gate_enter(&segment->gate, writer);
    if (ticket == 0)
        return false;
    *change = (struct fast_step){segment, stripe, writer, ticket};
    if (!semaphore_write_try(stripe)) {
        gate_leave(&segment->gate, writer, ticket);
        return false;
    }
    if (!sequence_is_locked(stripe))
        return true;
    fast_step_end(change);
    return false;
}

/* Fills the redo record without marking it valid. */
static ALWAYS_INLINE void fill_redo(const struct fast_step *change, struct redo_record *redo, const struct step_store *stores, uint32_t count)
{
    const struct segment *segment = change->segment;
    MC_ASSERT(count >= 1 && count <= FAST_STORES_MAX);
    for (uint32_t i = 0; i < count; i++)
        MC_ASSERT(&segment->stripes[stores[i].offset >> STRIPE_SHIFT] == change->stripe && stores[i].offset % STRIPE_BYTES + stores[i].length <= STRIPE_BYTES);
    copy_compiler_barrier(); /* the previous record must be invalidated before it is overwritten */
    redo->range_count = count;
    uint8_t *data = redo_data(redo), *to = data;
    for (uint32_t i = 0; i < count; i++) {
        redo->range[i] = (struct redo_range){stores[i].offset, stores[i].length};
        memcpy(to, stores[i].data, stores[i].length);
        to += stores[i].length;
    }
    redo->data_bytes = (uint64_t)(to - data);
}

void fast_step_commit(const struct fast_step *change, const struct lane_id *id, const struct step_store *stores, uint32_t count,
                         const uint8_t answer[FAST_REPLY_BYTES])
{
    struct segment *segment = change->segment;
    struct redo_record *redo = redo_of(segment, change->writer);
    uint64_t number = (uint64_t)id->session * LANES + id->lane;
    struct layout_lane *lane = lane_at(&segment->sessions, number);
    struct lane_body body = {.answer_bytes = FAST_REPLY_BYTES, .first_unit = LAYOUT_INLINE, .page = OVERFLOW_NONE};
    CONTRACT(contract_has_session(segment, id));
    fill_redo(change, redo, stores, count);
    lane_begin(&segment->sessions, lane, id->sequence);
    lane_put_body(&segment->sessions, lane, &body);
    memcpy(body.answer, answer, FAST_REPLY_BYTES);
    struct redo_lane *named = redo_lane(redo, segment->redo_stride);
    named->lane = number;
    named->word = lane_word(id->sequence, LANE_COMMITTED, LANE_REASON_NONE);
    (void)sequence_begin(change->stripe);
    redo_store_lane_locked(&segment->preserve, redo, lane, named->word);
    sequence_end(change->stripe);
}
_Static_assert(FAST_REPLY_BYTES <= LAYOUT_INLINE_BYTES, "the record has room for it, and needs no units");

void fast_step_store(const struct fast_step *change, const struct step_store *stores, uint32_t count)
{
    struct redo_record *redo = redo_of(change->segment, change->writer);
    fill_redo(change, redo, stores, count);
    (void)sequence_begin(change->stripe);
    redo_store_locked(&change->segment->preserve, redo);
    sequence_end(change->stripe);
}

void fast_step_end(const struct fast_step *change)
{
    semaphore_write_release(change->stripe);
    gate_leave(&change->segment->gate, change->writer, change->ticket);
    CONTRACT(contract_writer_is_idle(change->segment, change->writer));
}
