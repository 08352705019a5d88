/* SPDX-License-Identifier: Apache-2.0 */
/** Limits the growth of a dictionary or queue, so that others can still be created and grow. No I/O.
 *
 *  One structure that grows without bounds must not stop all other programs. Each therefore leaves
 *  a reserve: a fraction of the memory that it has or could get. A smaller structure may use most of what a larger one
 *  has left. */
#ifndef CORE_REGIONS_RESERVE_H
#define CORE_REGIONS_RESERVE_H

#include "core/regions/directory.h"

#define REGION_RESERVE_DIVISOR 16u

/** Part of a server's reason for refusing more space. `mcomp doctor` recognizes the reason by it. */
#define REGION_OTHER_RIGHTS_TEXT "no free memory with the same rights of all users"

/** Returns true if the entry is in use, and is a part of the structure whose first region has this name. */
bool region_is_part_of(const struct region_entry *entry, const char *base_name);

/** Returns how many more bytes the structure of this entry may take on the first `nodes` nodes without using its
 *  reserve. */
uint64_t region_growth_allowance(const struct region_directory *directory, const struct region_entry *entry,
                                 uint32_t nodes);

#endif
