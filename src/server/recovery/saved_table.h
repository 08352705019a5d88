/* SPDX-License-Identifier: Apache-2.0 */
/** Passes a node's name table on to its next server, in the file GRID.NODE.names of the state directory. If the
 *  directory's node is lost meanwhile, a recovery needs the table to confirm who owns this node's memory.
 *
 *  The file is valid only for the very next server that attaches to the same segment. No memory can change its owner
 *  in between, since that needs a new epoch from a running server. It is not synced, because the segment would not
 *  outlast a reboot either. These functions block on file I/O, and ignore errors: without the file, a recovery marks
 *  the node's regions as suspect. They do nothing on the directory's node, or with two copies. */
#ifndef SERVER_RECOVERY_SAVED_TABLE_H
#define SERVER_RECOVERY_SAVED_TABLE_H

#include "client/regions/listing.h"
#include "server/request/node.h"

/** Writes the file. Call it only after the server has stopped executing requests. */
void saved_table_write(const struct node *node, const struct region_listing *listing);

/** Reads and deletes the file. Returns false if there is no valid one. Otherwise the caller frees the listing, in
 *  which no entry grants rights. */
bool saved_table_take(const struct node *node, struct region_listing *listing);

#endif
