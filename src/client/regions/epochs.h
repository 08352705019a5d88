/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_REGIONS_EPOCHS_H
#define CLIENT_REGIONS_EPOCHS_H

#include "client/regions/directory_access.h"

/** Starts a new epoch on the nodes of a range whose ownership changes. Call it before assigning the range to a region
 *  or checking that it is zero, and after dropping a region. Once it returns, no stale handle can write there. Errors:
 *  those of the connection. */
MUST_CHECK enum mcomp_status region_renew_epochs(const struct region_call *call, uint64_t address, uint64_t bytes);

/** Like region_renew_epochs(). Sets *is_viewed if a program has a view of the range, which must then stay as it is. */
MUST_CHECK enum mcomp_status region_renew_epochs_for_drop(const struct region_call *call, uint64_t address,
                                                          uint64_t bytes, bool *is_viewed);

/** Fetches a node's epoch, then verifies that the region still exists. Errors: NOT_FOUND; those of the connection. */
MUST_CHECK enum mcomp_status region_confirm_node(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms,
                                                 struct mcomp_error *error);

#endif
