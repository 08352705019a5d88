/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/policy.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/units.h"
#include "core/structures/dict_layout.h"
#include "core/structures/dict_long.h"
#include "server/migration/update.h"

/* A step can need more space than a quarter of a small part, because a value has up to 1 MiB. */
#define STEP_BYTES_MAX (4 * (uint64_t)DICT_LONG_BYTES_MAX)

/** The search for space for one part. */
struct growth {
    struct migration_context *context;
    const struct migration_part *part;
    struct mcomp_error obstacle; /* the error that tells the user most, if any: an unavailable node, or data outside regions */
};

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
    enum mcomp_status status = migration_extend(growth->context, growth->part, min_bytes, max_bytes);
    char keys[128];
    snprintf(keys, sizeof keys, "region=%s", info->name);
    if (status == MCOMP_OK)
        log_line(LOG_INFO, "migration", "extend", keys, "%s has grown in place", info->name);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        (void)should_continue(growth, status);
    return status;
}

/** Returns the untried node with the most free bytes, or MCOMP_NO_NODE. */
static uint32_t emptiest_node(const struct region_directory *directory, uint32_t nodes, const bool *tried)
{
    uint32_t best = MCOMP_NO_NODE;
    uint64_t best_bytes = 0;
    for (uint32_t node = 0; node < nodes; node++) {
        uint64_t bytes = tried[node] ? 0 : region_free_bytes(directory, node);
        if (bytes > best_bytes) {
            best = node;
            best_bytes = bytes;
        }
    }
    return best;
}

/** Copies the part to a region of this length, on its own node if possible. */
static enum mcomp_status move(struct growth *growth, uint64_t bytes)
{
    struct migration_context *context = growth->context;
    const struct config *config = context->node->config;
    bool tried[GRID_NODES_MAX] = {false};
    /* Older clients cannot reach added nodes. */
    bool may_use_added = config->migration == CONFIG_MIGRATION_FULL || growth->part->entry.is_extended;
    uint32_t nodes = config->nodes + (may_use_added ? context->directory.added_nodes : 0);
    for (uint32_t node = context->node->number; node != MCOMP_NO_NODE; node = emptiest_node(&context->directory, nodes, tried)) {
        struct migration_plan plan = {0};
        enum mcomp_status status = migration_find_target(context, growth->part, node, bytes, &plan);
        if (status == MCOMP_OK)
            return migration_run(context, growth->part, &plan);
        if (!should_continue(growth, status))
            return status;
        tried[node] = true;
    }
    return MCOMP_RESOURCE_EXHAUSTED;
}

/** Gives the part `max_bytes`, or in place at least `min_bytes`. Only a copy enlarges the slot table, so that is preferred if the table is too small. */
static enum mcomp_status extend_or_move(struct growth *growth, uint64_t min_bytes, uint64_t max_bytes)
{
    bool prefers_copy = dict_table_is_too_small(&growth->part->dict, max_bytes);
    enum mcomp_status status = prefers_copy ? MCOMP_RESOURCE_EXHAUSTED : extend(growth, min_bytes, max_bytes);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = move(growth, max_bytes);
    return prefers_copy && (status == MCOMP_RESOURCE_EXHAUSTED || status == MCOMP_FAILED_PRECONDITION) ? extend(growth, min_bytes, max_bytes) : status;
}

/** Returns the length plus a fraction of it, in whole blocks. */
static uint64_t longer_by(uint64_t bytes, uint32_t divisor)
{
    return (bytes + bytes / divisor + DICT_BLOCK_BYTES - 1) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

/** Doubles the part. If that is impossible and a step is waiting, settles for less. */
static enum mcomp_status grow(struct growth *growth, bool is_full)
{
    uint64_t bytes = growth->part->entry.info.bytes;
    enum mcomp_status status = extend_or_move(growth, longer_by(bytes, 2), longer_by(bytes, 1));
    if (status == MCOMP_RESOURCE_EXHAUSTED && is_full)
        status = extend(growth, bytes + DICT_BLOCK_BYTES, longer_by(bytes, 1));
    for (uint32_t divisor = 2; divisor <= 8 && status == MCOMP_RESOURCE_EXHAUSTED && is_full; divisor *= 2)
        status = move(growth, longer_by(bytes, divisor));
    return status;
}

/** Replaces the last error with one that says why the part cannot grow, and what to do. */
static enum mcomp_status report_no_space(struct growth *growth)
{
    struct migration_context *context = growth->context;
    const struct mcomp_region_info *info = &growth->part->entry.info;
    char size[UNITS_TEXT_BYTES];
    if (growth->obstacle.status != MCOMP_OK)
        return migration_fail(context, growth->obstacle.status, "%s", growth->obstacle.text);
    (void)units_format_bytes(info->bytes, size);
    if (context->has_other_rights)
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "no free memory with the same rights of all users is larger than its %s: give its users more "
                              "addresses in mcomp.cfg, or remove entries", size);
    return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "the grid has no space for more than its %s: %sadd a node, remove entries, or drop a region. "
                          "Nothing stored is lost", size, context->node->config->migration == CONFIG_MIGRATION_FULL ? "" : "set migration = \"full\" and ");
}

static enum mcomp_status meet_demand(struct growth *growth, const struct space_demand *demand)
{
    const struct dict *dict = &growth->part->dict;
    uint64_t bytes = growth->part->entry.info.bytes, unused_bytes = (uint64_t)(dict->blocks - dict->used) * DICT_BLOCK_BYTES;
    if (demand->need == SPACE_REQUESTED)
        return bytes >= demand->min_bytes ? MCOMP_OK : extend_or_move(growth, demand->min_bytes, demand->min_bytes);
    if (bytes != demand->length)
        return MCOMP_OK;
    bool is_full = demand->need == SPACE_FULL;
    if (dict_is_short_of_space(dict) || (is_full && unused_bytes < STEP_BYTES_MAX))
        return grow(growth, is_full);
    if (is_full && dict_table_is_too_small(dict, bytes)) /* A client has extended it, and now a single slot overflows its block. */
        return move(growth, bytes);
    return migration_fail(growth->context, MCOMP_NOT_FOUND, "a longer region would not help");
}

enum mcomp_status policy_meet_demand(struct migration_context *context, const struct space_demand *demand)
{
    uint64_t address = context->node->base + demand->offset;
    const struct region_entry *entry = region_find_overlap(&context->directory, address, address + 1, NULL);
    struct migration_part part;
    if (!entry || entry->info.address != address)
        return migration_fail(context, MCOMP_NOT_FOUND, "no region starts at %#" PRIx64, address);
    enum mcomp_status status = migration_read_part(context, entry, &part);
    if (status != MCOMP_OK || (demand->id && part.dict.id != demand->id))
        return status;
    struct growth growth = {.context = context, .part = &part};
    context->has_raw_data = context->has_other_rights = false;
    status = meet_demand(&growth, demand);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = report_no_space(&growth);
    return status == MCOMP_OK ? status : migration_fail(context, status, "%s: %s", part.entry.info.name, context->call.error->text);
}
