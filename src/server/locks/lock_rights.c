/* SPDX-License-Identifier: Apache-2.0 */
#include "server/locks/lock_rights.h"

bool lock_rights_allow(const struct rights *rights, bool write, const char *name, struct region_span span)
{
    return !rights || rights_match_name(rights, write, name) ||
           (rights_cover_range(rights, false, span.from, span.to) &&
            (!write || rights_cover_range(rights, true, span.from, span.to)));
}

bool lock_rights_is_in_cell(struct region_span table, uint64_t from, uint64_t to)
{
    return from >= table.from && from < to && to <= table.to && to - from + from % LOCK_CELL_BYTES <= LOCK_REGION_BYTES;
}

bool lock_rights_are_deferred(struct region_span table, const struct wire_request *request, bool write, uint64_t from,
                              uint64_t to)
{
    bool is_lock = request->op == WIRE_OP_TAKE || request->op == WIRE_OP_RELEASE || request->op == WIRE_OP_HOLDERS;
    return lock_rights_is_in_cell(table, from, to) &&
           (is_lock || (!write && (request->op == WIRE_OP_READ || request->txn)));
}

static bool overlaps(struct region_span table, uint64_t address, uint64_t length)
{
    return address < table.to && table.from < address + length;
}

/** Implements segment_filter.mask. A cell never spans two stripes, so its name is stable while its words are. */
static bool mask_foreign_cell(const struct segment_filter *filter, const struct txn_item *item, const uint8_t *stored,
                              uint8_t *copy)
{
    const struct lock_table_view *view = (const struct lock_table_view *)filter;
    const struct region_span span = {item->address, item->address + item->length};
    char name[MCOMP_REGION_NAME_BYTES] = LOCK_TABLE_NAME; /* No pattern matches this name. */
    if (lock_rights_is_in_cell(view->table, span.from, span.to))
        (void)lock_cell_get_name(stored - item->address % LOCK_CELL_BYTES, name);
    if (!overlaps(view->table, item->address, item->length) || lock_rights_allow(view->rights, false, name, span))
        return segment_filter_applies(view->inner, item) && view->inner->mask(view->inner, item, stored, copy);
    if (copy)
        memset(copy, 0, item->length);
    return true;
}

const struct segment_filter *lock_rights_filter(struct lock_table_view *view, const struct rights *rights,
                                                const struct wire_request *request, const struct segment_filter *inner)
{
    const struct wire_txn *txn = request->txn;
    bool is_needed = !txn && overlaps(view->table, request->address, request->length);
    for (uint32_t i = 0; txn && i < txn->item_count && !is_needed; i++)
        is_needed = overlaps(view->table, txn->items[i].address, txn->items[i].length);
    if (!is_needed)
        return inner;
    *view = (struct lock_table_view){{view->table.from, mask_foreign_cell}, inner, rights, view->table};
    return &view->filter;
}
