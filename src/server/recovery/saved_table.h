/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a node's name table next to its segment, in /dev/shm/mcomp.GRID.NODE.names, so that it outlasts a crash or a
 *  takeover. If the directory's node is lost, a recovery needs the table to confirm who owns this node's memory.
 *
 *  The file is valid only while it has the version in the segment's header. A server updates both before any memory
 *  changes its owner, and a backup gets them before it confirms that change. These functions ignore errors: without a
 *  valid file, a recovery marks the node's regions as suspect. Only one thread at a time may change the file. */
#ifndef SERVER_RECOVERY_SAVED_TABLE_H
#define SERVER_RECOVERY_SAVED_TABLE_H

#include "client/regions/listing.h"
#include "server/request/node.h"

/** Saves the listing, unless the file already has it. Deletes the file if `listing` is NULL, and on the directory's
 *  node. */
void saved_table_update(const struct node *node, const struct region_listing *listing);

/** Returns false if there is no valid file. Otherwise the caller frees the listing, in which no entry grants rights. */
bool saved_table_load(const struct node *node, struct region_listing *listing);

/** Returns the file's bytes without validating them, and sets *length. The caller frees them. Returns NULL if there is
 *  no file. Any thread. */
void *saved_table_read_bytes(const struct segment *segment, size_t *length);

/** Stores a piece of the file with this version. The piece at offset 0 replaces the old file. */
void saved_table_write_bytes(struct segment *segment, uint64_t version, uint64_t offset, const void *bytes,
                             size_t length);

void saved_table_remove(struct segment *segment);

#endif
