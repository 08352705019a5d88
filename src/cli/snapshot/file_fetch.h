/* SPDX-License-Identifier: Apache-2.0 */
/** Fetches a snapshot or point-in-time data for a command. */
#ifndef CLI_SNAPSHOT_FILE_FETCH_H
#define CLI_SNAPSHOT_FILE_FETCH_H

#include "cli/cli.h"
#include "cli/snapshot/snapshot_part.h"
#include "snapclient/fetch.h"

/** Like fetch_named(), but `name` may also be "@" followed by a time (see past_time.h). If `part` is not NULL, fetches
 *  only the addresses needed to read that part. The file is in $TMPDIR or /var/tmp. Shows progress on a terminal, and
 *  prints warnings. Errors: also INVALID_ARGUMENT for a bad time; those of fetch_past(). */
MUST_CHECK enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name,
                                        const struct snapshot_part *part, uint64_t max_age_ns,
                                        struct fetched_file *file, struct err *err);

#endif
