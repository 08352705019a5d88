/* SPDX-License-Identifier: Apache-2.0 */
/** Checks what a dictionary holds before it is dropped as a cache or as a limiter. The checks block on the part's
 * node, and refuse with FAILED_PRECONDITION. */
#ifndef SERVER_NAMES_DROP_CHECK_H
#define SERVER_NAMES_DROP_CHECK_H

#include "client/regions/policy.h"

/** Refuses a plain dictionary. Accepts a damaged header, since dropping is the remedy for that. */
region_drop_check drop_check_cache;

/** Accepts only a plain dictionary whose entries all belong to limiters, and that was not created on purpose.
 *
 *  The part is sealed before it is searched. No migration owns that seal, so a writer removes it without waiting. The
 *  drop swaps the sealed header for a tombstone, and therefore commits only if nothing was written since. */
region_drop_check drop_check_limiter;

#endif
