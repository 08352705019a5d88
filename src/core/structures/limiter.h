/* SPDX-License-Identifier: Apache-2.0 */
/** Rate limiters: the algorithms behind DICT_ALLOW (token bucket) and DICT_ALLOW_STRICT (sliding window). Private to
 *  structures/.
 *
 *  The state is the value of an entry of type DICT_LIMIT. Its first 8 bytes are the time at which the whole limit is
 *  available again. A sliding window continues with its records, oldest first: the time (8 bytes) and the count (4
 *  bytes) of each call that was allowed in the last period.
 *
 *  The entry normally expires as soon as the whole limit is available. A call that shortens the period discards
 *  history, so a limiter with the old period would allow too much. To detect such a limiter, the entry then lives on
 * for a guard time that is longer than the new period, but not than the old one. Later calls keep the guard, since they
 *  discard history too.
 *
 *  While there is a guard, a call with a longer period than the last one fails. A sliding window shows its period: the
 *  distance from its newest record to its first 8 bytes. For a token bucket, only the guard time does, and it cannot
 *  stand for two periods. So a token bucket that would shorten the period a second time fails instead. */
#ifndef CORE_STRUCTURES_LIMITER_H
#define CORE_STRUCTURES_LIMITER_H

#include "core/structures/dict.h"

struct limiter_state {
    uint32_t bytes;
    uint8_t data[DICT_NUMBER_BYTES + DICT_WINDOW_RECORDS_MAX * DICT_WINDOW_RECORD_BYTES];
};

/** Decides whether the step is allowed, and sets result->allowed, remaining and retry_ms. If it is allowed, *after is
 *  the state to store. `before` is the key's entry, or NULL if it has none. Either algorithm converts the state of the
 *  other one, so that callers of both together get no more than a token bucket allows. */
void limiter_allow(const struct dict_step *step, const struct dict_entry *before, uint64_t now_us,
                   struct limiter_state *after, struct dict_step_result *result);

/** Returns the expiry time of the entry that stores `after`. The arguments are those of an allowed limiter_allow(). */
uint64_t limiter_expiry_ms(const struct dict_step *step, const struct dict_entry *before,
                           const struct limiter_state *after);

/** Returns true if the step must fail: callers with a shorter period have discarded calls that it would have to count,
 *  or it would discard calls unnoticed. */
bool limiter_mixes_periods(const struct dict_step *step, const struct dict_entry *state, uint64_t now_us);

#endif
