/* SPDX-License-Identifier: Apache-2.0 */
/** Preconditions and postconditions of segment operations. Private to segment/.
 *
 *  Release builds check only the cheap ones. Debug and sanitizer builds (MC_DEBUG) check all of them. */
#ifndef STORAGE_SEGMENT_CONTRACT_H
#define STORAGE_SEGMENT_CONTRACT_H

#include <errno.h>

#include "storage/segment/internal.h"
#include "storage/segment/redo.h"

/** Asserts a condition that is too expensive to check in release builds. */
#define CONTRACT(cond) MC_ASSERT(!MC_DEBUG || (cond))

/** Number of ranges that this thread has locked with segment_hold_try(). It must be 0 before sleeping on a semaphore,
 *  to avoid self-deadlock. */
extern _Thread_local uint32_t contract_held;

/** Asserts that an operation's range is inside the segment. */
static ALWAYS_INLINE void contract_begin(const struct segment *segment, uint64_t offset, uint64_t length)
{
    MC_ASSERT(offset <= segment->size && length <= segment->size - offset);
}

/** Asserts that only a non-blocking operation returns BUSY. Returns `outcome`. */
static ALWAYS_INLINE enum segment_outcome contract_end(enum segment_outcome outcome, bool wait)
{
    MC_ASSERT(outcome != SEGMENT_BUSY || !wait);
    return outcome;
}

/** Returns true if the writer slot is idle: it is not registered at the write gate, and has no pending redo record. */
static inline bool contract_writer_is_idle(const struct segment *segment, uint32_t writer)
{
    return atomic_load_explicit(&segment->gate.pass[writer].count, memory_order_relaxed) % 2 == 0 &&
           atomic_load_explicit(&redo_of(segment, writer)->valid, memory_order_relaxed) == REDO_INVALID;
}

/** Like contract_begin(), for operations that may write. Also asserts that the writer slot is idle. */
static ALWAYS_INLINE void contract_begin_change(const struct segment *segment, uint32_t writer, uint64_t offset,
                                                uint64_t length)
{
    contract_begin(segment, offset, length);
    CONTRACT(contract_writer_is_idle(segment, writer));
}

static ALWAYS_INLINE enum segment_outcome contract_end_change(const struct segment *segment, uint32_t writer,
                                                              enum segment_outcome outcome, bool wait)
{
    CONTRACT(contract_writer_is_idle(segment, writer));
    return contract_end(outcome, wait);
}

/* ---- operations on lanes ---- */

/** Returns true if the session is locked, presumably by the caller. */
static inline bool contract_has_session(struct segment *segment, const struct lane_id *id)
{
    return id->session < segment->sessions.count &&
           pthread_mutex_trylock(&segment->sessions.session[id->session].lock) == EBUSY;
}

static inline bool contract_lane_has_state(const struct segment *segment, const struct lane_id *id,
                                           enum lane_state state)
{
    struct lane_view view;
    segment_lane_view(segment, id->session, id->lane, &view);
    return view.generation == id->generation && view.sequence == id->sequence && view.state == state;
}

#endif
