/* SPDX-License-Identifier: Apache-2.0 */
/** Refuses changes and locks by address inside a dictionary, queue, log or
 *  the region directory. See "Guarding structures" in docs/internals/regions.md. Call these functions inside the
 *  restore gate, and only if the node has a map. Thread-safe.
 *
 *  The slots that max_regions adds are guarded even from clients that do not ask for it, since older programs take them
 * for free memory. */
#ifndef SERVER_REQUEST_STRUCTURE_GUARD_H
#define SERVER_REQUEST_STRUCTURE_GUARD_H

#include "server/request/execute.h"
#include "server/request/structure_map.h"

#define STRUCTURE_GUARD_BUSY_TEXT "nothing was done, because the memory was busy; try again"

/** Returns the length of the bytes at request->address that a request other than a transaction changes, or 0. */
static inline uint64_t structure_guard_changed_bytes(const struct wire_request *request)
{
    if (request->op == WIRE_OP_FETCH_ADD || request->op == WIRE_OP_COMPARE_AND_SWAP)
        return ATOMIC_WORD_BYTES;
    return request->op == WIRE_OP_WRITE ? request->length : 0;
}

/** Returns false if structure_guard_check() is certain to allow a validated request. */
static inline bool structure_guard_may_deny(const struct node *node, const struct structure_map *map,
                                            const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    if (request->region_epoch) /* The client has opened the region by name. */
        return false;
    if (!txn) {
        uint64_t length = structure_guard_changed_bytes(request);
        return length && structure_map_may_overlap(map, request->address - node->base, length);
    }
    for (uint32_t i = 0; i < txn->item_count; i++) {
        const struct txn_item *item = &txn->items[i];
        if (txn_item_changes(item) && item->length &&
            structure_map_may_overlap(map, item->address - node->base, item->length))
            return true;
    }
    return false;
}

/** Checks an authorized request for which structure_guard_may_deny() is true. Returns SEGMENT_DONE if it may run,
 *  SEGMENT_UNDONE and fills *err if it is denied, and otherwise the reason why a header cannot be read now. */
MUST_CHECK enum segment_outcome structure_guard_check(const struct executor *executor, const struct caller *caller,
                                                      const struct wire_request *request, struct err *err);

/** Checks the word of a new lock. Errors: FAILED_PRECONDITION; UNAVAILABLE if a header cannot be read now. */
MUST_CHECK enum mcomp_status structure_guard_check_lock(const struct executor *executor, const struct caller *caller,
                                                        uint64_t address, struct err *err);

/** Adds the structures that an unguarded request has created or extended to the map. Call it after the request. */
void structure_guard_track_writes(const struct node *node, const struct wire_request *request);

#endif
