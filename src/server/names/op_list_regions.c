/* SPDX-License-Identifier: Apache-2.0 */
/** ListRegions: sends another node the directory entries for its name table. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/crc32.h"
#include "config/patterns.h"
#include "core/regions/lock_table.h"
#include "server/names/local_directory.h"
#include "server/names/name_fetcher.h"
#include "server/request/execute.h"

#define DICTIONARY_BUCKETS 8192u /* a collision only adds parts that the caller does not need */

enum mcomp_status check_list_regions(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__ListRegions *list = request->full->list_regions;
    if (list->node >= GRID_NODES_MAX || (list->cached && list->node != node->number))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "node %" PRIu32 " has no list of the regions of node %" PRIu32,
                       node->number, list->node);
    if (!list->cached && !list->refresh && node->number != node->config->nodes - 1)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the region directory is on node %" PRIu32 ": ask that node",
                       node->config->nodes - 1);
    return MCOMP_OK;
}

/* ---- the reply ---- */

/** Fills in the page of `listing` that the request asks for. Returns false if out of memory. */
static bool build_result(const struct executor *executor, const Mcomp__V1__ListRegions *list,
                         const struct region_listing *listing, Mcomp__V1__ListRegionsResult *result)
{
    size_t most = executor->node->max_message / LISTED_REGION_BYTES + 1;
    result->version = listing->version;
    result->unchanged = listing->version == list->known_version;
    result->with_parts = listing->has_parts;
    result->directory_slots = listing->directory_slots;
    result->regions = arena_alloc(executor->arena, (listing->count + 1) * sizeof(void *));
    for (size_t i = 0; result->regions && !result->unchanged && !result->next_slot && i < listing->count; i++) {
        const struct listed_region *region = &listing->region[i];
        if (region->entry.slot < list->first_slot)
            continue;
        if (result->n_regions == most) {
            result->next_slot = region->entry.slot;
            continue;
        }
        Mcomp__V1__ListedRegion *sent = local_directory_encode_entry(executor->arena, &region->entry);
        if (!sent)
            return false;
        sent->grants_rights = region->grants_rights;
        result->regions[result->n_regions++] = sent;
    }
    return result->regions;
}

static enum execute_result put_result(const struct node *node, const struct wire_request *request, struct reply *reply,
                                      Mcomp__V1__ListRegionsResult *result)
{
    const char *problem =
        result->n_regions ? reply->grow(reply, REPLY_SMALL_BYTES + result->n_regions * LISTED_REGION_BYTES) : NULL;
    return problem ? reply_fail(node, request, reply, MCOMP_RESOURCE_EXHAUSTED, problem)
                   : reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_LIST_REGIONS, result);
}

static enum execute_result list_own_table(const struct executor *executor, const struct wire_request *request,
                                          struct reply *reply)
{
    const struct node *node = executor->node;
    Mcomp__V1__ListRegionsResult result = MCOMP__V1__LIST_REGIONS_RESULT__INIT;
    const struct name_table *table = name_fetcher_lock_table(node->names);
    bool exists = table && table->listing.version,
         is_built = exists && build_result(executor, request->full->list_regions, &table->listing, &result);
    name_fetcher_unlock_table(node->names);
    if (!exists)
        return reply_fail(node, request, reply, MCOMP_NOT_FOUND, "the node has no name table");
    return is_built ? put_result(node, request, reply, &result) : reply_fail_memory(node, request, reply);
}

/* ---- reading the directory ---- */

static uint64_t mix(uint64_t hash, uint64_t word)
{
    hash = (hash ^ word) * UINT64_C(0xd6e8feb86659fd93);
    return hash ^ hash >> 32;
}

/** Returns a number that changes with each write to the directory, even one that bypasses its generation, and with each
 *  reload and restore. Call it before reading what it stands for. */
static uint64_t hash_change_counters(const struct node *node)
{
    uint64_t writes = 0;
    for (uint64_t offset = node->size - directory_bytes_for(node->size); offset < node->size; offset += PAGE_BYTES)
        writes += segment_page_writes(node->segment, offset);
    return mix(mix(mix(0, name_fetcher_get_memory_id(node->names)), atomic_load(&rights_version)), writes);
}

static bool matches_any_user(const struct config *config, const char *region_name)
{
    const char *name = patterns_strip_prefix(region_name);
    for (size_t i = 0; name && i < config->users; i++) {
        if (patterns_match_stripped(&config->user[i].names, name) ||
            patterns_match_stripped(&config->user[i].read_names, name))
            return true;
    }
    return false;
}

static int compare_slots(const void *a, const void *b)
{
    uint32_t left = ((const struct listed_region *)a)->entry.slot,
             right = ((const struct listed_region *)b)->entry.slot;
    return left < right ? -1 : left > right;
}

/** Returns a hash that all parts of a dictionary share. */
static uint32_t hash_dictionary(const struct mcomp_region_info *info)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const char *name = region_parse_part_name(info->name, base_name) ? base_name : info->name;
    return crc32_compute(name, strlen(name)) % DICTIONARY_BUCKETS;
}

/** Keeps the entries with memory in [from, to), and decides which of them grant rights. With listing->has_parts, also
 *  keeps the other parts of their dictionaries. The entries must be sorted by address. */
static void select_entries(struct region_listing *listing, uint64_t from, uint64_t to)
{
    const struct config *config = rights_acquire_config();
    uint64_t covered = 0; /* the end of all regions that start earlier */
    size_t count = 0;
    bool is_wanted[DICTIONARY_BUCKETS] = {false};
    for (size_t i = 0; listing->has_parts && i < listing->count; i++) {
        const struct mcomp_region_info *info = &listing->region[i].entry.info;
        is_wanted[hash_dictionary(info)] |= from <= info->address && info->address < to;
    }
    for (size_t i = 0; i < listing->count; i++) {
        const struct region_entry entry = listing->region[i].entry;
        uint64_t end = entry.info.address + entry.info.bytes;
        bool overlaps =
            entry.info.address < covered || (i + 1 < listing->count && listing->region[i + 1].entry.info.address < end);
        covered = end > covered && !region_is_lock_table(&entry.info) ? end : covered; /* it contains its pins */
        if ((entry.info.address < to && from < end) || is_wanted[hash_dictionary(&entry.info)])
            listing->region[count++] =
                (struct listed_region){entry, entry.state == REGION_IN_USE && !entry.is_suspect && !overlaps &&
                                                  matches_any_user(config, entry.info.name)};
    }
    listing->count = count;
    qsort(listing->region, count, sizeof *listing->region, compare_slots);
    rights_release_config(config);
}

/** Reads the listing, which the caller frees. A missing or damaged header makes it empty. The header is read even if
 *  nothing was written, because a change that is only prepared here may already count as committed. Returns UNDONE if
 *  out of memory, and BUSY if the directory has changed meanwhile. */
static enum segment_outcome read_listing(const struct node *node, const Mcomp__V1__ListRegions *list,
                                         struct region_listing *listing)
{
    struct region_directory directory = {.grid_bytes = config_grid_bytes(node->config)};
    uint64_t header_offset = region_header_address(directory.grid_bytes) - node->base,
             counters = hash_change_counters(node);
    uint8_t header[REGION_HEADER_BYTES];
    struct err ignored;
    enum segment_outcome outcome = segment_read(node->segment, header_offset, sizeof header, header, true);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (region_header_decode(header, node->size, &directory.header, &ignored) != MCOMP_OK)
        directory.header = (struct region_header){0};
    *listing = (struct region_listing){.version = mix(counters, directory.header.generation) | 1,
                                       .has_parts = list->with_parts,
                                       .directory_slots = directory.header.slots};
    if (listing->version == list->known_version || directory.header.used == 0)
        return SEGMENT_DONE;
    outcome = local_directory_list(node, header, listing, &ignored);
    if (outcome == SEGMENT_DONE)
        select_entries(listing, list->node * node->size, (list->node + 1) * node->size);
    return outcome;
}

static enum execute_result list_directory(const struct executor *executor, const struct wire_request *request,
                                          struct reply *reply)
{
    const struct node *node = executor->node;
    Mcomp__V1__ListRegionsResult result = MCOMP__V1__LIST_REGIONS_RESULT__INIT;
    struct region_listing listing = {0};
    enum segment_outcome outcome;
    while ((outcome = read_listing(node, request->full->list_regions, &listing)) == SEGMENT_BUSY)
        region_listing_free(&listing);
    if (outcome == SEGMENT_DONE && !build_result(executor, request->full->list_regions, &listing, &result))
        outcome = SEGMENT_UNDONE;
    region_listing_free(&listing);
    if (outcome != SEGMENT_DONE)
        return outcome == SEGMENT_UNDONE ? reply_fail_memory(node, request, reply) : reply_defer(reply, outcome);
    if (node->journal)
        reply->position = local_directory_journal_position(node);
    return put_result(node, request, reply, &result);
}

static enum execute_result refresh_own_table(const struct node *node, const struct wire_request *request,
                                             struct reply *reply)
{
    Mcomp__V1__ListRegionsResult result = MCOMP__V1__LIST_REGIONS_RESULT__INIT;
    if (reply->caller->awaited_fetch)
        return put_result(node, request, reply, &result);
    reply->wait.kind = WAIT_NAMES;
    reply->wait.fetch = name_fetcher_request(node->names, NAME_FETCH_FOR_ACCESS);
    return EXECUTED_WAIT;
}

enum execute_result run_list_regions(const struct executor *executor, const struct wire_request *request,
                                     struct reply *reply)
{
    const struct node *node = executor->node;
    struct err err;
    /* An operator needs to know before a recovery whether this node has a table. Users who may restore are trusted with
     * all names. */
    enum privilege needed = request->full->list_regions->cached ? MAY_RESTORE : MAY_BE_NODE;
    const struct rights *rights = reply->caller->held_rights;
    if (rights && rights_check_privilege(rights, needed, "list the regions of a node", &err) != MCOMP_OK)
        return reply_fail(node, request, reply, err.code, err.text);
    reply->position = 0;
    if (request->full->list_regions->refresh)
        return refresh_own_table(node, request, reply);
    if (request->full->list_regions->cached)
        return list_own_table(executor, request, reply);
    /* Other requests get UNAVAILABLE from a closed gate. This caller must tell a restore from a node that it cannot
     * reach. */
    uint32_t ticket = restore_gate_enter(node->gate, executor->writer);
    if (!ticket)
        return reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION,
                          "the node has lost its memory, or is being restored");
    enum execute_result executed = list_directory(executor, request, reply);
    restore_gate_leave(node->gate, executor->writer, ticket);
    return executed;
}
