/* SPDX-License-Identifier: Apache-2.0 */
/** Finds suspect regions: those whose entries a recovery could not verify. The public struct mcomp_region_info does not
 *  have the flag. */
#ifndef CLI_DATA_SUSPECTS_H
#define CLI_DATA_SUSPECTS_H

#include "cli/cli.h"
#include "cli/structures/structure.h"
#include "core/regions/directory.h"

/** Returns true if the entry is suspect and in use, and is the region `name` or another part of its dictionary. */
bool suspects_match(const struct region_entry *entry, const char *name);

/** Returns true if any entry matches in the sense of suspects_match(). */
bool suspects_include(const struct region_directory *directory, const char *name);

/** Like structure_inspect_all(), but also sets `is_suspect`. Prints the error if it returns NULL. */
struct structure *suspects_inspect_regions(const struct cli *cli, struct mcomp *grid,
                                           const struct mcomp_region_info *regions, size_t count);

/** Prints what to do about suspect regions, if there are any among the `count` structures. */
void suspects_print_advice(const struct cli *cli, const struct structure *structures, size_t count);

#endif
