/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_REGIONS_EPOCHS_H
#define CLIENT_REGIONS_EPOCHS_H

#include "client/regions/directory_access.h"

/** These bytes change hands: have their nodes begin new epochs. Before a region gets them, before it is looked whether they are zero, and after one has lost
 *  them. When it returns, nobody writes there any more for a region that is gone. Errors: those of the connection. */
MUST_CHECK enum mcomp_status region_renew_epochs(const struct region_call *call, uint64_t address, uint64_t bytes);

/** Know the epoch of this node, and then see that the region is still there. Errors: NOT_FOUND; those of the connection. */
MUST_CHECK enum mcomp_status region_confirm_node(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms, struct mcomp_error *error);

#endif
