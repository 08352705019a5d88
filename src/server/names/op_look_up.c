/* SPDX-License-Identifier: Apache-2.0 */
/** LookUp: finds a name in the region directory or, while the directory's node is down, in this node's name table. */
#include "core/regions/lock_table.h"
#include "server/locks/aliases.h"
#include "server/names/local_directory.h"
#include "server/names/name_fetcher.h"
#include "server/request/execute.h"

#define NO_FALLBACK_TEXT "this node cannot vouch for that name: ask the node that holds the region directory"

struct lookup {
    const struct executor *executor;
    const struct rights *rights;        /* NULL without TLS */
    char name[MCOMP_REGION_NAME_BYTES]; /* empty for all regions */
    Mcomp__V1__LookUpResult result;
    struct err err;
};

/** Checks that the user could read the directory's header and its first `slots` slots. */
static enum mcomp_status check_rights(struct lookup *lookup, uint32_t slots)
{
    uint64_t header = region_header_address(config_grid_bytes(lookup->executor->node->config));
    if (!lookup->rights || rights_have_patterns(lookup->rights) ||
        rights_check_range(lookup->rights, false, header - (uint64_t)slots * REGION_ENTRY_BYTES,
                           header + REGION_HEADER_BYTES, &lookup->err) == MCOMP_OK)
        return MCOMP_OK;
    return err_wrap(&lookup->err, MCOMP_PERMISSION_DENIED,
                    "you may not read the region directory, which has the names");
}

/** Returns true if the entry belongs in the result. Users see the same entries as when they read the directory. */
static bool is_match(const struct lookup *lookup, const struct region_entry *entry)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    if (entry->state != REGION_IN_USE || (!lookup->name[0] && region_is_lock_table(&entry->info)))
        return false;
    if (lookup->name[0] && strcmp(entry->info.name, lookup->name) != 0 &&
        !(region_parse_part_name(entry->info.name, base_name) && strcmp(base_name, lookup->name) == 0))
        return false;
    uint64_t address = region_entry_address(config_grid_bytes(lookup->executor->node->config), entry->slot);
    return !lookup->rights || rights_cover_range(lookup->rights, false, address, address + REGION_ENTRY_BYTES) ||
           rights_match_name(lookup->rights, false, entry->info.name);
}

/** Puts the matching entries into the result. Returns false if out of memory. */
static bool collect_matches(struct lookup *lookup, const struct region_listing *listing)
{
    Mcomp__V1__LookUpResult *result = &lookup->result;
    struct arena *arena = lookup->executor->arena;
    result->directory_slots = listing->directory_slots;
    result->regions = arena_alloc(arena, (listing->count + 1) * sizeof(void *));
    for (size_t i = 0; result->regions && i < listing->count; i++) {
        const struct region_entry *entry = &listing->region[i].entry;
        if (is_match(lookup, entry) &&
            !(result->regions[result->n_regions++] = local_directory_encode_entry(arena, entry)))
            return false;
    }
    return result->regions;
}

static enum execute_result put_result(struct lookup *lookup, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = lookup->executor->node;
    size_t bytes = REPLY_SMALL_BYTES + lookup->result.n_regions * LISTED_REGION_BYTES;
    if (bytes > node->max_message + FRAME_OVERHEAD_BYTES)
        return reply_fail(node, request, reply, MCOMP_UNIMPLEMENTED,
                          "the entries exceed server.max_message: read the region directory instead");
    const char *problem = lookup->result.n_regions ? reply->grow(reply, bytes) : NULL;
    return problem ? reply_fail(node, request, reply, MCOMP_RESOURCE_EXHAUSTED, problem)
                   : reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_LOOK_UP, &lookup->result);
}

/* ---- on the directory's node ---- */

/** Returns true if damage to the directory may hide what was asked for. Users with patterns see no damaged entries. */
static bool is_affected(const struct lookup *lookup, const struct err *damage)
{
    if (damage->code == MCOMP_OK || damage->code == MCOMP_NOT_FOUND)
        return false;
    return !lookup->result.directory_slots ||
           (!rights_have_patterns(lookup->rights) && !(lookup->name[0] && lookup->result.n_regions));
}

static enum execute_result search_directory(struct lookup *lookup, const struct wire_request *request,
                                            struct reply *reply)
{
    const struct node *node = lookup->executor->node;
    uint8_t header[REGION_HEADER_BYTES];
    struct err damage = {0};
    enum segment_outcome outcome;
    if (lookup->name[0] &&
        (outcome = lock_aliases_open(lookup->executor, lookup->rights, lookup->name, &lookup->err)) != SEGMENT_DONE)
        return outcome == SEGMENT_UNDONE ? reply_fail(node, request, reply, lookup->err.code, lookup->err.text)
                                         : reply_defer(reply, outcome);
    do {
        struct region_listing listing = {0};
        struct directory_image *image;
        outcome = directory_cache_acquire(node, true, &image);
        if (outcome != SEGMENT_DONE)
            break;
        memcpy(header, image->header, sizeof header);
        damage = image->damage;
        if (!local_directory_list(&image->directory, lookup->name, &listing))
            outcome = SEGMENT_UNDONE;
        directory_image_release(image);
        if (outcome == SEGMENT_DONE)
            outcome = lock_aliases_list(lookup->executor, lookup->rights, lookup->name, header, &listing);
        if (outcome == SEGMENT_DONE && !collect_matches(lookup, &listing))
            outcome = SEGMENT_UNDONE;
        region_listing_free(&listing);
    } while (outcome == SEGMENT_BUSY);
    if (outcome != SEGMENT_DONE)
        return outcome == SEGMENT_UNDONE ? reply_fail_memory(node, request, reply) : reply_defer(reply, outcome);
    struct region_header decoded;
    if (region_header_decode(header, node->size, &decoded, &damage) == MCOMP_OK &&
        check_rights(lookup, decoded.used) != MCOMP_OK)
        return reply_fail(node, request, reply, lookup->err.code, lookup->err.text);
    if (is_affected(lookup, &damage))
        return reply_fail(node, request, reply, damage.code, damage.text);
    if (node->journal)
        reply->position = local_directory_journal_position(node);
    return put_result(lookup, request, reply);
}

/* ---- on other nodes ---- */

/** Returns true if the table has the name, with memory on this node that cannot have changed its owner since
 *  `region_epoch`. */
static bool can_vouch(const struct lookup *lookup, const struct region_listing *listing, uint64_t region_epoch)
{
    const struct node *node = lookup->executor->node;
    bool has_name = false, is_local = false;
    for (size_t i = 0; i < listing->count; i++) {
        const struct region_entry *entry = &listing->region[i].entry;
        if (!is_match(lookup, entry))
            continue;
        uint64_t offset, length = node_clip_range(node, entry->info.address, entry->info.bytes, &offset);
        if (entry->is_suspect || !page_epochs_accept(restore_gate_epochs(node->gate), region_epoch, offset, length))
            return false;
        has_name |= strcmp(entry->info.name, lookup->name) == 0;
        is_local |= length > 0;
    }
    return has_name && is_local;
}

static enum execute_result search_name_table(struct lookup *lookup, const struct wire_request *request,
                                             struct reply *reply)
{
    const struct node *node = lookup->executor->node;
    uint64_t region_epoch;
    const struct name_table *table = name_fetcher_lock_fallback(node->names, &region_epoch);
    lookup->result.cached =
        table && can_vouch(lookup, &table->with_parts, region_epoch) && collect_matches(lookup, &table->with_parts);
    name_fetcher_unlock_table(node->names);
    return lookup->result.cached ? put_result(lookup, request, reply)
                                 : reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION, NO_FALLBACK_TEXT);
}

enum execute_result run_look_up(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__LookUp *message = request->full->look_up;
    struct lookup lookup = {
        .executor = executor, .rights = reply->caller->held_rights, .result = MCOMP__V1__LOOK_UP_RESULT__INIT};
    if (node->journal)
        reply->position = 0;
    if (message->probe)
        return put_result(&lookup, request, reply);
    if ((message->name[0] && region_parse_name(message->name, lookup.name, &lookup.err) != MCOMP_OK) ||
        check_rights(&lookup, 0) != MCOMP_OK)
        return reply_fail(node, request, reply, lookup.err.code, lookup.err.text);
    return node_holds_directory(node) ? search_directory(&lookup, request, reply)
                                      : search_name_table(&lookup, request, reply);
}
