/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/structure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/output/output.h"
#include "client/structures/dict_request.h"
#include "core/regions/format.h"
#include "core/structures/dict_clock.h"
#include "core/structures/event_log.h"

#define BLOCKS_AT_ONCE 256u /* in one request, for which the node excludes writers from their stripes */
#define SILENT_MS 1000u

enum structure_kind structure_named(const struct mcomp_region_info *region)
{
    if (!region_is_for_structure(region->name))
        return STRUCTURE_NONE;
    return strncmp(region->name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 ? STRUCTURE_QUEUE :
           strncmp(region->name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0   ? STRUCTURE_LOG : STRUCTURE_DICTIONARY;
}

static void note_damage(struct structure *found, uint64_t address)
{
    found->damaged_at = found->is_damaged ? found->damaged_at : address;
    found->is_damaged = true;
}

/** Add up what the first bytes of all blocks say. */
static enum mcomp_status count_blocks(struct mcomp *grid, uint64_t address, const struct dict *dict, struct structure *found, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    uint8_t heads[BLOCKS_AT_ONCE][DICT_BLOCK_HEAD_BYTES];
    struct mcomp_range ranges[BLOCKS_AT_ONCE];
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t first = 0, count; first < dict->used && status == MCOMP_OK; first += count) {
        count = dict->used - first < BLOCKS_AT_ONCE ? dict->used - first : BLOCKS_AT_ONCE;
        for (uint32_t i = 0; i < count; i++)
            ranges[i] = (struct mcomp_range){MCOMP_RANGE_READ, address + dict_block_at(dict, first + i), DICT_BLOCK_HEAD_BYTES, heads[i]};
        status = mcomp_multi(grid, ranges, count, timeout_ms, error);
        for (uint32_t i = 0; i < count && status == MCOMP_OK; i++) {
            struct dict_counts counts;
            if (!dict_count(heads[i], &counts)) {
                note_damage(found, ranges[i].address);
                continue;
            }
            found->entries += counts.entries;
            found->used_bytes += counts.used_bytes;
            found->dropped += counts.dropped;
        }
    }
    return status;
}

/** Replaces the counts of a dictionary with those of its node, which leaves out expired entries. Only the node knows the dictionary's time. */
static enum mcomp_status count_unexpired(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *found, uint32_t timeout_ms,
                                         struct mcomp_error *error)
{
    struct wire_part part = {.address = region->address, .length = region->bytes};
    struct dict_opening opening = {.count = true};
    enum mcomp_status status = dict_open_part(grid, &part, &opening, timeout_ms, error);
    if (status == MCOMP_OK) {
        found->entries = opening.state.entries;
        found->used_bytes = opening.state.used_bytes;
    } else if (status == MCOMP_DATA_LOSS) {
        note_damage(found, region->address);
    }
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ? status : MCOMP_OK; /* It may have been dropped, or lie on two nodes. */
}

/** From the oldest and the newest block of a log, as they are at one instant. */
static enum mcomp_status count_log(struct mcomp *grid, uint64_t address, const struct dict *dict, struct structure *found, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    uint8_t heads[2][DICT_BLOCK_HEAD_BYTES];
    const uint32_t block[2] = {events_oldest_block(dict), dict->current};
    struct mcomp_range ranges[2];
    struct events_block oldest, newest;
    for (unsigned i = 0; i < 2; i++)
        ranges[i] = (struct mcomp_range){MCOMP_RANGE_READ, address + dict_block_at(dict, block[i]), DICT_BLOCK_HEAD_BYTES, heads[i]};
    enum mcomp_status status = mcomp_multi(grid, ranges, 2, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    bool is_good[2] = {events_look(heads[0], &oldest), events_look(heads[1], &newest)};
    if (!is_good[0] || !is_good[1]) {
        note_damage(found, ranges[is_good[0]].address);
        return MCOMP_OK;
    }
    uint64_t next = newest.first + newest.entries;
    found->entries = next > oldest.first ? next - oldest.first : 0; /* it has gone on since the head was read */
    found->dropped = oldest.first - 1;
    found->used_bytes = found->entries ? (uint64_t)(dict->used - 1) * DICT_BLOCK_BYTES + newest.end : 0;
    return MCOMP_OK;
}

/** timeout_ms applies to short reads, and count_timeout_ms to a request for which the node reads all entries. */
static enum mcomp_status look(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *found, uint32_t timeout_ms,
                              uint32_t count_timeout_ms, struct mcomp_error *error)
{
    uint8_t head[DICT_CLOCK_END];
    struct dict_clock clock;
    struct dict dict;
    struct err err;
    *found = (struct structure){0};
    if (structure_named(region) == STRUCTURE_NONE || region->type[0] || region->bytes < sizeof head)
        return MCOMP_OK;
    enum mcomp_status status = mcomp_read(grid, region->address, head, sizeof head, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    status = dict_read_head(head, region->bytes, &dict, &err);
    if (status == MCOMP_DATA_LOSS) {
        found->kind = structure_named(region);
        note_damage(found, region->address);
    }
    found->is_other = status == MCOMP_FAILED_PRECONDITION;
    if (status != MCOMP_OK) /* nothing is there yet, or something else, or it grows right now */
        return MCOMP_OK;
    found->kind = dict.is_log ? STRUCTURE_LOG : dict.attempts ? STRUCTURE_QUEUE : dict.cache ? STRUCTURE_CACHE : STRUCTURE_DICTIONARY;
    found->parts = dict.parts ? dict.parts : 1;
    found->room_bytes = (uint64_t)dict.blocks * DICT_BLOCK_BYTES;
    status = (dict.is_log ? count_log : count_blocks)(grid, region->address, &dict, found, timeout_ms, error);
    memcpy(&clock, head + DICT_CLOCK_AT, sizeof clock);
    bool may_expire = !dict.is_log && !dict.attempts && !dict_clock_is_unused(&clock);
    if (status != MCOMP_OK || !may_expire || found->entries == 0 || found->is_damaged)
        return status;
    return count_unexpired(grid, region, found, count_timeout_ms, error);
}

enum mcomp_status structure_look(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *found, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    return look(grid, region, found, timeout_ms, timeout_ms, error);
}

struct structure *structure_look_all(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count, uint32_t timeout_ms)
{
    struct structure *all = calloc(count + 1, sizeof *all);
    bool *is_silent = calloc(mcomp_nodes(grid), sizeof *is_silent);
    for (size_t i = 0; all && is_silent && i < count; i++) {
        bool *silent = &is_silent[regions[i].address / mcomp_segment_size(grid)];
        struct mcomp_error error;
        if (*silent) {
            all[i].unread = structure_named(&regions[i]) == STRUCTURE_NONE ? MCOMP_OK : MCOMP_UNAVAILABLE;
            continue;
        }
        enum mcomp_status status = look(grid, &regions[i], &all[i], timeout_ms < SILENT_MS ? timeout_ms : SILENT_MS, timeout_ms, &error);
        *silent = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
        if (status != MCOMP_OK)
            all[i] = (struct structure){.unread = status};
    }
    free(is_silent);
    return all;
}

unsigned structure_percent(const struct structure *structure)
{
    return structure->room_bytes ? (unsigned)(100.0 * (double)structure->used_bytes / (double)structure->room_bytes) : 0;
}

const char *structure_text(const struct structure *structure, char text[STRUCTURE_TEXT_BYTES])
{
    static const char *const forms[][2] = {[STRUCTURE_NONE] = {"", ""}, [STRUCTURE_DICTIONARY] = {"entry", "entries"},
                                           [STRUCTURE_CACHE] = {"cached entry", "cached entries"}, [STRUCTURE_QUEUE] = {"job", "jobs"},
                                           [STRUCTURE_LOG] = {"entry", "entries"}};
    text[0] = 0;
    if (structure->is_damaged)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "damaged at 0x%" PRIx64, structure->damaged_at);
    else if (structure->unread != MCOMP_OK)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "unknown: %s", structure->unread == MCOMP_PERMISSION_DENIED ? "no right to read" : "cannot be read now");
    else if (structure->kind != STRUCTURE_NONE)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "%" PRIu64 " %s, %u %% full", structure->entries, forms[structure->kind][structure->entries != 1],
                       structure_percent(structure));
    return text;
}

json_t *structure_json(const struct structure *structure)
{
    static const char *const kinds[] = {[STRUCTURE_DICTIONARY] = "dictionary", [STRUCTURE_CACHE] = "cache", [STRUCTURE_QUEUE] = "queue",
                                        [STRUCTURE_LOG] = "log"};
    if (structure->kind == STRUCTURE_NONE)
        return json_null();
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:b}", "kind", kinds[structure->kind], "entries", output_json_number(structure->entries), "used_bytes",
                     output_json_number(structure->used_bytes), "room_bytes", output_json_number(structure->room_bytes), "dropped",
                     output_json_number(structure->dropped), "damaged", structure->is_damaged);
}
