/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/follow.h"

#include <inttypes.h>
#include <string.h>

#include "base/test_defects.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/logged_update.h"
#include "storage/segment/changes/resync.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/copy.h"
#include "storage/segment/numeric/kernels.h"
#include "storage/segment/redo.h"

/* ---- validation ---- */

static bool is_inside(uint64_t offset, uint64_t bytes, uint64_t start, uint64_t length)
{
    return offset >= start && bytes <= length && offset - start <= length - bytes;
}

/* The sections that records may modify. They are looked up once for many records. */
struct writable_sections {
    const struct layout_section *data, *writes, *transactions;
};

static struct writable_sections find_writable_sections(const struct segment *segment)
{
    const struct layout_fixed *fixed = &segment->header->fixed;
    return (struct writable_sections){.data = layout_section(fixed->section, fixed->section_count, LAYOUT_DATA),
                                      .writes = layout_section(fixed->section, fixed->section_count, LAYOUT_WRITES),
                                      .transactions =
                                          layout_section(fixed->section, fixed->section_count, LAYOUT_TRANSACTIONS)};
}

/* Returns true if the range is in a writable section. Such a range has no flags in its offset. */
static inline bool is_in_section(const struct writable_sections *sections, const struct change_range *range)
{
    return is_inside(range->offset, range->length, sections->data->offset, sections->data->bytes) ||
           is_inside(range->offset, range->length, sections->writes->offset, sections->writes->bytes) ||
           is_inside(range->offset, range->length, sections->transactions->offset, sections->transactions->bytes);
}

/* Validates a range that is not in a section: a checksum, a part of the overflow area, or a field of the header. */
static bool is_valid_special_range(const struct segment *segment, const struct change_range *range)
{
    uint64_t offset = range->offset & ~(CHANGE_OVERFLOW | CHANGE_ZEROS);
    if (range->offset & CHANGE_COMPARE)
        return (range->offset & ~CHANGE_COMPARE) < segment_stripe_count(segment) &&
               range->length == sizeof(struct stripe_checksum);
    if (range->offset & CHANGE_OVERFLOW)
        /* overflow_mirror_alloc() checks the bounds */
        return range->offset & CHANGE_ZEROS ? offset % PAGE_BYTES == 0 : range->length > 0;
    if (range->offset & CHANGE_ZEROS)
        return false;
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        if (is_inside(offset, range->length, change_fields[i].offset, change_fields[i].bytes))
            return true;
    return false;
}

/* Decodes the update in a record's first range, and sets *offset to where it starts in the segment object. */
static bool decode_update(const struct change_record *record, struct logged_update *update, uint64_t *offset)
{
    *offset = record->range[0].offset & ~CHANGE_UPDATE;
    return logged_update_decode(update, *offset, (const uint8_t *)(record->range + record->range_count),
                                record->range[0].length);
}

static bool is_valid_update(const struct writable_sections *sections, const struct change_record *record)
{
    struct logged_update update;
    uint64_t offset;
    return decode_update(record, &update, &offset) &&
           is_inside(offset, update.length, sections->data->offset, sections->data->bytes);
}

/* Validates a record. Returns its length, or 0 if it is malformed. */
static uint64_t check_record(const struct segment *segment, const struct writable_sections *sections, const uint8_t *at,
                             uint64_t bytes)
{
    const struct change_record *record = (const void *)at;
    if (bytes < sizeof *record)
        return 0;
    uint64_t length = atomic_load_explicit(&record->bytes, memory_order_relaxed),
             ranges = record->range_count * sizeof record->range[0];
    if (length % 8 != 0 || length < sizeof *record || length > bytes || ranges > length - sizeof *record)
        return 0;
    uint64_t capacity = length - sizeof *record - ranges;
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        uint64_t follow = range->offset & CHANGE_ZEROS ? 0 : range->length;
        if (follow > capacity)
            return 0;
        if (is_in_section(sections, range))
            __builtin_prefetch(segment->object.base + range->offset, 1); /* about to be written */
        else if (range->offset & CHANGE_UPDATE ? i > 0 || follow != range->length || !is_valid_update(sections, record)
                                               : !is_valid_special_range(segment, range))
            return 0;
        capacity -= follow;
    }
    return length;
}

/* ---- storing ---- */

/* Allocates the memory that a record needs outside the segment. Returns false if out of memory. */
static bool allocate_for_record(struct segment *segment, const struct change_record *record)
{
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        if (range->offset & CHANGE_COMPARE && !resync_receiver_alloc(segment))
            return false;
        if (!(range->offset & CHANGE_COMPARE) && range->offset & CHANGE_OVERFLOW && !(range->offset & CHANGE_ZEROS) &&
            !overflow_mirror_alloc(&segment->sessions.overflow, range->offset & ~CHANGE_OVERFLOW, range->length))
            return false;
    }
    return true;
}

/* Computes the update of a valid record, from where `progress` says. With NULL, it cannot be resumed. */
static void compute_update(struct segment *segment, const struct change_record *record,
                           struct update_progress *progress)
{
    struct logged_update update;
    uint64_t offset;
    bool is_valid = decode_update(record, &update, &offset);
    MC_ASSERT(is_valid);
    uint8_t *row = segment->object.base + offset;
    if (progress && !DEFECT(BACKUP_REPEATS_UPDATE))
        (void)kernels_update_in_place(&update.arithmetic, row, update.length, progress);
    else
        kernels_update_part(&update.arithmetic, update.length, row, 0, update.length);
}

static void store_record(struct segment *segment, const struct change_record *record, struct update_progress *progress)
{
    const uint8_t *from = (const uint8_t *)(record->range + record->range_count);
    for (uint32_t i = 0; i < record->range_count; i++) {
        uint64_t offset = record->range[i].offset & ~(CHANGE_OVERFLOW | CHANGE_ZEROS), length = record->range[i].length;
        if (offset & CHANGE_UPDATE) {
            compute_update(segment, record, progress);
            from += length;
            continue;
        }
        if (offset & CHANGE_COMPARE) {
            struct stripe_checksum sum;
            memcpy(&sum, from, sizeof sum);
            stripe_compare_checksum(segment, (uint32_t)(offset & ~CHANGE_COMPARE), &sum);
            from += length;
            continue;
        }
        if (record->range[i].offset & CHANGE_ZEROS) {
            overflow_mirror_free(&segment->sessions.overflow, offset, length);
            continue;
        }
        bool in_overflow = record->range[i].offset & CHANGE_OVERFLOW;
        if (segment->object.is_filled_next && length >= PAGE_BYTES && !in_overflow)
            object_write(&segment->object, offset, from, length);
        else
            copy_in((in_overflow ? segment->sessions.overflow.base : segment->object.base) + offset, from, length);
        from += length;
    }
}

/* Returns the progress of a batch that consists of an update's record. */
static struct update_progress *get_progress(struct backup_redo_record *follow)
{
    return (struct update_progress *)(void *)(follow->records + follow->bytes);
}

/* Applies all change records that are staged in the redo record, and stores their end position. Idempotent. */
static void store_batch(struct segment *segment, struct backup_redo_record *follow)
{
    struct layout_copy *copy = &segment->header->copy;
    for (uint64_t at = 0; at < follow->bytes;) {
        const struct change_record *record = (const void *)(follow->records + at);
        store_record(segment, record, get_progress(follow));
        at += atomic_load_explicit(&record->bytes, memory_order_relaxed);
    }
    atomic_store(&copy->reign, follow->primary_epoch);
    atomic_store(&copy->record, follow->end);
    atomic_store_explicit(&follow->valid, REDO_INVALID, memory_order_release);
}

/* ---- applying ---- */

uint64_t segment_applied_position(const struct segment *segment, uint64_t *primary_epoch)
{
    *primary_epoch = atomic_load(&segment->header->copy.reign);
    return atomic_load(&segment->header->copy.record);
}

static void start_following(struct segment *segment, uint64_t primary_epoch, uint64_t first, bool filling)
{
    struct layout_copy *copy = &segment->header->copy;
    MC_ASSERT(primary_epoch != 0);
    /* clear the epoch first, so that after a crash here the copy belongs to no primary */
    atomic_store(&copy->reign, 0);
    atomic_store(&copy->filling, filling);
    atomic_store(&copy->record, first);
    atomic_store(&copy->reign, primary_epoch);
}

void backup_discard_redo(struct segment *segment)
{
    struct redo_record *redo;
    for (uint64_t i = 0; !DEFECT(REDO_OUTLIVES_RESYNC) && (redo = redo_at(segment->header, segment->object.base, i));
         i++)
        if (atomic_load(&redo->valid) != REDO_INVALID)
            atomic_store(&redo->valid, REDO_INVALID);
}

void segment_follow(struct segment *segment, uint64_t primary_epoch, uint64_t first)
{
    struct overflow_area *overflow = &segment->sessions.overflow;
    start_following(segment, primary_epoch, first, true);
    backup_discard_redo(segment);
    for (uint32_t i = 0; i < segment->sessions.count; i++)
        atomic_store(&segment->sessions.table[i].generation, 0);
    overflow_mirror_free(overflow, 0, (uint64_t)overflow->pages * PAGE_BYTES);
}

void segment_follow_in_sync(struct segment *segment, uint64_t primary_epoch)
{
    start_following(segment, primary_epoch, 0, false);
}

uint64_t segment_source_id(const struct segment *segment)
{
    return atomic_load(&segment->header->copy.bytes_id);
}

bool segment_is_resyncing(const struct segment *segment)
{
    return atomic_load(&segment->header->copy.filling);
}

/* Applies as many complete records as fit into the redo record, and sets *done to their total size. */
static enum mcomp_status apply_batch(struct segment *segment, uint64_t primary_epoch, uint64_t first,
                                     const uint8_t *records, size_t bytes, size_t *done, struct err *err)
{
    struct backup_redo_record *follow = (void *)redo_of(segment, 0);
    const struct writable_sections sections = find_writable_sections(segment);
    uint64_t capacity = segment->redo_stride - sizeof *follow, length;
    bool has_update = false;
    for (*done = 0; *done < bytes && !has_update; *done += length) {
        const struct change_record *record = (const void *)(records + *done);
        length = check_record(segment, &sections, records + *done, bytes - *done);
        bool is_update = length > 0 && change_record_has_update(record);
        if (is_update && *done > 0 && !DEFECT(UPDATE_SHARES_BATCH))
            break;
        uint64_t space = length + (is_update ? sizeof(struct update_progress) : 0);
        bool fits = length > 0 && *done + space <= capacity;
        if (fits && allocate_for_record(segment, record)) {
            has_update = is_update;
            continue;
        }
        if (*done > 0) /* apply the preceding records first */
            break;
        if (fits)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "no memory for the long record of a transaction");
        return err_set(err, MCOMP_DATA_LOSS, "the change record at %" PRIu64 " is invalid for this segment", first);
    }
    bool relays = recording_relays(segment->recorder);
    if (relays)
        recording_relay_begin(segment->recorder, records, *done);
    copy_compiler_barrier(); /* the previous batch must be invalidated before it is overwritten */
    memcpy(follow->records, records, *done);
    follow->bytes = (uint32_t)*done;
    follow->primary_epoch = primary_epoch;
    follow->end = first + *done;
    if (has_update) {
        atomic_store_explicit(&get_progress(follow)->window, 0, memory_order_relaxed);
        get_progress(follow)->exceptions = 0;
    }
    atomic_store_explicit(&follow->valid, REDO_VALID_FOLLOWED, memory_order_release);
    store_batch(segment, follow);
    if (relays)
        recording_relay_end(segment->recorder, records, *done);
    return MCOMP_OK;
}

/* Applies records without a redo record. Used for journal replay, where a crash discards the segment and so needs no
 * recovery. */
static enum mcomp_status apply_without_redo(struct segment *segment, uint64_t first, const uint8_t *records,
                                            size_t bytes, struct err *err)
{
    struct layout_copy *copy = &segment->header->copy;
    const struct writable_sections sections = find_writable_sections(segment);
    for (uint64_t at = 0, length; at < bytes; at += length) {
        length = check_record(segment, &sections, records + at, bytes - at);
        if (length == 0)
            return err_set(err, MCOMP_DATA_LOSS, "the change record at %" PRIu64 " is invalid for this segment",
                           first + at);
        if (!allocate_for_record(segment, (const void *)(records + at)))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "no memory for the long record of a transaction");
        store_record(segment, (const void *)(records + at), NULL);
        atomic_store_explicit(&copy->record, first + at + length, memory_order_relaxed);
    }
    return MCOMP_OK;
}

enum mcomp_status segment_apply(struct segment *segment, uint64_t primary_epoch, uint64_t first, const uint8_t *records,
                                size_t bytes, struct err *err)
{
    uint64_t last_epoch, applied = segment_applied_position(segment, &last_epoch);
    MC_ASSERT(primary_epoch != 0 && (uintptr_t)records % 8 == 0);
    if (first > applied || primary_epoch != last_epoch)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "records of epoch %" PRIu64 " begin at %" PRIu64 ", but this copy has epoch %" PRIu64
                       " up to %" PRIu64,
                       primary_epoch, first, last_epoch, applied);
    const struct writable_sections sections = find_writable_sections(segment);
    while (bytes > 0 && first < applied) {
        uint64_t length = check_record(segment, &sections, records, bytes);
        if (length == 0 || length > applied - first)
            return err_set(err, MCOMP_DATA_LOSS, "the change record at %" PRIu64 " is not the one that was applied",
                           first);
        records += length;
        first += length;
        bytes -= length;
    }
    if (atomic_load(&segment->header->needs) & LAYOUT_NEEDS_REPLAY)
        return apply_without_redo(segment, first, records, bytes, err);
    enum mcomp_status code = MCOMP_OK;
    for (size_t done; code == MCOMP_OK && bytes > 0; records += done, first += done, bytes -= done)
        code = apply_batch(segment, primary_epoch, first, records, bytes, &done, err);
    return code;
}

/* Returns true if the progress of a valid update fits into the redo record, and stays inside the update's range. */
static bool can_resume_update(struct backup_redo_record *follow, const struct change_record *record, uint64_t capacity)
{
    struct logged_update update;
    uint64_t offset;
    return follow->bytes % 8 == 0 && follow->bytes + sizeof(struct update_progress) <= capacity &&
           decode_update(record, &update, &offset) &&
           kernels_can_resume(&update.arithmetic, update.length, get_progress(follow));
}

enum mcomp_status backup_recover_redo(struct segment *segment, struct err *err)
{
    struct backup_redo_record *follow = (void *)redo_at(segment->header, segment->object.base, 0);
    uint64_t capacity = layout_redo_section(segment->header)->element_bytes - sizeof *follow;
    if (atomic_load_explicit(&follow->valid, memory_order_acquire) != REDO_VALID_FOLLOWED)
        return MCOMP_OK;
    const struct writable_sections sections = find_writable_sections(segment);
    bool valid = follow->bytes <= capacity;
    for (uint64_t at = 0, length; valid && at < follow->bytes; at += length) {
        length = check_record(segment, &sections, follow->records + at, follow->bytes - at);
        const struct change_record *record = (const void *)(follow->records + at);
        valid = length > 0 && allocate_for_record(segment, record) &&
                (!change_record_has_update(record) || can_resume_update(follow, record, capacity));
    }
    if (!valid)
        return err_set(
            err, MCOMP_DATA_LOSS,
            "the records that the last process was applying are damaged; delete this copy, and let it be filled again");
    store_batch(segment, follow);
    return MCOMP_OK;
}
