/* SPDX-License-Identifier: Apache-2.0 */
/** Restores a dictionary or cache from a snapshot by storing changed or deleted entries again and removing new ones.
 *  These are ordinary updates, so versions keep increasing and watchers are notified. A restore never makes a rate
 *  limiter more permissive. */
#ifndef CLI_SNAPSHOT_RESTORE_DICT_H
#define CLI_SNAPSHOT_RESTORE_DICT_H

#include "cli/snapshot/restore_part.h"
#include "mcomp_region.h"

/** Restores the dictionary and prints the outcome. `region` is its region, or that of its first part, in the
 *  snapshot. */
enum cli_exit restore_dict(const struct cli *cli, const struct restore_part *part,
                           const struct mcomp_region_info *region);

typedef enum mcomp_status restore_read_fn(void *source, uint64_t address, uint64_t length, void *bytes,
                                          struct err *err);

/** Like restore_dict(), from the bytes of a dictionary that had one part. Asks nothing, and prints only problems.
 *  `image` has the name of its region, and the address and length of those bytes in the source. */
enum cli_exit restore_dict_image(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *image,
                                 restore_read_fn *read, void *source);

#endif
