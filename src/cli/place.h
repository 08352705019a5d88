/* SPDX-License-Identifier: Apache-2.0 */
/** Addresses as people give them: as a number, or as the name of a region, with an offset if they like. */
#ifndef CLI_PLACE_H
#define CLI_PLACE_H

#include "cli/cli.h"
#include "mcomp_region.h"
#include "storage/snapshot/file.h"

/** Find the address, and the room there is from it to the end of the region or grid; length (may be NULL) becomes that if it is ARG_ALL, and must fit
 *  else. Only names cost requests. Tells what is wrong, and returns the exit code for that, else
 *  CLI_DONE. */
MUST_CHECK enum cli_exit place_find(const struct cli *cli, struct mcomp *grid, struct arg_place *place, uint64_t *length);

/** The same in a snapshot, which has the names of its time. */
MUST_CHECK enum cli_exit place_find_in_snapshot(const struct cli *cli, struct snapshot_reader *reader, struct arg_place *place, uint64_t *length);

/** A region as the snapshot has it. Errors: NOT_FOUND; those of reading the snapshot. */
MUST_CHECK enum mcomp_status place_find_old_region(struct snapshot_reader *reader, const char *name, struct mcomp_region_info *info, struct err *err);

#endif
