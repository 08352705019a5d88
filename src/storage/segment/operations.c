/* SPDX-License-Identifier: Apache-2.0 */
/** The atomic operations. docs/internals/segment.md has the whole argument; in short:
 *
 *  Writers hold the write permits of all stripes they touch, taken in ascending order, for as long as they store. Large reads hold read
 *  permits of all theirs. Small reads take none: they copy, and use the copy if no writer was in the stripes meanwhile, which the stripes'
 *  sequence numbers tell. What a crash leaves undone is in the writer's redo record (redo.h).
 *
 *  Order inside a write:
 *      fill the record | gate | permits | sequences odd | record valid | preserve pages | store | record invalid | sequences even | permits back | leave
 *  Where changes are recorded (recording.h), that comes after the stores, with the permits held.
 *  Lock order: the gate (nobody waits there), the stripes, ascending. Nothing else is taken in here. Lines that a prepared transaction has locked
 *  (lines.h) are looked at with the permits held, or between the two looks at the sequence numbers; nobody waits for one in here. */
#include <string.h>

#include "storage/segment/changes/recording.h"
#include "storage/segment/contract.h"
#include "storage/segment/copy.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "storage/segment/semaphore.h"
#include "storage/segment/stripe_stamp.h"

#define OPTIMISTIC_BYTES_MAX 8192u /* longer copies would too often be in vain beside writers, and taking permits is lost in their cost */
#define OPTIMISTIC_TRIES 3
_Static_assert(OPTIMISTIC_BYTES_MAX <= STRIPE_BYTES, "an optimistic read touches at most two stripes");

/* The stripes of one range. */
struct span {
    struct stripe *first, *last;
};

/* length > 0 */
static ALWAYS_INLINE struct span span_of(const struct segment *segment, uint64_t offset, uint64_t length)
{
    return (struct span){&segment->stripes[offset >> STRIPE_SHIFT], &segment->stripes[(offset + length - 1) >> STRIPE_SHIFT]};
}

/* Most operations are short and touch one stripe: code that is made for just that takes half the instructions. NULL: this one is not. */
static ALWAYS_INLINE struct stripe *short_in_stripe(const struct segment *segment, uint64_t offset, uint64_t length)
{
    return copy_is_short(length) && offset % STRIPE_BYTES + length <= STRIPE_BYTES ? &segment->stripes[offset >> STRIPE_SHIFT] : NULL;
}

void segment_prefetch(const struct segment *segment, uint64_t offset)
{
    __builtin_prefetch(segment->bytes + offset);
    __builtin_prefetch(&segment->stripes[offset >> STRIPE_SHIFT]);
}

void segment_prefetch_write(const struct segment *segment, uint64_t offset)
{
    segment_prefetch(segment, offset);
    __builtin_prefetch(&segment->preserve.writes[offset / PAGE_BYTES], 1);
    if (atomic_load_explicit(segment->preserve.cap_word, memory_order_relaxed) & 1u) /* each write looks whether its page is preserved */
        __builtin_prefetch(&segment->preserve.page_epoch[offset / PAGE_BYTES]);
}

/* ---- permits and sequences of a span ---- */

static ALWAYS_INLINE bool take_read(struct span span, bool wait)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++) {
        if (wait) {
            semaphore_read(stripe);
        } else if (!semaphore_read_try(stripe)) {
            while (stripe-- > span.first)
                semaphore_read_release(stripe);
            return false;
        }
    }
    return true;
}

static ALWAYS_INLINE void give_read(struct span span)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++)
        semaphore_read_release(stripe);
}

static ALWAYS_INLINE bool take_write(struct span span, bool wait)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++) {
        if (wait) {
            semaphore_write(stripe);
        } else if (!semaphore_write_try(stripe)) {
            while (stripe-- > span.first)
                semaphore_write_release(stripe);
            return false;
        }
    }
    return true;
}

static ALWAYS_INLINE void give_write(struct span span)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++)
        semaphore_write_release(stripe);
}

/* Make the sequences odd; are there locks of transactions in any of the stripes? */
static ALWAYS_INLINE bool begin_stores(struct span span)
{
    uint64_t before = sequence_begin(span.first);
    for (struct stripe *stripe = span.first + 1; __builtin_expect(stripe <= span.last, 0); stripe++)
        before |= sequence_begin(stripe);
    return before & LAYOUT_SEQUENCE_LOCKED;
}

static ALWAYS_INLINE void end_stores(struct span span)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++)
        sequence_end(stripe);
}

/* Is a line of the range locked by a transaction? A read or write permit of each stripe is held. */
static ALWAYS_INLINE bool meets_lock(const struct segment *segment, struct span span, uint64_t offset, uint64_t length, bool write)
{
    for (struct stripe *stripe = span.first; stripe <= span.last; stripe++)
        if (__builtin_expect(sequence_is_locked(stripe), 0))
            return lines_meet(&segment->lines, segment->stripes, offset, length, write);
    return false;
}

/* ---- reads ---- */

/* Copy without permits; BUSY when a writer was there. Nothing in shared memory is changed. Two stripes: both sequences are even before
 * the copy and the same after it, so between the last of the first looks and the first of the second looks no writer was in either, and no
 * lock came or went. */
static ALWAYS_INLINE enum segment_outcome read_optimistic(const struct segment *segment, struct span span, uint64_t offset, uint64_t length,
                                                          void *buf, bool see_locks)
{
    uint64_t first = atomic_load_explicit(&span.first->sequence, memory_order_acquire);
    uint64_t last = atomic_load_explicit(&span.last->sequence, memory_order_acquire);
    if ((first | last) & (see_locks ? LAYOUT_SEQUENCE_STORING : LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED))
        return SEGMENT_BUSY;
    bool locked = see_locks && lines_meet(&segment->lines, segment->stripes, offset, length, false);
    if (!locked)
        copy_out(buf, segment->bytes + offset, length);
    copy_fence_after_loads();
    if (atomic_load_explicit(&span.first->sequence, memory_order_relaxed) != first ||
        atomic_load_explicit(&span.last->sequence, memory_order_relaxed) != last)
        return SEGMENT_BUSY;
    return locked ? SEGMENT_LOCKED : SEGMENT_DONE;
}

/* The same for a short range in one stripe. */
static ALWAYS_INLINE bool read_short(const struct segment *segment, const struct stripe *stripe, uint64_t offset, uint64_t length, void *buf)
{
    uint64_t sequence = atomic_load_explicit(&stripe->sequence, memory_order_acquire);
    if (sequence & (LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED))
        return false;
    copy_out(buf, segment->bytes + offset, length);
    copy_fence_after_loads();
    return atomic_load_explicit(&stripe->sequence, memory_order_relaxed) == sequence;
}

static enum segment_outcome read_with_permits(struct segment *segment, struct span span, uint64_t offset, uint64_t length, void *buf, bool wait)
{
    if (!take_read(span, wait))
        return SEGMENT_BUSY;
    bool locked = meets_lock(segment, span, offset, length, false);
    if (!locked)
        memcpy(buf, segment->bytes + offset, length);
    give_read(span);
    return locked ? SEGMENT_LOCKED : SEGMENT_DONE;
}

/* Large, or in a stripe with locks, or beside a writer. Out of line, so that other reads do not pay for its registers. */
static __attribute__((noinline)) enum segment_outcome read_slowly(struct segment *segment, struct span span, uint64_t offset, uint64_t length,
                                                                  void *buf, bool wait)
{
    if (length <= OPTIMISTIC_BYTES_MAX) {
        for (int i = 1; i < OPTIMISTIC_TRIES; i++) { /* one was in vain already */
            enum segment_outcome outcome = read_optimistic(segment, span, offset, length, buf, true);
            if (outcome != SEGMENT_BUSY)
                return outcome;
        }
        if (!wait)
            return SEGMENT_BUSY;
    }
    return read_with_permits(segment, span, offset, length, buf, wait);
}

static __attribute__((noinline)) enum segment_outcome read_range(struct segment *segment, uint64_t offset, uint64_t length, void *buf, bool wait)
{
    if (length == 0)
        return SEGMENT_DONE;
    struct span span = span_of(segment, offset, length);
    if (length <= OPTIMISTIC_BYTES_MAX && read_optimistic(segment, span, offset, length, buf, false) == SEGMENT_DONE)
        return SEGMENT_DONE;
    return read_slowly(segment, span, offset, length, buf, wait);
}

enum segment_outcome segment_read(struct segment *segment, uint64_t offset, uint64_t length, void *buf, bool wait)
{
    contract_begin(segment, offset, length);
    struct stripe *stripe = short_in_stripe(segment, offset, length);
    if (stripe && read_short(segment, stripe, offset, length, buf))
        return SEGMENT_DONE;
    return contract_end(read_range(segment, offset, length, buf, wait), wait);
}

struct segment_mapping segment_get_mapping(const struct segment *segment)
{
    return (struct segment_mapping){segment->bytes, segment->stripes, segment->preserve.writes, segment->sessions.table, segment->sessions.count};
}

const uint8_t *segment_look(const struct segment *segment, struct segment_glance *glance, uint64_t offset, uint64_t length)
{
    uint64_t stripe = offset >> STRIPE_SHIFT;
    MC_ASSERT(glance->count < SEGMENT_GLANCES && length > 0 && offset < segment->size && length <= segment->size - offset);
    uint64_t sequence = atomic_load_explicit(&segment->stripes[stripe].sequence, memory_order_acquire);
    if (COPY_ATOMICALLY || offset % STRIPE_BYTES + length > STRIPE_BYTES || sequence & (LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED))
        return NULL;
    glance->stripe[glance->count] = stripe;
    glance->sequence[glance->count++] = sequence;
    return segment->bytes + offset;
}

/* Each sequence was even before the first load from its stripe, and is the same after the last load from any. So between the last segment_look() and the first
 * load here, no writer was in any of them. */
bool segment_stood_still(const struct segment *segment, const struct segment_glance *glance)
{
    bool same = true;
    copy_fence_after_loads();
    for (uint32_t i = 0; i < glance->count; i++)
        same &= atomic_load_explicit(&segment->stripes[glance->stripe[i]].sequence, memory_order_relaxed) == glance->sequence[i];
    return same;
}

const void *segment_hold_try(struct segment *segment, uint64_t offset, uint64_t length)
{
    contract_begin(segment, offset, length);
    if (length == 0)
        return segment->bytes + offset;
    struct span span = span_of(segment, offset, length);
    if (!take_read(span, false))
        return NULL;
    if (meets_lock(segment, span, offset, length, false)) {
        give_read(span);
        return NULL;
    }
    contract_held += MC_DEBUG;
    return segment->bytes + offset;
}

void segment_release(struct segment *segment, uint64_t offset, uint64_t length)
{
    contract_begin(segment, offset, length);
    if (length == 0)
        return;
    give_read(span_of(segment, offset, length));
    contract_held -= MC_DEBUG;
}

/* ---- writes to one range ---- */

/* From the locks of a transaction, with nothing stored. */
static __attribute__((noinline, cold)) enum segment_outcome turn_back(struct segment *segment, uint32_t writer, uint32_t ticket, struct span span)
{
    end_stores(span);
    give_write(span);
    gate_leave(&segment->gate, writer, ticket);
    return SEGMENT_LOCKED;
}

/* changes: NULL, or where they are recorded. FROZEN also if it is NULL and they are to be. */
static ALWAYS_INLINE enum segment_outcome write_span(struct segment *segment, uint32_t writer, struct span span, uint64_t offset, uint64_t length,
                                                     const void *data, bool wait, struct change_log *changes)
{
    MC_ASSERT(length <= segment->redo_bytes);
    struct redo_record *redo = redo_of(segment, writer);
    bool one_store = !copy_is_short(length) && copy_is_one_store(offset, length);
    if (!one_store)
        redo_fill(redo, offset, length, data);
    uint32_t ticket = changes ? gate_enter_recording(&segment->gate, writer) : gate_enter(&segment->gate, writer);
    if (ticket == 0)
        return SEGMENT_FROZEN;
    if (!take_write(span, wait)) {
        gate_leave(&segment->gate, writer, ticket);
        return SEGMENT_BUSY;
    }
    if (__builtin_expect(begin_stores(span), 0) && lines_meet(&segment->lines, segment->stripes, offset, length, true))
        return turn_back(segment, writer, ticket, span);
    if (one_store)
        redo_store_word_locked(&segment->preserve, offset, length, data);
    else
        redo_store_range_locked(&segment->preserve, redo, offset, length);
    recording_put_range_if_on(changes, offset, length);
    end_stores(span);
    give_write(span);
    gate_leave(&segment->gate, writer, ticket);
    return SEGMENT_DONE;
}

static __attribute__((noinline)) enum segment_outcome write_range(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t length,
                                                                  const void *data, bool wait, struct change_log *changes)
{
    return length ? write_span(segment, writer, span_of(segment, offset, length), offset, length, data, wait, changes) : SEGMENT_DONE;
}

/* A write that must reserve log space, or that started just before recording did. */
static __attribute__((noinline)) enum segment_outcome write_recorded(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t length,
                                                                     const void *data, bool wait)
{
    uint64_t room = recording_range_bytes(length);
    struct change_log *changes;
    enum segment_outcome outcome;
    do {
        changes = segment->changes;
        if (!recording_begin(&changes, room, wait))
            return SEGMENT_BUSY;
        outcome = write_range(segment, writer, offset, length, data, wait, changes);
        recording_end(changes, room);
    } while (has_to_record(segment, outcome));
    return contract_end_change(segment, writer, outcome, wait);
}

enum segment_outcome segment_write(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t length, const void *data, bool wait)
{
    struct change_log *changes = segment->changes;
    contract_begin_change(segment, writer, offset, length);
    if (changes && !recording_may_skip_reserve(changes, recording_range_bytes(length)))
        return write_recorded(segment, writer, offset, length, data, wait);
    struct stripe *stripe = short_in_stripe(segment, offset, length);
    enum segment_outcome outcome = stripe ? write_span(segment, writer, (struct span){stripe, stripe}, offset, length, data, wait, changes)
                                          : write_range(segment, writer, offset, length, data, wait, changes);
    if (has_to_record(segment, outcome))
        return write_recorded(segment, writer, offset, length, data, wait);
    return contract_end_change(segment, writer, outcome, wait);
}

/* FROZEN: changes is NULL, and they are to be recorded. */
static enum segment_outcome restore_write(struct segment *segment, uint64_t offset, uint64_t length, const void *data, uint64_t zero_bytes, bool wait,
                                          struct change_log *changes)
{
    struct span span = span_of(segment, offset, length + zero_bytes);
    if (!take_write(span, wait))
        return SEGMENT_BUSY;
    if (!changes && segment->changes) { /* who fills a copy reads the stripes after it has seen to that */
        give_write(span);
        return SEGMENT_FROZEN;
    }
    (void)begin_stores(span);
    preserve_count_range(&segment->preserve, atomic_load(segment->preserve.cap_word), offset, length + zero_bytes);
    copy_fence_before_stores();
    if (!changes) /* at a server's start */
        journaled_mark_missing(segment, offset, length + zero_bytes);
    redo_restore_locked(segment->bytes, offset, length, data, zero_bytes);
    recording_put_range_if_on(changes, offset, length + zero_bytes);
    end_stores(span);
    give_write(span);
    return SEGMENT_DONE;
}

/* Piece by piece: there may be more zeros than a record can have. A piece that cannot be stored now is stored again with all others. */
static enum segment_outcome restore_recorded(struct segment *segment, uint64_t offset, uint64_t length, const void *data, uint64_t zero_bytes, bool wait)
{
    uint64_t room = recording_range_bytes(STRIPE_BYTES);
    for (uint64_t at = 0, bytes = length + zero_bytes; at < bytes;) {
        uint64_t piece = at < length ? length - at : bytes - at, zeros;
        piece = piece < STRIPE_BYTES ? piece : STRIPE_BYTES;
        zeros = at < length ? 0 : piece;
        struct change_log *changes = segment->changes;
        if (!recording_begin(&changes, room, wait))
            return SEGMENT_BUSY;
        enum segment_outcome outcome = restore_write(segment, offset + at, piece - zeros, zeros ? NULL : (const uint8_t *)data + at, zeros, wait, changes);
        recording_end(changes, room);
        if (outcome == SEGMENT_BUSY)
            return outcome;
        at += outcome == SEGMENT_DONE ? piece : 0;
    }
    return SEGMENT_DONE;
}

bool segment_restore_write(struct segment *segment, uint64_t offset, uint64_t length, const void *data, uint64_t zero_bytes, bool try)
{
    MC_ASSERT(length + zero_bytes >= length);
    contract_begin(segment, offset, length + zero_bytes);
    CONTRACT(atomic_load(&segment->header->restoring) == SEGMENT_RESTORE_PART);
    if (length + zero_bytes == 0)
        return true;
    enum segment_outcome outcome = segment->changes ? SEGMENT_FROZEN : restore_write(segment, offset, length, data, zero_bytes, !try, NULL);
    if (outcome == SEGMENT_FROZEN)
        outcome = restore_recorded(segment, offset, length, data, zero_bytes, !try);
    return outcome == SEGMENT_DONE;
}

/* Add b to the word, or, if is_cas, replace a by b. */
static ALWAYS_INLINE enum segment_outcome update_word(struct segment *segment, uint32_t writer, uint64_t offset, bool is_cas, uint64_t a,
                                                      uint64_t b, uint64_t *before, bool wait, struct change_log *changes)
{
    struct span span = span_of(segment, offset, ATOMIC_WORD_BYTES);
    struct redo_record *redo = redo_of(segment, writer);
    uint32_t ticket = changes ? gate_enter_recording(&segment->gate, writer) : gate_enter(&segment->gate, writer);
    if (ticket == 0)
        return SEGMENT_FROZEN;
    if (!take_write(span, wait)) {
        gate_leave(&segment->gate, writer, ticket);
        return SEGMENT_BUSY;
    }
    uint64_t word;
    memcpy(&word, segment->bytes + offset, sizeof word);
    *before = word;
    if (is_cas && word != a) { /* which is a read */
        bool locked = meets_lock(segment, span, offset, ATOMIC_WORD_BYTES, true);
        give_write(span);
        gate_leave(&segment->gate, writer, ticket);
        return locked ? SEGMENT_LOCKED : SEGMENT_DONE;
    }
    if (__builtin_expect(begin_stores(span), 0) && lines_meet(&segment->lines, segment->stripes, offset, ATOMIC_WORD_BYTES, true))
        return turn_back(segment, writer, ticket, span);
    word = is_cas ? b : word + b;
    if (copy_is_one_store(offset, sizeof word)) {
        redo_store_word_locked(&segment->preserve, offset, sizeof word, &word);
    } else {
        redo_fill(redo, offset, sizeof word, &word);
        redo_store_locked(&segment->preserve, redo);
    }
    recording_put_range_if_on(changes, offset, sizeof word);
    end_stores(span);
    give_write(span);
    gate_leave(&segment->gate, writer, ticket);
    return SEGMENT_DONE;
}

static __attribute__((noinline)) enum segment_outcome update_recorded(struct segment *segment, uint32_t writer, uint64_t offset, bool is_cas, uint64_t a,
                                                                      uint64_t b, uint64_t *before, bool wait)
{
    uint64_t room = recording_range_bytes(ATOMIC_WORD_BYTES);
    struct change_log *changes;
    enum segment_outcome outcome;
    contract_begin_change(segment, writer, offset, ATOMIC_WORD_BYTES);
    do {
        changes = segment->changes;
        if (!recording_begin(&changes, room, wait))
            return SEGMENT_BUSY;
        outcome = update_word(segment, writer, offset, is_cas, a, b, before, wait, changes);
        recording_end(changes, room);
    } while (has_to_record(segment, outcome));
    return contract_end_change(segment, writer, outcome, wait);
}

enum segment_outcome segment_add(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t delta, uint64_t *before, bool wait)
{
    if (__builtin_expect(segment->changes != NULL, 0))
        return update_recorded(segment, writer, offset, false, 0, delta, before, wait);
    contract_begin_change(segment, writer, offset, ATOMIC_WORD_BYTES);
    enum segment_outcome outcome = update_word(segment, writer, offset, false, 0, delta, before, wait, NULL);
    if (has_to_record(segment, outcome))
        return update_recorded(segment, writer, offset, false, 0, delta, before, wait);
    return contract_end_change(segment, writer, outcome, wait);
}

enum segment_outcome segment_cas(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t expected, uint64_t desired, uint64_t *found,
                                 bool wait)
{
    if (__builtin_expect(segment->changes != NULL, 0))
        return update_recorded(segment, writer, offset, true, expected, desired, found, wait);
    contract_begin_change(segment, writer, offset, ATOMIC_WORD_BYTES);
    enum segment_outcome outcome = update_word(segment, writer, offset, true, expected, desired, found, wait, NULL);
    if (has_to_record(segment, outcome))
        return update_recorded(segment, writer, offset, true, expected, desired, found, wait);
    return contract_end_change(segment, writer, outcome, wait);
}
