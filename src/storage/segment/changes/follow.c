/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/follow.h"

#include <inttypes.h>
#include <string.h>

#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/fill.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/copy.h"
#include "storage/segment/redo.h"

/* ---- validation ---- */

static bool is_inside(uint64_t place, uint64_t bytes, uint64_t start, uint64_t length)
{
    return place >= start && bytes <= length && place - start <= length - bytes;
}

static bool is_allowed(const struct segment *segment, const struct change_range *range)
{
    static const enum layout_kind kinds[] = {LAYOUT_DATA, LAYOUT_WRITES, LAYOUT_TRANSACTIONS};
    const struct layout_fixed *fixed = &segment->header->fixed;
    uint64_t place = range->place & ~(CHANGE_OVERFLOW | CHANGE_ZEROS);
    if (range->place & CHANGE_COMPARE)
        return (range->place & ~CHANGE_COMPARE) < segment_stripes(segment) && range->length == sizeof(struct stripe_sum);
    if (range->place & CHANGE_OVERFLOW)
        return range->place & CHANGE_ZEROS ? place % PAGE_BYTES == 0 : range->length > 0; /* overflow_follow() checks the bounds */
    if (range->place & CHANGE_ZEROS)
        return false;
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        const struct layout_section *section = layout_section(fixed->section, fixed->section_count, kinds[i]);
        if (is_inside(place, range->length, section->offset, section->bytes))
            return true;
    }
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        if (is_inside(place, range->length, change_fields[i].offset, change_fields[i].bytes))
            return true;
    return false;
}

/* Validates a record. Returns its length, or 0 if it is malformed. */
static uint64_t check_record(const struct segment *segment, const uint8_t *at, uint64_t bytes)
{
    const struct change_record *record = (const void *)at;
    if (bytes < sizeof *record)
        return 0;
    uint64_t length = atomic_load_explicit(&record->bytes, memory_order_relaxed), ranges = record->range_count * sizeof record->range[0];
    if (length % 8 != 0 || length < sizeof *record || length > bytes || ranges > length - sizeof *record)
        return 0;
    uint64_t room = length - sizeof *record - ranges;
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        uint64_t follow = range->place & CHANGE_ZEROS ? 0 : range->length;
        if (follow > room || !is_allowed(segment, range))
            return 0;
        if (!(range->place & (CHANGE_OVERFLOW | CHANGE_ZEROS | CHANGE_COMPARE)))
            __builtin_prefetch(segment->object.base + range->place, 1); /* about to be written */
        room -= follow;
    }
    return length;
}

/* ---- storing ---- */

/* Allocates the memory that a record needs outside the segment. Returns false if out of memory. */
static bool allocate_for_record(struct segment *segment, const struct change_record *record)
{
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        if (range->place & CHANGE_COMPARE && !fill_state_alloc(segment))
            return false;
        if (!(range->place & CHANGE_COMPARE) && range->place & CHANGE_OVERFLOW && !(range->place & CHANGE_ZEROS) &&
            !overflow_follow(&segment->sessions.overflow, range->place & ~CHANGE_OVERFLOW, range->length))
            return false;
    }
    return true;
}

static void store_record(struct segment *segment, const struct change_record *record)
{
    const uint8_t *from = (const uint8_t *)(record->range + record->range_count);
    for (uint32_t i = 0; i < record->range_count; i++) {
        uint64_t place = record->range[i].place & ~(CHANGE_OVERFLOW | CHANGE_ZEROS), length = record->range[i].length;
        if (place & CHANGE_COMPARE) {
            struct stripe_sum sum;
            memcpy(&sum, from, sizeof sum);
            fill_compare(segment, (uint32_t)(place & ~CHANGE_COMPARE), &sum);
            from += length;
            continue;
        }
        if (record->range[i].place & CHANGE_ZEROS) {
            overflow_follow_free(&segment->sessions.overflow, place, length);
            continue;
        }
        bool in_annex = record->range[i].place & CHANGE_OVERFLOW;
        if (segment->object.is_filled_next && length >= PAGE_BYTES && !in_annex)
            object_write(&segment->object, place, from, length);
        else
            copy_in((in_annex ? segment->sessions.overflow.base : segment->object.base) + place, from, length);
        from += length;
    }
}

/* Applies all records in a valid redo record and stores their end position. Idempotent. */
static void store_batch(struct segment *segment, struct follow_record *follow)
{
    struct layout_copy *copy = &segment->header->copy;
    for (uint64_t at = 0; at < follow->bytes;) {
        const struct change_record *record = (const void *)(follow->records + at);
        store_record(segment, record);
        at += atomic_load_explicit(&record->bytes, memory_order_relaxed);
    }
    atomic_store(&copy->reign, follow->reign);
    atomic_store(&copy->record, follow->end);
    atomic_store_explicit(&follow->valid, REDO_INVALID, memory_order_release);
}

/* ---- applying ---- */

uint64_t segment_applied(const struct segment *segment, uint64_t *reign)
{
    *reign = atomic_load(&segment->header->copy.reign);
    return atomic_load(&segment->header->copy.record);
}

static void start_following(struct segment *segment, uint64_t reign, uint64_t first, bool filling)
{
    struct layout_copy *copy = &segment->header->copy;
    MC_ASSERT(reign != 0);
    atomic_store(&copy->reign, 0); /* after a crash here, the copy follows no primary */
    atomic_store(&copy->filling, filling);
    atomic_store(&copy->record, first);
    atomic_store(&copy->reign, reign);
}

void segment_follow(struct segment *segment, uint64_t reign, uint64_t first)
{
    start_following(segment, reign, first, true);
}

void segment_follow_equal(struct segment *segment, uint64_t reign)
{
    start_following(segment, reign, 0, false);
}

uint64_t segment_source_id(const struct segment *segment)
{
    return atomic_load(&segment->header->copy.bytes_id);
}

bool segment_is_filling(const struct segment *segment)
{
    return atomic_load(&segment->header->copy.filling);
}

/* Applies as many complete records as fit into the redo record, and sets *done to their total size. */
static enum mcomp_status apply_batch(struct segment *segment, uint64_t reign, uint64_t first, const uint8_t *records, size_t bytes, size_t *done,
                                     struct err *err)
{
    struct follow_record *follow = (void *)redo_of(segment, 0);
    uint64_t room = segment->redo_stride - sizeof *follow, length;
    for (*done = 0; *done < bytes; *done += length) {
        length = check_record(segment, records + *done, bytes - *done);
        bool valid = length > 0 && length <= room, fits = valid && *done + length <= room;
        if (fits && allocate_for_record(segment, (const void *)(records + *done)))
            continue;
        if (*done > 0) /* apply the preceding records first */
            break;
        if (fits)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "no memory for the long record of a transaction");
        return err_set(err, MCOMP_DATA_LOSS, "the record of changes at %" PRIu64 " makes no sense for this segment", first);
    }
    copy_compiler_barrier(); /* the previous batch must be invalidated before it is overwritten */
    memcpy(follow->records, records, *done);
    follow->bytes = (uint32_t)*done;
    follow->reign = reign;
    follow->end = first + *done;
    atomic_store_explicit(&follow->valid, REDO_VALID_FOLLOWED, memory_order_release);
    store_batch(segment, follow);
    return MCOMP_OK;
}

/* Applies records without a redo record. Used for journal replay, where a crash discards the segment and so needs no recovery. */
static enum mcomp_status apply_without_redo(struct segment *segment, uint64_t first, const uint8_t *records, size_t bytes, struct err *err)
{
    struct layout_copy *copy = &segment->header->copy;
    for (uint64_t at = 0, length; at < bytes; at += length) {
        length = check_record(segment, records + at, bytes - at);
        if (length == 0)
            return err_set(err, MCOMP_DATA_LOSS, "the record of changes at %" PRIu64 " makes no sense for this segment", first + at);
        if (!allocate_for_record(segment, (const void *)(records + at)))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "no memory for the long record of a transaction");
        store_record(segment, (const void *)(records + at));
        atomic_store_explicit(&copy->record, first + at + length, memory_order_relaxed);
    }
    return MCOMP_OK;
}

enum mcomp_status segment_apply(struct segment *segment, uint64_t reign, uint64_t first, const uint8_t *records, size_t bytes, struct err *err)
{
    uint64_t last_reign, applied = segment_applied(segment, &last_reign);
    MC_ASSERT(reign != 0 && (uintptr_t)records % 8 == 0);
    if (first > applied || reign != last_reign)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "records of reign %" PRIu64 " begin at %" PRIu64 ", but this copy has reign %" PRIu64 " up to %" PRIu64,
                       reign, first, last_reign, applied);
    while (bytes > 0 && first < applied) {
        uint64_t length = check_record(segment, records, bytes);
        if (length == 0 || length > applied - first)
            return err_set(err, MCOMP_DATA_LOSS, "the record of changes at %" PRIu64 " is not the one that was applied", first);
        records += length;
        first += length;
        bytes -= length;
    }
    if (atomic_load(&segment->header->needs) & LAYOUT_NEEDS_REPLAY)
        return apply_without_redo(segment, first, records, bytes, err);
    enum mcomp_status code = MCOMP_OK;
    for (size_t done; code == MCOMP_OK && bytes > 0; records += done, first += done, bytes -= done)
        code = apply_batch(segment, reign, first, records, bytes, &done, err);
    return code;
}

enum mcomp_status follow_recover(struct segment *segment, struct err *err)
{
    struct follow_record *follow = (void *)redo_at(segment->header, segment->object.base, 0);
    uint64_t room = layout_redo_section(segment->header)->element_bytes - sizeof *follow;
    if (atomic_load_explicit(&follow->valid, memory_order_acquire) != REDO_VALID_FOLLOWED)
        return MCOMP_OK;
    bool valid = follow->bytes <= room;
    for (uint64_t at = 0, length; valid && at < follow->bytes; at += length) {
        length = check_record(segment, follow->records + at, follow->bytes - at);
        valid = length > 0 && allocate_for_record(segment, (const void *)(follow->records + at));
    }
    if (!valid)
        return err_set(err, MCOMP_DATA_LOSS, "the records that the last process was applying are damaged; delete this copy, and let it be filled again");
    store_batch(segment, follow);
    return MCOMP_OK;
}
