/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the state of structures. Neighbours on a node share their requests, so that thousands take about a second. */
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "base/minmax.h"
#include "cli/structures/structure.h"
#include "client/regions/full_name.h"
#include "client/structures/dict_request.h"
#include "core/structures/dict_clock.h"
#include "core/structures/dict_layout.h"
#include "core/structures/event_log.h"
#include "core/structures/log_capacity.h"
#include "core/structures/shrink_record.h"
#include "core/structures/table.h"
#include "client/structures/wait.h"

/* Block headers per request. The node blocks writers to their stripes during the request. */
#define BLOCKS_PER_REQUEST 256u
#define BATCH_REGIONS_MAX DICT_COUNTED_PARTS_MAX
#define BATCH_BYTES_MAX (UINT64_C(64) << 20) /* Limits what the node must count within one timeout. */
#define HEADER_BYTES TABLE_FORMAT_END
_Static_assert(SHRINK_RECORD_END <= HEADER_BYTES, "the header includes the shrink record");

struct item {
    struct mcomp_region_info region;
    struct structure *info;
    uint8_t header[HEADER_BYTES];
    struct dict dict;
    bool needs_scan;                   /* The block headers do not tell enough. */
    struct events_block_header oldest; /* Only for a log. */
};

struct batch {
    const struct structure_inspection *call;
    struct item *items, *end;
};

/** Block headers that are read with one request. */
struct block_reads {
    size_t count;
    struct mcomp_range range[BLOCKS_PER_REQUEST];
    uint8_t header[BLOCKS_PER_REQUEST][DICT_BLOCK_HEADER_BYTES];
    struct item *item[BLOCKS_PER_REQUEST];
};

static bool may_hold_structure(const struct mcomp_region_info *region)
{
    return structure_kind_from_name(region) != STRUCTURE_NONE && !region->type[0] && region->bytes >= HEADER_BYTES;
}

static bool is_intact(const struct structure *info)
{
    return info->kind != STRUCTURE_NONE && !info->is_damaged;
}

static void record_damage(struct structure *info, uint64_t address)
{
    info->damaged_at = info->is_damaged ? info->damaged_at : address;
    info->is_damaged = true;
}

/* ---- headers ---- */

static enum mcomp_status read_headers(struct batch batch)
{
    struct mcomp_range ranges[BATCH_REGIONS_MAX] = {0};
    size_t count = 0;
    for (struct item *item = batch.items; item < batch.end; item++)
        ranges[count++] = (struct mcomp_range){MCOMP_RANGE_READ, item->region.address, HEADER_BYTES, item->header};
    return mcomp_multi(batch.call->grid, ranges, count, batch.call->read_timeout_ms, batch.call->error);
}

static void parse_header(struct item *item, bool scans_jobs)
{
    struct structure *info = item->info;
    struct dict *dict = &item->dict;
    struct dict_clock clock;
    struct shrink_record shrink;
    struct err err;
    enum mcomp_status status = dict_parse_header(item->header, item->region.bytes, dict, &err);
    *info = (struct structure){0};
    if (status == MCOMP_DATA_LOSS) {
        info->kind = structure_kind_from_name(&item->region);
        record_damage(info, item->region.address);
    }
    info->exceeds_region = status == MCOMP_NOT_FOUND && dict_exceeds_region(item->header, item->region.bytes);
    info->holds_other_data = status == MCOMP_FAILED_PRECONDITION;
    if (status != MCOMP_OK) /* The region is uninitialized, holds other data, or is being grown. */
        return;
    info->kind = dict->is_log     ? STRUCTURE_LOG
                 : dict->attempts ? STRUCTURE_QUEUE
                 : dict->cache    ? STRUCTURE_CACHE
                                  : STRUCTURE_DICTIONARY;
    info->parts = dict->parts ? dict->parts : 1;
    info->is_table = dict->segments > 0;
    if (info->is_table && table_format_parse(dict, item->header, &(struct table_format){0}, &err) != MCOMP_OK)
        record_damage(info, item->region.address + TABLE_FORMAT_AT);
    info->is_part = dict->parts > 1 || hash_range_is_set(dict->range);
    info->is_small_log = dict->is_log && dict->used == dict->blocks &&
                         log_is_below_capacity(dict, le64_get(item->header + LOG_CAPACITY_AT));
    info->room_bytes = dict->is_log ? log_room_bytes(dict, le64_get(item->header + LOG_CAPACITY_AT))
                                    : (uint64_t)dict->blocks * DICT_BLOCK_BYTES;
    memcpy(&shrink, item->header + SHRINK_RECORD_AT, sizeof shrink);
    info->floor_bytes = shrink.floor_bytes;
    memcpy(&clock, item->header + DICT_CLOCK_AT, sizeof clock);
    bool may_expire = !info->is_table && !dict_clock_is_unused(&clock);
    item->needs_scan = !dict->is_log && (dict->attempts ? scans_jobs : may_expire || dict->has_foreign_keys);
}

/* ---- counting ---- */

static bool count_block(struct item *item, const uint8_t *header)
{
    struct dict_counts counts;
    if (!dict_parse_counts(&item->dict, header, &counts))
        return false;
    item->info->entries += counts.entries;
    item->info->used_bytes += counts.used_bytes;
    item->info->dropped += counts.evicted;
    return true;
}

/** Computes a log's counters from item->oldest and the header of its newest block. */
static bool count_log(struct item *item, const uint8_t *header)
{
    struct structure *info = item->info;
    struct events_block_header newest;
    if (info->is_damaged || !events_parse_header(header, &newest))
        return false;
    uint64_t next = newest.first + newest.entries;
    /* The log may have advanced since its header was read. */
    info->entries = next > item->oldest.first ? next - item->oldest.first : 0;
    info->dropped = item->oldest.first - 1;
    info->used_bytes = info->entries ? (uint64_t)(item->dict.used - 1) * DICT_BLOCK_BYTES + newest.end : 0;
    info->used_bytes = MIN(info->used_bytes, info->room_bytes);
    return true;
}

static enum mcomp_status flush_block_reads(const struct structure_inspection *call, struct block_reads *reads)
{
    enum mcomp_status status =
        reads->count ? mcomp_multi(call->grid, reads->range, reads->count, call->read_timeout_ms, call->error)
                     : MCOMP_OK;
    for (size_t i = 0; i < reads->count && status == MCOMP_OK; i++) {
        struct item *item = reads->item[i];
        bool is_first = i == 0 || reads->item[i - 1] != item;
        bool is_valid = !item->dict.is_log ? count_block(item, reads->header[i])
                        : is_first         ? events_parse_header(reads->header[i], &item->oldest)
                                           : count_log(item, reads->header[i]);
        if (!is_valid)
            record_damage(item->info, reads->range[i].address);
    }
    reads->count = 0;
    return status;
}

static void add_block_read(struct block_reads *reads, struct item *item, uint32_t block)
{
    size_t i = reads->count++;
    reads->item[i] = item;
    reads->range[i] =
        (struct mcomp_range){MCOMP_RANGE_READ, item->region.address + dict_block_offset(&item->dict, block),
                             DICT_BLOCK_HEADER_BYTES, reads->header[i]};
}

/** Sums the counters in the headers of all used blocks. Of a log, reads the oldest and the newest in one request. */
static enum mcomp_status count_blocks(struct batch batch)
{
    struct block_reads reads = {0};
    enum mcomp_status status = MCOMP_OK;
    for (struct item *item = batch.items; item < batch.end; item++) {
        uint32_t steps = !is_intact(item->info) ? 0 : item->dict.is_log ? 1 : item->dict.used;
        for (uint32_t block = 0; block < steps && status == MCOMP_OK; block++) {
            if (item->dict.is_log)
                add_block_read(&reads, item, events_oldest_block(&item->dict));
            add_block_read(&reads, item, item->dict.is_log ? item->dict.current : block);
            if (reads.count + 2 > BLOCKS_PER_REQUEST)
                status = flush_block_reads(batch.call, &reads);
        }
    }
    return status == MCOMP_OK ? flush_block_reads(batch.call, &reads) : status;
}

/** Has the node count unexpired entries and failed jobs. Only the node can read a structure's clock. */
static enum mcomp_status scan_entries(struct batch batch)
{
    struct wire_part parts[BATCH_REGIONS_MAX] = {0};
    struct open_part_args results[BATCH_REGIONS_MAX] = {0};
    struct structure *infos[BATCH_REGIONS_MAX];
    size_t count = 0;
    for (struct item *item = batch.items; item < batch.end; item++) {
        if (!is_intact(item->info) || !item->needs_scan || item->info->entries == 0)
            continue;
        parts[count] =
            (struct wire_part){item->region.address, item->region.bytes, item->dict.segments ? item->dict.id : 0};
        infos[count++] = item->info;
    }
    enum mcomp_status status =
        dict_count_parts(batch.call->grid, parts, results, count, batch.call->scan_timeout_ms, batch.call->error);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        infos[i]->failed_jobs = results[i].jobs.failed;
        if (infos[i]->kind != STRUCTURE_QUEUE) {
            infos[i]->entries = results[i].state.entries;
            infos[i]->used_bytes = results[i].state.used_bytes;
        }
    }
    if (count != 1 || long_wait_is_outage(status))
        return status;
    if (status == MCOMP_DATA_LOSS)
        record_damage(infos[0], parts[0].address);
    return MCOMP_OK; /* The region may have been dropped, or span two nodes. */
}

/* ---- batches ---- */

/** Inspects the regions, and then reads their headers again for follow_migration(). */
static enum mcomp_status inspect_batch(struct batch batch)
{
    enum mcomp_status status = read_headers(batch);
    if (status != MCOMP_OK)
        return status;
    for (struct item *item = batch.items; item < batch.end; item++)
        parse_header(item, batch.call->scans_jobs);
    status = count_blocks(batch);
    for (struct item *item = batch.items; item < batch.end; item++)
        item->info->entries /= item->info->is_table ? item->dict.segments : 1;
    if (status == MCOMP_OK)
        status = scan_entries(batch);
    return status == MCOMP_OK ? read_headers(batch) : status;
}

/** Returns true if an inspected structure has migrated since the directory was read, and then updates its region. */
static bool follow_migration(const struct structure_inspection *call, struct item *item)
{
    struct mcomp_region *current;
    struct err err;
    if (is_intact(item->info) && dict_parse_header(item->header, item->region.bytes, &item->dict, &err) == MCOMP_OK)
        return false; /* A migration invalidates the header before it frees the memory. */
    if (mcomp_region_open(call->grid, item->region.name, &current, call->read_timeout_ms, NULL) != MCOMP_OK)
        return false;
    const struct mcomp_region_info *region = mcomp_region_info(current);
    bool has_changed = region->address != item->region.address || region->bytes != item->region.bytes;
    item->region = *region;
    mcomp_region_close(current);
    return has_changed && may_hold_structure(&item->region);
}

/** Inspects one region, and starts again if its structure migrates meanwhile. */
static enum mcomp_status inspect_item(const struct structure_inspection *call, struct item *item)
{
    enum mcomp_status status;
    do
        status = inspect_batch((struct batch){call, item, item + 1});
    while (status == MCOMP_OK && follow_migration(call, item));
    return status;
}

/** Inspects regions of one node, and records an error for each. If the batch is refused, tries them one by one. */
static void inspect_neighbours(struct batch batch, bool *is_down)
{
    enum mcomp_status batch_status = *is_down ? MCOMP_UNAVAILABLE : inspect_batch(batch);
    *is_down = long_wait_is_outage(batch_status);
    for (struct item *item = batch.items; item < batch.end; item++) {
        if (batch_status == MCOMP_OK && !follow_migration(batch.call, item))
            continue;
        enum mcomp_status status = *is_down ? MCOMP_UNAVAILABLE : inspect_item(batch.call, item);
        *is_down = long_wait_is_outage(status);
        if (status != MCOMP_OK)
            *item->info = (struct structure){.read_status = status};
    }
}

enum mcomp_status structure_inspect(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *info,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    const struct structure_inspection call = {
        .grid = grid, .read_timeout_ms = timeout_ms, .scan_timeout_ms = timeout_ms, .error = error};
    *info = (struct structure){0};
    return may_hold_structure(region) ? inspect_item(&call, &(struct item){.region = *region, .info = info}) : MCOMP_OK;
}

struct structure *structure_inspect_all(const struct structure_inspection *call,
                                        const struct mcomp_region_info *regions, size_t count)
{
    const uint64_t segment_bytes = mcomp_segment_size(call->grid);
    struct structure *all = calloc(count + 1, sizeof *all);
    struct item items[BATCH_REGIONS_MAX];
    bool is_down[GRID_NODES_MAX] = {0}, has_stopped = false;
    for (size_t i = 0; all && i < count;) {
        struct batch batch = {call, items, items};
        size_t first = i;
        uint64_t node = regions[i].address / segment_bytes, bytes = 0;
        for (; i < count && regions[i].address / segment_bytes == node && batch.end < items + BATCH_REGIONS_MAX &&
               bytes < BATCH_BYTES_MAX;
             i++) {
            if (!may_hold_structure(&regions[i]))
                continue;
            *batch.end++ = (struct item){.region = regions[i], .info = &all[i]};
            bytes += regions[i].bytes;
        }
        if (batch.end > items)
            inspect_neighbours(batch, call->stops_at_outage ? &has_stopped : &is_down[node]);
        if (!has_stopped && !is_down[node])
            region_learn_names(call->grid, regions + first, i - first, call->read_timeout_ms);
    }
    return all;
}
