/* SPDX-License-Identifier: Apache-2.0 */
/** Restores part of the grid from a snapshot, leaving the rest unchanged. */
#ifndef CLI_SNAPSHOT_RESTORE_PART_H
#define CLI_SNAPSHOT_RESTORE_PART_H

#include "cli/cli.h"
#include "storage/snapshot/file.h"

struct quota_report;

struct restore_part {
    struct mcomp *grid;             /* Borrowed. */
    struct snapshot_reader *reader; /* Borrowed. */
    const char *name;               /* Display name of the snapshot. */
    const char *argument;           /* The snapshot argument as given: a path, "newest" or @TIME. */
    struct arg_place location;
    uint64_t length; /* ARG_ALL means up to the end of the region or grid. */
    bool yes;        /* Skip the confirmation prompt. */
    bool force;      /* An address range may overwrite structures. */
    /* Borrowed. For an address range, the users with patterns (see restore_owners.h). */
    const struct quota_report *users;
};

/** Restores an address range or a named region, recreating the region if it was dropped, and prints the outcome. Up to
 *  max_message bytes are written atomically, and larger ranges in pieces. A dictionary is restored entry by entry (see
 *  restore_dict.h). */
enum cli_exit restore_part(const struct cli *cli, const struct restore_part *part);

/** Checks, without changing anything, that the snapshot has the named region. For a plain region, also checks that its
 *  data is intact and fits the live one. Reports any error. */
enum cli_exit restore_part_check(const struct cli *cli, const struct restore_part *part);

#endif
