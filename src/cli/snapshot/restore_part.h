/* SPDX-License-Identifier: Apache-2.0 */
/** Bring back a part of the grid as a snapshot has it, and leave the rest alone. */
#ifndef CLI_SNAPSHOT_RESTORE_PART_H
#define CLI_SNAPSHOT_RESTORE_PART_H

#include "cli/cli.h"
#include "storage/snapshot/file.h"

struct restore_part {
    struct mcomp *grid;             /* borrowed */
    struct snapshot_reader *reader; /* borrowed */
    const char *name;               /* of the snapshot, for people */
    const char *argument;           /* the snapshot as the user named it: a path, "newest" or @TIME */
    struct arg_place at;
    uint64_t length;                /* ARG_ALL: to the end of the region or grid */
    bool yes;                       /* do not ask */
};

/** A range, or a region by its name, which is made again if it is gone. Up to max_message bytes change at one instant, more in pieces. A dictionary comes back
 *  entry by entry (restore_dict.h). Tells the outcome. */
enum cli_exit restore_part(const struct cli *cli, const struct restore_part *part);

#endif
