/* SPDX-License-Identifier: Apache-2.0 */
/** Determines which addresses of a snapshot a command needs, so that only those are fetched from the nodes. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_PART_H
#define CLI_SNAPSHOT_SNAPSHOT_PART_H

#include "cli/args.h"
#include "storage/snapshot/file.h"

/** An address range or part of a region, as given on the command line. */
struct snapshot_part {
    struct arg_place location;
    uint64_t length;      /* ARG_ALL means up to the end of the region or grid. */
    bool whole_structure; /* Include all parts of a dictionary, and the list of an array's fields. */
    bool with_directory;  /* Include the region directory even for an address range. */
    bool summary_only;    /* No data is needed, and the other fields are ignored. See struct file_summary. */
    bool without_counts;  /* With summary_only: do not rebuild all data of a point in time just to count its pages. */
    bool has_fallback;    /* The caller handles a label that the user may not fetch. See snapshot_argument.is_denied. */
    /* Further regions that are needed as a whole, if `location` names one too. */
    const struct arg_place *others;
    size_t other_count;
};

/** Sets *ranges to the addresses to fetch first: the part itself, or the region directory if the part names a region.
 *  The result is never empty. `grid_bytes` covers all nodes, and `initial_bytes` those up to the directory. */
void snapshot_part_initial_ranges(const struct snapshot_part *part, uint64_t grid_bytes, uint64_t initial_bytes,
                                  struct snapshot_ranges *ranges);

/** Looks up the part in `excerpt`, which contains the addresses in *ranges. If more addresses are needed, adds them to
 *  *ranges and returns true. Returns false if the part does not exist, which place_resolve_in_snapshot() reports
 *  later. */
bool snapshot_part_extend_ranges(const struct snapshot_part *part, struct snapshot_reader *excerpt,
                                 struct snapshot_ranges *ranges);

#endif
