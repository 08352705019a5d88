/* SPDX-License-Identifier: Apache-2.0 */
/** Helpers shared by region, dictionary, queue and log restores. Functions that return enum cli_exit print their own
 *  errors. */
#ifndef CLI_SNAPSHOT_RESTORE_IO_H
#define CLI_SNAPSHOT_RESTORE_IO_H

#include "cli/snapshot/restore_part.h"
#include "core/structures/dict.h"
#include "mcomp_region.h"

/** A region of the running grid. */
struct live_region {
    bool exists;
    struct mcomp_region_info info;
    /* From dict_parse_header(). OK if `dict` is valid, NOT_FOUND if the region is absent or uninitialized. */
    enum mcomp_status header_status;
    struct dict dict;
};

/** Looks up a region by name, and reads the header of its dictionary, queue or log. A missing region is not an
 *  error. */
MUST_CHECK enum cli_exit restore_find_live(const struct cli *cli, struct mcomp *grid, const char *name,
                                           struct live_region *live);

/** Copies bytes from the snapshot's address `from` to the grid's address `to`: atomically if restore_is_atomic(),
 *  otherwise in pieces. */
MUST_CHECK enum cli_exit restore_copy(const struct cli *cli, const struct restore_part *part, uint64_t from,
                                      uint64_t to, uint64_t length);
/** Like restore_copy(), to an offset in a region. Stops if the region is dropped meanwhile, since another user may then
 *  get its memory. */
MUST_CHECK enum cli_exit restore_copy_to_region(const struct cli *cli, const struct restore_part *part, uint64_t from,
                                                const char *name, uint64_t offset, uint64_t length);
bool restore_is_atomic(const struct restore_part *part, uint64_t length);

/** Fails if the snapshot is damaged within the range. */
MUST_CHECK enum cli_exit restore_verify_range(const struct cli *cli, const struct restore_part *part, uint64_t address,
                                              uint64_t length);

#endif
