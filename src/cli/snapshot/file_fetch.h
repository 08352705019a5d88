/* SPDX-License-Identifier: Apache-2.0 */
/** Fetches a snapshot or point-in-time data from the snapshot processes. */
#ifndef CLI_SNAPSHOT_FILE_FETCH_H
#define CLI_SNAPSHOT_FILE_FETCH_H

#include "cli/cli.h"
#include "cli/snapshot/snapshot_part.h"
#include "config/config.h"
#include "storage/snapshot/file.h"

#define FILE_FETCH_NEWEST "newest"

/** The sizes of a snapshot of which only the header was fetched. All zero if a node could not report them, in which
 *  case all data was fetched. */
struct file_summary {
    uint64_t pages, chunks, bytes;
};

struct fetched_file {
    int fd;                         /* An unlinked file in $TMPDIR or /var/tmp. The caller closes it. */
    char name[SNAPSHOT_NAME_BYTES]; /* Snapshot name. Point-in-time data is named like a snapshot of round 0. */
    struct snapshot_ranges ranges;  /* Address ranges that the file contains. */
    struct file_summary summary;
};

/** Fetches `name`, which is a snapshot name, a label, FILE_FETCH_NEWEST, or "@" followed by a time (see past_time.h).
 * If `part` is not NULL, fetches only the addresses needed to read that part. Verifies each chunk, and switches to
 * another node if one fails or has a corrupt copy. For `max_age_ns`, see struct download. Blocks, shows progress on a
 * terminal, and prints warnings. Removes the partial file if a signal terminates the process. Errors: INVALID_ARGUMENT
 * for a bad time; NOT_FOUND if no node has the data; UNAVAILABLE or DEADLINE_EXCEEDED if a node is unreachable;
 * FAILED_PRECONDITION if the newest snapshot is abandoned, or the journals lack the time; DATA_LOSS; write errors. */
MUST_CHECK enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name,
                                        const struct snapshot_part *part, uint64_t max_age_ns,
                                        struct fetched_file *file, struct err *err);

#endif
