/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/limiter.h"

#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "base/time_units.h"

static uint64_t ms_rounded_up(uint64_t us)
{
    return (us + US_PER_MS - 1) / US_PER_MS;
}

/** Returns the time until the whole limit is available again. That is at most one period after the last allowed call,
 *  even if that call had a longer period. The entry's version is never earlier than that call. */
static uint64_t time_until_reset(const struct dict_entry *state, uint64_t period_us, uint64_t now_us)
{
    if (!state)
        return 0;
    uint64_t free_us = le64_get(state->value.data);
    if (free_us > state->version && free_us - state->version > period_us)
        free_us = state->version + period_us;
    return free_us > now_us ? free_us - now_us : 0;
}

/** Returns the time in which a token bucket regains `count` tokens. */
static uint64_t refill_time_us(uint64_t period_us, uint32_t count, uint32_t limit)
{
    return (uint64_t)((unsigned __int128)period_us * count / limit);
}

static bool is_window(const struct dict_entry *state)
{
    return state && state->value.bytes > DICT_NUMBER_BYTES;
}

/* ---- token bucket ---- */

/** Converts a sliding window to a token bucket, by taking the tokens of each record at its time. Returns the time until
 *  that bucket is full, which is at most one period after the last call. */
static __attribute__((noinline)) uint64_t replay_window(const struct dict_entry *state, uint64_t period_us,
                                                        uint32_t limit, uint64_t now_us)
{
    const uint8_t *end = state->value.data + state->value.bytes;
    uint64_t full_us = 0;
    for (const uint8_t *at = state->value.data + DICT_NUMBER_BYTES; at < end; at += DICT_WINDOW_RECORD_BYTES) {
        uint64_t time_us = le64_get(at), ahead_us = full_us > time_us ? full_us - time_us : 0;
        uint32_t count = le32_get(at + sizeof(uint64_t));
        ahead_us += refill_time_us(period_us, MIN(count, limit), limit);
        full_us = time_us + MIN(ahead_us, period_us);
    }
    return full_us > now_us ? full_us - now_us : 0;
}

/** Token bucket, stored as the time at which it is full again. Each token taken postpones that time by period / limit.
 *  The call is allowed if the time stays at most one period ahead. */
static void allow_by_bucket(const struct dict_step *step, const struct dict_entry *before, uint64_t now_us,
                            struct limiter_state *after, struct dict_step_result *result)
{
    uint64_t period_us = step->period_ms * US_PER_MS, share_us = refill_time_us(period_us, step->count, step->limit);
    uint64_t ahead_us = is_window(before) ? replay_window(before, period_us, step->limit, now_us)
                                          : time_until_reset(before, period_us, now_us);
    result->allowed = ahead_us <= period_us && share_us <= period_us - ahead_us;
    if (result->allowed)
        ahead_us += share_us;
    else
        result->retry_ms = ms_rounded_up(ahead_us + share_us - period_us);
    if (ahead_us < period_us)
        result->remaining = (uint32_t)((unsigned __int128)(period_us - ahead_us) * step->limit / period_us);
    le64_put(after->data, now_us + ahead_us);
    after->bytes = DICT_NUMBER_BYTES;
}

/* ---- sliding window ---- */

struct sliding_window {
    uint64_t period_us;
    /* End of the window: now, or the newest record's time if later, since requests read the clock before they lock the
     * block. */
    uint64_t end_us;
    uint64_t total; /* Sum of the records' counts. */
    uint32_t length;
    struct window_record {
        uint64_t time_us;
        uint32_t count;
    } record[DICT_WINDOW_RECORDS_MAX + 1];
};

/** Appends a record, unless it has left the window. */
static void add_record(struct sliding_window *window, uint64_t time_us, uint32_t count)
{
    if (time_us > window->end_us || window->end_us - time_us > window->period_us)
        return;
    window->record[window->length++] = (struct window_record){time_us, count};
    window->total += count;
}

/** Converts a token bucket to a sliding window. A bucket does not record when its tokens were taken, so the missing
 *  ones, rounded up, become one record. Its time makes replay_window() return the same bucket, so alternating callers
 *  neither gain nor lose by the rounding. */
static void load_bucket(struct sliding_window *window, const struct dict_entry *state, uint32_t limit)
{
    uint64_t ahead_us = time_until_reset(state, window->period_us, window->end_us);
    ahead_us = MIN(ahead_us, window->period_us);
    uint32_t count = (uint32_t)(((unsigned __int128)ahead_us * limit + window->period_us - 1) / window->period_us);
    uint64_t age_us = refill_time_us(window->period_us, count, limit) - ahead_us;
    if (count > 0)
        add_record(window, age_us < window->end_us ? window->end_us - age_us : 0, count);
}

static void load_window(struct sliding_window *window, const struct dict_step *step, const struct dict_entry *state,
                        uint64_t now_us)
{
    window->period_us = step->period_ms * US_PER_MS;
    window->end_us = now_us;
    window->total = window->length = 0;
    if (!is_window(state)) {
        load_bucket(window, state, step->limit);
        return;
    }
    const uint8_t *end = state->value.data + state->value.bytes;
    uint64_t newest_us = le64_get(end - DICT_WINDOW_RECORD_BYTES);
    window->end_us = MAX(newest_us, now_us);
    for (const uint8_t *at = state->value.data + DICT_NUMBER_BYTES; at < end; at += DICT_WINDOW_RECORD_BYTES)
        add_record(window, le64_get(at), le32_get(at + sizeof(uint64_t)));
}

/** Makes space in a full window by merging a record into the next one. The window is divided into fewer time slots than
 *  it has records, so two neighbors always share a slot. The merged count thus expires less than one slot late, and
 *  never early. */
static void merge_two_records(struct sliding_window *window)
{
    uint64_t slot_us = window->period_us / (DICT_WINDOW_RECORDS_MAX - 1) + 1;
    struct window_record *record = window->record;
    uint32_t i = window->length - 2;
    while (i > 0 && record[i].time_us / slot_us != record[i + 1].time_us / slot_us)
        i--;
    record[i + 1].count += record[i].count;
    window->length--;
    memmove(&record[i], &record[i + 1], (window->length - i) * sizeof *record);
}

static void store_window(const struct sliding_window *window, struct limiter_state *state)
{
    uint8_t *at = state->data + DICT_NUMBER_BYTES;
    le64_put(state->data, window->end_us + window->period_us);
    for (uint32_t i = 0; i < window->length; i++, at += DICT_WINDOW_RECORD_BYTES) {
        le64_put(at, window->record[i].time_us);
        memcpy(at + sizeof(uint64_t), &window->record[i].count, sizeof window->record[i].count);
    }
    state->bytes = (uint32_t)(at - state->data);
}

/** Returns the earliest time at which the sum of the counts in the window drops to `total` or less. The sum must
 *  currently be higher. */
static uint64_t time_when_total_drops_to(const struct sliding_window *window, uint64_t total)
{
    const struct window_record *record = window->record;
    for (uint64_t remaining = window->total - record->count; remaining > total; remaining -= record->count)
        record++;
    return record->time_us + window->period_us + 1;
}

static void allow_by_window(const struct dict_step *step, const struct dict_entry *before, uint64_t now_us,
                            struct limiter_state *after, struct dict_step_result *result)
{
    struct sliding_window window;
    load_window(&window, step, before, now_us);
    result->allowed = window.total + step->count <= step->limit;
    if (result->allowed) {
        add_record(&window, window.end_us, step->count);
        if (window.length > DICT_WINDOW_RECORDS_MAX)
            merge_two_records(&window);
        store_window(&window, after);
    } else if (!is_window(before)) { /* A denied call stores nothing, so the bucket keeps refilling. */
        result->retry_ms = ms_rounded_up(time_until_reset(before, window.period_us, now_us) -
                                         refill_time_us(window.period_us, step->limit - step->count, step->limit));
    } else {
        result->retry_ms = ms_rounded_up(time_when_total_drops_to(&window, step->limit - step->count) - now_us);
    }
    result->remaining = window.total < step->limit ? (uint32_t)(step->limit - window.total) : 0;
}

void limiter_allow(const struct dict_step *step, const struct dict_entry *before, uint64_t now_us,
                   struct limiter_state *after, struct dict_step_result *result)
{
    (step->kind == DICT_ALLOW_STRICT ? allow_by_window : allow_by_bucket)(step, before, now_us, after, result);
}

/* ---- changes of the period ---- */

/** Returns the first millisecond in which the state has no effect any more. */
static uint64_t state_end_ms(const uint8_t *state)
{
    return le64_get(state) / US_PER_MS + 1;
}

static uint64_t guard_time_ms(const struct dict_entry *state)
{
    uint64_t end_ms = state_end_ms(state->value.data);
    return state->expiry_ms > end_ms ? state->expiry_ms - end_ms : 0;
}

/** Returns true if the state reaches further ahead of its last call than the step's period. */
static bool shortens_period(const struct dict_step *step, const struct dict_entry *state)
{
    return le64_get(state->value.data) > state->version + step->period_ms * US_PER_MS;
}

uint64_t limiter_expiry_ms(const struct dict_step *step, const struct dict_entry *before,
                           const struct limiter_state *after)
{
    uint64_t end_ms = state_end_ms(after->data), guard_end_min_ms = end_ms + step->period_ms + 1;
    if (!before)
        return end_ms;
    if (!shortens_period(step, before) && guard_time_ms(before) == 0)
        return end_ms;
    return MAX(before->expiry_ms, guard_end_min_ms);
}

bool limiter_mixes_periods(const struct dict_step *step, const struct dict_entry *state, uint64_t now_us)
{
    uint64_t guard_ms = guard_time_ms(state), free_us = le64_get(state->value.data);
    if (guard_ms == 0)
        return false;
    if (step->kind == DICT_ALLOW && now_us < free_us && shortens_period(step, state))
        return true;
    if (!is_window(state))
        return guard_ms <= step->period_ms;
    uint64_t newest_us = le64_get(state->value.data + state->value.bytes - DICT_WINDOW_RECORD_BYTES);
    uint64_t end_us = newest_us + step->period_ms * US_PER_MS;
    return end_us > free_us && end_us >= now_us;
}

void dict_peek(const struct dict_step *step, const struct dict_entry *state, uint64_t now_us,
               struct dict_step_result *result)
{
    struct limiter_state after;
    *result = (struct dict_step_result){0};
    limiter_allow(step, state, now_us, &after, result);
    if (result->allowed) /* Rounding in the token bucket could exceed the limit. */
        result->remaining =
            result->remaining < step->limit - step->count ? result->remaining + step->count : step->limit;
}
