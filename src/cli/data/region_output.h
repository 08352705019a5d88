/* SPDX-License-Identifier: Apache-2.0 */
/** How regions are shown. */
#ifndef CLI_DATA_REGION_OUTPUT_H
#define CLI_DATA_REGION_OUTPUT_H

#include "cli/cli.h"
#include "cli/structures/structure.h"

/** A table, or with --json a document with the array "regions". structures: what each of them holds. segment_size: of the grid. */
enum cli_exit region_print_list(const struct cli *cli, const struct mcomp_region_info *list, const struct structure *structures, size_t count,
                                uint64_t segment_size);

/** All that is known of one. */
enum cli_exit region_print(const struct cli *cli, const struct mcomp_region_info *info, const struct structure *structure, uint64_t segment_size);

#endif
