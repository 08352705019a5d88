/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/resync.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/test_defects.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/notes.h"
#include "storage/segment/copy.h"
#include "storage/segment/semaphore.h"
#include "storage/segment/txn/transaction.h"

/* ---- checksums ---- */

/* splitmix64 (S. Vigna, 2015) */
static uint64_t splitmix64_next(uint64_t *state)
{
    uint64_t word = *state += UINT64_C(0x9e3779b97f4a7c15);
    word = (word ^ word >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    word = (word ^ word >> 27) * UINT64_C(0x94d049bb133111eb);
    return word ^ word >> 31;
}

static void expand_checksum_key(struct checksum_key *words, uint64_t key)
{
    uint64_t state = key;
    if (words->key == key)
        return;
    for (size_t i = 0; i < sizeof words->word / sizeof words->word[0]; i++)
        words->word[i] = splitmix64_next(&state);
    words->key = key;
}

/* UMAC's NH hash (J. Black et al., 1999) with 64-bit words: one multiplication per 16 bytes. */
static unsigned __int128 nh_hash_update(unsigned __int128 sum, const uint8_t *bytes, uint64_t length,
                                        const uint64_t *word)
{
    for (uint64_t at = 0; at < length; at += 16, word += 2) {
        uint64_t pair[2];
        copy_out(pair, bytes + at, sizeof pair);
        sum += (unsigned __int128)(pair[0] + word[0]) * (pair[1] + word[1]);
    }
    return sum;
}

uint64_t stripe_length(const struct segment *segment, uint32_t stripe)
{
    uint64_t remaining = segment->size - (uint64_t)stripe * STRIPE_BYTES;
    return MIN(remaining, STRIPE_BYTES);
}

static unsigned __int128 hash_data(const struct segment *segment, uint32_t stripe, uint64_t key,
                                   struct checksum_key *words)
{
    expand_checksum_key(words, key);
    return nh_hash_update(0, segment->bytes + (uint64_t)stripe * STRIPE_BYTES, stripe_length(segment, stripe),
                          words->word);
}

struct stripe_checksum stripe_compute_data_checksum(const struct segment *segment, uint32_t stripe, uint64_t key,
                                                    struct checksum_key *words)
{
    unsigned __int128 sum = hash_data(segment, stripe, key, words);
    return (struct stripe_checksum){key, {(uint64_t)sum, (uint64_t)(sum >> 64)}};
}

struct stripe_checksum stripe_compute_checksum(const struct segment *segment, uint32_t stripe, uint64_t key,
                                               struct checksum_key *words)
{
    uint64_t offset = (uint64_t)stripe * STRIPE_BYTES, length = stripe_length(segment, stripe);
    const uint8_t *counters = (const uint8_t *)&segment->preserve.writes[offset / PAGE_BYTES];
    unsigned __int128 sum = hash_data(segment, stripe, key, words);
    sum = nh_hash_update(sum, counters, length / PAGE_BYTES * sizeof(struct layout_writes),
                         &words->word[STRIPE_BYTES / sizeof(uint64_t)]);
    return (struct stripe_checksum){key, {(uint64_t)sum, (uint64_t)(sum >> 64)}};
}

/* ---- receiving side ---- */

#define BITS 64u

bool resync_receiver_alloc(struct segment *segment)
{
    if (!segment->fill_copy)
        segment->fill_copy =
            calloc(1, sizeof *segment->fill_copy + (segment_stripe_count(segment) / BITS + 1) * sizeof(uint64_t));
    return segment->fill_copy;
}

/* Returns true if this copy's journal lacks changes to the stripe, so that it must be sent even if the memory is
 * right. */
static bool is_dirty(const struct segment *segment, uint32_t stripe)
{
    return recording_relays(segment->recorder) &&
           atomic_load_explicit(&segment->stripes[stripe].recorded, memory_order_relaxed) == LAYOUT_LACKING;
}

void stripe_compare_checksum(struct segment *segment, uint32_t stripe, const struct stripe_checksum *sum)
{
    struct resync_receiver *copy = segment->fill_copy;
    if (atomic_load(&segment->header->needs) & LAYOUT_NEEDS_REPLAY) /* the journal has the checksums of a past resync */
        return;
    if (!is_dirty(segment, stripe) || DEFECT(DIRTY_NOT_SENT)) {
        struct stripe_checksum local = stripe_compute_checksum(segment, stripe, sum->key, &copy->words);
        if (memcmp(&local, sum, sizeof local) == 0)
            return;
    }
    copy->differs[stripe / BITS] |= UINT64_C(1) << stripe % BITS;
    copy->found = true;
}

uint32_t segment_pop_mismatches(struct segment *segment, uint32_t *stripes, uint32_t max_count)
{
    struct resync_receiver *copy = segment->fill_copy;
    uint32_t found = 0;
    if (!copy || !copy->found)
        return 0;
    for (uint32_t i = 0; found < max_count && i <= segment_stripe_count(segment) / BITS; i++)
        for (; copy->differs[i] && found < max_count; copy->differs[i] &= copy->differs[i] - 1)
            stripes[found++] = i * BITS + (uint32_t)__builtin_ctzll(copy->differs[i]);
    copy->found = found == max_count;
    return found;
}

/* ---- recording side ---- */

void segment_resync_begin(struct segment *segment)
{
    for (uint32_t stripe = 0; stripe < segment_stripe_count(segment); stripe++)
        atomic_store_explicit(&segment->recorder->stripe_synced[stripe], 0, memory_order_relaxed);
    atomic_store(&segment->recorder->resyncing, true);
    recording_put_header(segment->recorder);
    /* a replay would lose prepared transactions, so only segment_follow() empties the area */
    if (DEFECT(OVERFLOW_EMPTIED))
        recording_put_overflow_freed(segment->recorder, 0, (uint64_t)segment->sessions.overflow.pages * PAGE_BYTES);
}

/* Records a stripe's checksum (if `words` is set) or data under a read permit. Earlier writes are included in this
 * record; later writes append their own. */
static void record_stripe(struct segment *segment, uint32_t stripe, uint64_t key, struct checksum_key *words)
{
    uint64_t length = stripe_length(segment, stripe),
             capacity = words ? RECORDING_EXTRA_BYTES : recording_range_bytes(length);
    struct change_log *changes = recording_reserve_for_resync(segment->recorder, capacity);
    if (!changes)
        return;
    semaphore_read(&segment->stripes[stripe]);
    atomic_store_explicit(&changes->stripe_synced[stripe], 1, memory_order_relaxed);
    if (words) {
        struct stripe_checksum sum = stripe_compute_checksum(segment, stripe, key, words);
        recording_put_checksum(changes, stripe, &sum);
    } else {
        recording_put_range_if_on(changes, (uint64_t)stripe * STRIPE_BYTES, length);
        /* writers are locked out and the journal gets the entire stripe, so it is no longer missing */
        if (changes->journaled)
            atomic_store_explicit(&segment->stripes[stripe].recorded, segment_changes_end(segment),
                                  memory_order_relaxed);
    }
    semaphore_read_release(&segment->stripes[stripe]);
    recording_release(changes, capacity);
}

enum mcomp_status segment_resync_checksums(struct segment *segment, uint64_t key, uint32_t first, uint32_t count,
                                           struct err *err)
{
    struct checksum_key *words = calloc(1, sizeof *words);
    if (!words)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for checksums");
    for (uint32_t stripe = first; stripe < first + count; stripe++)
        record_stripe(segment, stripe, key, words);
    free(words);
    return MCOMP_OK;
}

void segment_resync_mark_mismatch(struct segment *segment, uint32_t stripe)
{
    atomic_store_explicit(&segment->recorder->stripe_synced[stripe], 0, memory_order_relaxed);
}

uint32_t segment_stripe_write_count(const struct segment *segment, uint32_t stripe)
{
    return (uint32_t)(atomic_load_explicit(&segment->stripes[stripe].sequence, memory_order_relaxed) >> 2);
}

uint64_t segment_write_activity(const struct segment *segment)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < segment->gate.writers; i++)
        sum += atomic_load_explicit(&segment->gate.pass[i].count, memory_order_relaxed);
    return sum;
}

void segment_resync_stripe(struct segment *segment, uint32_t stripe)
{
    record_stripe(segment, stripe, 0, NULL);
}

/* Records part of a transaction's body in pieces, since an earlier server may have written a body larger than one
 * reservation. */
static void record_part(struct segment *segment, const struct lane_place *part)
{
    for (uint64_t at = 0; at < part->bytes; at += RECORDING_EXTRA_BYTES / 2) {
        uint64_t bytes = MIN(part->bytes - at, RECORDING_EXTRA_BYTES / 2);
        struct change_log *changes = recording_reserve_for_resync(segment->recorder, RECORDING_EXTRA_BYTES);
        recording_put_bytes(changes, (const uint8_t *)part->at + at, bytes);
        recording_end(changes, RECORDING_EXTRA_BYTES);
    }
}

static void record_lane(struct segment *segment, struct layout_lane *lane)
{
    struct lane_place near_part, far_part;
    struct lane_body body;
    uint64_t word = lane_get(lane);
    if (lane_has_body(word)) {
        lane_body_get(&segment->sessions, lane, word, &body);
        lane_body_places(&segment->sessions, lane, &body, &near_part, &far_part);
        record_part(segment, &near_part);
        record_part(segment, &far_part);
    }
    struct change_log *changes = recording_reserve_for_resync(segment->recorder, RECORDING_EXTRA_BYTES);
    recording_put_lane_if_on(changes, NULL, lane, RECORDING_LANE_HEADER_BYTES, NULL);
    recording_end(changes, RECORDING_EXTRA_BYTES);
}

/* Records a session and its lanes under the session lock. */
static void record_session(struct segment *segment, uint32_t number)
{
    struct sessions *sessions = &segment->sessions;
    struct layout_session *shared = &sessions->table[number];
    segment_session_lock(segment, number);
    recording_put_session(segment->recorder, shared);
    for (uint32_t i = 0; i < LANES && sessions->session[number].generation != 0; i++)
        record_lane(segment, &shared->lane[i]);
    segment_session_unlock(segment, number);
}

void segment_record_sessions(struct segment *segment)
{
    for (uint32_t number = 0; number < segment->sessions.count; number++)
        record_session(segment, number);
}

void segment_resync_end(struct segment *segment)
{
    atomic_store(&segment->recorder->resyncing, false);
    recording_put_header(segment->recorder);
    segment_note_record(segment, SEGMENT_NOTE_RESYNC_END, 0);
}
