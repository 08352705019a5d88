/* SPDX-License-Identifier: Apache-2.0 */
/** Decides who may create, grow and drop a region, and which memory it may get. No I/O; all functions are
 *  thread-safe. */
#ifndef SERVER_NAMES_REGION_RULES_H
#define SERVER_NAMES_REGION_RULES_H

#include "core/regions/place.h"
#include "net/daemon/rights.h"

/** Why a caller may change a region. */
enum region_basis {
    REGION_BY_NAME,  /* the name matches the user's `names` */
    REGION_BY_RANGE, /* the user may write the directory, and needs rights to the region's memory */
    REGION_BY_TRUST  /* an administrator, a node, or a user who may read and write everything */
};

/** A caller's permission to change the regions of one name. */
struct region_grant {
    const struct rights *rights; /* borrowed */
    const char *name;            /* borrowed */
    const char *action;          /* a verb for messages: "create" */
    uint64_t total_bytes;        /* of all nodes that have joined */
    enum region_basis basis;
    /* a pattern matches the name, so the region gets whole pages */
    bool is_private;
};

/** A list that grows. A zeroed one is empty. */
struct region_spans {
    struct region_span *item; /* owned */
    size_t count, capacity;
    bool is_incomplete; /* out of memory */
};

/** Checks what does not depend on the directory, so that a refusal says nothing about which regions exist. Sets the
 *  grant's `basis` and `is_private`; the caller sets the other fields. Errors: PERMISSION_DENIED. */
MUST_CHECK enum mcomp_status region_rules_authorize(struct region_grant *grant, bool in_place, struct err *err);

/** Checks the rights to the change of one entry. `old` is NULL for a new region, and `changed` for a drop.
 *  Errors: PERMISSION_DENIED; ALREADY_EXISTS or FAILED_PRECONDITION for a region in place that would expose a private
 *  region's memory. */
MUST_CHECK enum mcomp_status region_rules_check_entry(const struct region_grant *grant,
                                                      const struct region_directory *directory,
                                                      const struct region_entry *old,
                                                      const struct region_entry *changed, struct err *err);

/** Checks that a user leaves the last of the directory's `slots` to administrators and migrations. Errors:
 *  RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_rules_check_slot(const struct rights *rights, uint32_t slots, uint32_t slot,
                                                     struct err *err);

void region_rules_add_span(struct region_spans *spans, uint64_t from, uint64_t to);

/** Adds the pages that private regions fill only in part. No other region may get the rest. */
void region_rules_add_private_pages(struct region_spans *spans, const struct config *config,
                                    const struct region_directory *directory, const struct region_entry *except);

/** Adds the memory that a caller with REGION_BY_RANGE may not both read and write. */
void region_rules_add_forbidden(struct region_spans *spans, const struct region_grant *grant);

/** Adds the ranges through which other users could reach the region. For one that grows, leaves out the users who can
 *  reach its end already. */
void region_rules_add_foreign_ranges(struct region_spans *spans, const struct region_grant *grant,
                                     const struct region_entry *old);

/** Returns a user other than the caller who has one of those ranges in [from, to), or NULL. */
const struct config_user *region_rules_find_foreign_user(const struct region_grant *grant,
                                                         const struct region_entry *old, uint64_t from, uint64_t to);

/** Returns true if the region matches the `names` of *owner, and is in a range of *stranger, whose patterns do not
 *  allow that access. */
bool region_rules_find_exposure(const struct config *config, uint64_t total_bytes, const struct mcomp_region_info *info,
                                const struct config_user **owner, const struct config_user **stranger);

/** Returns the number of bytes on a node that neither belong to a region nor are in `excluded`, which it sorts. */
uint64_t region_rules_count_free_bytes(const struct region_directory *directory, uint32_t node,
                                       struct region_spans *excluded);

#endif
