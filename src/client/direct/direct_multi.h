/* SPDX-License-Identifier: Apache-2.0 */
/** Reads of many places in the memory of nodes on this machine. All addresses are known from the start, so the processor can fetch many of them at a time. With
 *  one mcomp_read() after the other it cannot. */
#ifndef CLIENT_DIRECT_DIRECT_MULTI_H
#define CLIENT_DIRECT_DIRECT_MULTI_H

#include <stdbool.h>
#include <stddef.h>

#include "mcomp.h"

/** Do what mcomp_multi() does, with the same guarantees, if all ranges are reads that can be done without a server. false: ask the nodes, also about what is
 *  wrong with the ranges; the buffers have any content. */
bool local_multi(struct mcomp *grid, const struct mcomp_range *ranges, size_t count);

#endif
