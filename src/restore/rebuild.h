/* SPDX-License-Identifier: Apache-2.0 */
/** Rebuilds the region directory from the snapshot's directory and the parts on the surviving nodes. */
#ifndef RESTORE_REBUILD_H
#define RESTORE_REBUILD_H

#include "restore/parts.h"

/** Builds a directory that names the parts on the surviving nodes, and has a new region for all keys that
 *  are in none of them. If it differs from the snapshot's, adds it to `overlay`. Owns: the caller calls
 *  region_directory_free(), even on failure.
 *  Errors: RESOURCE_EXHAUSTED; those of the callbacks. */
MUST_CHECK enum mcomp_status rebuild_directory(const struct placement *placement, struct region_directory *directory,
                                               struct overlay *overlay, struct err *err);

#endif
