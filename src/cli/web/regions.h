/* SPDX-License-Identifier: Apache-2.0 */
/** Regions as the library has them, and what was written to each since a snapshot. */
#ifndef CLI_WEB_REGIONS_H
#define CLI_WEB_REGIONS_H

#include <stddef.h>

#include "base/err.h"
#include "cli/web/responses.h"
#include "mcomp_region.h"

/** By address. The caller frees *list, which is never NULL on OK. Errors: those of mcomp_region_list(). */
MUST_CHECK enum mcomp_status regions_get(struct mcomp *grid, struct mcomp_region_info **list, size_t *count, struct err *err);

/** {"regions": [{"name": TEXT, "pages": N}], "unnamed_pages": N}: how many pages of each region were written to since the snapshot of this round, without those
 *  that have none. The caller frees the answer's text. Errors: those of mcomp_map(). */
MUST_CHECK enum mcomp_status regions_written(struct mcomp *grid, uint32_t since_round, struct answer *answer, struct err *err);

#endif
