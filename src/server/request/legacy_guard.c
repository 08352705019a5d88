/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/legacy_guard.h"

#include <string.h>

#include "base/limits.h"
#include "base/test_defects.h"
#include "core/regions/format.h"
#include "server/names/directory/extent.h"

#define NO_PLACEHOLDER UINT64_MAX

/** The state of one check. */
struct guard {
    const struct executor *executor;
    uint64_t grid_bytes; /* total size of the initial nodes */
    uint8_t header[REGION_HEADER_BYTES];
    struct region_header directory; /* all zero if the grid has no valid directory */
    enum segment_outcome outcome;   /* outcome of the last read */
};

/** The placeholder's address in one version of the directory. A restore may repeat a generation, but changes the
 *  epoch. */
struct placeholder_cache {
    uint64_t epoch, generation, address;
};
static _Thread_local struct placeholder_cache cache;

static bool has_added_nodes(const struct node *node)
{
    return config_node_count(node->config) > node->config->nodes;
}

bool legacy_guard_may_deny(const struct node *node, uint64_t address, uint64_t length, bool is_write)
{
    return has_added_nodes(node) ||
           (is_write && address + length + directory_extent_max_bytes() > node->base + node->size);
}

void legacy_guard_stop_direct_reads(const struct node *node)
{
    if (node->number == node->config->nodes - 1 && has_added_nodes(node))
        segment_stop_legacy_readers(node->segment);
}

/* ---- reading the directory ---- */

static bool read_bytes(struct guard *guard, uint64_t address, void *bytes, size_t length)
{
    const struct node *node = guard->executor->node;
    guard->outcome = segment_read(node->segment, address - node->base, length, bytes, guard->executor->may_sleep);
    return guard->outcome == SEGMENT_DONE;
}

static bool read_header(struct guard *guard)
{
    struct err ignored;
    if (!read_bytes(guard, region_header_address(guard->grid_bytes), guard->header, sizeof guard->header))
        return false;
    if (region_header_decode(guard->header, guard->executor->node->size, &guard->directory, &ignored) != MCOMP_OK)
        guard->directory = (struct region_header){0};
    return true;
}

/** Returns true if the slot has a valid, protected entry. */
static bool read_protected_entry(struct guard *guard, uint32_t slot, struct region_entry *entry)
{
    uint8_t bytes[REGION_ENTRY_BYTES];
    uint64_t address = region_entry_address(guard->grid_bytes, slot);
    struct err ignored;
    entry->slot = slot;
    return read_bytes(guard, address, bytes, sizeof bytes) && region_entry_is_protected(bytes) &&
           region_entry_decode(bytes, address, entry, &ignored) == MCOMP_OK && entry->is_protected;
}

static uint64_t find_placeholder(struct guard *guard)
{
    struct placeholder_cache found = {segment_region_epoch(guard->executor->node->segment), guard->directory.generation,
                                      NO_PLACEHOLDER};
    struct region_entry entry;
    if (cache.epoch == found.epoch && cache.generation == found.generation)
        return cache.address;
    for (uint32_t slot = 0;
         slot < guard->directory.used && found.address == NO_PLACEHOLDER && guard->outcome == SEGMENT_DONE; slot++)
        if (read_protected_entry(guard, slot, &entry) && entry.state == REGION_IN_USE && region_is_placeholder(&entry))
            found.address = entry.info.address;
    if (guard->outcome == SEGMENT_DONE)
        cache = found;
    return found.address;
}

/* ---- the rules ---- */

/** Returns true if the range covers a protected entry. A legacy client may finish a drop, provided that it sees the
 *  region's true address. */
static bool covers_protected_entry(struct guard *guard, uint64_t address, uint64_t length)
{
    uint64_t header = region_header_address(guard->grid_bytes), end = address + length;
    struct region_entry entry;
    if (address >= header || length == 0)
        return false;
    uint64_t last = (header - 1 - address) / REGION_ENTRY_BYTES;
    for (uint64_t slot = end < header ? (header - end) / REGION_ENTRY_BYTES : 0;
         slot <= last && slot < guard->directory.used; slot++) {
        if (read_protected_entry(guard, (uint32_t)slot, &entry) && (entry.state != REGION_DROPPED || entry.is_extended))
            return true;
        if (guard->outcome != SEGMENT_DONE)
            break;
    }
    return false;
}

static bool is_access_denied(struct guard *guard, uint64_t placeholder, uint64_t address, uint64_t length,
                             bool is_write)
{
    if (placeholder != NO_PLACEHOLDER && address < placeholder + REGION_PLACEHOLDER_BYTES &&
        placeholder < address + length)
        return true;
    return is_write && covers_protected_entry(guard, address, length) && !DEFECT(LEGACY_CHANGES_PROTECTED);
}

/** Returns true if the transaction will fail anyway, because the directory has changed since the client read it. The
 *  client must then learn that, and not be denied: the slot that it chose for a new region may just have got a
 *  protected entry. */
static bool has_outdated_header(struct guard *guard, const struct wire_txn *txn)
{
    if (!read_header(guard)) /* Reread it, so that it is at least as new as the entries that were read. */
        return false;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        if (item->kind == TXN_ITEM_COMPARE && item->address == region_header_address(guard->grid_bytes) &&
            item->length == sizeof guard->header && memcmp(item->data, guard->header, sizeof guard->header) != 0)
            return true;
    return false;
}

static bool is_txn_denied(struct guard *guard, uint64_t placeholder, const struct wire_txn *txn)
{
    for (const struct txn_item *item = txn->items;
         item < txn->items + txn->item_count && guard->outcome == SEGMENT_DONE; item++)
        if (is_access_denied(guard, placeholder, item->address, item->length, txn_item_changes(item)))
            return !has_outdated_header(guard, txn);
    return false;
}

static bool is_denied(struct guard *guard, const struct wire_request *request)
{
    uint64_t placeholder = has_added_nodes(guard->executor->node) ? find_placeholder(guard) : NO_PLACEHOLDER;
    if (guard->outcome != SEGMENT_DONE)
        return false;
    switch (request->op) {
    case WIRE_OP_READ:
    case WIRE_OP_REDUCE:
    case WIRE_OP_WRITE:
        return is_access_denied(guard, placeholder, request->address, request->length, request->op == WIRE_OP_WRITE);
    case WIRE_OP_FETCH_ADD:
    case WIRE_OP_COMPARE_AND_SWAP:
        return is_access_denied(guard, placeholder, request->address, ATOMIC_WORD_BYTES, true);
    default:
        return is_txn_denied(guard, placeholder, request->txn);
    }
}

static bool may_deny_request(const struct node *node, const struct wire_request *request)
{
    bool may_deny = false;
    switch (request->op) {
    case WIRE_OP_READ:
    case WIRE_OP_REDUCE:
        return has_added_nodes(node);
    case WIRE_OP_WRITE:
        return legacy_guard_may_deny(node, request->address, request->length, true);
    case WIRE_OP_FETCH_ADD:
    case WIRE_OP_COMPARE_AND_SWAP:
        return legacy_guard_may_deny(node, request->address, ATOMIC_WORD_BYTES, true);
    case WIRE_OP_MULTI:
    case WIRE_OP_EXECUTE:
    case WIRE_OP_UPDATE:
    case WIRE_OP_PREPARE:
    case WIRE_OP_EXECUTE_STEPS:
    case WIRE_OP_PREPARE_STEPS:
        /* A lone step has no `txn`. */
        for (uint32_t i = 0; request->txn && i < request->txn->item_count && !may_deny; i++) {
            const struct txn_item *item = &request->txn->items[i];
            may_deny = legacy_guard_may_deny(node, item->address, item->length, txn_item_changes(item));
        }
        return may_deny;
    default:
        return false;
    }
}

/** Returns true for a lock or watch on an extended region, which would cover the wrong byte. These requests cannot be
 *  deferred, so if the directory is locked, the placeholder's last known address is used. */
static bool names_extended_region(struct guard *guard, const struct wire_request *request)
{
    if (request->length != 1 || !has_added_nodes(guard->executor->node))
        return false;
    if (read_header(guard))
        (void)find_placeholder(guard);
    return cache.epoch != 0 && request->address == cache.address;
}

enum segment_outcome legacy_guard_check(const struct executor *executor, const struct wire_request *request)
{
    struct guard guard = {.executor = executor, .grid_bytes = config_grid_bytes(executor->node->config)};
    if (request->op == WIRE_OP_TAKE || request->op == WIRE_OP_WATCH)
        return names_extended_region(&guard, request) ? SEGMENT_UNDONE : SEGMENT_DONE;
    if (!may_deny_request(executor->node, request))
        return SEGMENT_DONE;
    bool denied = read_header(&guard) && is_denied(&guard, request);
    return guard.outcome == SEGMENT_DONE && denied ? SEGMENT_UNDONE : guard.outcome;
}
