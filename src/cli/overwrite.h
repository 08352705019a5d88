/* SPDX-License-Identifier: Apache-2.0 */
/** Guards dictionaries, queues, logs and arrays against commands that name their regions and write raw bytes. Nodes
 *  allow such writes.
 *
 *  The functions return false after reporting a refusal or an error. They allow everything after --force has turned
 *  off the handle's protect_structures, and if `region` is NULL. */
#ifndef CLI_OVERWRITE_H
#define CLI_OVERWRITE_H

#include "cli/data/source.h"
#include "mcomp_region.h"

/** Checks a change of arbitrary bytes in the region. */
MUST_CHECK bool overwrite_check(const struct cli *cli, struct mcomp_region *region);

/** Checks an add or compare-and-swap at a grid address in the region. In an array of numbers, the address must be that
 *  of an element, and the element a little-endian 64-bit integer. */
MUST_CHECK bool overwrite_check_integer(const struct cli *cli, const struct mcomp_region *region, uint64_t address);

/** Checks storing the source at a grid address in the region. Allows a complete image, as `mcomp save` writes it. To
 *  recognize one, it may read a pipe into memory. */
MUST_CHECK bool overwrite_check_source(const struct cli *cli, struct mcomp_region *region, uint64_t address,
                                       struct source *source);

/** Checks a lock, whose name may be NULL or have the form REGION+OFFSET. Leaves no connection open, so that the caller
 *  can fork. */
MUST_CHECK bool overwrite_check_lock(const struct cli *cli, const char *name);

#endif
