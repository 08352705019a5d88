/* SPDX-License-Identifier: Apache-2.0 */
/** Changes the surviving nodes for a recovery whose parts no longer fit where they are (restore/rearrange.h). Each step
 *  leaves a valid directory, from which an interrupted recovery can plan again. */
#ifndef SERVER_RECOVERY_RELOCATE_H
#define SERVER_RECOVERY_RELOCATE_H

#include "restore/restore.h"

extern const struct relocator live_relocator;

#endif
