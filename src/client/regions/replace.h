/* SPDX-License-Identifier: Apache-2.0 */
/** Replaces a named structure atomically, so that no client finds the name unused in between and creates a new one. */
#ifndef CLIENT_REGIONS_REPLACE_H
#define CLIENT_REGIONS_REPLACE_H

#include "client/regions/directory_access.h"

/** What happens to a region that already has the name. */
enum region_replace_mode {
    REGION_REFUSE_OLD, /* The replacement fails with ALREADY_EXISTS. */
    REGION_RETIRE_OLD, /* It is renamed. Clients that have it open keep using it. */
    REGION_DROP_OLD    /* It is renamed and dropped. From that instant on, its nodes refuse all open handles. */
};

struct region_replacement {
    const char *name;        /* The stored name to take over. */
    const char *replacement; /* The region that gets this name. */
    const char *retired;     /* The new name of the region that had it. */
    enum region_replace_mode mode;
    /** Optional. Approves an attempt, which takes effect only if the directory is still the same. */
    enum mcomp_status (*approve)(void *arg, const struct region_directory *directory, struct mcomp_error *error);
    void *arg;
    bool is_in_doubt; /* Set if the call has failed, but the regions may have been renamed. */
};

/** Renames all parts of both structures, and rewrites the entry copies of the replacement, in one transaction. No data
 *  moves. The nodes of all parts must respond, and the handle must not protect structures. If the memory of a dropped
 *  region cannot be zeroed afterwards, that is left to the next client that needs it.
 *  Errors: NOT_FOUND if `replacement` does not exist; ALREADY_EXISTS; INVALID_ARGUMENT if a name is too long; those of
 *  `approve` and of the connection. */
MUST_CHECK enum mcomp_status region_replace(const struct region_call *call, struct region_replacement *replacement);

/** Builds a temporary region name such as "dict/restoring-00c0ffee00c0ffee". `id` identifies the structure being
 *  restored, so that a rerun finds what an interrupted run left behind. No user's pattern matches the purposes
 *  "restoring" and "replaced" (config/patterns.h). */
void region_format_temporary_name(char name[MCOMP_REGION_NAME_BYTES], const char *prefix, const char *purpose,
                                  uint64_t id);

/** Waits until the requests that are executing on a region's nodes have finished, and makes clients look the region up
 *  again before they next write to it. Errors: those of the connection. */
MCOMP_MUST_CHECK enum mcomp_status region_drain(struct mcomp *grid, const struct mcomp_region_info *region,
                                                uint32_t timeout_ms, struct mcomp_error *error);

#endif
