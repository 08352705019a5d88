/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves command-line locations: a numeric address, or a region name with an optional offset. */
#ifndef CLI_PLACE_H
#define CLI_PLACE_H

#include "cli/cli.h"
#include "mcomp_region.h"
#include "core/regions/directory.h"
#include "storage/snapshot/file.h"

/** Resolves `place` to an address and the space remaining up to the end of the region or grid. If *length is ARG_ALL,
 *  sets it to that space. Otherwise checks that it fits. `length` may be NULL. Contacts the grid only for names.
 *  Reports any error and returns the exit code. */
MUST_CHECK enum cli_exit place_resolve(const struct cli *cli, struct mcomp *grid, struct arg_place *place,
                                       uint64_t *length);

/** Like place_resolve(), but uses the regions in a snapshot. */
MUST_CHECK enum cli_exit place_resolve_in_snapshot(const struct cli *cli, struct snapshot_reader *reader,
                                                   struct arg_place *place, uint64_t *length);

/** Reads the region directory of a snapshot. Owns and errors: as region_directory_read(). */
MUST_CHECK enum mcomp_status place_read_snapshot_directory(struct snapshot_reader *reader,
                                                           struct region_directory *directory, struct err *err);

/** Looks up a region in a snapshot. Errors: NOT_FOUND; those of reading the snapshot. */
MUST_CHECK enum mcomp_status place_find_snapshot_region(struct snapshot_reader *reader, const char *name,
                                                        struct mcomp_region_info *info, struct err *err);

#endif
