/* SPDX-License-Identifier: Apache-2.0 */
/** Stores the tombstones that a drop left out because this node did not respond. See "Dropping" in
 *  docs/internals/regions.md. */
#ifndef SERVER_NAMES_DROP_FENCE_H
#define SERVER_NAMES_DROP_FENCE_H

#include "client/regions/listing.h"
#include "server/request/node.h"

struct workers;

/** Replaces the header of each dropped part on this node with a tombstone, and has the migration thread zero the part.
 *  `region_epoch` and `restore_id` are the node's from before the listing was fetched. Returns false if a part may
 *  still accept writes, and needs another call with a newer listing. Blocks on a worker. */
bool drop_fence_parts(const struct node *node, struct workers *workers, const struct region_listing *listing,
                      uint64_t region_epoch, uint64_t restore_id);

#endif
