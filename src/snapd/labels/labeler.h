/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that sets, resolves and deletes labels, and keeps this process's replica of them up to date.
 *
 *  A labeled snapshot has four steps. The labeler checks that the label can be set, and the director takes the file.
 *  The labeler then has it copied, while all processes hold it back from retention, and stores the label on every node.
 *  Until that last step, the label stays on its old file. */
#ifndef SNAPD_LABELS_LABELER_H
#define SNAPD_LABELS_LABELER_H

#include "snapd/snapd.h"

/** Creates the labeler, which accepts tasks from then on. Errors: RESOURCE_EXHAUSTED; those of eventfd(2). */
MUST_CHECK enum mcomp_status labeler_create(struct labeler **labeler, struct snapd *snapd, struct err *err);

/** Starts the thread, once the director and the files thread exist. Errors: those of pthread_create(3). */
MUST_CHECK enum mcomp_status labeler_start(struct labeler *labeler, struct err *err);

/** Stops the thread, and drops its tasks. Accepts NULL. */
void labeler_stop(struct labeler *labeler);

/** Frees the labeler. No other thread may still be using it. Accepts NULL. */
void labeler_free(struct labeler *labeler);

/** Queues a task that has a label. If it has a file too, retention keeps that from now on. Thread-safe. */
void labeler_put(struct labeler *labeler, struct task *task);

/** Makes the thread check whether the store needs a synchronization. Thread-safe. */
void labeler_wake(struct labeler *labeler);

#endif
