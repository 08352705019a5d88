/* SPDX-License-Identifier: Apache-2.0 */
/** Sends OpenPart.maintenance to the parts of a structure. */
#ifndef CLI_STRUCTURES_MAINTENANCE_H
#define CLI_STRUCTURES_MAINTENANCE_H

#include "client/regions/directory_access.h"
#include "mcomp.pb-c.h"

/** Sends the request to all parts of the structure whose first region has this name. */
MUST_CHECK enum mcomp_status maintain_parts(const struct region_call *call, const char *name,
                                            const Mcomp__V1__Maintenance *request);

/** Keeps the part in this region from shrinking below `bytes`. */
MUST_CHECK enum mcomp_status maintain_keep_length(const struct region_call *call, const char *name, uint64_t bytes);

#endif
