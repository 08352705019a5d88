/* SPDX-License-Identifier: Apache-2.0 */
/** Region access by grid address, for programs that do their own I/O, such as the nbdkit plugin. */
#ifndef CLIENT_REGIONS_RANGE_H
#define CLIENT_REGIONS_RANGE_H

#include "base/err.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

/** Opens a handle for an unnamed address range. It is used and closed like a region handle. Regions that overlap the
 *  range at its first use are tolerated. If another region overlaps it later, for example after a restore, calls on the
 *  handle fail with NOT_FOUND. An in-place region that covers the whole range only names it, and is always tolerated.
 *  Nothing is rejected until the directory has been read once; its node may be down, or the user may lack the right to
 *  read it.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_open_range(struct mcomp *grid, uint64_t address, uint64_t bytes,
                                               struct mcomp_region **region, struct mcomp_error *error);

/** Like mcomp_region_check(), for a nonempty part of the region. Contacts only the nodes of that part, and the
 *  directory's node. */
MUST_CHECK enum mcomp_status region_check_part(struct mcomp_region *region, uint64_t offset, uint64_t length,
                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Like mcomp_region_open(), and the handle can be used on a queue at once, for those nodes that have been contacted
 *  before. The others refuse the first request with ABORTED; open the region again then. Unlike mcomp_region_check(),
 *  this contacts only the directory's node, unless that is down. */
MUST_CHECK enum mcomp_status region_open_verified(struct mcomp *grid, const char *name, struct mcomp_region **region,
                                                  uint32_t timeout_ms, struct mcomp_error *error);

/** Guards a transaction until it is reset: it fails with ABORTED and MCOMP_TXN_NOT_DONE unless the region is known to
 *  still own its memory. Unlike mcomp_region_fence(), this adds no comparison to the transaction. */
void region_guard(const struct mcomp_region *region, struct mcomp_txn *txn);

/** Guards a new watch: mcomp_watch_next() fails with ABORTED unless the region is known to still own its memory on
 *  error->node. The watch continues after region_check_part(). The region must outlive it. */
struct mcomp_watch;
void region_guard_watch(const struct mcomp_region *region, struct mcomp_watch *watch);

#endif
