/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/epoch_check.h"

#include "server/recovery/restore_gate.h"

static bool range_accepts_epoch(const struct node *node, uint64_t region_epoch, uint64_t address, uint64_t length)
{
    uint64_t offset;
    length = node_clip_range(node, address, length, &offset);
    return page_epochs_accept(restore_gate_epochs(node->gate), region_epoch, offset, length);
}

bool epoch_check_accepts_old(const struct node *node, const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    if (!txn)
        return range_accepts_epoch(node, request->region_epoch, request->address, request->length);
    /* Steps need no check, since they name their parts by id. */
    for (uint32_t i = 0; i < txn->item_count; i++) {
        if (!range_accepts_epoch(node, request->region_epoch, txn->items[i].address, txn->items[i].length))
            return false;
    }
    return txn->item_count > 0;
}
