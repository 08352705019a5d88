/* SPDX-License-Identifier: Apache-2.0 */
/** Decides which of this node's dictionaries and queues shrink, and when. A round visits the parts in the order of
 *  their addresses. It starts when a part has been sparse for `shrink_after`, or on a Reclaim request. Call these
 *  functions only on the migration thread. */
#ifndef SERVER_MIGRATION_RECLAIM_SHRINK_H
#define SERVER_MIGRATION_RECLAIM_SHRINK_H

#include "server/migration/engine.h"

struct shrinker;

/** Returns NULL if memory runs out. */
struct shrinker *shrinker_open(struct migration_context *context);
void shrinker_close(struct shrinker *shrinker); /* Accepts NULL. */

/** Starts a round if one is due. Returns true if one is running. Needs no connection. */
bool shrinker_poll(struct shrinker *shrinker);

/** Continues the round for a slice of packing, or for one change of a region. Without a connection, ends it. */
void shrinker_continue(struct shrinker *shrinker);

#endif
