/* SPDX-License-Identifier: Apache-2.0 */
/** Chooses ports for the processes that a plan starts, and writes their addresses into the text of mcomp.cfg. */
#ifndef CLI_MACHINE_ADDRESSES_H
#define CLI_MACHINE_ADDRESSES_H

#include "cli/machine/plan.h"

/** Edits `*text` as in config/edit.h. `outside_host` is that of the new machines' outside addresses, or NULL.
 *  Errors: INVALID_ARGUMENT if it is invalid, missing or of no use; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status addresses_apply(const struct machine_plan *plan, const char *outside_host, char **text,
                                             struct err *err);

#endif
