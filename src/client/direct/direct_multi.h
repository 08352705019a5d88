/* SPDX-License-Identifier: Apache-2.0 */
/** Direct reads of many ranges from the memory of nodes on this machine. Since all addresses are known in advance, the
 *  CPU can prefetch them in parallel, which a series of mcomp_read() calls does not allow. */
#ifndef CLIENT_DIRECT_DIRECT_MULTI_H
#define CLIENT_DIRECT_DIRECT_MULTI_H

#include <stdbool.h>
#include <stddef.h>

#include "mcomp.h"

/** Performs mcomp_multi(), with the same guarantees, if every range is a read that needs no server. Returns false if
 *  the caller must send requests instead, which also covers invalid ranges; the buffer contents are then undefined. */
bool direct_multi_read(struct mcomp *grid, const struct mcomp_range *ranges, size_t count);

#endif
