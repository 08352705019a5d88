/* SPDX-License-Identifier: Apache-2.0 */
/** Asks nodes to migrate dictionaries, queues and logs. */
#ifndef CLIENT_REGIONS_GROW_STRUCTURE_H
#define CLIENT_REGIONS_GROW_STRUCTURE_H

#include "client/regions/directory_access.h"

/** Asks a node whether it migrates structures that run out of space. */
MUST_CHECK enum mcomp_status region_query_migration(const struct region_call *call, uint32_t node, bool *migrates);

/** Asks the node of a structure's region to give it `bytes`, there or elsewhere, and waits. OK means that the caller
 *  must look the region up again. Errors: RESOURCE_EXHAUSTED if the node finds no space. If it does not migrate,
 *  returns RESOURCE_EXHAUSTED and leaves call->error as it is. */
MUST_CHECK enum mcomp_status region_request_length(const struct region_call *call, const struct mcomp_region_info *info,
                                                   uint64_t bytes);

#endif
