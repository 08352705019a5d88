/* SPDX-License-Identifier: Apache-2.0 */
/** Looks up a dictionary whose parts have hash ranges. See "Split dictionaries" in docs/reference/protocol.md. */
#ifndef CLIENT_STRUCTURES_RANGED_H
#define CLIENT_STRUCTURES_RANGED_H

#include "client/structures/open.h"

/** Tries once to look up all parts, and caches their locations. Only `count` of *args is an input, and only `state` an
 *  output.
 *  Errors: ABORTED if regions changed concurrently, or if the dictionary has no hash ranges, which also clears
 *  dict->is_ranged; those of mcomp_dict_open(). */
MUST_CHECK enum mcomp_status ranged_locate(struct mcomp_dict *dict, struct open_part_args *args, uint64_t deadline_ns,
                                           struct mcomp_error *error);

#endif
