/* SPDX-License-Identifier: Apache-2.0 */
/** Opens the snapshot of a restore job: this machine's file if that is intact, and otherwise a fetched copy. */
#ifndef SERVER_RESTORE_JOBS_RESTORE_SOURCE_H
#define SERVER_RESTORE_JOBS_RESTORE_SOURCE_H

#include "server/restore_jobs/restore_job.h"
#include "snapclient/fetch.h"

struct restore_source {
    struct snapshot_reader *reader; /* Owned. */
    struct fetched_file file;       /* For a local file, it has only the name, and its fd is -1. */
};

/** Opens the snapshot, and verifies the addresses that the job needs. The node reads it with its own rights. Blocks.
 *  `source` must not move. Call restore_source_close() in any case. Errors: those of fetch_named() and fetch_past(). */
MUST_CHECK enum mcomp_status restore_source_open(struct restore_source *source, const struct restore_context *context,
                                                 const struct restore_spec *spec, struct err *err);
void restore_source_close(struct restore_source *source);

#endif
