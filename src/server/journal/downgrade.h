/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps the journal readable by mcomp 0.9, which cannot compute the updates that records may hold. While the file
 *  DOWNGRADE_FILE exists in the state directory, the process records only results, and rids its journal of updates.
 *  Thread-safe. */
#ifndef SERVER_JOURNAL_DOWNGRADE_H
#define SERVER_JOURNAL_DOWNGRADE_H

#include "config/config.h"

#define DOWNGRADE_FILE "downgrade"

/** Looks for the file. It may block on the disk. */
void downgrade_check_file(const struct config *config);

/** Returns true if the last check has found the file. */
bool downgrade_is_requested(void);

/** Returns a static text that tells an operator how far a requested downgrade is prepared. */
const char *downgrade_describe(bool has_updates);

#endif
