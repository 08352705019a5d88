/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` for added nodes and migrations. */
#ifndef CLI_INSPECT_GROWTH_CHECK_H
#define CLI_INSPECT_GROWTH_CHECK_H

#include "cli/admin/processes.h"

/** Reports nodes that have not joined, and running and refused migrations. */
void growth_check(struct findings *findings, const struct process_survey *survey, uint32_t timeout_ms);

#endif
