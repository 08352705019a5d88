/* SPDX-License-Identifier: Apache-2.0 */
/** The region directory, as seen by the node whose memory holds it. */
#ifndef SERVER_NAMES_LOCAL_DIRECTORY_H
#define SERVER_NAMES_LOCAL_DIRECTORY_H

#include "core/regions/directory.h"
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

/** On any other node, answers with WRONG_NODE and the address of the directory's node. */
enum execute_result local_directory_redirect(const struct node *node, const struct wire_request *request,
                                             struct reply *reply);

#endif
