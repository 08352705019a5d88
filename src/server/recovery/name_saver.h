/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that saves the region directory to the state directory after each change (saved_names.h). */
#ifndef SERVER_RECOVERY_NAME_SAVER_H
#define SERVER_RECOVERY_NAME_SAVER_H

#include "server/request/node.h"

struct name_saver;

/** Starts the thread if the node has the directory and only one copy. With two, the file could be arbitrarily old.
 *  `node` is borrowed. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status name_saver_start(struct name_saver **saver, const struct node *node, struct err *err);

/** Saves the last changes, and frees the saver. Accepts NULL. */
void name_saver_stop(struct name_saver *saver);

#endif
