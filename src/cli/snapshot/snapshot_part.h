/* SPDX-License-Identifier: Apache-2.0 */
/** Works out which addresses of a snapshot a command needs, so that only those are fetched from the nodes. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_PART_H
#define CLI_SNAPSHOT_SNAPSHOT_PART_H

#include "cli/args.h"
#include "storage/snapshot/file.h"

/** A range of addresses or of a region, as the user named it. */
struct snapshot_part {
    struct arg_place at;
    uint64_t length;      /* ARG_ALL: to the end of the region or grid */
    bool whole_structure; /* a dictionary's region stands for its regions on all nodes */
};

/** Sets *ranges to what has to be fetched first from a snapshot of grid_bytes: the addresses, or for a name the region directory. The set is never empty. */
void snapshot_part_start(const struct snapshot_part *part, uint64_t grid_bytes, struct snapshot_ranges *ranges);

/** Looks the part up in `excerpt`, which holds the addresses of *ranges. Returns true if addresses are missing, and adds them to *ranges. Returns false also if
 *  the part does not exist: place_find_in_snapshot() reports that. */
bool snapshot_part_extend(const struct snapshot_part *part, struct snapshot_reader *excerpt, struct snapshot_ranges *ranges);

#endif
