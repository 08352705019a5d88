/* SPDX-License-Identifier: Apache-2.0 */
/** Looks up a dictionary whose parts have hash ranges. See "Split dictionaries" in docs/reference/protocol.md. */
#ifndef CLIENT_STRUCTURES_RANGED_H
#define CLIENT_STRUCTURES_RANGED_H

#include "client/structures/open.h"
#include "core/regions/directory.h"

/** Opens a split dictionary, and caches the locations of its parts. `stale_count` is from before they were looked up.
 *  Errors: ABORTED if regions changed concurrently; those of mcomp_dict_open(). */
MUST_CHECK enum mcomp_status ranged_locate(struct mcomp_dict *dict, const struct region_parts *parts,
                                           uint32_t stale_count, struct open_part_args *args, uint64_t deadline_ns,
                                           struct mcomp_error *error);

#endif
