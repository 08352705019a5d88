/* SPDX-License-Identifier: Apache-2.0 */
/** ListRegions: sends another node the directory entries for its name table. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/le.h"
#include "config/patterns.h"
#include "core/regions/lock_table.h"
#include "core/regions/place.h"
#include "core/regions/reserve.h"
#include "server/names/local_directory.h"
#include "server/names/name_fetcher.h"
#include "server/request/execute.h"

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
    const struct region_listing *listing = name_fetcher_lock_listing(node->names);
    bool exists = listing != NULL,
         is_built = exists && build_result(executor, request->full->list_regions, listing, &result);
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
 *  reload and restore. Call it before reading the settings. */
static uint64_t compute_version(const struct node *node, const struct directory_image *image)
{
    uint64_t hash = mix(mix(0, name_fetcher_get_memory_id(node->names)), atomic_load(&rights_version));
    for (size_t at = 0; at < sizeof image->header; at += sizeof hash)
        hash = mix(hash, le64_get(image->header + at));
    for (uint32_t page = 0; page < image->pages; page++)
        hash = mix(hash, image->writes[page]);
    return hash | 1;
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

/** What a listing has of one slot. */
struct selection {
    const struct region_entry *entry;
    bool is_selected, overlaps;
};

/** Selects all parts of a dictionary if one of them starts in `span`. */
static void select_parts(const struct region_directory *directory, const char *base_name, struct region_span span,
                         struct selection *slots)
{
    bool is_local = false;
    FOR_EACH_CANDIDATE (i, directory, base_name) {
        const struct region_entry *entry = &directory->entries[i];
        is_local = is_local || (span.from <= entry->info.address && entry->info.address < span.to &&
                                region_is_part_of(entry, base_name));
    }
    if (!is_local)
        return;
    FOR_EACH_CANDIDATE (i, directory, base_name)
        slots[directory->entries[i].slot].is_selected |= region_is_part_of(&directory->entries[i], base_name);
}

/** Selects the entries with memory in `span`, and optionally the other parts of their dictionaries. */
static void select_entries(const struct region_directory *directory, struct region_span span, bool with_parts,
                           struct selection *slots)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    uint64_t covered = 0; /* the end of all regions that start earlier */
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        struct selection *slot = &slots[entry->slot];
        uint64_t end = entry->info.address + entry->info.bytes;
        if (with_parts && !slot->is_selected && region_parse_part_name(entry->info.name, base_name))
            select_parts(directory, base_name, span, slots);
        slot->entry = entry;
        slot->is_selected |= entry->info.address < span.to && span.from < end;
        slot->overlaps = entry->info.address < covered || (i + 1 < directory->count && entry[1].info.address < end);
        covered = end > covered && !region_is_lock_table(&entry->info) ? end : covered; /* it contains its aliases */
    }
}

/** Lists the entries for the memory in `span`, and decides which of them grant rights. Returns false if out of memory.
 */
static bool fill_listing(const struct region_directory *directory, struct region_span span,
                         struct region_listing *listing)
{
    struct selection *slots = calloc(directory->header.used, sizeof *slots);
    listing->region = slots ? reallocarray(NULL, directory->header.slots, sizeof *listing->region) : NULL;
    if (!listing->region) {
        free(slots);
        return false;
    }
    select_entries(directory, span, listing->has_parts, slots);
    const struct config *config = rights_acquire_config();
    for (const struct selection *slot = slots; slot < slots + directory->header.used; slot++) {
        const struct region_entry *entry = slot->entry;
        if (slot->is_selected)
            listing->region[listing->count++] =
                (struct listed_region){*entry, entry->state == REGION_IN_USE && !entry->is_suspect && !slot->overlaps &&
                                                   matches_any_user(config, entry->info.name)};
    }
    rights_release_config(config);
    free(slots);
    return true;
}

/** Reads the listing, which the caller frees. A missing or damaged header makes it empty. Returns UNDONE if out of
 *  memory. */
static enum segment_outcome read_listing(const struct node *node, const Mcomp__V1__ListRegions *list,
                                         struct region_listing *listing)
{
    const struct region_span span = {list->node * node->size, (list->node + 1) * node->size};
    struct directory_image *image;
    enum segment_outcome outcome = directory_cache_acquire(node, true, &image);
    if (outcome != SEGMENT_DONE)
        return outcome;
    *listing = (struct region_listing){.version = compute_version(node, image),
                                       .has_parts = list->with_parts,
                                       .directory_slots = image->directory.header.slots};
    if (listing->version != list->known_version && image->directory.count > 0 &&
        !fill_listing(&image->directory, span, listing))
        outcome = SEGMENT_UNDONE;
    directory_image_release(image);
    return outcome;
}

static enum execute_result list_directory(const struct executor *executor, const struct wire_request *request,
                                          struct reply *reply)
{
    const struct node *node = executor->node;
    Mcomp__V1__ListRegionsResult result = MCOMP__V1__LIST_REGIONS_RESULT__INIT;
    struct region_listing listing = {0};
    enum segment_outcome outcome = read_listing(node, request->full->list_regions, &listing);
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
