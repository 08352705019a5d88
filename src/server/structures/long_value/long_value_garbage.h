/* SPDX-License-Identifier: Apache-2.0 */
/** Before room is made in a block with pieces: which of them are not needed any more. For dict_lookup.c. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_GARBAGE_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_GARBAGE_H

#include "server/structures/dict_lookup.h"

/** Long values that no entry names any more. */
struct long_garbage {
    uint64_t id[2 * DICT_BLOCK_PIECES_MAX];
    uint32_t count;
};

/** Add those that have pieces in a block. copy: work space. */
MUST_CHECK enum segment_outcome long_garbage_find(const struct dict_lookup *spot, uint32_t block, uint8_t copy[DICT_BLOCK_BYTES], struct long_garbage *gone);

/** A cache drops the entries that need these pieces. */
MUST_CHECK enum segment_outcome long_garbage_drop(const struct dict_lookup *spot, const struct dict_piece *needed, uint32_t count);

#endif
