/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the parts on the surviving nodes when the region directory is lost. */
#ifndef RESTORE_SURVIVORS_H
#define RESTORE_SURVIVORS_H

#include "restore/parts.h"

/** Lists the parts that the snapshot's directory or their own entry copy names, each with an entry that covers its blocks in use. No two overlap in addresses
 *  or keys, and the parts of a structure have the same seed. Owns: the caller frees survivors->items, even on failure.
 *  Errors: RESOURCE_EXHAUSTED; those of the callbacks. */
MUST_CHECK enum mcomp_status survivors_find(const struct placement *placement, struct part_list *survivors, struct err *err);

#endif
