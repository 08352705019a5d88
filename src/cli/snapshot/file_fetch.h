/* SPDX-License-Identifier: Apache-2.0 */
/** Fetches a snapshot, or the data of a past time, from the snapshot processes. */
#ifndef CLI_SNAPSHOT_FILE_FETCH_H
#define CLI_SNAPSHOT_FILE_FETCH_H

#include "cli/cli.h"
#include "cli/snapshot/snapshot_part.h"
#include "config/config.h"
#include "storage/snapshot/file.h"

#define FILE_FETCH_NEWEST "newest"

struct fetched_file {
    int fd;                         /* of an unlinked file in $TMPDIR or /var/tmp, which the caller closes */
    char name[SNAPSHOT_NAME_BYTES]; /* of the snapshot; the data of a time is named like a snapshot of round 0 */
    struct snapshot_ranges ranges;  /* the addresses that the file holds */
};

/** Fetches `name`: a snapshot's name, FILE_FETCH_NEWEST, or "@" and a time (past_time.h). With `part`, fetches only the addresses that are needed to read that
 *  part; with NULL, all. Verifies each chunk; if a node fails or its copy is damaged, continues with another node that has the snapshot.
 *  Blocks, shows progress on a terminal, and prints warnings. A signal that terminates the process removes the unfinished file first.
 *  Errors: INVALID_ARGUMENT the time; NOT_FOUND no node has it; UNAVAILABLE, DEADLINE_EXCEEDED not all nodes can be asked; DATA_LOSS; those of writing. */
MUST_CHECK enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name, const struct snapshot_part *part,
                                        struct fetched_file *file, struct err *err);

#endif
