/* SPDX-License-Identifier: Apache-2.0 */
/** Estimates for `mcomp doctor` whether the servers can still find space for growing structures. */
#ifndef CLI_STRUCTURES_CAPACITY_H
#define CLI_STRUCTURES_CAPACITY_H

#include "base/limits.h"
#include "cli/structures/structure_check.h"
#include "client/regions/directory_access.h"

/** The free memory of a grid. To initialize it, set the first three members and zero the others. */
struct capacity {
    const struct region_call *call;           /* borrowed */
    const struct region_directory *directory; /* borrowed; its added_nodes must be set */
    enum config_migration mode;
    uint64_t search_ns; /* time spent on searching for raw data */
    struct capacity_node {
        bool is_searched, has_raw_data; /* raw data is a nonzero byte outside all regions */
        uint64_t raw_address;
    } node[GRID_NODES_MAX];
};

/** Returns true if a node that structures may migrate to has a gap of `bytes`. Does not consider users' rights, nor,
 *  with `tolerates_raw_data`, data outside regions. */
bool capacity_has_target(struct capacity *capacity, uint64_t bytes, bool tolerates_raw_data);

/** Returns true if the servers let the structure of this entry take `bytes` more, as far as its reserve is concerned
 *  (core/regions/reserve.h). */
bool capacity_allows_growth(const struct capacity *capacity, const struct region_entry *entry, uint64_t bytes);

/** Returns true if so little memory is free that the user should act. */
bool capacity_is_short(const struct capacity *capacity);

/** Reports how much memory is free, added nodes that stay unused, and raw data that was found in the way. Searches all
 *  nodes for raw data if a server `has_refused` to give a structure more space. */
void capacity_check(struct capacity *capacity, bool has_refused, structure_report_fn *report, void *arg);

#endif
