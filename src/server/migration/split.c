/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/split.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/minmax.h"
#include "core/regions/reserve.h"
#include "core/structures/dict_long.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/update.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/structure_clock.h"

#define PARTS_PER_NODE_MAX 16u
/* On many nodes, each has fewer and longer parts, so that a dictionary fills the grid within its limit of parts. */
#define PARTS_PER_GRID 128u
#define PART_BYTES_MIN (UINT64_C(2) << 20)
/* A plan leaves this fraction of the dictionary's places to other structures. It includes the reserve (reserve.h). */
#define SPARE_DIVISOR 8u
#define PLACES_MAX (2 * REGION_DICT_PARTS_MAX)
#define SAMPLED_BLOCKS 64u
#define FILLED_PERCENT 60u
/* Rows have one length, so a table's blocks fill evenly. Its memory also counts for more than its slowest call. */
#define TABLE_FILLED_PERCENT 82u
#define DIVISIBLE_PERCENT 50u

static uint32_t count_nodes(const struct region_directory *directory)
{
    return (uint32_t)(directory->grid_bytes / directory->segment_bytes) + directory->added_nodes;
}

uint64_t split_part_bytes(const struct region_directory *directory)
{
    /* The placeholder may take one alignment. */
    uint64_t reserved = region_directory_reserve(directory) + 2 * REGION_PART_ALIGNMENT;
    uint64_t usable = directory->segment_bytes > reserved ? directory->segment_bytes - reserved : 0,
             parts = PARTS_PER_GRID / count_nodes(directory);
    parts = MIN(parts, PARTS_PER_NODE_MAX);
    parts = MIN(parts, usable / PART_BYTES_MIN);
    return usable / (parts ? parts : 1) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

/* ---- sampling ---- */

/** Scratch space for a sample of a part's blocks. Too large for the stack. */
struct sample {
    uint8_t block[DICT_BLOCK_BYTES];
    uint64_t owner[SAMPLED_BLOCKS * DICT_BLOCK_PIECES_MAX]; /* for each piece, the hash of its key */
    uint32_t pieces;
};

static void add_owner(void *arg, const struct dict_piece *piece)
{
    struct sample *sample = arg;
    if (sample->pieces < SAMPLED_BLOCKS * DICT_BLOCK_PIECES_MAX) /* Only damaged blocks have more. */
        sample->owner[sample->pieces++] = piece->owner;
}

static int compare_owners(const void *a, const void *b)
{
    uint64_t one = *(const uint64_t *)a, other = *(const uint64_t *)b;
    return one < other ? -1 : one > other;
}

/** Returns about how many bytes of the sample belong to the key with the most pieces, including its values that are
 *  being written or were replaced. */
static uint64_t count_largest_key(struct sample *sample)
{
    uint64_t most = 0, run = 0;
    qsort(sample->owner, sample->pieces, sizeof *sample->owner, compare_owners);
    for (uint32_t i = 0; i < sample->pieces; i++) {
        run = i > 0 && sample->owner[i] == sample->owner[i - 1] ? run + 1 : 1;
        most = MAX(run, most);
    }
    return most * DICT_PIECE_BYTES;
}

/** Returns true if live entries take this much of the part, judging by a sample of its blocks. */
static bool is_filled_to(struct migration_context *context, const struct migration_part *part, uint32_t percent,
                         bool omits_largest_key)
{
    const struct executor reader = {.node = context->node, .may_sleep = true}; /* Reads need no writer's slot. */
    const struct structure_ref structure = {.offset = part->offset, .length = part->entry.info.bytes};
    const struct dict *dict = &part->dict;
    struct copy_source source = {&reader, part->offset, SEGMENT_DONE};
    struct structure_usage usage = {0};
    struct structure_time time;
    struct sample *sample = calloc(1, sizeof *sample);
    uint32_t samples = MIN(dict->used, SAMPLED_BLOCKS), counted = 0;
    if (sample && structure_clock_read(&reader, &structure, &time) == SEGMENT_DONE) {
        const struct structure_count_time when = {.now_us = time.now_us, .may_expire = !time.is_unused};
        for (uint32_t i = 0; i < samples; i++) {
            uint32_t block = (uint32_t)((uint64_t)i * dict->used / samples);
            if (omits_largest_key &&
                (!copy_source_read(&source, dict_block_offset(dict, block), DICT_BLOCK_BYTES, sample->block) ||
                 dict_for_each_piece(sample->block, add_owner, sample) != DICT_DONE))
                continue;
            counted += structure_count_block((struct structure_source){copy_source_read, &source}, dict, block, &when,
                                             sample->block, &usage) == STRUCTURE_OK;
        }
    }
    uint64_t omitted = sample ? count_largest_key(sample) : 0;
    free(sample);
    structure_finish_count(dict, &usage);
    return counted > 0 && usage.used_bytes > omitted &&
           (usage.used_bytes - omitted) / counted * dict->used >= usage.room_bytes / 100 * percent;
}

bool split_is_well_filled(struct migration_context *context, const struct migration_part *part)
{
    return is_filled_to(context, part, part->dict.segments ? TABLE_FILLED_PERCENT : FILLED_PERCENT, false);
}

bool split_would_spread(struct migration_context *context, const struct migration_part *part)
{
    return !part->dict.has_pieces || is_filled_to(context, part, DIVISIBLE_PERCENT, true);
}

/* ---- giving the parts their ranges ---- */

static void find_base_name(const struct migration_part *part, char base_name[MCOMP_REGION_NAME_BYTES])
{
    if (region_part_number(&part->entry.info, base_name) == 0)
        memcpy(base_name, part->entry.info.name, MCOMP_REGION_NAME_BYTES);
}

bool split_has_dictionary_name(const struct migration_part *part)
{
    return strncmp(part->entry.info.name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0 ||
           region_part_number(&part->entry.info, NULL) > 0;
}

bool split_needs_ranges(const struct migration_part *part)
{
    return split_has_dictionary_name(part) && !hash_range_is_set(part->dict.range) &&
           (part->dict.parts > 1 || region_part_number(&part->entry.info, NULL) > 0);
}

/** The transaction of split_assign_ranges(). Too large for the stack. */
struct assignment {
    struct region_parts parts;
    uint32_t count; /* as the first part's header has it */
    struct region_entry entry[REGION_DICT_PARTS_MAX];
    uint8_t before[REGION_DICT_PARTS_MAX][DICT_HEADER_BYTES], after[REGION_DICT_PARTS_MAX][DICT_HEADER_BYTES];
};

static enum mcomp_status report_incomplete(struct migration_context *context)
{
    return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                          "a part of the dictionary is missing, or is left from another one");
}

/** Reads the header of part `number`, and prepares its new header and entry. */
static enum mcomp_status prepare_range(struct migration_context *context, const struct migration_part *part,
                                       struct assignment *assignment, uint32_t number)
{
    const struct region_call *call = &context->call;
    struct dict dict;
    struct err err;
    if (number >= assignment->parts.count)
        return report_incomplete(context);
    const struct region_entry *entry = assignment->parts.entry[number];
    if (region_parse_part_name(entry->info.name, NULL) != number ||
        !migration_keeps_rights(part, entry->info.address, entry->info.bytes))
        return report_incomplete(context);
    enum mcomp_status status = mcomp_read(call->grid, entry->info.address, assignment->before[number],
                                          DICT_HEADER_BYTES, call->timeout_ms, call->error);
    if (status != MCOMP_OK)
        return status;
    if (dict_parse_header(assignment->before[number], entry->info.bytes, &dict, &err) != MCOMP_OK || dict.attempts ||
        dict.is_log || dict.seed != part->dict.seed)
        return report_incomplete(context);
    if (hash_range_is_set(dict.range))
        return migration_fail(context, MCOMP_ABORTED, "another node has given its parts their ranges");
    assignment->count = number == 0 ? dict.parts : assignment->count;
    assignment->entry[number] = *entry;
    assignment->entry[number].range = hash_range_of_equal_part(number, assignment->count);
    memcpy(assignment->after[number], assignment->before[number], DICT_HEADER_BYTES);
    dict_set_range(assignment->after[number], assignment->entry[number].range, false);
    return MCOMP_OK;
}

/* No key changes its part, so nothing needs to be sealed. */
static enum mcomp_status commit_ranges(struct migration_context *context, const struct assignment *assignment)
{
    struct update update;
    update_begin(&update, context);
    (void)update_directory(&update, assignment->entry, assignment->count);
    for (uint32_t i = 0; i < assignment->count; i++) {
        (void)update_compare(&update, assignment->entry[i].info.address, assignment->before[i],
                             DICT_RANGE_FIELDS_BYTES);
        update_write(&update, assignment->entry[i].info.address, assignment->after[i], DICT_RANGE_FIELDS_BYTES);
        update_entry_copy(&update, assignment->entry, i);
    }
    return update_commit(&update);
}

static enum mcomp_status assign_ranges(struct migration_context *context, const struct migration_part *part,
                                       const char *base_name, struct assignment *assignment)
{
    struct err err;
    if (region_list_parts(&context->directory, base_name, &assignment->parts, &err) != MCOMP_OK ||
        assignment->parts.is_ranged)
        return report_incomplete(context);
    enum mcomp_status status = MCOMP_OK;
    assignment->count = 1;
    for (uint32_t number = 0; number < assignment->count && status == MCOMP_OK; number++)
        status = prepare_range(context, part, assignment, number);
    if (status == MCOMP_OK && region_parse_part_name(part->entry.info.name, NULL) >= assignment->count)
        return report_incomplete(context);
    return status == MCOMP_OK ? commit_ranges(context, assignment) : status;
}

enum mcomp_status split_assign_ranges(struct migration_context *context, const struct migration_part *part)
{
    char base_name[MCOMP_REGION_NAME_BYTES], keys[2 * MCOMP_REGION_NAME_BYTES];
    struct assignment *assignment = malloc(sizeof *assignment);
    if (!assignment)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    find_base_name(part, base_name);
    enum mcomp_status status = assign_ranges(context, part, base_name, assignment);
    free(assignment);
    (void)snprintf(keys, sizeof keys, "region=%s", base_name);
    if (status == MCOMP_OK)
        log_line(LOG_INFO, "migration", "ranges", keys, "the parts of %s have hash ranges now", base_name);
    return status;
}

/* ---- planning ---- */

/** Returns how many regions of `bytes` bytes fit into the memory that the part may move to. The regions of running
 *  migrations count as free, and so do the parts of the dictionary `free_name`, unless that is NULL. */
static uint32_t count_places(const struct region_directory *directory, const struct migration_part *part,
                             uint64_t bytes, const char *free_name)
{
    const struct region_entry *next = directory->entries, *end = next + directory->count;
    uint32_t places = 0;
    for (uint32_t node = 0; node < count_nodes(directory); node++) {
        const struct region_span area = migration_node_area(directory, node);
        for (uint64_t at = area.from; at < area.to && bytes <= area.to - at && places < PLACES_MAX;) {
            while (next < end && (next->info.address + next->info.bytes <= at || migration_is_target(next) ||
                                  (free_name && region_is_part_of(next, free_name))))
                next++;
            bool is_taken = next < end && next->info.address < at + bytes;
            places += !is_taken && migration_keeps_rights(part, at, bytes);
            at = is_taken ? next->info.address + next->info.bytes : at + bytes;
            at = (at + REGION_PART_ALIGNMENT - 1) / REGION_PART_ALIGNMENT * REGION_PART_ALIGNMENT;
        }
    }
    return places;
}

/** Returns how many more parts of `bytes` bytes the free memory and the quotas allow. */
static uint32_t count_new_places(const struct migration_context *context, const struct migration_part *part,
                                 uint64_t bytes)
{
    const struct quota_usage left = migration_get_free_quota(context, part);
    uint32_t places = count_places(&context->directory, part, bytes, NULL);
    places = MIN(left.names, places);
    return (uint32_t)MIN(left.bytes / bytes, places);
}

static uint64_t count_hashes(struct hash_range range)
{
    return hash_range_is_set(range) ? (uint64_t)range.last - range.first + 1 : UINT64_C(1) << 32;
}

/** Returns how many of the dictionary's places are due to a range, rounded down. Ranges are inexact, so almost a whole
 *  one counts. */
static uint64_t count_shares(struct hash_range range, uint64_t places)
{
    return (count_hashes(range) * places + (UINT64_C(1) << 26)) >> 32;
}

static uint64_t sum_lengths(const struct region_parts *parts)
{
    uint64_t total_bytes = 0;
    for (uint32_t i = 0; i < (parts->is_ranged ? parts->count : 1); i++)
        total_bytes += parts->entry[i]->info.bytes;
    return total_bytes;
}

/** Returns how many parts of `bytes` bytes the dictionary has or could get. */
static uint64_t count_all_places(const struct migration_context *context, const struct migration_part *part,
                                 const struct region_parts *parts, uint64_t bytes)
{
    uint64_t places = (sum_lengths(parts) + bytes / 2) / bytes + count_new_places(context, part, bytes);
    return MIN(places, REGION_DICT_PARTS_MAX);
}

/** Returns how many parts, including this one, have at least 7/8 of its hashes per byte, and are therefore about as
 *  full. */
static uint32_t count_dense_parts(const struct migration_part *part, const struct region_parts *parts)
{
    uint32_t count = 0;
    double density = (double)count_hashes(part->dict.range) / (double)part->entry.info.bytes;
    for (uint32_t i = 0; i < (parts->is_ranged ? parts->count : 1); i++)
        count += (double)count_hashes(parts->entry[i]->range) / (double)parts->entry[i]->info.bytes >= density * 7 / 8;
    return count;
}

/** Finds the unused name with the lowest part number. Returns false if there is none. */
static bool find_part_name(const struct region_directory *directory, const char *base_name,
                           char name[MCOMP_REGION_NAME_BYTES])
{
    struct err err;
    for (uint32_t number = 1;
         number < REGION_DICT_PARTS_MAX && region_format_part_name(base_name, number, name, &err) == MCOMP_OK; number++)
        if (!region_find(directory, name))
            return true;
    return false;
}

bool split_has_long_name(const struct region_directory *directory, const struct migration_part *part)
{
    char base_name[MCOMP_REGION_NAME_BYTES], name[MCOMP_REGION_NAME_BYTES];
    struct err err;
    find_base_name(part, base_name);
    return !find_part_name(directory, base_name, name) &&
           region_format_part_name(base_name, REGION_DICT_PARTS_MAX - 1, name, &err) != MCOMP_OK;
}

bool split_lacks_only_a_name(const struct migration_context *context, const struct migration_part *part)
{
    return migration_get_free_quota(context, part).names == 0 &&
           count_places(&context->directory, part, part->entry.info.bytes, NULL) > 0;
}

/* Parts fill at the same rate per hash, and the dictionary is full as soon as one of them is. Halving every range would
 * leave up to half of the grid unused, because the number of parts would have to be a power of two. So the range is cut
 * as if the dictionary already had all the parts that it can get. */
bool split_plan(const struct migration_context *context, const struct migration_part *part, uint64_t bytes,
                struct split *split)
{
    const struct region_directory *directory = &context->directory;
    const struct hash_range range =
        hash_range_is_set(part->dict.range) ? part->dict.range : (struct hash_range){0, UINT32_MAX};
    char name[MCOMP_REGION_NAME_BYTES];
    struct region_parts parts;
    struct err err;
    find_base_name(part, split->base_name);
    if (!hash_range_equals(part->dict.range, part->entry.range) ||
        region_find_free_slot(directory) == directory->header.slots ||
        !find_part_name(directory, split->base_name, name) ||
        region_list_parts(directory, split->base_name, &parts, &err) != MCOMP_OK ||
        count_new_places(context, part, bytes) == 0)
        return false;
    uint64_t width = count_hashes(range), places = count_all_places(context, part, &parts, bytes);
    uint64_t shares = (width * (places * (SPARE_DIVISOR - 1) / SPARE_DIVISOR) + (UINT64_C(1) << 31)) >> 32;
    uint64_t kept = shares < 2 ? width / 2 : width * (shares / 2) / shares;
    split->kept = (struct hash_range){range.first, (uint32_t)(range.first + kept - 1)};
    split->moved = (struct hash_range){split->kept.last + 1, range.last};
    split->is_worthwhile = count_shares(range, places) >= 2;
    /* A few long values can fill one part, whatever its range. */
    split->is_futile =
        !part->dict.has_pieces && count_dense_parts(part, &parts) > count_new_places(context, part, bytes);
    return kept >= 2;
}

uint64_t split_even_length(const struct migration_context *context, const struct migration_part *part)
{
    const struct region_directory *directory = &context->directory;
    uint64_t bytes = part->entry.info.bytes, needed = 0;
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct region_parts parts;
    struct err err;
    find_base_name(part, base_name);
    if (region_list_parts(directory, base_name, &parts, &err) != MCOMP_OK || !parts.is_ranged)
        return 0;
    uint64_t places = count_all_places(context, part, &parts, bytes);
    for (uint32_t i = 0; i < parts.count; i++) {
        uint64_t shares = count_shares(parts.entry[i]->range, places);
        needed += MAX(shares, 1);
    }
    /* The spare places cost no quota. A reserve of it is left for the user's other structures, and for the parts that
     * fill first. */
    uint64_t free_quota = migration_get_free_quota(context, part).bytes,
             quota_blocks = free_quota / DICT_BLOCK_BYTES + sum_lengths(&parts) / DICT_BLOCK_BYTES;
    uint64_t affordable = (quota_blocks - quota_blocks / REGION_RESERVE_DIVISOR) / (needed ? needed : 1);
    uint64_t spare = (needed + SPARE_DIVISOR - 2) / (SPARE_DIVISOR - 1);
    /* Each node needs a spare place, to move its parts around. */
    needed += MAX(spare, count_nodes(directory));
    uint64_t low = bytes / DICT_BLOCK_BYTES, high = MIN(2 * low, affordable);
    while (low < high) {
        uint64_t middle = (low + high + 1) / 2;
        if (count_places(directory, part, middle * DICT_BLOCK_BYTES, base_name) >= needed)
            low = middle;
        else
            high = middle - 1;
    }
    return split_is_much_shorter(bytes, low * DICT_BLOCK_BYTES) ? low * DICT_BLOCK_BYTES : 0;
}

uint64_t split_quota_share(const struct migration_context *context, const struct migration_part *part)
{
    uint64_t free_quota = migration_get_free_quota(context, part).bytes;
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct region_parts parts;
    struct err err;
    find_base_name(part, base_name);
    if (free_quota >= count_nodes(&context->directory) * context->directory.segment_bytes ||
        region_list_parts(&context->directory, base_name, &parts, &err) != MCOMP_OK)
        return UINT64_MAX;
    double bytes = (double)(free_quota + sum_lengths(&parts)) * (double)count_hashes(part->dict.range) / 0x1p32;
    return (uint64_t)(bytes - bytes / SPARE_DIVISOR) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

bool split_are_siblings(const struct migration_part *part, const struct region_entry *entry)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    find_base_name(part, base_name);
    return hash_range_is_set(entry->range) && region_is_part_of(entry, base_name);
}

/* ---- the cutover ---- */

enum mcomp_status split_amend_cutover(struct migration_cutover *cutover, void *arg, struct err *err)
{
    const struct split *split = arg;
    struct region_entry *source = &cutover->entry[0], *target = &cutover->entry[1];
    *source = cutover->source;
    *target = cutover->target;
    if (!find_part_name(cutover->directory, split->base_name, target->info.name))
        return err_set(err, MCOMP_ABORTED, "the last name for a part has just been taken");
    source->range = split->kept;
    target->range = split->moved;
    memcpy(cutover->source_header, cutover->live_header, DICT_HEADER_BYTES);
    dict_set_range(cutover->source_header, split->kept, true);
    dict_set_range(cutover->target_header, split->moved, true);
    return MCOMP_OK;
}
