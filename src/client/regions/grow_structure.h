/* SPDX-License-Identifier: Apache-2.0 */
/** Asks nodes to migrate dictionaries, queues and logs. */
#ifndef CLIENT_REGIONS_GROW_STRUCTURE_H
#define CLIENT_REGIONS_GROW_STRUCTURE_H

#include "client/regions/directory_access.h"

/** Returns true if the node said, when this handle last connected to it, that it migrates structures that run out of
 *  space. */
bool region_node_migrates(const struct mcomp *grid, uint32_t node);

/** Asks a node whether its version supports migrations, even if they are switched off. */
MUST_CHECK enum mcomp_status region_query_migration_support(const struct region_call *call, uint32_t node,
                                                            bool *is_supported);

/** Asks a node whether it grows logs that start small. */
MUST_CHECK enum mcomp_status region_query_log_growth(const struct region_call *call, uint32_t node, bool *is_supported);

/** Asks the node of a structure's region to give it `bytes`, there or elsewhere, and waits. OK means that the caller
 *  must look the region up again. Errors: RESOURCE_EXHAUSTED if the node finds no space. If it does not migrate,
 *  returns RESOURCE_EXHAUSTED and leaves call->error as it is. */
MUST_CHECK enum mcomp_status region_request_length(const struct region_call *call, const struct mcomp_region_info *info,
                                                   uint64_t bytes);

#endif
