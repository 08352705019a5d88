/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/directory_guard.h"

#include <string.h>

#include "base/minmax.h"
#include "core/regions/format.h"
#include "server/locks/cells.h"
#include "server/locks/lock_rights.h"
#include "server/names/directory_change.h"
#include "server/names/name_rights.h"

bool directory_guard_allows_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    return directory_guard_is_near(node, to) && rights_have_patterns(rights) &&
           from >= directory_extent_find_start(node);
}

/* ---- hiding entries ---- */

static bool is_entry_visible(const struct directory_view *view, uint64_t address, const uint8_t *stored)
{
    struct region_entry entry = {0};
    struct err ignored;
    if (directory_ranges_cover(&view->rights->read, address, address + REGION_ENTRY_BYTES))
        return true;
    /* A damaged entry stays hidden whatever its name, because it may contain anyone's bytes. */
    return region_entry_decode(stored, view->filter.from, &entry, &ignored) == MCOMP_OK && entry.state != REGION_FREE &&
           rights_match_name(view->rights, false, entry.info.name);
}

/** Returns how many leading bytes the user may see of the 256 that start at `address`. */
static uint64_t count_visible_bytes(const struct directory_view *view, uint64_t address, const uint8_t *stored)
{
    struct region_header header;
    struct err ignored;
    if (address < view->header)
        return is_entry_visible(view, address, stored) ? REGION_ENTRY_BYTES : 0;
    /* Without a directory, these bytes may be a program's data. A damaged header is shown, so that the client reports
     * the damage. */
    return address == view->header && region_header_decode(stored, UINT64_MAX, &header, &ignored) != MCOMP_NOT_FOUND
               ? REGION_HEADER_BYTES
               : 0;
}

/** Implements segment_filter.mask. An entry never spans two stripes, so all of it is stable while any of its bytes
 *  are. */
static bool mask_hidden_bytes(const struct segment_filter *filter, const struct txn_item *item, const uint8_t *stored,
                              uint8_t *copy)
{
    const struct directory_view *view = (const struct directory_view *)filter;
    uint64_t from = item->address, to = from + item->length;
    bool must_fail = view->is_outdated && from == view->header;
    if (directory_ranges_cover(&view->rights->read, from, to))
        return must_fail;
    for (uint64_t at = from < filter->from ? filter->from : from - from % REGION_ENTRY_BYTES; at < to;
         at += REGION_ENTRY_BYTES) {
        uint64_t hidden_from =
            at + count_visible_bytes(view, at, at < from ? stored - (from - at) : stored + (at - from));
        uint64_t hidden_to = MIN(to, at + REGION_ENTRY_BYTES);
        hidden_from = MAX(hidden_from, from);
        if (hidden_from >= hidden_to)
            continue;
        must_fail = true;
        if (copy)
            memset(copy + (hidden_from - from), 0, hidden_to - hidden_from);
    }
    return must_fail;
}

/* ---- checking requests ---- */

/** Returns true if a range of this node has bytes in the directory. The first call that needs the directory's start
 *  looks it up. */
static bool touches_directory(const struct node *node, struct directory_view *view, uint64_t address, uint64_t length)
{
    if (length == 0 || !directory_guard_is_near(node, address + length))
        return false;
    if (view->filter.from == UINT64_MAX)
        view->filter.from = directory_extent_find_start(node);
    return address + length > view->filter.from;
}

static bool is_in_lock_table(const struct node *node, uint64_t address, uint64_t length)
{
    struct region_span table;
    return cells_find_span(node->lock_cells, &table) && lock_rights_is_in_cell(table, address, address + length);
}

/** Returns true if a read before the directory was only authorized because the directory seemed longer then, which can
 *  happen around a restore. */
static bool is_misjudged_read(const struct node *node, const struct directory_view *view, uint64_t address,
                              uint64_t length, struct err *err)
{
    return length > 0 && directory_guard_is_near(node, address + length) && address < view->filter.from &&
           rights_have_patterns(view->rights) && !is_in_lock_table(node, address, length) &&
           !name_rights_may_read(node, view->rights, address, address + length) &&
           rights_check(view->rights, false, address, address + length, err) != MCOMP_OK;
}

static bool is_prepare(const struct wire_request *request)
{
    return request->op == WIRE_OP_PREPARE || request->op == WIRE_OP_PREPARE_STEPS;
}

static bool has_part_in_directory(const struct node *node, const struct wire_request *request,
                                  struct directory_view *view)
{
    const Mcomp__V1__Part *part;
    if (server_operations[request->op].right != RIGHT_TO_REGION)
        return false;
    for (size_t i = 0; (part = wire_part_at(request, i)); i++)
        if (touches_directory(node, view, part->address, part->length))
            return true;
    return false;
}

static enum segment_outcome check_transaction(const struct executor *executor, const struct wire_request *request,
                                              struct directory_view *view, struct err *err)
{
    const struct wire_txn *txn = request->txn;
    bool has_changes = false;
    if (!view->rights->writes_all && has_part_in_directory(executor->node, request, view))
        return directory_change_deny(view, err);
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        bool is_inside = touches_directory(executor->node, view, item->address, item->length);
        if (!txn_item_changes(item) && is_misjudged_read(executor->node, view, item->address, item->length, err))
            return SEGMENT_UNDONE;
        if (!is_inside)
            continue;
        has_changes |= txn_item_changes(item);
        if (item->kind == TXN_ITEM_WRITE ||
            directory_ranges_cover(&view->rights->read, item->address, item->address + item->length))
            continue;
        view->is_needed = true;
        /* A Prepare locks what it reads until it is decided. A compare of a hidden entry fails, and so locks
         * nothing. */
        if (is_prepare(request) && (item->kind != TXN_ITEM_COMPARE || item->address + item->length > view->header)) {
            (void)err_set(
                err, MCOMP_PERMISSION_DENIED,
                "with rights by name, a transaction on several nodes may only compare the directory entries of "
                "its own regions: read the region directory with a separate request");
            return SEGMENT_UNDONE;
        }
    }
    if (!has_changes)
        return SEGMENT_DONE;
    if (request->op == WIRE_OP_EXECUTE || request->op == WIRE_OP_PREPARE)
        return directory_change_check(executor, request, view, err);
    return view->rights->writes_all ? SEGMENT_DONE : directory_change_deny(view, err);
}

enum segment_outcome directory_guard_check(const struct executor *executor, const struct caller *caller,
                                           const struct wire_request *request, struct directory_view *view,
                                           struct err *err)
{
    const struct node *node = executor->node;
    const struct rights *rights = caller->held_rights;
    *view = (struct directory_view){.filter = {UINT64_MAX, mask_hidden_bytes},
                                    .rights = rights,
                                    .header = node->base + node->size - REGION_PAGE_BYTES};
    if (request->txn && server_operations[request->op].right != RIGHT_TO_CONNECT)
        return check_transaction(executor, request, view, err);
    switch (server_operations[request->op].right) {
    case RIGHT_TO_READ:
        view->is_needed = touches_directory(node, view, request->address, request->length) &&
                          !directory_ranges_cover(&rights->read, request->address, request->address + request->length);
        return is_misjudged_read(node, view, request->address, request->length, err) ? SEGMENT_UNDONE : SEGMENT_DONE;
    case RIGHT_TO_REGION: /* Even a request that only reads a structure may store its clock. */
        return !rights->writes_all && has_part_in_directory(node, request, view) ? directory_change_deny(view, err)
                                                                                 : SEGMENT_DONE;
    case RIGHT_TO_WRITE:
    case RIGHT_TO_READ_WRITE:
        return !rights->writes_all && touches_directory(node, view, request->address, request->length)
                   ? directory_change_deny(view, err)
                   : SEGMENT_DONE;
    default:
        return SEGMENT_DONE;
    }
}
