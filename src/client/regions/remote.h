/* SPDX-License-Identifier: Apache-2.0 */
/** Asks the directory's node to create, grow and drop regions. Only that node knows which names and how much memory a
 *  user may have.
 *
 *  The timeout of a change applies to each GiB, because the node may have to read or zero all of the memory. */
#ifndef CLIENT_REGIONS_REMOTE_H
#define CLIENT_REGIONS_REMOTE_H

#include "client/regions/directory_access.h"

/** Returns false for a server's own handle, which reads and changes the directory itself. */
bool region_remote_is_used(const struct mcomp *grid);

/** Creates the region that `entry` describes, and replaces *entry with the new one. `options` controls the placement.
 *  Errors: PERMISSION_DENIED; those of mcomp_region_create() without `or_open`. */
MUST_CHECK enum mcomp_status region_remote_create(const struct region_call *call,
                                                  const struct mcomp_region_options *options,
                                                  struct region_entry *entry);

/** A new part of a dictionary, queue or log. */
struct region_part_spec {
    const char *name;
    uint64_t bytes;                        /* 0 for the default */
    bool may_start_small;                  /* the structure can grow by migration */
    bool for_write;                        /* see CreateRegion.for_write */
    bool tracks_idle;                      /* this is part 0 of a table with track_idle */
    const struct mcomp_region_info *first; /* for a further part of a dictionary: part 0; otherwise NULL */
    uint32_t parts; /* for part 0 of a dictionary: how many parts the quotas must allow; otherwise 0 */
};

/** Creates the region of a part, on a node that the server chooses. Sets *expected_bytes as OpenPart needs it.
 *  Errors: those of region_remote_create(); ABORTED if part 0 no longer exists. */
MUST_CHECK enum mcomp_status region_remote_create_part(const struct region_call *call,
                                                       const struct region_part_spec *spec, struct region_entry *entry,
                                                       uint64_t *expected_bytes);

/** Extends a region in place. Errors: PERMISSION_DENIED; NOT_FOUND if it no longer exists; RESOURCE_EXHAUSTED;
 *  INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status region_remote_grow(const struct region_call *call, const struct mcomp_region_info *region,
                                                uint64_t bytes);

/** What a region must hold to be dropped; see DropRegion. */
enum region_drop_kind { REGION_DROP_ANY, REGION_DROP_CACHE, REGION_DROP_LIMITER, REGION_DROP_TABLE };

/** Drops a region, with the other parts of its dictionary. `bytes` is the length of all of them. Errors: those of
 *  mcomp_region_drop(), except NOT_FOUND; FAILED_PRECONDITION if it is of another kind. */
MUST_CHECK enum mcomp_status region_remote_drop(const struct region_call *call, const struct mcomp_region_info *region,
                                                uint64_t bytes, enum region_drop_kind kind);

/** Like region_remote_drop(), for a stored name. Errors: also NOT_FOUND. */
MUST_CHECK enum mcomp_status region_drop_remotely(const struct region_call *call, const char *name,
                                                  enum region_drop_kind kind);

/** Call this when a name was not found, with that error in call->error: the directory hides regions that the user may
 *  not see. Returns NOT_FOUND and keeps the error if there really is no such region. Other errors: PERMISSION_DENIED;
 *  those of the connection. */
MUST_CHECK enum mcomp_status region_remote_confirm_missing(const struct region_call *call, const char *name);

#endif
