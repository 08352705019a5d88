/* SPDX-License-Identifier: Apache-2.0 */
/** The definition of a full disk, which the health verdict and the metrics share. */
#ifndef BASE_DISK_SPACE_H
#define BASE_DISK_SPACE_H

#include <stdbool.h>
#include <stdint.h>

/** Returns true if less than 256 MiB, and less than 1 %, is free. Returns false if `bytes` is 0. */
static inline bool disk_space_is_exhausted(uint64_t bytes, uint64_t free_bytes)
{
    return free_bytes < UINT64_C(256) << 20 && free_bytes < bytes / 100;
}

#endif
