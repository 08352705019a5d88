/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the change records that a primary sends. A copy must apply or reject each record, and a takeover must find the
 * copy valid or report the error. Input: a list of ranges, each with a kind (enum target), a 2-byte offset, a 1-byte
 * length and the data. An END range closes a record. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/le.h"
#include "lib/run_id.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/internal.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/txn/transaction.h"

#define REIGN 7u
#define WRITE_BYTES 4096u
#define RANGES_MAX 64u
#define BYTES_MAX 65536u
#define HEADER_BYTES 4u

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

enum target {
    DATA,
    WRITES,
    TRANSACTIONS,
    HEADER,
    OVERFLOW_AREA,
    OVERFLOW_FREED,
    COMPARED,
    ANYWHERE,
    END,
    TARGET_COUNT
};

struct records {
    _Alignas(8) uint8_t bytes[BYTES_MAX];
    size_t count;
};

/* The record under construction. */
struct record_builder {
    struct change_range range[RANGES_MAX];
    uint32_t ranges;
    uint8_t data[RANGES_MAX * 255];
    size_t bytes;
};

static struct segment *open_segment(bool follows)
{
    static char grid[32];
    snprintf(grid, sizeof grid, "fuzz-%u", test_run_id());
    const struct segment_options options = {.grid = grid,
                                            .second = true,
                                            .copies = true,
                                            .nodes = 2,
                                            .size = 65536 + PAGE_BYTES,
                                            .writers = 1,
                                            .redo_bytes = follows ? changes_record_max(WRITE_BYTES) : WRITE_BYTES,
                                            .record_bytes = changes_record_max(WRITE_BYTES),
                                            .follow = follows,
                                            .opens_again = true};
    struct segment *segment;
    struct err err;
    enum mcomp_status code = segment_open(&segment, &options, &err);
    MC_ASSERT(code == MCOMP_OK || (!follows && err.code == code && err.text[0]));
    return segment;
}

static uint64_t range_offset(const struct segment *segment, enum target target, uint64_t position)
{
    static const enum layout_kind kinds[] = {
        [DATA] = LAYOUT_DATA, [WRITES] = LAYOUT_WRITES, [TRANSACTIONS] = LAYOUT_TRANSACTIONS};
    const struct layout_fixed *fixed = &segment->header->fixed;
    switch (target) {
    case DATA:
    case WRITES:
    case TRANSACTIONS:
        return layout_section(fixed->section, fixed->section_count, kinds[target])->offset + position;
    case HEADER:
        return change_fields[position % CHANGE_FIELDS].offset;
    case OVERFLOW_AREA:
        return CHANGE_OVERFLOW | position;
    case OVERFLOW_FREED:
        return CHANGE_OVERFLOW | CHANGE_ZEROS | position * PAGE_BYTES;
    case COMPARED:
        return CHANGE_COMPARE | position;
    default:
        return position << 48 | position; /* any combination of the flag bits */
    }
}

static void end_record(struct records *records, struct record_builder *parts)
{
    size_t ranges = parts->ranges * sizeof parts->range[0],
           bytes = (sizeof(struct change_record) + ranges + parts->bytes + 7) / 8 * 8;
    if (bytes <= sizeof records->bytes - records->count) {
        struct change_record *record = (void *)(records->bytes + records->count);
        memset(record, 0, bytes);
        atomic_store(&record->bytes, (uint32_t)bytes);
        record->range_count = parts->ranges;
        memcpy(record->range, parts->range, ranges);
        memcpy((uint8_t *)record->range + ranges, parts->data, parts->bytes);
        records->count += bytes;
    }
    parts->ranges = 0;
    parts->bytes = 0;
}

static void make_records(struct records *records, const struct segment *segment, const uint8_t *at, size_t left)
{
    struct record_builder parts = {0};
    while (left >= HEADER_BYTES) {
        enum target target = at[0] % TARGET_COUNT;
        uint64_t position = at[1] | (uint64_t)at[2] << 8, length = at[3];
        at += HEADER_BYTES;
        left -= HEADER_BYTES;
        if (target == END || parts.ranges == RANGES_MAX) {
            end_record(records, &parts);
            continue;
        }
        bool follow = target != OVERFLOW_FREED;
        length = !follow || length <= left ? length : left;
        parts.range[parts.ranges++] =
            (struct change_range){range_offset(segment, target, position), follow ? length : length * PAGE_BYTES};
        if (!follow)
            continue;
        memcpy(parts.data + parts.bytes, at, length);
        parts.bytes += length;
        at += length;
        left -= length;
    }
    end_record(records, &parts);
}

/* Commits or aborts every prepared transaction, to check that the copy's transaction state is usable. */
static void decide_all(struct segment *segment)
{
    uint32_t session = 0, lane = 0;
    for (; segment_next_prepared(segment, &session, &lane); lane++) {
        struct lane_view view;
        segment_session_lock(segment, session);
        segment_lane_view(segment, session, lane, &view);
        const struct lane_id id = {
            .session = session, .lane = lane, .generation = view.generation, .sequence = view.sequence};
        enum segment_outcome outcome =
            lane % 2 ? segment_commit(segment, 0, &id, true) : segment_abort(segment, &id, LANE_FORCED, true);
        MC_ASSERT(outcome == SEGMENT_DONE);
        segment_session_unlock(segment, session);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    static struct records records;
    struct segment *segment = open_segment(true);
    char grid[32];
    struct err err;
    uint32_t stripes[4];
    uint64_t reign;
    records.count = 0;
    segment_follow_in_sync(segment, REIGN);
    make_records(&records, segment, bytes, count);
    enum mcomp_status code = segment_apply(segment, REIGN, 0, records.bytes, records.count, &err);
    MC_ASSERT(code == MCOMP_OK || code == MCOMP_DATA_LOSS || code == MCOMP_RESOURCE_EXHAUSTED);
    MC_ASSERT(code != MCOMP_OK || segment_applied_position(segment, &reign) == records.count);
    for (uint32_t found = segment_pop_mismatches(segment, stripes, 4); found > 0; found--)
        MC_ASSERT(stripes[found - 1] < segment_stripe_count(segment));
    segment_close(segment);
    segment = open_segment(false);
    if (segment)
        decide_all(segment);
    segment_close(segment);
    snprintf(grid, sizeof grid, "fuzz-%u", test_run_id());
    MC_ASSERT(segment_remove(grid, SEGMENT_SECOND, &err) == MCOMP_OK);
    return 0;
}
