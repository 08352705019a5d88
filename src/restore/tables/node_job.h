/* SPDX-License-Identifier: Apache-2.0 */
/** Has the directory's node run a restore job for tables, and waits for it. */
#ifndef RESTORE_TABLES_NODE_JOB_H
#define RESTORE_TABLES_NODE_JOB_H

#include "client/call.h"
#include "storage/snapshot/file.h"

struct node_job_result {
    bool has_changed; /* The job may have changed a table, even if it has failed. */
    char file[SNAPSHOT_NAME_BYTES];
    uint64_t cut_utc_ns;
    uint64_t *rows; /* Optional, and set by the caller: gets the number of rows in each table. */
};

/** Runs the job, each of whose requests has spec->request_timeout_ms. If the node stops before the job has changed
 *  anything, its successor gets a new job. Blocks. Errors: those of the job, and of the connection. */
MUST_CHECK enum mcomp_status node_job_run(struct mcomp *grid, Mcomp__V1__RestoreSpec *spec,
                                          struct node_job_result *result, struct mcomp_error *error);

#endif
