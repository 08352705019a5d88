/* SPDX-License-Identifier: Apache-2.0 */
/** Runs one restore on the directory's node, which is a client of the nodes and snapshot processes for that. */
#ifndef SERVER_RESTORE_JOBS_RESTORE_JOB_H
#define SERVER_RESTORE_JOBS_RESTORE_JOB_H

#include "server/restore_jobs/restore_spec.h"

/** What jobs need of their server. Pointers are borrowed. */
struct restore_context {
    const struct config *config;
    uint32_t node;
    bool is_second;
    const struct config_endpoint *listen_at;
    _Atomic bool is_cancelled;
    int cancel_fd; /* Becomes readable once `is_cancelled` is set. */
};

/** The fields are those of the protocol's RestoreResult. */
struct restore_outcome {
    struct err err; /* With OK, its text is empty or a warning. */
    bool has_changed, finished_earlier_run;
    char file[SNAPSHOT_NAME_BYTES];
    uint64_t cut_utc_ns, stored_bytes, zeroed_bytes;
    uint32_t table_count;
    uint64_t rows[RESTORE_TABLES_MAX];
};

/** Runs a job for a caller who had these rights, or NULL without TLS. They are checked again before each change.
 *  `outcome` starts zeroed. Blocks. Only one job or sweep may run at a time. */
void restore_job_run(const struct restore_context *context, const struct restore_spec *spec,
                     const struct rights *rights, struct restore_outcome *outcome);

/** Drops the temporary tables that interrupted jobs and clients have left, or that a snapshot has brought back.
 *  Blocks. */
void restore_job_sweep(const struct restore_context *context);

#endif
