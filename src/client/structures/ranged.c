/* SPDX-License-Identifier: Apache-2.0 */
/* The directory has each part's address and range, and the ids follow from the seed. So a lookup opens only the parts
 * that failed, or else any one, and does not depend on the nodes of the others. */
#include "client/structures/ranged.h"

#include <stdlib.h>
#include <string.h>

#include "client/engine.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/look_up.h"

struct ranged_lookup {
    struct mcomp_dict *dict;
    struct region_call call;
    uint64_t deadline_ns;
    struct region_parts parts;
    struct table_format *table;    /* borrowed; as in struct open_part_args */
    bool count;                    /* count the entries of all parts */
    uint64_t seed;                 /* 0 until a part has been opened */
    struct mcomp_dict_state state; /* the sums over the opened parts */
};

static const char *dict_name(const struct ranged_lookup *lookup)
{
    return lookup->dict->region + strlen(REGION_DICT_PREFIX);
}

/** Returns the epoch of the region's node in which the region is known to exist. Errors: ABORTED if it no longer
 *  does. */
static enum mcomp_status fetch_epoch(struct ranged_lookup *lookup, const struct region_entry *entry, uint64_t *epoch)
{
    uint32_t node = (uint32_t)(entry->info.address / mcomp_segment_size(lookup->call.grid));
    struct mcomp_region *region;
    enum mcomp_status status = region_new_handle(&lookup->call, entry, &region);
    if (status != MCOMP_OK)
        return status;
    status = region_confirm_node(region, node, region_io_remaining_ms(lookup->deadline_ns), lookup->call.error);
    *epoch = region_io_request_epoch(&region->epochs[node]);
    mcomp_region_close(region);
    return status == MCOMP_NOT_FOUND ? (lookup->call.error->status = MCOMP_ABORTED) : status;
}

/** Opens a part, and records the seed. With `create`, an empty part is initialized. Errors: NOT_FOUND if it is empty;
 *  ABORTED if its entry is out of date. */
static enum mcomp_status open_part(struct ranged_lookup *lookup, uint32_t index, bool create,
                                   struct mcomp_dict_state *state)
{
    const struct region_entry *entry = lookup->parts.entry[index];
    struct mcomp_error *error = lookup->call.error;
    struct wire_part part = {entry->info.address, entry->info.bytes,
                             create && lookup->seed ? hash_range_toggle_id(entry->range, lookup->seed) : 0};
    struct open_part_args args = {.create = create,
                                  .region = entry->info.name,
                                  .kind = LOCATION_DICT,
                                  .cache = lookup->dict->cache,
                                  .table = lookup->table,
                                  .range = entry->range,
                                  .count = lookup->count};
    enum mcomp_status status = fetch_epoch(lookup, entry, &args.region_epoch);
    if (status == MCOMP_OK && create)
        status = region_confirm_in_directory(&lookup->call, &entry->info);
    if (status == MCOMP_OK)
        status = dict_open_part(lookup->call.grid, &part, &args, region_io_remaining_ms(lookup->deadline_ns), error);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND && create ? (error->status = MCOMP_ABORTED) : status;
    if (!hash_range_equals(args.found_range, entry->range))
        return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                         "the region %s has another hash range than its directory entry", entry->info.name);
    if (args.state.cache != lookup->dict->cache)
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                         "%s is a %s: open it with%s the option `cache`", dict_name(lookup),
                         args.state.cache ? "cache" : "dictionary", args.state.cache ? "" : "out");
    uint64_t seed = hash_range_toggle_id(entry->range, part.id);
    if (lookup->seed && seed != lookup->seed)
        return error_set(error, MCOMP_DATA_LOSS, 0, MCOMP_NO_NODE,
                         "the region %s holds a part of another dictionary than %s: restore the dictionary from a "
                         "snapshot, or drop it",
                         entry->info.name, dict_name(lookup));
    lookup->seed = seed;
    *state = args.state;
    return MCOMP_OK;
}

/** Learns the seed from any part. If all are empty, the first one gets a new seed, so that all clients agree on it. */
static enum mcomp_status find_seed(struct ranged_lookup *lookup)
{
    struct mcomp_dict_state ignored;
    enum mcomp_status status = MCOMP_NOT_FOUND;
    for (uint32_t i = 0; i < lookup->parts.count && status == MCOMP_NOT_FOUND; i++)
        status = open_part(lookup, i, false, &ignored);
    if (status != MCOMP_NOT_FOUND)
        return status;
    if (lookup->dict->must_exist)
        return error_set(lookup->call.error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no dictionary %s",
                         dict_name(lookup));
    return open_part(lookup, 0, true, &ignored);
}

/** Opens a part, and adds its counts. Initializes it if its node has lost its memory. */
static enum mcomp_status open_or_create_part(struct ranged_lookup *lookup, uint32_t index)
{
    struct mcomp_dict_state state = {0};
    enum mcomp_status status = open_part(lookup, index, false, &state);
    if (status == MCOMP_NOT_FOUND) {
        status = lookup->seed ? MCOMP_OK : find_seed(lookup);
        if (status == MCOMP_OK)
            status = open_part(lookup, index, true, &state);
    }
    lookup->state.entries += state.entries;
    lookup->state.used_bytes += state.used_bytes;
    lookup->state.room_bytes += state.room_bytes;
    lookup->state.dropped += state.dropped;
    return status;
}

static enum mcomp_status open_parts(struct ranged_lookup *lookup)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < lookup->parts.count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = lookup->parts.entry[i];
        status = region_check_reachable(&lookup->call, entry);
        if (status == MCOMP_OK && (lookup->count || location_has_failed_part(&lookup->dict->location, entry->range)))
            status = open_or_create_part(lookup, i);
    }
    return status == MCOMP_OK && !lookup->seed
               ? open_or_create_part(lookup, region_find_serving_part(&lookup->call, &lookup->parts))
               : status;
}

static struct part_location locate_part(const struct ranged_lookup *lookup, uint32_t index)
{
    const struct region_entry *entry = lookup->parts.entry[index];
    return (struct part_location){
        .part = {entry->info.address, entry->info.bytes, hash_range_toggle_id(entry->range, lookup->seed)},
        .is_ranged = true,
        .range = entry->range,
        .number = region_parse_part_name(entry->info.name, NULL)};
}

static enum mcomp_status store_location(const struct ranged_lookup *lookup, uint32_t stale_count)
{
    uint32_t others = lookup->parts.count - 1;
    const struct part_location first = locate_part(lookup, 0);
    struct part_location *later = others ? calloc(others, sizeof *later) : NULL;
    if (others && !later)
        return error_memory(lookup->call.error);
    for (uint32_t i = 0; i < others; i++)
        later[i] = locate_part(lookup, i + 1);
    location_update(&lookup->dict->location, &first, later, others, stale_count);
    return MCOMP_OK;
}

enum mcomp_status ranged_locate(struct mcomp_dict *dict, const struct region_parts *parts, uint32_t stale_count,
                                struct open_part_args *args, uint64_t deadline_ns, struct mcomp_error *error)
{
    struct ranged_lookup lookup = {
        .dict = dict,
        .call = {.grid = dict->grid, .timeout_ms = region_io_remaining_ms(deadline_ns), .error = error},
        .deadline_ns = deadline_ns,
        .parts = *parts,
        .table = args->table,
        .count = args->count};
    enum mcomp_status status = open_parts(&lookup);
    if (status == MCOMP_OK)
        status = store_location(&lookup, stale_count);
    args->state = lookup.state;
    args->state.cache = dict->cache;
    args->state.parts = lookup.parts.count;
    return status;
}
