/* SPDX-License-Identifier: Apache-2.0 */
/** The background thread that manages this node's snapshot directory. It replicates local files to other nodes, fetches
 *  theirs, and serves file contents. Snapshot rounds never wait for it. */
#ifndef SNAPD_FILES_FILES_H
#define SNAPD_FILES_FILES_H

#include <limits.h>
#include <stdbool.h>

#include "base/err.h"
#include "config/config.h"
#include "storage/snapshot/file.h"

/* fits the path of a snapshot, with a further suffix */
#define FILES_PATH_BYTES (PATH_MAX + SNAPSHOT_NAME_BYTES + 16u)

struct files;
struct snapd;
struct task;

/** Starts the thread. `snapd` is borrowed. Errors: RESOURCE_EXHAUSTED, and those of pthread_create(3). */
MUST_CHECK enum mcomp_status files_start(struct files **files, struct snapd *snapd, struct err *err);

/** Stops the thread and discards any copy in progress. Accepts NULL. */
void files_stop(struct files *files);

/** Queues a COPY, OFFER, PULL_FILE, NEWEST or SYNC_LABELS task. Thread-safe. */
void files_submit_task(struct files *files, struct task *task);

/** Requests a rescan of the directory for new files. Set `is_leader` if this node is responsible for replicating them.
 *  Thread-safe. */
void files_rescan(struct files *files, bool is_leader);

/** Has the thread call files_free_space(), because files may have lost their labels. Thread-safe. */
void files_request_retention(struct files *files);

/** Returns the retention policy, which points to *labels. The caller frees that table. Blocks. */
struct retention files_retention_policy(const struct snapd *snapd, struct label_table *labels);
/** Deletes the snapshot files that the retention policy does not keep. Errors: see snapshot_retain(). */
MUST_CHECK enum mcomp_status files_apply_retention(const struct snapd *snapd, struct err *err);

/** Applies the retention policy without a new file, as when that does not fit. Returns true if that deleted any.
 * Thread-safe. */
bool files_free_space(const struct snapd *snapd);

/** Checks that a copy of this size may start. It needs twice as much free space, so that this node can still take a
 *  snapshot if it becomes the leader. Thread-safe. Errors: RESOURCE_EXHAUSTED; those of statvfs(3). */
MUST_CHECK enum mcomp_status files_check_free_space(const struct config *config, uint64_t file_bytes, struct err *err);

#endif
