/* SPDX-License-Identifier: Apache-2.0 */
/** Decides whether a periodic round that has a valid base writes a differential or a new full file.
 *
 *  Performs no I/O and reads no clock, like schedule.h. */
#ifndef CORE_SNAPSHOT_FULL_POLICY_H
#define CORE_SNAPSHOT_FULL_POLICY_H

#include <stdbool.h>
#include <stdint.h>

#include "core/snapshot/number.h"

/* Maximum number of rounds on one base. A grid that has fallen back to a base skips ROUND_GAP rounds, and must thereby
 * outrank all differentials that another disk may still have. */
#define FULL_POLICY_ROUNDS_MAX (ROUND_GAP / 2)

/** The start of a round. */
struct round_time {
    uint32_t round;
    uint64_t mono_ns;
    uint64_t utc_ns; /* only for the periods of retention */
};

/** To initialize it, set the first three members and zero the others. */
struct full_policy {
    uint64_t interval_ns, full_interval_ns;
    uint64_t period_ns; /* retention keeps one full file for each UTC period of this length; 0 if it does not */

    struct round_time base;
    uint64_t base_pages;
    uint64_t last_pages, total_pages; /* in the last differential, and in all since the base */
    bool expects_changes;             /* the next differential would not be empty */
    bool is_overdue;                  /* a periodic full round has failed since the base */
    bool has_just_failed;             /* the last periodic round was a failed full one */
};

/** Returns true if the round must write a full file. */
bool full_policy_is_due(const struct full_policy *policy, const struct round_time *now);

/** Records a new base. Set `has_changes` if it is known to differ from the previous one. */
void full_policy_on_full(struct full_policy *policy, const struct round_time *start, uint64_t pages, bool has_changes);

/** Records a differential. Returns true if a full round must follow at once, because it was postponed only as long as
 *  nothing changed. */
bool full_policy_on_differential(struct full_policy *policy, const struct round_time *start, uint64_t pages,
                                 bool has_changes);

/** Records a periodic round that failed after its cut. Failing full rounds alternate with differentials, which need
 *  less memory and disk space. */
void full_policy_on_failure(struct full_policy *policy, bool was_full);

#endif
