/* SPDX-License-Identifier: Apache-2.0 */
#include "server/locks/aliases.h"

#include <stdlib.h>

#include "base/lock_guard.h"
#include "config/patterns.h"
#include "server/journal/writer.h"
#include "server/locks/cells.h"
#include "server/locks/lock_rights.h"
#include "server/names/quota.h"
#include "server/names/region_rules.h"

#define LISTED_ID_BASE (UINT64_C(1) << 48) /* Above the id of any region. */
#define GUEST_ALIASES_DIVISOR 4u           /* Guest aliases may take this fraction of the directory. */

/** The arguments of one call. */
struct alias_call {
    const struct executor *executor;
    const struct rights *rights;
    const struct wire_txn *txn;
    const uint8_t *expected_header;
    const char *name;
    struct region_listing *listing;
    bool is_outdated; /* The directory does not have `expected_header`. */
    struct err *err;
};

/** Runs `action` under the lock service's mutex. Never returns BUSY on a worker. */
static enum segment_outcome run(struct alias_call *call,
                                enum segment_outcome (*action)(struct lock_cells *cells, struct alias_call *call))
{
    struct lock_cells *cells = call->executor->node->lock_cells;
    enum segment_outcome outcome;
    do {
        LOCK_GUARD(cells_get_mutex(cells));
        outcome = cells_refresh(cells);
        if (outcome == SEGMENT_UNDONE)
            (void)err_set(call->err, MCOMP_UNAVAILABLE, REPLY_NO_MEMORY_TEXT);
        if (outcome == SEGMENT_DONE)
            outcome = action(cells, call);
    } while (outcome == SEGMENT_BUSY && call->executor->may_sleep);
    return outcome;
}

/** Returns true if the name counts for the quota of some user, but not for the caller's. */
static bool is_guest(const struct rights *rights, const char *name)
{
    if (!rights || (rights->user && patterns_match(&rights->user->names, name)))
        return false;
    for (size_t i = 0; i < rights->config->users; i++)
        if (patterns_match(&rights->config->user[i].names, name))
            return true;
    return false;
}

static enum mcomp_status check_guest_aliases(const struct region_directory *directory, struct err *err)
{
    const struct region_entry *table = region_find(directory, LOCK_TABLE_NAME);
    unsigned count = 0;
    for (size_t i = 0; i < directory->count; i++)
        count += region_is_guest_alias_of(&directory->entries[i].info, &table->info);
    if (count < directory->header.slots / GUEST_ALIASES_DIVISOR)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%u locks of other users have been opened as regions, which is the maximum: drop some of these "
                   "regions, or use 'mcomp lock list'",
                   count);
}

/** Checks that the name may take a slot, under the rules for a new region. */
static enum mcomp_status check_room(const struct alias_call *call, const struct region_directory *directory,
                                    const char *name, uint32_t slot)
{
    const struct rights *rights = call->rights;
    if (journal_writer_refuses_changes(call->executor->node->journal))
        return err_set(call->err, MCOMP_FAILED_PRECONDITION, "the node cannot write its journal: run 'mcomp doctor'");
    if (slot == directory->header.slots)
        return region_report_full(slot, MCOMP_FAILED_PRECONDITION, call->err);
    if (!rights)
        return MCOMP_OK;
    if (region_rules_check_slot(rights, directory->header.slots, slot, call->err) != MCOMP_OK)
        return call->err->code;
    if (is_guest(rights, name))
        return check_guest_aliases(directory, call->err);
    return quota_check(rights->config->user, rights->config->users, rights->user, directory, name,
                       quota_count_new_regions(LOCK_REGION_BYTES, 1), call->err);
}

static enum segment_outcome create_alias(struct lock_cells *cells, const struct alias_call *call, const char *name,
                                         uint64_t address)
{
    const struct region_directory *directory = cells_get_directory(cells);
    uint32_t slot = region_find_free_slot(directory);
    if (check_room(call, directory, name, slot) == MCOMP_OK)
        return cells_create_alias(cells, call->executor->writer, address, slot, is_guest(call->rights, name));
    (void)err_wrap(call->err, MCOMP_FAILED_PRECONDITION, "cannot use the lock %s as a region", name);
    return SEGMENT_UNDONE;
}

/* ---- transactions ---- */

/** Returns true if the item writes the entry of a region. */
static bool decode_written_entry(const struct region_directory *directory, const struct txn_item *item,
                                 struct region_entry *entry)
{
    uint64_t start = region_directory_start(directory);
    struct err ignored;
    return item->kind == TXN_ITEM_WRITE && item->length == REGION_ENTRY_BYTES && item->address >= start &&
           region_entry_decode(item->data, start, entry, &ignored) == MCOMP_OK && entry->state != REGION_FREE;
}

/** Checks that dropping the table would end no lock. */
static enum mcomp_status check_table_is_idle(const struct lock_cells *cells, struct err *err)
{
    struct region_span table;
    struct lock_cell_info cell;
    (void)cells_get_span(cells, &table);
    for (uint64_t address = table.from; cells_describe(cells, address, &cell); address += LOCK_CELL_BYTES) {
        if (cells_is_in_use(cells, address))
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "region %s holds named locks that are in use: stop their programs first", LOCK_TABLE_NAME);
    }
    return MCOMP_OK;
}

/** Checks that no restore has left the table on another node, where a fence from the snapshot would still pass while a
 *  new lock of that name is held. */
static enum mcomp_status check_no_stranded_table(const struct lock_cells *cells, const struct node *node,
                                                 struct err *err)
{
    const struct region_directory *directory = cells_get_directory(cells);
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        if (region_is_lock_table(info) && info->address - node->base >= node->size && cells_request_table(cells))
            return err_set(err, MCOMP_UNAVAILABLE, "the lock table is being replaced after a restore; try again");
    }
    return MCOMP_OK;
}

static enum segment_outcome guard_entries(struct lock_cells *cells, struct alias_call *call)
{
    const struct region_directory *directory = cells_get_directory(cells);
    if (!cells_have_header(cells, call->expected_header)) {
        cells_report_conflict(cells);
        return SEGMENT_DONE;
    }
    for (uint32_t i = 0; i < call->txn->item_count; i++) {
        struct region_entry entry = {0};
        uint64_t address;
        if (!decode_written_entry(directory, &call->txn->items[i], &entry))
            continue;
        if (entry.state == REGION_DROPPED) {
            if (region_is_lock_table(&entry.info) && check_table_is_idle(cells, call->err) != MCOMP_OK)
                return SEGMENT_UNDONE;
            continue;
        }
        if (region_may_be_lock(&entry.info) &&
            check_no_stranded_table(cells, call->executor->node, call->err) != MCOMP_OK)
            return SEGMENT_UNDONE;
        enum segment_outcome outcome = cells_find(cells, entry.info.name, &address);
        if (outcome != SEGMENT_DONE)
            return outcome;
        if (address)
            return create_alias(cells, call, entry.info.name, address);
        cells_announce(cells, entry.info.name);
    }
    return SEGMENT_DONE;
}

enum segment_outcome lock_aliases_guard(const struct executor *executor, const struct wire_txn *txn, struct err *err)
{
    uint64_t header = executor->node->base + executor->node->size - REGION_PAGE_BYTES;
    for (uint32_t i = 0; i < txn->item_count; i++) {
        const struct txn_item *item = &txn->items[i];
        if (item->address == header && item->kind == TXN_ITEM_COMPARE && item->length == REGION_HEADER_BYTES)
            return run(
                &(struct alias_call){.executor = executor, .txn = txn, .expected_header = item->data, .err = err},
                guard_entries);
    }
    return SEGMENT_DONE;
}

/* ---- lookups ---- */

static bool is_allowed(const struct alias_call *call, bool write, const char *name, uint64_t address)
{
    return lock_rights_allow(call->rights, write, name, (struct region_span){address, address + LOCK_CELL_BYTES});
}

static enum segment_outcome open_name(struct lock_cells *cells, struct alias_call *call)
{
    uint64_t address;
    enum segment_outcome outcome = cells_find(cells, call->name, &address);
    return outcome == SEGMENT_DONE && address && is_allowed(call, true, call->name, address)
               ? create_alias(cells, call, call->name, address)
               : outcome;
}

enum segment_outcome lock_aliases_open(const struct executor *executor, const struct rights *rights, const char *name,
                                       struct err *err)
{
    return run(&(struct alias_call){.executor = executor, .rights = rights, .name = name, .err = err}, open_name);
}

static enum segment_outcome list_names(struct lock_cells *cells, struct alias_call *call)
{
    struct region_listing *listing = call->listing;
    struct region_span table;
    struct lock_cell_info cell;
    (void)cells_get_span(cells, &table);
    struct region_span listed = table;
    if (call->name[0]) {
        enum segment_outcome outcome = cells_find(cells, call->name, &listed.from);
        if (outcome != SEGMENT_DONE || !listed.from || is_allowed(call, true, call->name, listed.from))
            return outcome;
        listed.to = listed.from + LOCK_CELL_BYTES;
    }
    call->is_outdated = table.from < table.to && !cells_have_header(cells, call->expected_header);
    if (table.from == table.to || call->is_outdated)
        return SEGMENT_DONE;
    /* Programs may rely on a listing being no longer than the directory. The table's own entry will be left out. */
    size_t capacity = (size_t)listing->directory_slots + 1;
    struct listed_region *larger = reallocarray(listing->region, capacity, sizeof *larger);
    if (!larger)
        return SEGMENT_UNDONE;
    listing->region = larger;
    for (uint64_t address = listed.from;
         address < listed.to && listing->count < capacity && cells_describe(cells, address, &cell);
         address += LOCK_CELL_BYTES) {
        if (!cell.is_bound || !is_allowed(call, false, cell.name, address) ||
            !(call->name[0] || cells_keep_all_names(cells) || cells_is_in_use(cells, address)))
            continue;
        struct listed_region *added = &listing->region[listing->count++];
        *added = (struct listed_region){.entry = cells_get_entry(cells, address)};
        added->entry.info.id = LISTED_ID_BASE + (address - table.from) / LOCK_CELL_BYTES;
    }
    return SEGMENT_DONE;
}

static int compare_addresses(const void *a, const void *b)
{
    uint64_t left = ((const struct listed_region *)a)->entry.info.address,
             right = ((const struct listed_region *)b)->entry.info.address;
    return left < right ? -1 : left > right;
}

enum segment_outcome lock_aliases_list(const struct executor *executor, const struct rights *rights, const char *name,
                                       const uint8_t header[REGION_HEADER_BYTES], struct region_listing *listing)
{
    struct err ignored;
    size_t sorted_count = listing->count;
    struct alias_call call = {.executor = executor,
                              .rights = rights,
                              .expected_header = header,
                              .name = name,
                              .listing = listing,
                              .err = &ignored};
    enum segment_outcome outcome = run(&call, list_names);
    if (listing->count > sorted_count)
        qsort(listing->region, listing->count, sizeof *listing->region, compare_addresses);
    return call.is_outdated ? SEGMENT_BUSY : outcome;
}
