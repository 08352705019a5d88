/* SPDX-License-Identifier: Apache-2.0 */
/** Checks Request.region_epoch against the pages that the request accesses. */
#ifndef SERVER_NAMES_EPOCH_CHECK_H
#define SERVER_NAMES_EPOCH_CHECK_H

#include "server/request/node.h"
#include "server/request/request.h"
#include "storage/segment/segment.h"

#define OLD_EPOCH_TEXT \
    "the region may have been dropped, or the node was restored, since the client looked it up: look it up again"

/** The slow path of has_stale_region_epoch(), for an epoch that is not the current one. */
bool epoch_check_accepts_old(const struct node *node, const struct wire_request *request);

/** Returns true if the memory of a validated request may have been reallocated since the client looked its region up.
 *  Call it inside the restore gate. */
static inline bool has_stale_region_epoch(const struct node *node, const struct wire_request *request)
{
    return __builtin_expect(request->region_epoch != 0, 0) &&
           request->region_epoch != segment_region_epoch(node->segment) && !epoch_check_accepts_old(node, request);
}

#endif
