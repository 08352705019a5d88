/* SPDX-License-Identifier: Apache-2.0 */
/** The region directory, as seen by the node whose memory holds it. */
#ifndef SERVER_NAMES_LOCAL_DIRECTORY_H
#define SERVER_NAMES_LOCAL_DIRECTORY_H

#include "client/regions/listing.h"
#include "core/regions/directory.h"
#include "server/names/directory/cache.h"
#include "server/request/reply.h"

static inline bool node_holds_directory(const struct node *node)
{
    return node->number == node->config->nodes - 1;
}

/** Reads the directory from the segment. May block, so not for I/O threads. Owns: on OK the caller calls
 *  region_directory_free().
 *  Errors: UNAVAILABLE while a transaction is changing it; those of region_directory_read(). */
MUST_CHECK enum mcomp_status local_directory_read(struct region_directory *directory, const struct node *node,
                                                  struct err *err);

/** Lists the entries that may be related to `name`, or all if that is empty, sorted by address. Returns false if out of
 *  memory. The caller frees the listing. */
bool local_directory_list(const struct region_directory *directory, const char *name, struct region_listing *listing);

/** Returns the journal position that a reply with entries of the directory must wait for. */
uint64_t local_directory_journal_position(const struct node *node);

#define LISTED_REGION_BYTES (REGION_ENTRY_BYTES + 16u) /* most bytes of an encoded ListedRegion */

/** Builds a ListedRegion without grants_rights. Returns NULL if out of memory. */
Mcomp__V1__ListedRegion *local_directory_encode_entry(struct arena *arena, const struct region_entry *entry);

/** On any other node, answers with WRONG_NODE and the address of the directory's node. */
enum execute_result local_directory_redirect(const struct node *node, const struct wire_request *request,
                                             struct reply *reply);

#endif
