/* SPDX-License-Identifier: Apache-2.0 */
/** Carries out one CreateRegion, GrowRegion or DropRegion with the node's own client. Blocks on this and other nodes,
 *  so it must not run on a worker. */
#ifndef SERVER_NAMES_REGION_CHANGE_H
#define SERVER_NAMES_REGION_CHANGE_H

#include "client/regions/policy.h"
#include "net/wire/wire.h"
#include "server/names/region_rules.h"

/** A validated request. It owns no memory. */
struct region_request {
    enum wire_op op;
    struct region_key key; /* the id is 0 for a new region */
    uint64_t length;
    region_drop_check *drop_check; /* NULL for an unconditional drop */
    bool is_table;                 /* the request drops a table */
    bool tracks_idle;              /* the request is create_tracking_table */
    /* The rest is as in CreateRegion: */
    uint64_t alignment, address, shape[MCOMP_REGION_DIMENSIONS_MAX];
    uint32_t node_plus_one, dimensions, parts;
    char type[MCOMP_REGION_TYPE_BYTES];
    bool in_place, is_structure, may_start_small, for_write;
    struct region_key first_part; /* the name is empty if there is none */
};

struct region_result {
    struct mcomp_error error;
    struct region_entry entry; /* the region after it was created or grown, or before it was dropped; otherwise zeros */
    uint32_t directory_slots;
    uint64_t expected_bytes;
};

/** Where a change runs. */
struct region_runner {
    const struct config *config; /* the node's own, which knows how many nodes have joined */
    struct mcomp *grid;
    uint32_t timeout_ms; /* for each request to a node */
    uint64_t give_up_ns; /* when to stop waiting for free memory; see struct retained_request */
    /** As in struct region_policy. */
    enum mcomp_status (*check_progress)(void *arg, uint64_t address, uint64_t bytes, struct err *err);
    /** Reports that the work starts over, because the directory has changed. */
    void (*report_conflict)(void *arg);
    /** Reserves the memory that is being vacated for this change, instead of any earlier span. An empty span reserves
     * none. */
    void (*reserve)(void *arg, struct region_span span);
    /** Adds the spans that other changes have reserved. */
    void (*list_reserved)(void *arg, struct region_spans *spans);
    /** Returns true if the nodes should fetch their name tables now, from a directory with this many entries. */
    bool (*may_refresh)(void *arg, size_t entries);
    void *arg;
    struct region_cache cache;
    const struct migration_shared *migration; /* may be NULL */
};

/** Checks the request against the rights, without looking at the directory. Errors: PERMISSION_DENIED. */
MUST_CHECK enum mcomp_status region_change_authorize(struct region_grant *grant, const struct config *node_config,
                                                     const struct rights *rights, const struct region_request *request,
                                                     struct err *err);

/** Runs the request for the holder of `rights`, which are NULL without TLS, under the settings now in effect. `result`
 *  starts as zeros. An error from a node has result->error.node set. */
MUST_CHECK enum mcomp_status region_change_run(const struct region_runner *runner, const struct rights *rights,
                                               const struct region_request *request, struct region_result *result);

/** Returns true if the region was dropped but not yet zeroed, counts for a quota, and is not suspect. */
bool region_change_is_leftover(const struct config *config, const struct region_entry *entry);

/** Zeroes and frees the leftovers. Skips those whose nodes fail. */
void region_change_clear_leftovers(const struct region_runner *runner);

#endif
