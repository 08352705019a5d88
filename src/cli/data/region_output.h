/* SPDX-License-Identifier: Apache-2.0 */
/** Prints regions as text or JSON. */
#ifndef CLI_DATA_REGION_OUTPUT_H
#define CLI_DATA_REGION_OUTPUT_H

#include "cli/cli.h"
#include "cli/structures/structure.h"
#include "client/admin/quotas.h"

/** Prints the regions as a table, or with --json as an object with the array "regions". `structures` has one element
 *  per region.
 *  Unless `quota` is NULL, also prints it, and the access that its patterns give to each region. */
enum cli_exit region_print_list(const struct cli *cli, const struct mcomp_region_info *list,
                                const struct structure *structures, size_t count, uint64_t segment_size,
                                const struct user_quota *quota);

/** Prints the details of one region. */
enum cli_exit region_print(const struct cli *cli, const struct mcomp_region_info *info,
                           const struct structure *structure, uint64_t segment_size);

#endif
