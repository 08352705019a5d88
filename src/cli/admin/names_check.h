/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` for the region directory, quotas and rights by name. */
#ifndef CLI_ADMIN_NAMES_CHECK_H
#define CLI_ADMIN_NAMES_CHECK_H

#include "cli/inspect/findings.h"

/** What is known about the nodes before the checks. */
struct names_survey {
    bool is_directory_up;   /* the directory's node responds, and serves its data */
    bool file_has_patterns; /* the local mcomp.cfg has a user with `names` or `read_names` */
};

/** Reports quotas, a nearly full directory, suspect entries, and whatever undermines rights by name. The number of
 *  findings is bounded.
 *  Returns false if the directory may have entries that are hidden from the caller, so that memory without a visible
 *  region need not be free. */
bool names_check(struct findings *findings, struct mcomp *grid, const struct names_survey *survey, uint32_t timeout_ms);

#endif
