/* SPDX-License-Identifier: Apache-2.0 */
/** Makes space for the snapshot's data of parts that have shrunk since, if the region directory has survived. */
#ifndef RESTORE_REARRANGE_H
#define RESTORE_REARRANGE_H

#include "restore/parts.h"

/** Gives parts of lost nodes other addresses or lengths, so that each can hold its source. `sources` has, for each
 *  entry of `directory`, the snapshot's part whose data it must get, or NULL. Updates `directory`, which is then no
 *  longer sorted, and lists the changes in input->changes.
 *  Errors: FAILED_PRECONDITION if there is no space; RESOURCE_EXHAUSTED; those of the snapshot. */
MUST_CHECK enum mcomp_status rearrange_parts(const struct placement *placement, struct region_directory *directory,
                                             const struct part *const *sources, struct err *err);

#endif
