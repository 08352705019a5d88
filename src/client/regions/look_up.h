/* SPDX-License-Identifier: Apache-2.0 */
/** Finds regions by name, even while a node is down. See "Finding regions" in docs/reference/protocol.md. */
#ifndef CLIENT_REGIONS_LOOK_UP_H
#define CLIENT_REGIONS_LOOK_UP_H

#include "client/regions/directory_access.h"

#define REGION_ANY_NODE (MCOMP_NO_NODE - 1)

/** The part of the directory that a lookup has returned. It is not enough for changing the directory. */
struct region_matches {
    struct region_directory directory;
    bool is_cached; /* the entries come from the name table of another node than the directory's */
};

/** Fetches at least the entries of a region and of its other parts, or all entries if `name` is empty. While the
 *  directory's node does not respond, `fallback` may answer instead: a node, REGION_ANY_NODE or MCOMP_NO_NODE.
 *  Owns: the caller calls region_directory_free(), which is harmless after an error. Errors: INVALID_ARGUMENT; those
 *  of region_load_directory(). */
MUST_CHECK enum mcomp_status region_look_up(const struct region_call *call, const char *name, uint32_t fallback,
                                            struct region_matches *matches);

/** Returns the index of a part whose node serves its data, preferably 0. Also returns 0 if it finds none in time. */
uint32_t region_find_serving_part(const struct region_call *call, const struct region_parts *parts);

#endif
