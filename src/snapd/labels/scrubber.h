/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that verifies the labeled snapshots in this process's directory, and has them repaired (repair.h).
 *
 *  It runs on timers, whether or not the grid changes or this process acts for its node. If several processes share the
 *  directory, only one of them does this work. */
#ifndef SNAPD_LABELS_SCRUBBER_H
#define SNAPD_LABELS_SCRUBBER_H

#include "snapd/snapd.h"

struct scrubber;

/** Starts the thread. `snapd` is borrowed, and its labeler and files thread must outlive the scrubber.
 *  Errors: RESOURCE_EXHAUSTED; those of eventfd(2) and pthread_create(3). */
MUST_CHECK enum mcomp_status scrubber_start(struct scrubber **scrubber, struct snapd *snapd, struct err *err);

/** Stops the thread, and discards any partial copy. Accepts NULL. */
void scrubber_stop(struct scrubber *scrubber);

#endif
