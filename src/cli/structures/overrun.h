/* SPDX-License-Identifier: Apache-2.0 */
/** Finds and copies structures that use blocks beyond the end of their region. Servers before 0.5 let a client take
 *  such blocks after a restore had shortened the region. */
#ifndef CLI_STRUCTURES_OVERRUN_H
#define CLI_STRUCTURES_OVERRUN_H

#include "client/regions/directory_access.h"
#include "core/structures/dict.h"

/** Error for a restore by name, with the name as its argument. */
#define OVERRUN_IN_SNAPSHOT_FORMAT \
    "in this snapshot, %s extends beyond its region: use another snapshot, or restore all of this one into a spare grid, and run 'mcomp region repair' there"

struct overrun {
    struct mcomp_region_info region;
    uint8_t header[DICT_HEADER_BYTES]; /* without the mark of overrun_stop_clients() */
    struct dict dict;
    uint64_t bytes; /* length of the structure, or 0 if it fits into its region */
};

/** Reads the region's header into *overrun. Errors: those of mcomp_read(). */
MUST_CHECK enum mcomp_status overrun_find(const struct region_call *call, const struct mcomp_region_info *region,
                                          struct overrun *overrun);

/** Marks the header so that servers refuse all requests for the structure, and reads it again. */
MUST_CHECK enum mcomp_status overrun_stop_clients(const struct region_call *call, struct overrun *overrun);

/** Copies the structure to overrun->bytes zeros at `target`, except for blocks that others have overwritten. Sets
 *  is_intact[i] for each of the overrun->dict.used blocks. */
MUST_CHECK enum mcomp_status overrun_copy(const struct region_call *call, const struct overrun *overrun,
                                          uint64_t target, bool *is_intact);

#endif
