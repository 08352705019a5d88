/* SPDX-License-Identifier: Apache-2.0 */
/** For programs that use a region, or bytes without a name, by grid addresses and in their own way: the plugin of nbdkit. */
#ifndef CLIENT_REGIONS_RANGE_H
#define CLIENT_REGIONS_RANGE_H

#include "base/err.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

/** A handle for bytes that a program has chosen by their address. It is used like that of a region, and closed like it. Regions that have some of these
 *  bytes when it is used first may stay there. If another one gets some of them, for example because a snapshot is restored, calls on the handle fail with
 *  NOT_FOUND. One that was created over the bytes as they are (in_place), and has all of them, is only a name for them.
 *  As long as the directory has never been read, because its node does not answer or this user may not read it, nothing is refused.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_open_range(struct mcomp *grid, uint64_t address, uint64_t bytes, struct mcomp_region **region, struct mcomp_error *error);

/** mcomp_region_check() of a part, which asks only the nodes of that part, and the last one. length: not 0. */
MUST_CHECK enum mcomp_status region_check_part(struct mcomp_region *region, uint64_t offset, uint64_t length, uint32_t timeout_ms, struct mcomp_error *error);

/** Until the transaction is reset, it fails with ABORTED and MCOMP_TXN_NOT_DONE if it is not certain that the region still has its bytes, as the calls on
 *  queues do. Unlike mcomp_region_fence(), this costs nothing. */
void region_guard(const struct mcomp_region *region, struct mcomp_txn *txn);

#endif
