/* SPDX-License-Identifier: Apache-2.0 */
#include "core/snapshot/full_policy.h"

#include "base/time_units.h"

/** Returns true if the base has reached the given age, to the nearest round. */
static bool is_base_older(const struct full_policy *policy, const struct round_time *now, uint64_t age_ns)
{
    return now->mono_ns - policy->base.mono_ns + policy->interval_ns / 2 >= age_ns;
}

/** Returns true if it is time to save any changes in a full file. */
static bool is_base_expired(const struct full_policy *policy, const struct round_time *now)
{
    return is_base_older(policy, now, policy->full_interval_ns) ||
           (policy->period_ns && now->utc_ns / policy->period_ns != policy->base.utc_ns / policy->period_ns);
}

bool full_policy_is_due(const struct full_policy *policy, const struct round_time *now)
{
    if (round_counter(now->round) - round_counter(policy->base.round) >= FULL_POLICY_ROUNDS_MAX)
        return true;
    if (policy->has_just_failed)
        return false;
    if (!policy->expects_changes)
        return is_base_older(policy, now, policy->full_interval_ns) && is_base_older(policy, now, NS_PER_DAY);
    return is_base_expired(policy, now) || policy->total_pages + policy->last_pages > policy->base_pages;
}

void full_policy_on_full(struct full_policy *policy, const struct round_time *start, uint64_t pages, bool has_changes)
{
    policy->base = *start;
    policy->base_pages = pages;
    policy->last_pages = policy->total_pages = 0;
    policy->is_overdue = policy->has_just_failed = false;
    /* If every round with changes is a full one, a busy grid skips the differential that would find them. */
    policy->expects_changes = has_changes && policy->full_interval_ns <= policy->interval_ns + policy->interval_ns / 2;
}

bool full_policy_on_differential(struct full_policy *policy, const struct round_time *start, uint64_t pages,
                                 bool has_changes)
{
    bool is_first_change = has_changes && !policy->expects_changes;
    policy->last_pages = pages;
    policy->total_pages += pages;
    policy->expects_changes = has_changes;
    policy->has_just_failed = false;
    return is_first_change && is_base_expired(policy, start);
}

void full_policy_on_failure(struct full_policy *policy, bool was_full)
{
    policy->has_just_failed = was_full;
    policy->is_overdue |= was_full;
}
