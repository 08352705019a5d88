/* SPDX-License-Identifier: Apache-2.0 */
/** An update that a change record holds instead of its result: the data of a range with CHANGE_UPDATE. Private to
 *  segment/. docs/internals/journal.md has the rules and their reasons. */
#ifndef STORAGE_SEGMENT_CHANGES_LOGGED_UPDATE_H
#define STORAGE_SEGMENT_CHANGES_LOGGED_UPDATE_H

#include "base/numeric.h"

/** A record has at least one byte for this much CPU time of its update. */
#define LOGGED_UPDATE_NS_PER_BYTE 3u

/** A decoded update. It points into its record and into itself, so it must not be copied. */
struct logged_update {
    uint64_t length; /* bytes from the start of the first element to the end of the last */
    struct numeric_update arithmetic;
    struct axes axes;
};

/** Returns true if repeating an update of the data at `offset` gives the same bits on every CPU, and each element is
 *  inside one stripe. `exceptions` are those that the update has raised. */
bool logged_update_is_possible(const struct numeric_update *update, uint64_t offset, uint64_t exceptions);

/** Returns the size of the encoded update. */
uint64_t logged_update_bytes(const struct numeric_update *update);

/** Encodes an update of `length` bytes. `to` must be 8-byte aligned. */
void logged_update_encode(uint8_t *to, const struct numeric_update *update, uint64_t length);

/** Returns false if the bytes, which must be 8-byte aligned, are not a valid update of the data at `offset`. */
bool logged_update_decode(struct logged_update *update, uint64_t offset, const uint8_t *from, uint64_t bytes);

#endif
