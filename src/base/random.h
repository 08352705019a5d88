/* SPDX-License-Identifier: Apache-2.0 */
/** Unpredictable numbers from the kernel. The functions may block early in the boot, and abort without getrandom(2). */
#ifndef BASE_RANDOM_H
#define BASE_RANDOM_H

#include <errno.h>
#include <stdint.h>
#include <sys/random.h>

#include "base/err.h"

/** Fills a buffer of at most 256 bytes, which the kernel never does only in part. */
static inline void random_fill(void *buffer, size_t bytes)
{
    while (getrandom(buffer, bytes, 0) < 0)
        MC_ASSERT(errno == EINTR);
}

/** Returns a random number other than 0. */
static inline uint64_t random_nonzero(void)
{
    uint64_t number = 0;
    while (number == 0)
        random_fill(&number, sizeof number);
    return number;
}

#endif
