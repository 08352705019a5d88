/* SPDX-License-Identifier: Apache-2.0 */
/** The budget of a capture: how many slots for preserved pages may be in use, so that they last until it ends.
 *
 *  The budget is advice to the server, which delays requests before they start (server/pacing/pacing.h). Nothing in
 *  the segment waits, and a writer that finds no slot still aborts the capture.
 *
 *  A capture with a budget also needs fewer slots: all pages of zeros share one, and a slot is reused once its page has
 *  been captured. Only the server that made the cut knows which slots are shared or free, so its successor reuses only
 * the slots that it has taken itself. The functions are thread-safe unless they say otherwise. */
#ifndef STORAGE_SEGMENT_CAPTURE_BUDGET_H
#define STORAGE_SEGMENT_CAPTURE_BUDGET_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

struct segment;

#define BUDGET_UNLIMITED INT64_MAX
#define BUDGET_NO_SLOT UINT32_MAX

struct budget {
    _Atomic uint32_t round;          /* The last round that had a budget, or 0. */
    _Atomic uint32_t windows_at_cut; /* layout_mailbox.windows at that round's cut. */
    _Atomic uint32_t zero_slot;      /* The slot that pages of zeros share, or BUDGET_NO_SLOT. */
    _Atomic uint32_t first_slot;     /* The slots below this one were taken by an earlier server. */
    _Atomic uint32_t free_count;     /* Number of entries in free_slots. */
    pthread_mutex_t lock;            /* Guards changes of `round` and of the free slots. */
    uint32_t *free_slots;            /* owned; NULL before the first round */
};

/** The pages that budget_reclaim_slots() has examined: those below `low`, and from `high` on. Zero-initialize it. */
struct budget_cursor {
    uint32_t round;
    uint64_t low, high;
};

/** Gives the capture that segment_cut() has just started a budget. The segment must still be frozen. Returns the round,
 *  or 0 if no budget is needed because all pages have a slot, or if memory is short. */
uint32_t budget_begin(struct segment *segment);

/** Like budget_begin(), for a capture that an earlier server has started. Also returns 0 if no capture is live. Call it
 *  once, when the server starts. */
uint32_t budget_resume(struct segment *segment);

/** Returns how many more slots may be used now, which is negative if writers have used too many. Returns
 *  BUDGET_UNLIMITED if the round's capture has ended, or all its remaining pages fit. */
int64_t budget_slots_left(const struct segment *segment, uint32_t round);

/** Returns the number of slots that the segment has. */
uint32_t budget_slots_total(const struct segment *segment);

/** Returns how many slots a write to this range would use now. */
uint32_t budget_count_slots(const struct segment *segment, uint32_t round, uint64_t offset, uint64_t length);

/** Returns true if the snapshot process has reported the whole range as captured. Takes constant time. */
bool budget_is_captured(const struct segment *segment, uint32_t round, uint64_t offset, uint64_t length);

/** Frees the slots of the pages that were captured since the last call. Only one thread may call it. */
void budget_reclaim_slots(struct segment *segment, uint32_t round, struct budget_cursor *cursor);

/** Tells the snapshot process for how long writers have been delayed in this round. */
void budget_report_delay(struct segment *segment, uint32_t round, uint64_t delay_ns);

#endif
