/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/structure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "cli/output/output.h"
#include "client/structures/dict_request.h"
#include "core/regions/format.h"
#include "core/structures/dict_clock.h"
#include "core/structures/dict_layout.h"
#include "core/structures/event_log.h"
#include "core/structures/log_capacity.h"

/* Block headers per request. The node blocks writers to their stripes during the request. */
#define BLOCKS_PER_REQUEST 256u
#define PROBE_TIMEOUT_MS 1000u

enum structure_kind structure_kind_from_name(const struct mcomp_region_info *region)
{
    if (!region_is_structure_name(region->name))
        return STRUCTURE_NONE;
    return strncmp(region->name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 ? STRUCTURE_QUEUE
           : strncmp(region->name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0 ? STRUCTURE_LOG
                                                                                         : STRUCTURE_DICTIONARY;
}

static void record_damage(struct structure *info, uint64_t address)
{
    info->damaged_at = info->is_damaged ? info->damaged_at : address;
    info->is_damaged = true;
}

/** Sums the counters in the headers of all used blocks. */
static enum mcomp_status count_blocks(struct mcomp *grid, uint64_t address, const struct dict *dict,
                                      struct structure *info, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint8_t headers[BLOCKS_PER_REQUEST][DICT_BLOCK_HEADER_BYTES];
    struct mcomp_range ranges[BLOCKS_PER_REQUEST];
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t first = 0, count; first < dict->used && status == MCOMP_OK; first += count) {
        count = dict->used - first < BLOCKS_PER_REQUEST ? dict->used - first : BLOCKS_PER_REQUEST;
        for (uint32_t i = 0; i < count; i++)
            ranges[i] = (struct mcomp_range){MCOMP_RANGE_READ, address + dict_block_offset(dict, first + i),
                                             DICT_BLOCK_HEADER_BYTES, headers[i]};
        status = mcomp_multi(grid, ranges, count, timeout_ms, error);
        for (uint32_t i = 0; i < count && status == MCOMP_OK; i++) {
            struct dict_counts counts;
            if (!dict_parse_counts(dict, headers[i], &counts)) {
                record_damage(info, ranges[i].address);
                continue;
            }
            info->entries += counts.entries;
            info->used_bytes += counts.used_bytes;
            info->dropped += counts.evicted;
        }
    }
    return status;
}

/** Replaces a dictionary's counts with those from its node, which exclude expired entries. Only the node can read the
 *  dictionary's clock. */
static enum mcomp_status count_unexpired(struct mcomp *grid, const struct mcomp_region_info *region,
                                         struct structure *info, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct wire_part part = {.address = region->address, .length = region->bytes};
    struct open_part_args opening = {.count = true};
    enum mcomp_status status = dict_open_part(grid, &part, &opening, timeout_ms, error);
    if (status == MCOMP_OK) {
        info->entries = opening.state.entries;
        info->used_bytes = opening.state.used_bytes;
    } else if (status == MCOMP_DATA_LOSS) {
        record_damage(info, region->address);
    }
    /* The region may have been dropped, or span two nodes. */
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ? status : MCOMP_OK;
}

/** Computes a log's counters from one atomic read of its oldest and newest block headers. */
static enum mcomp_status count_log(struct mcomp *grid, uint64_t address, const struct dict *dict,
                                   struct structure *info, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint8_t headers[2][DICT_BLOCK_HEADER_BYTES];
    const uint32_t block[2] = {events_oldest_block(dict), dict->current};
    struct mcomp_range ranges[2];
    struct events_block_header oldest, newest;
    for (unsigned i = 0; i < 2; i++)
        ranges[i] = (struct mcomp_range){MCOMP_RANGE_READ, address + dict_block_offset(dict, block[i]),
                                         DICT_BLOCK_HEADER_BYTES, headers[i]};
    enum mcomp_status status = mcomp_multi(grid, ranges, 2, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    bool is_valid[2] = {events_parse_header(headers[0], &oldest), events_parse_header(headers[1], &newest)};
    if (!is_valid[0] || !is_valid[1]) {
        record_damage(info, ranges[is_valid[0]].address);
        return MCOMP_OK;
    }
    uint64_t next = newest.first + newest.entries;
    /* The log may have advanced since its header was read. */
    info->entries = next > oldest.first ? next - oldest.first : 0;
    info->dropped = oldest.first - 1;
    info->used_bytes = info->entries ? (uint64_t)(dict->used - 1) * DICT_BLOCK_BYTES + newest.end : 0;
    return MCOMP_OK;
}

/** Inspects one region. `timeout_ms` applies to short reads, and `count_timeout_ms` to the request that makes the node
 *  scan all entries. */
static enum mcomp_status inspect_region(struct mcomp *grid, const struct mcomp_region_info *region,
                                        struct structure *info, uint32_t timeout_ms, uint32_t count_timeout_ms,
                                        struct mcomp_error *error)
{
    uint8_t header[DICT_CLOCK_END];
    struct dict_clock clock;
    struct dict dict;
    struct err err;
    *info = (struct structure){0};
    if (structure_kind_from_name(region) == STRUCTURE_NONE || region->type[0] || region->bytes < sizeof header)
        return MCOMP_OK;
    enum mcomp_status status = mcomp_read(grid, region->address, header, sizeof header, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    status = dict_parse_header(header, region->bytes, &dict, &err);
    if (status == MCOMP_DATA_LOSS) {
        info->kind = structure_kind_from_name(region);
        record_damage(info, region->address);
    }
    info->exceeds_region = status == MCOMP_NOT_FOUND && dict_exceeds_region(header, region->bytes);
    info->holds_other_data = status == MCOMP_FAILED_PRECONDITION;
    if (status != MCOMP_OK) /* The region is uninitialized, holds other data, or is being grown. */
        return MCOMP_OK;
    info->kind = dict.is_log     ? STRUCTURE_LOG
                 : dict.attempts ? STRUCTURE_QUEUE
                 : dict.cache    ? STRUCTURE_CACHE
                                 : STRUCTURE_DICTIONARY;
    info->parts = dict.parts ? dict.parts : 1;
    info->is_part = dict.parts > 1 || hash_range_is_set(dict.range);
    info->is_small_log = dict.is_log && log_is_below_capacity(&dict, le64_get(header + LOG_CAPACITY_AT));
    info->room_bytes = dict.is_log ? log_room_bytes(&dict, le64_get(header + LOG_CAPACITY_AT))
                                   : (uint64_t)dict.blocks * DICT_BLOCK_BYTES;
    status = (dict.is_log ? count_log : count_blocks)(grid, region->address, &dict, info, timeout_ms, error);
    memcpy(&clock, header + DICT_CLOCK_AT, sizeof clock);
    bool may_expire = !dict.is_log && !dict.attempts && !dict_clock_is_unused(&clock);
    if (status != MCOMP_OK || !(may_expire || dict.has_foreign_keys) || info->entries == 0 || info->is_damaged)
        return status;
    return count_unexpired(grid, region, info, count_timeout_ms, error);
}

/** Returns true if the structure has migrated since `region` was read from the directory, and then updates `region`.
 *  `info` is what was found there. */
static bool follow_migration(struct mcomp *grid, struct mcomp_region_info *region, const struct structure *info,
                             uint32_t timeout_ms)
{
    uint8_t header[DICT_CLOCK_END];
    struct mcomp_region *current;
    struct dict dict;
    struct err err;
    if (structure_kind_from_name(region) == STRUCTURE_NONE || region->type[0] || region->bytes < sizeof header)
        return false;
    if (info->kind != STRUCTURE_NONE && !info->is_damaged &&
        (mcomp_read(grid, region->address, header, sizeof header, timeout_ms, NULL) != MCOMP_OK ||
         dict_parse_header(header, region->bytes, &dict, &err) == MCOMP_OK))
        return false; /* A migration invalidates the header before it frees the memory. */
    if (mcomp_region_open(grid, region->name, &current, timeout_ms, NULL) != MCOMP_OK)
        return false;
    bool has_changed =
        mcomp_region_info(current)->address != region->address || mcomp_region_info(current)->bytes != region->bytes;
    *region = *mcomp_region_info(current);
    mcomp_region_close(current);
    return has_changed;
}

/** Like inspect_region(), but starts again if the structure migrates meanwhile. */
static enum mcomp_status inspect_current(struct mcomp *grid, const struct mcomp_region_info *listed,
                                         struct structure *info, uint32_t timeout_ms, uint32_t count_timeout_ms,
                                         struct mcomp_error *error)
{
    struct mcomp_region_info region = *listed;
    enum mcomp_status status;
    do
        status = inspect_region(grid, &region, info, timeout_ms, count_timeout_ms, error);
    while (status == MCOMP_OK && follow_migration(grid, &region, info, timeout_ms));
    return status;
}

enum mcomp_status structure_inspect(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *info,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    return inspect_current(grid, region, info, timeout_ms, timeout_ms, error);
}

struct structure *structure_inspect_all(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count,
                                        uint32_t timeout_ms)
{
    struct structure *all = calloc(count + 1, sizeof *all);
    bool *node_is_down = calloc(GRID_NODES_MAX, sizeof *node_is_down);
    for (size_t i = 0; all && node_is_down && i < count; i++) {
        bool *is_down = &node_is_down[regions[i].address / mcomp_segment_size(grid)];
        struct mcomp_error error;
        if (*is_down) {
            all[i].read_status = structure_kind_from_name(&regions[i]) == STRUCTURE_NONE ? MCOMP_OK : MCOMP_UNAVAILABLE;
            continue;
        }
        uint32_t probe_ms = timeout_ms < PROBE_TIMEOUT_MS ? timeout_ms : PROBE_TIMEOUT_MS;
        enum mcomp_status status = inspect_current(grid, &regions[i], &all[i], probe_ms, timeout_ms, &error);
        *is_down = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
        if (status != MCOMP_OK)
            all[i] = (struct structure){.read_status = status};
    }
    free(node_is_down);
    return all;
}

unsigned structure_used_percent(const struct structure *structure)
{
    return structure->room_bytes ? (unsigned)(100.0 * (double)structure->used_bytes / (double)structure->room_bytes)
                                 : 0;
}

const char *structure_format_summary(const struct structure *structure, char text[STRUCTURE_TEXT_BYTES])
{
    static const char *const forms[][2] = {[STRUCTURE_NONE] = {"", ""},
                                           [STRUCTURE_DICTIONARY] = {"entry", "entries"},
                                           [STRUCTURE_CACHE] = {"cached entry", "cached entries"},
                                           [STRUCTURE_QUEUE] = {"job", "jobs"},
                                           [STRUCTURE_LOG] = {"entry", "entries"}};
    text[0] = 0;
    if (structure->is_damaged)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "damaged at 0x%" PRIx64, structure->damaged_at);
    else if (structure->exceeds_region)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "damaged: extends beyond its region");
    else if (structure->read_status != MCOMP_OK)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "unknown: %s",
                       structure->read_status == MCOMP_PERMISSION_DENIED ? "no right to read" : "cannot be read now");
    else if (structure->kind != STRUCTURE_NONE)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "%" PRIu64 " %s, %u %% full", structure->entries,
                       forms[structure->kind][structure->entries != 1], structure_used_percent(structure));
    return text;
}

json_t *structure_json(const struct structure *structure)
{
    static const char *const kinds[] = {[STRUCTURE_DICTIONARY] = "dictionary",
                                        [STRUCTURE_CACHE] = "cache",
                                        [STRUCTURE_QUEUE] = "queue",
                                        [STRUCTURE_LOG] = "log"};
    if (structure->kind == STRUCTURE_NONE)
        return json_null();
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:b}", "kind", kinds[structure->kind], "entries",
                     output_json_number(structure->entries), "used_bytes", output_json_number(structure->used_bytes),
                     "room_bytes", output_json_number(structure->room_bytes), "dropped",
                     output_json_number(structure->dropped), "damaged", structure->is_damaged);
}

void structure_warn_of_prefix(const struct cli *cli, struct mcomp *grid, const struct command *command,
                              const void *settings)
{
    const struct arg_spec *operand = command->operands.specs;
    if (command->operands.count == 0 || operand->kind != ARG_TEXT)
        return;
    const char *name, *group = strncmp(command->name, "limiter ", sizeof "limiter") == 0 ? "dict" : command->name;
    memcpy(&name, (const char *)settings + operand->offset, sizeof name);
    size_t length = strcspn(group, " ");
    if (!name || !region_is_structure_name(name) || strncmp(name, group, length) != 0 || name[length] != '/')
        return;
    char doubled[2 * MCOMP_REGION_NAME_BYTES];
    struct mcomp_region *region = NULL;
    snprintf(doubled, sizeof doubled, "%.*s/%s", (int)length, group, name);
    if (mcomp_region_open(grid, doubled, &region, cli_timeout_ms(cli), NULL) == MCOMP_NOT_FOUND)
        cli_message(cli, "warning: the name %s stands for the region %s: did you mean %s?", name, doubled,
                    name + length + 1);
    mcomp_region_close(region);
}
