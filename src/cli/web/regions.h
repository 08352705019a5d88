/* SPDX-License-Identifier: Apache-2.0 */
/** Lists the grid's regions, and the pages written in each since a snapshot. */
#ifndef CLI_WEB_REGIONS_H
#define CLI_WEB_REGIONS_H

#include <stddef.h>

#include "base/err.h"
#include "cli/web/responses.h"
#include "mcomp_region.h"

/** Lists all regions, sorted by address. On success, *list is not NULL, and the caller frees it. Errors: those of
 *  mcomp_region_list(). */
MUST_CHECK enum mcomp_status regions_list_all(struct mcomp *grid, struct mcomp_region_info **list, size_t *count,
                                              struct err *err);

/** Returns true if `name` is the name of a region that the directory holds only as a hash. NAME_SHOWN() then gives it
 * in full from now on. */
bool regions_learn_name(struct mcomp *grid, const char *name);

/** response_cache_get() callback for a grid: returns the members of `mcomp region list` that the page needs, without
 *  those that are null, with an array's "type_name", and with "is_hashed" if a long name is unknown. For thousands of
 * regions, the command's full output takes seconds. */
struct web_response regions_build_response(void *grid);

/** Counts the pages of each region written since the snapshot `since_round`, as {"regions": [{"name": TEXT, "pages":
 *  N}], "unnamed_pages": N}. Omits unchanged regions. The caller frees the response's text. Errors: those of
 *  mcomp_map(). */
MUST_CHECK enum mcomp_status regions_count_written(struct mcomp *grid, uint32_t since_round,
                                                   struct web_response *response, struct err *err);

#endif
