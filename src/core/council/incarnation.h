/* SPDX-License-Identifier: Apache-2.0 */
/** Incarnation numbers, which distinguish a replaced machine from its replacement.
 *
 *  A process that starts with a new state directory takes the number after its predecessor's, and keeps it in that
 *  directory. A process is superseded once the council's table has a later number for it.
 *
 *  The number is part of the process's start ID, which has a 24-bit tag, the 8-bit number and 32 random bits. The table
 *  treats start IDs as opaque, so members of version 0.9 replicate and compact the numbers too. The start IDs of 0.9
 *  are entirely random, and have no number. */
#ifndef CORE_COUNCIL_INCARNATION_H
#define CORE_COUNCIL_INCARNATION_H

#include <stdbool.h>
#include <stdint.h>

#define INCARNATION_TAG UINT64_C(0x9d6c37)

/** Builds a start ID, which is never 0. */
static inline uint64_t incarnation_build_start_id(uint8_t number, uint32_t random)
{
    return INCARNATION_TAG << 40 | (uint64_t)number << 32 | random;
}

/** Returns true if the start ID contains an incarnation number. */
static inline bool incarnation_is_known(uint64_t start_id)
{
    return start_id >> 40 == INCARNATION_TAG;
}

/** Returns the number for a new state directory that replaces the process with `start_id`. */
static inline uint8_t incarnation_get_next(uint64_t start_id)
{
    return incarnation_is_known(start_id) ? (uint8_t)((start_id >> 32) + 1) : 1;
}

/** Returns true if `current_id`, from the table, has a later number than `start_id`. Numbers wrap around, and are
 *  compared as serial numbers (RFC 1982). */
static inline bool incarnation_is_superseded(uint64_t start_id, uint64_t current_id)
{
    uint8_t distance = (uint8_t)((current_id >> 32) - (start_id >> 32));
    return incarnation_is_known(start_id) && incarnation_is_known(current_id) && distance > 0 && distance < 128;
}

#endif
