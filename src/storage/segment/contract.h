/* SPDX-License-Identifier: Apache-2.0 */
/** What holds before and after each operation on a segment, whoever calls it and however it is done. Private to segment/.
 *
 *  Release builds assert what costs a few instructions. Debug and sanitizer builds (MC_DEBUG) assert all of it. */
#ifndef STORAGE_SEGMENT_CONTRACT_H
#define STORAGE_SEGMENT_CONTRACT_H

#include <errno.h>

#include "storage/segment/internal.h"
#include "storage/segment/redo.h"

/** What costs too much for release builds. */
#define CONTRACT(cond) MC_ASSERT(!MC_DEBUG || (cond))

/** Ranges that the calling thread holds still (segment_hold_try). Who sleeps on a semaphore holds none, or might wait for itself. */
extern _Thread_local uint32_t contract_held;

/** Before an operation. */
static ALWAYS_INLINE void contract_begin(const struct segment *segment, uint64_t offset, uint64_t length)
{
    MC_ASSERT(offset <= segment->size && length <= segment->size - offset);
}

/** After an operation: only who does not wait finds a semaphore taken. */
static ALWAYS_INLINE enum segment_outcome contract_end(enum segment_outcome outcome, bool wait)
{
    MC_ASSERT(outcome != SEGMENT_BUSY || !wait);
    return outcome;
}

/** The writer is outside the gate, and its redo record has nothing that is to be done: its last operation is over, and no other thread uses it. */
static inline bool contract_writer_rests(const struct segment *segment, uint32_t writer)
{
    return atomic_load_explicit(&segment->gate.pass[writer].count, memory_order_relaxed) % 2 == 0 &&
           atomic_load_explicit(&redo_of(segment, writer)->valid, memory_order_relaxed) == REDO_INVALID;
}

/** The same around an operation that may change bytes. */
static ALWAYS_INLINE void contract_begin_change(const struct segment *segment, uint32_t writer, uint64_t offset, uint64_t length)
{
    contract_begin(segment, offset, length);
    CONTRACT(contract_writer_rests(segment, writer));
}

static ALWAYS_INLINE enum segment_outcome contract_end_change(const struct segment *segment, uint32_t writer, enum segment_outcome outcome, bool wait)
{
    CONTRACT(contract_writer_rests(segment, writer));
    return contract_end(outcome, wait);
}

/* ---- operations on lanes ---- */

/** The caller has the session's lock. */
static inline bool contract_has_session(struct segment *segment, const struct lane_id *id)
{
    return id->session < segment->sessions.count && pthread_mutex_trylock(&segment->sessions.session[id->session].lock) == EBUSY;
}

static inline bool contract_lane_says(const struct segment *segment, const struct lane_id *id, enum lane_state state)
{
    struct lane_view view;
    segment_lane_view(segment, id->session, id->lane, &view);
    return view.generation == id->generation && view.sequence == id->sequence && view.state == state;
}

#endif
