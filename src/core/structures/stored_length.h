/* SPDX-License-Identifier: Apache-2.0 */
/** The stored length: how far a structure may extend, recorded in its own first page. It goes back in time together
 *  with the data, which the length in a client's request does not. It is never more than the length of the region, but
 *  may be less, or absent. */
#ifndef CORE_STRUCTURES_STORED_LENGTH_H
#define CORE_STRUCTURES_STORED_LENGTH_H

#include "core/structures/dict.h"

#define STORED_LENGTH_AT 4032u /* Offset of struct stored_length in the region. */

struct stored_length {
    uint64_t address; /* Grid address of the region. The record is void in a copy at another address. */
    uint64_t bytes;
};

/** Returns true if the structure has space for the record. Only a log that is not aligned to pages may lack it. */
static inline bool stored_length_fits(const struct dict *dict)
{
    return dict->first >= STORED_LENGTH_AT + sizeof(struct stored_length);
}

/** Returns the length that the record gives to a structure at `address`, or 0 if it gives none. */
static inline uint64_t stored_length_get(const struct stored_length *stored, uint64_t address)
{
    return stored->address == address ? stored->bytes : 0;
}

#endif
