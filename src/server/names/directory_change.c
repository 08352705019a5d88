/* SPDX-License-Identifier: Apache-2.0 */
/** A change is checked against the directory as it is now, and executed later. That is safe because the change compares
 *  the header, and every change increments the generation: if the compare holds, the entries are still those that were
 *  checked. */
#include "server/names/directory_change.h"

#include <inttypes.h>
#include <string.h>

#include "config/patterns.h"
#include "core/regions/format.h"
#include "server/names/region_rules.h"

/** The state of one check. */
struct change {
    const struct executor *executor;
    const struct rights *rights;
    const struct directory_view *view;
    const struct txn_item *compare, *write; /* of the header, or NULL */
    /* the header now, and as the change must write it; all zero without a directory */
    struct region_header current, next;
    enum segment_outcome outcome; /* of the last read */
    struct err *err;
};

enum segment_outcome directory_change_deny(const struct directory_view *view, struct err *err)
{
    char who[IDENTITY_TEXT_BYTES];
    (void)err_set(
        err, MCOMP_PERMISSION_DENIED,
        "%s may change the bytes from 0x%" PRIx64 " on only by creating, growing and dropping regions: they are "
        "reserved for the region directory, from which other users get rights by name. Anything else takes  write = \"all\"",
        identity_text(&view->rights->identity, who), view->filter.from);
    return SEGMENT_UNDONE;
}

static bool deny_malformed(struct change *change)
{
    (void)directory_change_deny(change->view, change->err);
    return false;
}

static bool deny(struct change *change, const char *action, const char *reason)
{
    char who[IDENTITY_TEXT_BYTES];
    (void)err_set(change->err, MCOMP_PERMISSION_DENIED, "%s may not %s: %s",
                  identity_text(&change->rights->identity, who), action, reason);
    return false;
}

static bool read_bytes(struct change *change, uint64_t address, void *bytes, size_t length)
{
    const struct node *node = change->executor->node;
    change->outcome = segment_read(node->segment, address - node->base, length, bytes, change->executor->may_sleep);
    return change->outcome == SEGMENT_DONE;
}

/* ---- one entry ---- */

/** Returns true if the name matches any user's `names` or, with `or_read_names`, `read_names`. */
static bool matches_any_user(const struct config *config, const char *name, bool or_read_names)
{
    for (const struct config_user *user = config->user; user < config->user + config->users; user++)
        if (patterns_match(&user->names, name) || (or_read_names && patterns_match(&user->read_names, name)))
            return true;
    return false;
}

static bool is_same_region(const struct region_entry *a, const struct region_entry *b)
{
    return a->state != REGION_FREE && b->state != REGION_FREE && a->info.id == b->info.id &&
           a->info.address == b->info.address && strcmp(a->info.name, b->info.name) == 0;
}

static bool covers_region(const struct config_ranges *ranges, const struct region_entry *entry)
{
    return entry->state == REGION_FREE ||
           directory_ranges_cover(ranges, entry->info.address, entry->info.address + entry->info.bytes);
}

/** Checks the name and the memory of an entry that a user writes. Only rights by range count, or it could move its
 *  regions out of its quota. */
static bool check_new_entry(struct change *change, const struct region_entry *before, const struct region_entry *after)
{
    const struct rights *rights = change->rights;
    const struct mcomp_region_info *info = &after->info;
    if (rights_check_range(rights, true, info->address, info->address + info->bytes, change->err) != MCOMP_OK)
        return false;
    if (is_same_region(before, after) && after->state == REGION_DROPPED && info->bytes == before->info.bytes)
        return true;
    if (before->is_suspect && !after->is_suspect)
        return deny(change, "trust a suspect region", "ask an administrator to run 'mcomp region trust'");
    if (!patterns_strip_prefix(info->name) && !region_is_placeholder(after))
        return deny(change, "use this name", "it is reserved for the servers and for restores");
    if (matches_any_user(rights->config, info->name, false) && !rights_match_name(rights, true, info->name))
        return deny(change, "use this name",
                    "it matches the `names` of another user in mcomp.cfg: choose another name");
    /* A name that matches a pattern lets someone read the memory, so the user must be allowed to. */
    return !matches_any_user(rights->config, info->name, true) ||
           rights_check_range(rights, false, info->address, info->address + info->bytes, change->err) == MCOMP_OK;
}

/** Checks a user's change of one entry, and updates change->next for it. */
static bool check_user_entry(struct change *change, const struct region_entry *before, const struct region_entry *after)
{
    bool is_new = after->state != REGION_FREE && (before->state == REGION_FREE || before->info.id != after->info.id);
    uint64_t grid_bytes = change->view->header + REGION_PAGE_BYTES;
    /* A slot beyond `used` may contain anything, so `used` must not skip one. */
    if (after->slot > change->current.used || after->slot >= change->current.slots ||
        (is_new && after->info.id != change->next.next_id++) ||
        (after->is_extended && after->info.address < grid_bytes))
        return deny_malformed(change);
    change->next.used += after->slot == change->current.used;
    /* The user may be unable to see this entry, so the message does not describe it. */
    if (!covers_region(&change->rights->write, before))
        return deny(change, "change this directory entry", "its region is outside the user's  write  ranges");
    if (is_new && region_rules_check_slot(change->rights, change->current.slots, after->slot, change->err) != MCOMP_OK)
        return false;
    return after->state == REGION_FREE || check_new_entry(change, before, after);
}

static bool check_entry(struct change *change, const struct txn_item *item)
{
    const struct directory_view *view = change->view;
    uint8_t stored[REGION_ENTRY_BYTES];
    struct err ignored;
    if (item->kind != TXN_ITEM_WRITE || item->length != REGION_ENTRY_BYTES || item->address % REGION_ENTRY_BYTES ||
        item->address >= view->header)
        return deny_malformed(change);
    struct region_entry before = {.slot = (uint32_t)((view->header - item->address) / REGION_ENTRY_BYTES) - 1},
                        after = before;
    if (!read_bytes(change, item->address, stored, sizeof stored))
        return false;
    if ((before.slot < change->current.used &&
         region_entry_decode(stored, view->filter.from, &before, &ignored) != MCOMP_OK) ||
        region_entry_decode(item->data, view->filter.from, &after, &ignored) != MCOMP_OK)
        return deny_malformed(change);
    return check_user_entry(change, &before, &after);
}

/* ---- the transaction ---- */

static void find_header_items(struct change *change, const struct wire_txn *txn)
{
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        if (item->address != change->view->header || item->length != REGION_HEADER_BYTES)
            continue;
        change->compare = item->kind == TXN_ITEM_COMPARE ? item : change->compare;
        change->write = item->kind == TXN_ITEM_WRITE ? item : change->write;
    }
}

/** Returns true if the user creates an empty directory of the usual size, on bytes that are all zero. */
static bool is_valid_creation(struct change *change)
{
    static const uint8_t zeros[REGION_ENTRY_BYTES];
    uint8_t stored[REGION_ENTRY_BYTES];
    for (uint64_t at = change->view->filter.from; at <= change->view->header; at += sizeof stored)
        if (!read_bytes(change, at, stored, sizeof stored) || memcmp(stored, zeros, sizeof stored) != 0)
            return false;
    change->next = (struct region_header){
        .slots = region_default_slots(change->executor->node->size), .generation = 1, .next_id = 1};
    return true;
}

static bool check_items(struct change *change, const struct wire_txn *txn)
{
    uint8_t expected[REGION_HEADER_BYTES];
    uint32_t entries = 0;
    change->next = change->current;
    change->next.generation++;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        if (item == change->write || !txn_item_changes(item) || item->length == 0 ||
            item->address + item->length <= change->view->filter.from)
            continue;
        if (!check_entry(change, item))
            return false;
        entries++;
    }
    if (entries == 0 && !is_valid_creation(change))
        return deny_malformed(change);
    region_header_encode(&change->next, expected);
    return memcmp(change->write->data, expected, sizeof expected) == 0 || deny_malformed(change);
}

/** Reads the header. Returns false if it cannot be read now, or if the transaction expects another one. */
static bool has_current_header(struct change *change)
{
    uint8_t header[REGION_HEADER_BYTES];
    struct err ignored;
    if (!read_bytes(change, change->view->header, header, sizeof header))
        return false;
    if (region_header_decode(header, change->executor->node->size, &change->current, &ignored) != MCOMP_OK)
        change->current = (struct region_header){0};
    return memcmp(change->compare->data, header, sizeof header) == 0;
}

enum segment_outcome directory_change_check(const struct executor *executor, const struct wire_request *request,
                                            struct directory_view *view, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    struct change change = {.executor = executor, .rights = view->rights, .view = view, .err = err};
    if (change.rights->writes_all)
        return SEGMENT_DONE;
    find_header_items(&change, txn);
    if (!change.compare || !change.write)
        return directory_change_deny(view, err);
    /* The client could change a shared write's data after this check. Such a write has only one item. */
    MC_ASSERT(!request->is_shared_write);
    if (has_current_header(&change)) {
        if (check_items(&change, txn))
            return SEGMENT_DONE;
        /* A client that has only lost a race must see its compare fail, so check that the entries belonged to its
         * header. */
        if (change.outcome == SEGMENT_DONE && has_current_header(&change))
            return SEGMENT_UNDONE;
    }
    view->is_needed = view->is_outdated = true;
    return change.outcome;
}
