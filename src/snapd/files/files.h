/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that looks after this node's folder of snapshots, in the background: it has other nodes copy the files that this one has written, copies theirs,
 *  and reads files for both. Rounds do not wait for it. */
#ifndef SNAPD_FILES_FILES_H
#define SNAPD_FILES_FILES_H

#include <stdbool.h>

#include "base/err.h"
#include "config/config.h"
#include "storage/snapshot/file.h"

struct files;
struct snapd;
struct task;

/** Start the thread. snapd is borrowed. Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status files_start(struct files **files, struct snapd *snapd, struct err *err);

/** End the thread, and a copy that is being made. NULL is allowed. */
void files_stop(struct files *files);

/** A COPY, PULL_FILE or NEWEST to be answered. Any thread. */
void files_put(struct files *files, struct task *task);

/** There may be a new file; leads: whether this node is to see to copies. Any thread. */
void files_look(struct files *files, bool leads);

/** Which files this node keeps. */
struct retention files_retention(const struct config *config);
/** Remove the others. Errors: as of snapshot_retain. */
MUST_CHECK enum mcomp_status files_retain(const struct config *config, struct err *err);

#endif
