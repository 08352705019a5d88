/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/structure_guard.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "core/regions/place.h"
#include "server/names/directory/extent.h"
#include "server/names/local_directory.h"
#include "server/names/name_fetcher.h"

#define WRITE_REMEDY \
    "create a region for raw bytes. To overwrite it on purpose, use --force, or turn off the client's protect_structures"
#define ENLARGED_REMEDY \
    "to load a backup over it, repeat the whole load with --force, or with the client's protect_structures off"
#define LOCK_REMEDY "a lock there would damage it: give the lock a name, such as \"order:8\""

/** The state of one check. */
struct guard {
    const struct executor *executor;
    const struct caller *caller;
    const struct structure_map *map;
    const char *remedy;
    bool may_change_directory;
    struct err *err;
};

/** Reads the header of this node's region directory. Sets it to zeros if there is no valid one. */
static enum segment_outcome read_directory_header(const struct executor *executor, struct region_header *header)
{
    const struct node *node = executor->node;
    uint8_t bytes[REGION_HEADER_BYTES];
    struct err ignored;
    enum segment_outcome outcome =
        segment_read(node->segment, region_header_address(node->size), sizeof bytes, bytes, executor->may_sleep);
    if (outcome != SEGMENT_DONE || region_header_decode(bytes, node->size, header, &ignored) != MCOMP_OK)
        *header = (struct region_header){0};
    return outcome;
}

/** Finds the entry of the region that starts at `address`, if this node has it at hand. */
static bool find_entry(const struct executor *executor, uint64_t address, struct region_entry *entry)
{
    const struct node *node = executor->node;
    if (!node_holds_directory(node))
        return name_fetcher_find_entry(node->names, address, entry);
    struct directory_image *image;
    if (directory_cache_acquire(node, executor->may_sleep, &image) != SEGMENT_DONE)
        return false;
    const struct region_entry *found = region_find_overlap(&image->directory, address, address + 1, NULL);
    if (found)
        *entry = *found;
    directory_image_release(image);
    return entry->state == REGION_IN_USE && entry->info.address == address;
}

static enum segment_outcome deny_access(const struct guard *guard, uint64_t offset,
                                        const struct structure_extent *extent)
{
    const struct rights *rights = guard->caller->held_rights;
    uint64_t base = guard->executor->node->base;
    struct region_entry entry = {0};
    bool has_name = find_entry(guard->executor, base + extent->from, &entry) &&
                    (!rights || rights->reads_all || rights_match_name(rights, false, entry.info.name));
    (void)err_set(guard->err, MCOMP_FAILED_PRECONDITION,
                  "address 0x%" PRIx64 " is inside the %s%s%s at 0x%" PRIx64 "..0x%" PRIx64 ": %s",
                  base + MAX(offset, extent->from), extent->kind, has_name ? " " : "", has_name ? entry.info.name : "",
                  base + extent->from, base + extent->to, guard->remedy);
    return SEGMENT_UNDONE;
}

static enum segment_outcome check_bytes(const struct guard *guard, uint64_t address, uint64_t length)
{
    const struct node *node = guard->executor->node;
    const struct structure_map *map = guard->map;
    uint64_t offset = address - node->base;
    if (length == 0 || !structure_map_may_overlap(map, offset, length))
        return SEGMENT_DONE;
    bool guards_all = map == node->structure_map;
    if (offset >= map->directory && guard->may_change_directory && address >= directory_extent_find_start(node))
        return SEGMENT_DONE;
    struct structure_extent extent = {0};
    enum segment_outcome outcome =
        guards_all ? structure_map_find(node, offset, offset + length, guard->executor->may_sleep, &extent)
                   : SEGMENT_DONE;
    if (outcome == SEGMENT_DONE && !extent.kind && offset + length > map->directory) {
        struct region_header header;
        outcome = read_directory_header(guard->executor, &header);
        uint64_t start = node->size - region_directory_bytes(header.slots),
                 end = guards_all ? node->size : node->size - DIRECTORY_BYTES_MAX;
        if (start < end && offset < end && offset + length > start)
            extent = (struct structure_extent){"region directory", start, node->size};
    }
    return outcome == SEGMENT_DONE && extent.kind ? deny_access(guard, offset, &extent) : outcome;
}

/** Returns true if the transaction compares the directory's header, as every deliberate change of the directory does.
 */
static bool compares_directory(const struct node *node, const struct wire_txn *txn)
{
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        if (item->kind == TXN_ITEM_COMPARE && item->length >= REGION_HEADER_BYTES &&
            item->address == region_header_address(config_grid_bytes(node->config)))
            return true;
    return false;
}

enum segment_outcome structure_guard_check(const struct executor *executor, const struct caller *caller,
                                           const struct wire_request *request, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    const char *remedy = caller->guarded == executor->node->structure_map ? WRITE_REMEDY : ENLARGED_REMEDY;
    const struct guard guard = {
        executor, caller, caller->guarded, remedy, txn && compares_directory(executor->node, txn), err};
    if (!txn)
        return check_bytes(&guard, request->address, structure_guard_changed_bytes(request));
    enum segment_outcome outcome = SEGMENT_DONE;
    for (uint32_t i = 0; i < txn->item_count && outcome == SEGMENT_DONE; i++)
        if (txn_item_changes(&txn->items[i]))
            outcome = check_bytes(&guard, txn->items[i].address, txn->items[i].length);
    return outcome;
}

enum mcomp_status structure_guard_check_lock(const struct executor *executor, const struct caller *caller,
                                             uint64_t address, struct err *err)
{
    const struct guard guard = {executor, caller, executor->node->structure_map, LOCK_REMEDY, false, err};
    enum segment_outcome outcome = check_bytes(&guard, address, ATOMIC_WORD_BYTES);
    if (outcome == SEGMENT_DONE)
        return MCOMP_OK;
    return outcome == SEGMENT_UNDONE ? err->code : err_set(err, MCOMP_UNAVAILABLE, STRUCTURE_GUARD_BUSY_TEXT);
}

void structure_guard_track_writes(const struct node *node, const struct wire_request *request)
{
    if (request->op == WIRE_OP_WRITE)
        structure_map_add_written(node, request->address - node->base, request->data, request->length);
    for (uint32_t i = 0; request->txn && i < request->txn->item_count; i++) {
        const struct txn_item *item = &request->txn->items[i];
        if (item->kind == TXN_ITEM_WRITE)
            structure_map_add_written(node, item->address - node->base, item->data, item->length);
    }
}
