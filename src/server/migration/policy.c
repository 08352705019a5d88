/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/policy.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "base/units.h"
#include "core/regions/reserve.h"
#include "core/structures/dict_layout.h"
#include "core/structures/dict_long.h"
#include "core/structures/log_capacity.h"
#include "mcomp_dict.h"
#include "net/daemon/rights.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/split.h"
#include "server/migration/update.h"
#include "server/names/log_budget.h"
#include "storage/segment/segment.h"

#define LAST_MEMORY_TEXT "the last free memory is kept for parts that are full"

/** The search for space for one part. */
struct growth {
    struct migration_context *context;
    const struct migration_part *part;
    /* the error that tells the user most, if any: an unavailable node, data outside regions, or no space for the
     * placeholder */
    struct mcomp_error obstacle;
    bool tolerates_raw_data; /* as in struct migration_plan */
    /* bytes that the structure may gain, or UINT64_MAX if it may use its reserve (core/regions/reserve.h) */
    uint64_t allowance;
    bool has_met_reserve; /* the allowance has ruled out a step */
    uint64_t quota_bytes; /* bytes that the quotas let the structure gain */
    bool has_met_quota;   /* they have ruled out a step */
};

/** Returns true if the part may split, and move to added nodes. */
static bool may_spread(const struct growth *growth)
{
    return growth->context->node->config->migration == CONFIG_MIGRATION_FULL;
}

/** Returns true if the structure may gain this many bytes. Records a refusal. */
static bool check_allowance(struct growth *growth, uint64_t more_bytes)
{
    growth->has_met_reserve |= more_bytes > growth->allowance;
    growth->has_met_quota |= more_bytes > growth->quota_bytes;
    return more_bytes <= growth->allowance && more_bytes <= growth->quota_bytes;
}

/** Returns true if the search goes on after this result. Remembers what prevented the use of a gap. */
static bool should_continue(struct growth *growth, enum mcomp_status status)
{
    struct migration_context *context = growth->context;
    bool is_unavailable = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
    if (is_unavailable || (context->has_raw_data && growth->obstacle.status == MCOMP_OK))
        growth->obstacle = *context->call.error;
    context->has_raw_data = false;
    return is_unavailable || status == MCOMP_RESOURCE_EXHAUSTED;
}

static enum mcomp_status extend(struct growth *growth, uint64_t min_bytes, uint64_t max_bytes)
{
    const struct mcomp_region_info *info = &growth->part->entry.info;
    if (!check_allowance(growth, min_bytes - info->bytes))
        return MCOMP_RESOURCE_EXHAUSTED;
    uint64_t limit = MIN(growth->allowance, growth->quota_bytes);
    if (max_bytes - info->bytes > limit)
        max_bytes = info->bytes + limit / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
    enum mcomp_status status = migration_extend(growth->context, growth->part, min_bytes, max_bytes);
    char keys[128];
    snprintf(keys, sizeof keys, "region=%s", info->name);
    if (status == MCOMP_OK)
        log_line(LOG_INFO, "migration", "extend", keys, "%s has grown in place", info->name);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        (void)should_continue(growth, status);
    return status;
}

/** Copies the part to a region of this length. A move prefers the part's own node, and a split, if there is one, the
 *  emptiest. */
static enum mcomp_status copy_part(struct growth *growth, uint64_t bytes, struct split *split)
{
    struct migration_context *context = growth->context;
    bool tried[GRID_NODES_MAX] = {false};
    uint32_t nodes = migration_count_usable_nodes(growth->context, growth->part);
    if (!check_allowance(growth, split ? bytes : bytes - growth->part->entry.info.bytes))
        return MCOMP_RESOURCE_EXHAUSTED;
    uint32_t first = split ? region_emptiest_node(&context->directory, nodes, tried) : context->node->number;
    for (uint32_t node = first; node != MCOMP_NO_NODE; node = region_emptiest_node(&context->directory, nodes, tried)) {
        struct migration_plan plan = {.tolerates_raw_data = growth->tolerates_raw_data,
                                      .is_split = split != NULL,
                                      .amend = split ? split_amend_cutover : NULL,
                                      .arg = split};
        enum mcomp_status status = migration_find_target(context, growth->part, node, bytes, &plan);
        if (status == MCOMP_OK) {
            status = migration_run(context, growth->part, &plan);
            if (status == MCOMP_RESOURCE_EXHAUSTED)
                growth->obstacle = *context->call.error;
            return status;
        }
        if (!should_continue(growth, status))
            return status;
        tried[node] = true;
    }
    return MCOMP_RESOURCE_EXHAUSTED;
}

static enum mcomp_status move(struct growth *growth, uint64_t bytes)
{
    return copy_part(growth, bytes, NULL);
}

/** Gives the part `max_bytes`, or in place at least `min_bytes`. Only a copy enlarges the slot table, so that is
 *  preferred if the table is too small. */
static enum mcomp_status extend_or_move(struct growth *growth, uint64_t min_bytes, uint64_t max_bytes)
{
    bool prefers_copy = dict_table_is_too_small(&growth->part->dict, max_bytes);
    enum mcomp_status status = prefers_copy ? MCOMP_RESOURCE_EXHAUSTED : extend(growth, min_bytes, max_bytes);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = move(growth, max_bytes);
    return prefers_copy && (status == MCOMP_RESOURCE_EXHAUSTED || status == MCOMP_FAILED_PRECONDITION)
               ? extend(growth, min_bytes, max_bytes)
               : status;
}

/** Returns the length plus a fraction of it, in whole blocks. */
static uint64_t longer_by(uint64_t bytes, uint32_t divisor)
{
    return (bytes + bytes / divisor + DICT_BLOCK_BYTES - 1) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

/** Doubles the part. Settles for less if free memory or quota is scarce, or if doubling is impossible and a step is
 *  waiting. */
static enum mcomp_status grow(struct growth *growth, bool is_full)
{
    uint64_t bytes = growth->part->entry.info.bytes;
    bool is_near_quota = bytes > growth->quota_bytes / 2;
    bool is_scarce =
        is_near_quota || bytes > region_growth_allowance(&growth->context->directory, &growth->part->entry,
                                                         migration_count_usable_nodes(growth->context, growth->part)) /
                                     2;
    if (is_scarce && !is_full && !split_is_well_filled(growth->context, growth->part))
        return migration_fail(growth->context, MCOMP_CANCELLED, "most of its blocks still have space");
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    if (is_near_quota) /* The temporary copy costs no quota, so a move need not double the part either. */
        status = extend_or_move(growth, longer_by(bytes, 2), longer_by(bytes, 2));
    else if (is_scarce && !dict_table_is_too_small(&growth->part->dict, longer_by(bytes, 1)))
        status = extend(growth, longer_by(bytes, 2), longer_by(bytes, 2));
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = extend_or_move(growth, longer_by(bytes, 2), longer_by(bytes, 1));
    if (status == MCOMP_RESOURCE_EXHAUSTED && is_full)
        status = extend(growth, bytes + DICT_BLOCK_BYTES, longer_by(bytes, 1));
    for (uint32_t divisor = 2; divisor <= 8 && status == MCOMP_RESOURCE_EXHAUSTED && is_full; divisor *= 2)
        status = move(growth, longer_by(bytes, divisor));
    return status;
}

/** Takes one step towards giving this node's parts of the dictionary a length of `bytes`. They are taken in the order
 *  of their addresses, whichever needs the space, so that the memory that they leave forms one gap. Errors: ABORTED if
 *  the step was for another part; CANCELLED if a gap may open soon. */
static enum mcomp_status lengthen_parts(struct growth *growth, uint64_t bytes)
{
    struct migration_context *context = growth->context;
    const struct region_directory *directory = &context->directory;
    uint64_t quota_bytes = migration_get_free_quota(context, growth->part).bytes;
    bool is_other_node_migrating = false;
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        struct migration_part part;
        /* `bytes` leaves spare places. */
        struct growth step = {.context = context, .part = &part, .allowance = UINT64_MAX, .quota_bytes = quota_bytes};
        is_other_node_migrating |= migration_is_target(entry);
        if (!split_are_siblings(growth->part, entry) || !split_is_much_shorter(entry->info.bytes, bytes) ||
            migration_read_part(context, entry, &part) != MCOMP_OK)
            continue;
        uint64_t share = split_quota_share(context, &part), new_bytes = MIN(share, bytes);
        if (!split_is_much_shorter(entry->info.bytes, new_bytes))
            continue;
        enum mcomp_status status = move(&step, new_bytes);
        if (status == MCOMP_RESOURCE_EXHAUSTED)
            status = extend(&step, new_bytes, new_bytes);
        if (status == MCOMP_RESOURCE_EXHAUSTED)
            status = migration_move_down(context, &part); /* It can then be extended into what it leaves. */
        if (status == MCOMP_OK && part.offset != growth->part->offset)
            return migration_fail(context, MCOMP_ABORTED, "another part had to move first");
        if (status != MCOMP_RESOURCE_EXHAUSTED)
            return status;
    }
    return is_other_node_migrating ? migration_fail(context, MCOMP_CANCELLED, "it waits for other parts to move")
                                   : MCOMP_RESOURCE_EXHAUSTED;
}

/** Splits the part, with a new one of `bytes` or else of its own length. If the grid lacks the space to split its
 *  siblings too, as when one node was added to a full grid, all of them get longer instead. Errors: CANCELLED if
 *  nothing is worth doing yet. */
static enum mcomp_status split_or_lengthen(struct growth *growth, uint64_t bytes, bool is_full)
{
    struct migration_context *context = growth->context;
    uint64_t own_bytes = (growth->part->entry.info.bytes + DICT_BLOCK_BYTES - 1) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    struct split split;
    if (bytes > own_bytes && split_plan(context, growth->part, bytes, &split) && split.is_worthwhile)
        status = copy_part(growth, bytes, &split);
    if (status != MCOMP_RESOURCE_EXHAUSTED)
        return status;
    bool can_split = split_plan(context, growth->part, own_bytes, &split);
    if (can_split && split.is_worthwhile) {
        /* A full part may use the reserve for this, or the dictionary would be refused while its other parts are half
         * empty. */
        growth->allowance = is_full ? UINT64_MAX : growth->allowance;
        return copy_part(growth, own_bytes, &split);
    }
    uint64_t even_bytes = split_even_length(context, growth->part);
    if (even_bytes)
        status = lengthen_parts(growth, even_bytes);
    if (status != MCOMP_RESOURCE_EXHAUSTED || !can_split || (is_full && split.is_futile))
        return status;
    return is_full ? copy_part(growth, own_bytes, &split) : migration_fail(context, MCOMP_CANCELLED, LAST_MEMORY_TEXT);
}

/** Like grow(), for a dictionary that may be split. Its parts double up to split_part_bytes(), and are split from then
 *  on if that helps. */
static enum mcomp_status grow_or_split(struct growth *growth, bool is_full)
{
    const struct migration_part *part = growth->part;
    uint64_t bytes = part->entry.info.bytes, part_bytes = split_part_bytes(&growth->context->directory);
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    /* Parts are never merged, so splitting those that have shrunk would use up the directory over time. */
    bool has_shrunk = hash_range_is_set(part->dict.range) && part->shrink.shortenings > 0 && 8 * bytes < 7 * part_bytes;
    if (!is_full && hash_range_is_set(part->dict.range) && !split_is_well_filled(growth->context, part) &&
        !DEFECT(SPLIT_TRIGGERS_NEXT))
        return migration_fail(growth->context, MCOMP_CANCELLED, "most of its blocks still have space");
    /* The quota has no space for a second part of the usual length. */
    if (!hash_range_is_set(part->dict.range) && growth->quota_bytes < part_bytes)
        status = grow(growth, is_full);
    else if (3 * bytes <= part_bytes)
        status = extend_or_move(growth, longer_by(bytes, 2), longer_by(bytes, 1));
    else if (8 * bytes < 7 * part_bytes)
        status = extend_or_move(growth, part_bytes, part_bytes);
    if (status == MCOMP_RESOURCE_EXHAUSTED && split_needs_ranges(part)) {
        status = split_assign_ranges(growth->context, part);
        if (status == MCOMP_OK)
            return migration_fail(growth->context, MCOMP_ABORTED, "its parts have just got their ranges");
    } else if (status == MCOMP_RESOURCE_EXHAUSTED && !has_shrunk) {
        if (!split_would_spread(growth->context, part)) /* One half would be as full as before, and be split again. */
            return is_full
                       ? grow(growth, true)
                       : migration_fail(growth->context, MCOMP_CANCELLED, "a split would not spread its long values");
        status = split_or_lengthen(growth, part_bytes, is_full);
    }
    if (status != MCOMP_RESOURCE_EXHAUSTED && status != MCOMP_FAILED_PRECONDITION)
        return status;
    if (!hash_range_is_set(part->dict.range))
        return grow(growth, is_full);
    /* Its siblings are about as full, so more than a little would be wasted. */
    status = is_full ? extend(growth, bytes + DICT_BLOCK_BYTES, longer_by(bytes, 8)) : status;
    return is_full && status == MCOMP_RESOURCE_EXHAUSTED ? move(growth, longer_by(bytes, 8)) : status;
}

/** The last resort for a part that may have started small: it takes any gap of zeros, as it would have if it had got
 *  its default length when it was created. Otherwise programs that mix raw addresses and structures would have less
 *  space than without migration. */
static enum mcomp_status move_beside_raw_data(struct growth *growth, const struct space_demand *demand)
{
    uint64_t bytes = growth->part->entry.info.bytes,
             reach = dict_default_reach(&growth->part->dict, bytes, growth->context->node->size);
    uint64_t new_bytes = demand->min_bytes ? demand->min_bytes : MIN(longer_by(bytes, 1), reach);
    growth->tolerates_raw_data = true;
    return bytes < new_bytes && new_bytes <= reach ? move(growth, new_bytes) : MCOMP_RESOURCE_EXHAUSTED;
}

/** Gives a full part what is left of its quota, up to an eighth of its length. */
static enum mcomp_status use_up_quota(struct growth *growth)
{
    uint64_t bytes = growth->part->entry.info.bytes, step = longer_by(bytes, 8) - bytes,
             left = growth->quota_bytes / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
    if (left == 0)
        return MCOMP_RESOURCE_EXHAUSTED;
    growth->has_met_quota = false; /* If this fails too, it is for lack of memory. */
    return extend_or_move(growth, bytes + DICT_BLOCK_BYTES, bytes + MIN(step, left));
}

/** Returns true if the demand is for a step that does not fit. After a refusal, clients request a length. That gets a
 *  new verdict, and so notices a raised quota or a drop while the verdict on the step is still cached. */
static bool is_for_full_part(const struct migration_context *context, const struct space_demand *demand)
{
    const struct space_demand step = {
        .id = demand->id, .offset = demand->offset, .length = demand->length, .need = SPACE_FULL};
    return demand->need == SPACE_FULL ||
           (demand->need == SPACE_REQUESTED && migration_has_refused(context->shared, &step));
}

static bool may_split(const struct growth *growth)
{
    const struct dict *dict = &growth->part->dict;
    return may_spread(growth) && split_has_dictionary_name(growth->part) && dict_has_keys(dict) && !dict->cache;
}

/** Returns true if a quota is why the part cannot grow, and then sets the error. */
static bool report_quota(struct growth *growth, const struct space_demand *demand)
{
    struct migration_context *context = growth->context;
    bool is_full = is_for_full_part(context, demand);
    struct quota_usage more = {.bytes = DICT_BLOCK_BYTES};
    if (demand->need == SPACE_REQUESTED && !is_full)
        more = migration_get_cost(growth->part, demand->min_bytes, false);
    if (growth->has_met_quota && migration_check_quota(context, growth->part, more) != MCOMP_OK)
        return true;
    return is_full && growth->obstacle.status == MCOMP_OK && may_split(growth) &&
           split_lacks_only_a_name(context, growth->part) &&
           migration_check_quota(context, growth->part, (struct quota_usage){.names = 1}) != MCOMP_OK;
}

/** Looks for data outside regions on the emptiest node. The search for a gap meets it only where one is long enough. */
static void find_raw_data(struct growth *growth)
{
    struct migration_context *context = growth->context;
    const bool tried[GRID_NODES_MAX] = {false};
    uint32_t node =
        region_emptiest_node(&context->directory, migration_count_usable_nodes(context, growth->part), tried);
    if (node != MCOMP_NO_NODE && region_free_bytes(&context->directory, node) >= context->node->size / 2 &&
        peers_probe(context, node * context->node->size) == MCOMP_OK &&
        migration_check_no_raw_data(context, node) == MCOMP_RESOURCE_EXHAUSTED)
        (void)should_continue(growth, MCOMP_RESOURCE_EXHAUSTED);
}

/** Replaces the last error with one that says why the part cannot grow, and what to do. */
static enum mcomp_status report_no_space(struct growth *growth, uint64_t requested_bytes)
{
    struct migration_context *context = growth->context;
    const struct mcomp_region_info *info = &growth->part->entry.info;
    char size[UNITS_TEXT_BYTES], requested[UNITS_TEXT_BYTES];
    if (growth->obstacle.status == MCOMP_OK && may_split(growth))
        find_raw_data(growth);
    if (growth->obstacle.status != MCOMP_OK)
        return migration_fail(context, growth->obstacle.status, "%s", growth->obstacle.text);
    (void)units_format_bytes(info->bytes, size);
    if (growth->part->dict.is_log && !context->has_other_rights) {
        context->reason = REASON_GRID_FULL;
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                              "the grid has no space for more than its %s, beyond which it overwrites its oldest "
                              "entries: add a node, or drop a region",
                              size);
    }
    if (may_split(growth) && split_has_long_name(&context->directory, growth->part))
        return migration_fail(
            context, MCOMP_RESOURCE_EXHAUSTED,
            "no node has space for more than its %s, and its name is too long for more parts: copy it to "
            "a name of up to %u characters. Nothing stored is lost",
            size, MCOMP_DICT_SPREAD_NAME_MAX);
    uint32_t slots = context->directory.header.slots;
    if (may_split(growth) && region_find_free_slot(&context->directory) == slots)
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                              "it needs another part beyond its %s, but the region directory is full: it has %" PRIu32
                              " entries; %s. Nothing stored is lost",
                              size, slots, region_full_remedy(slots));
    if (context->has_other_rights) {
        context->reason = REASON_OTHER_RIGHTS;
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                              REGION_OTHER_RIGHTS_TEXT " is larger than its %s: give its users more "
                                                       "addresses in mcomp.cfg, or remove entries",
                              size);
    }
    /* Only a user asks for this much. By themselves, clients at most double a part, and never grow a cache. */
    if (requested_bytes > (growth->part->dict.cache ? 0 : 2 * info->bytes))
        return migration_fail(
            context, MCOMP_RESOURCE_EXHAUSTED,
            "this part cannot grow from %s to %s: try a smaller size. If the grid has no space for more, "
            "add a node, or drop a region",
            size, units_format_bytes(requested_bytes, requested));
    context->reason = REASON_GRID_FULL;
    return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                          "the grid has no space for more than its %s%s: add a node, %s. "
                          "Nothing stored is lost. 'mcomp doctor' names structures that could shrink",
                          size, growth->has_met_reserve ? ", except a reserve for other structures" : "",
                          growth->part->dict.cache ? "or drop a region" : "drop a region, or remove its own entries");
}

/** Zeroes and frees a dropped region on a node that responds. It may be what another node's migration has left, and is
 *  zeroing slowly. Returns true if there was one. */
static bool free_dropped_region(struct migration_context *context)
{
    const struct region_directory *directory = &context->directory;
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        if (entry->state == REGION_DROPPED && peers_probe(context, entry->info.address) == MCOMP_OK &&
            region_clear_dropped(&context->call, directory, entry->info.id) == MCOMP_OK)
            return true;
    }
    return false;
}

/** Returns how many bytes the structure may gain for this demand. */
static uint64_t find_allowance(const struct growth *growth, enum space_need need)
{
    const struct migration_context *context = growth->context;
    /* Without "full", a full part may take all memory, as it could before servers migrated. So may a part for which a
     * user requests a length. Clients also request one after a refusal, though, which would let the parts of a split
     * dictionary take the reserve bit by bit. */
    bool may_use_reserve = need == SPACE_REQUESTED ? !hash_range_is_set(growth->part->dict.range)
                                                   : need == SPACE_FULL && !may_spread(growth);
    return may_use_reserve || DEFECT(NO_RESERVE)
               ? UINT64_MAX
               : region_growth_allowance(&context->directory, &growth->part->entry,
                                         migration_count_usable_nodes(growth->context, growth->part));
}

static enum mcomp_status meet_demand(struct growth *growth, const struct space_demand *demand)
{
    const struct dict *dict = &growth->part->dict;
    uint64_t bytes = growth->part->entry.info.bytes,
             unused_bytes = (uint64_t)(dict->blocks - dict->used) * DICT_BLOCK_BYTES;
    if (demand->min_bytes)
        return extend_or_move(growth, demand->min_bytes, demand->min_bytes);
    bool is_full = demand->need == SPACE_FULL;
    /* A step with a long value can need more space than a quarter of a small part. */
    const struct config *config = growth->context->node->config;
    uint64_t step_bytes = 4 * dict_long_max_bytes(config->server.max_message);
    if (dict_is_short_of_space(dict) || (is_full && unused_bytes < step_bytes))
        return may_split(growth) ? grow_or_split(growth, is_full) : grow(growth, is_full);
    /* A client has extended it, and now a single slot overflows its block. */
    if (is_full && dict_table_is_too_small(dict, bytes))
        return move(growth, bytes);
    return migration_fail(growth->context, MCOMP_NOT_FOUND, "a longer region would not help");
}

static void describe_lack(const struct growth *growth, const struct space_demand *demand, struct space_lack *lack)
{
    const struct migration_context *context = growth->context;
    const struct mcomp_region_info *info = &growth->part->entry.info;
    uint64_t limit = 0;
    if (demand->min_bytes > context->node->size)
        return;
    memcpy(lack->name, info->name, sizeof lack->name);
    lack->usable_nodes = migration_count_usable_nodes(context, growth->part);
    lack->min_bytes = demand->min_bytes ? demand->min_bytes - info->bytes : DICT_BLOCK_BYTES;
    lack->copy_bytes = demand->min_bytes ? demand->min_bytes : longer_by(info->bytes, 8);
    lack->is_restricted =
        lack->min_bytes > growth->quota_bytes || context->has_other_rights || growth->obstacle.status != MCOMP_OK;
    if (lack->min_bytes > growth->quota_bytes)
        migration_find_quota_user(context, growth->part, lack->user);
    else if (context->has_other_rights)
        migration_find_range_user(context, growth->part, lack->user);
    lack->fills_node = lack->copy_bytes > context->node->size && !may_split(growth);
    for (uint32_t node = 0; node < lack->usable_nodes; node++)
        limit += region_free_bytes(&context->directory, node);
    limit = MIN(growth->allowance, limit);
    limit = MIN(growth->quota_bytes, limit);
    /* The siblings of a split dictionary's part will need as much. */
    uint64_t wanted =
        hash_range_is_set(growth->part->dict.range) || demand->min_bytes ? lack->copy_bytes : longer_by(info->bytes, 2);
    lack->max_bytes = limit < lack->min_bytes ? 0 : MIN(wanted - info->bytes, limit);
}

enum mcomp_status policy_meet_demand(struct migration_context *context, const struct space_demand *demand,
                                     struct space_lack *lack)
{
    uint64_t address = context->node->base + demand->offset;
    const struct region_entry *entry = region_find_overlap(&context->directory, address, address + 1, NULL);
    struct migration_part part;
    if (!entry || entry->info.address != address)
        return migration_fail(context, MCOMP_NOT_FOUND, "no region starts at %#" PRIx64, address);
    enum mcomp_status status = migration_read_part(context, entry, &part);
    if (status != MCOMP_OK || (demand->id && part.dict.id != demand->id))
        return status;
    if (demand->need == SPACE_REQUESTED ? part.entry.info.bytes >= demand->min_bytes
                                        : part.entry.info.bytes != demand->length)
        return MCOMP_OK;
    struct growth growth = {.context = context, .part = &part};
    growth.allowance = find_allowance(&growth, demand->need);
    growth.quota_bytes = migration_get_free_quota(context, &part).bytes;
    if (growth.quota_bytes / 3 < part.entry.info.bytes)
        migration_find_quota_user(context, &part, lack->user_near_quota);
    /* Growth ahead of need leaves half of the free quota to the user's other structures. */
    if (demand->need == SPACE_SHORT) {
        growth.quota_bytes /= 2;
        growth.has_met_reserve = growth.quota_bytes < part.entry.info.bytes;
    }
    context->has_raw_data = context->has_other_rights = false;
    status = meet_demand(&growth, demand);
    if (status == MCOMP_RESOURCE_EXHAUSTED && demand->need != SPACE_SHORT && free_dropped_region(context))
        status = migration_fail(context, MCOMP_ABORTED, "a dropped region has just been freed");
    if (status == MCOMP_RESOURCE_EXHAUSTED && growth.has_met_quota && is_for_full_part(context, demand))
        status = use_up_quota(&growth);
    if (status == MCOMP_RESOURCE_EXHAUSTED && growth.obstacle.status != MCOMP_OK)
        status = move_beside_raw_data(&growth, demand);
    if (status == MCOMP_RESOURCE_EXHAUSTED && growth.has_met_reserve && demand->need == SPACE_SHORT &&
        growth.obstacle.status == MCOMP_OK)
        status = migration_fail(context, MCOMP_CANCELLED, LAST_MEMORY_TEXT);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        describe_lack(&growth, demand, lack);
    bool lacks_quota = status == MCOMP_RESOURCE_EXHAUSTED && report_quota(&growth, demand);
    context->reason = lacks_quota ? REASON_QUOTA : REASON_NONE;
    if (status == MCOMP_RESOURCE_EXHAUSTED && !lacks_quota)
        status = demand->need == SPACE_REQUESTED && part.dict.cache && demand->min_bytes > context->node->size
                     ? migration_fail(context, status,
                                      "a part cannot be larger than its node: recreate the cache on more nodes")
                     : report_no_space(&growth, demand->min_bytes);
    if (status == MCOMP_UNAVAILABLE && demand->need != SPACE_SHORT) /* A step waits for that node. */
        peers_retry_now(context);
    context->has_grown = status == MCOMP_OK;
    return status == MCOMP_OK
               ? status
               : migration_fail(context, status, "%s: %s", part.entry.info.name, context->call.error->text);
}

enum mcomp_status policy_enlarge_table(struct migration_context *context, const struct migration_part *part)
{
    struct growth growth = {.context = context, .part = part};
    return move(&growth, part->entry.info.bytes);
}

/** Returns true if the region is a log that should grow now, and then fills in *demand. */
static bool build_log_demand(struct migration_context *context, const struct region_entry *entry,
                             struct space_demand *demand)
{
    const struct node *node = context->node;
    struct migration_part part;
    uint64_t capacity;
    if (migration_read_part(context, entry, &part) != MCOMP_OK || !part.dict.is_log ||
        segment_read(node->segment, part.offset + LOG_CAPACITY_AT, sizeof capacity, &capacity, true) != SEGMENT_DONE ||
        !log_is_below_capacity(&part.dict, capacity) || capacity > dict_default_length(node->size))
        return false;
    *demand = (struct space_demand){.id = part.dict.id,
                                    .offset = part.offset,
                                    .length = entry->info.bytes,
                                    .need = SPACE_SHORT,
                                    .min_bytes = capacity};
    const struct config *config = rights_acquire_config();
    bool is_allowed = log_budget_allows(config, &context->directory, node->number, entry->info.name);
    rights_release_config(config);
    return is_allowed;
}

bool policy_grow_small_logs(struct migration_context *context)
{
    uint64_t next_address = 0;
    for (size_t i = 0; i < context->directory.count;) {
        const struct region_entry *entry = &context->directory.entries[i++];
        struct space_demand demand;
        if (entry->info.address < next_address || !build_log_demand(context, entry, &demand))
            continue;
        next_address = entry->info.address + 1;
        enum mcomp_status status = policy_meet_demand(context, &demand, &(struct space_lack){0});
        if (status == MCOMP_ABORTED || status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ||
            migration_clean_up(context) != MCOMP_OK)
            return false;
        i = 0; /* The directory has been reloaded. */
    }
    return true;
}
