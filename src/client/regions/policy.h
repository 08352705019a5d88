/* SPDX-License-Identifier: Apache-2.0 */
/** Creates, grows and drops regions on behalf of a user. The directory's node does this with its own client, so the
 *  requests themselves are always allowed, and a policy says what the user may do. These functions change the directory
 *  themselves, and need call->policy. */
#ifndef CLIENT_REGIONS_POLICY_H
#define CLIENT_REGIONS_POLICY_H

#include "client/regions/directory_access.h"

/** Restricts the memory that a region gains. */
struct region_limits {
    const struct region_span *excluded; /* borrowed until the next call of admit(); in any order */
    size_t excluded_count;
    bool whole_pages; /* the rest of the region's last page must be free and zero, too */
};

struct region_policy {
    /** Approves the change of one entry, and sets *limits, which starts as zeros. `old` is NULL for a new region, which
     *  has no address yet unless it is in place. `changed` is NULL for a drop. The change is written only if the
     *  directory is still the same; otherwise this is called again. */
    enum mcomp_status (*admit)(void *arg, const struct region_directory *directory, const struct region_entry *old,
                               const struct region_entry *changed, struct region_limits *limits, struct err *err);
    /** Called before requests for this range. An error ends the work. */
    enum mcomp_status (*check_progress)(void *arg, uint64_t address, uint64_t bytes, struct err *err);
    void *arg;
};

/** Identifies one region among all that ever had its name. */
struct region_key {
    char name[MCOMP_REGION_NAME_BYTES];
    uint64_t id, created_ns;
};

/** Returns the entry of this region, even if it is dropped, or NULL. */
const struct region_entry *region_find_by_key(const struct region_directory *directory, const struct region_key *key);

/** Call the policy's functions, if there is a policy. Errors go to call->error. */
MUST_CHECK enum mcomp_status region_admit(const struct region_call *call, const struct region_directory *directory,
                                          const struct region_entry *old, const struct region_entry *changed,
                                          struct region_limits *limits);
MUST_CHECK enum mcomp_status region_check_progress(const struct region_call *call, uint64_t address, uint64_t bytes);

/** Returns the length that a region occupies under these limits. */
uint64_t region_occupied_bytes(const struct region_limits *limits, uint64_t bytes);

/** Like region_create_stored(), and returns the new entry. For a further part of a dictionary, `first` is part 0, and
 *  the call fails with ABORTED if that no longer exists. An existing region with the name and `created_ns` of `key`
 *  counts as created.
 *  Does not clear dropped regions to make room: which of them a user should wait for is the caller's decision. */
MUST_CHECK enum mcomp_status region_create_for_user(const struct region_call *call, const struct region_key *key,
                                                    uint64_t bytes, const struct mcomp_region_options *options,
                                                    const struct mcomp_region_info *first, struct region_entry *entry);

/** Like mcomp_region_grow(), but neither migrates a structure nor clears dropped regions. */
MUST_CHECK enum mcomp_status region_grow_for_user(const struct region_call *call, const struct region_key *key,
                                                  uint64_t bytes);

/** Approves dropping a part because of what it holds, and may fill *swap, which starts as zeros. `attempt` counts the
 *  earlier attempts that have lost a race. Errors go to call->error. */
typedef enum mcomp_status region_drop_check(const struct region_call *call, const struct mcomp_region_info *part,
                                            uint32_t attempt, struct region_header_swap *swap);

/** Like mcomp_region_drop(). Completes the drop if the region is already dropped. Returns OK if it no longer exists.
 *  `check` may be NULL. */
MUST_CHECK enum mcomp_status region_drop_for_user(const struct region_call *call, const struct region_key *key,
                                                  region_drop_check *check, bool is_table);

struct config;

/** Checks that both processes of each node know track_idle, since any of them may get a part of the table. Ignores
 *  those that do not respond, so that a table can be created while a machine is down. Blocks. Errors:
 * FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status region_check_idle_tracking(const struct mcomp *grid, const struct config *config,
                                                        struct mcomp_error *error);

#endif
