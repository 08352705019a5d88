/* SPDX-License-Identifier: Apache-2.0 */
/** Describes the restores of the recovery thread, for its log and status. */
#ifndef SERVER_RECOVERY_DESCRIBE_H
#define SERVER_RECOVERY_DESCRIBE_H

#include "server/recovery/recovery.h"

/** Writes `subject`, followed by the name of the snapshot, or "zeros" if that is NULL. Returns `text`. */
const char *describe_restore(char text[RECOVERY_TEXT_BYTES], const char *subject,
                             const struct local_snapshot *snapshot);

/** Returns the subject for describe_restore() that says which nodes a choice restores. */
const char *describe_choice(enum mcomp_recover_choice choice);

#endif
