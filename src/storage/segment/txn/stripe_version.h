/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a step find out whether data that it has derived from a stripe is still current. */
#ifndef STORAGE_SEGMENT_TXN_STRIPE_VERSION_H
#define STORAGE_SEGMENT_TXN_STRIPE_VERSION_H

#include <stdint.h>

struct segment;

/** Returns the version of the stripe that contains `offset`. The caller must hold the stripe's write permits. The
 *  version never decreases, and every change of the stripe increases it. A step that stores into the stripe increases
 *  it by 1. */
uint64_t segment_stripe_version(const struct segment *segment, uint64_t offset);

#endif
