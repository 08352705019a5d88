/* SPDX-License-Identifier: Apache-2.0 */
/** Stores and removes the pieces of long values in a block, reusing the space of removed ones. */
#ifndef CORE_STRUCTURES_DICT_PIECES_H
#define CORE_STRUCTURES_DICT_PIECES_H

#include "core/structures/dict_long.h"

/** Like dict_eval_step(), for a PUT or REMOVE whose key is a struct dict_piece. A piece that is put must not exist yet.
 *  Its data is not copied into the change: also store dict_piece_data_write(). Returns DICT_DONE, DICT_NO_SPACE or
 *  DICT_DAMAGED. */
MUST_CHECK enum dict_status dict_eval_piece_step(const uint8_t *block, uint32_t generation,
                                                 const struct dict_step *step, uint64_t now_us,
                                                 struct dict_change *change);

/** Returns the write that completes the change of a PUT. It follows the last of the others, which starts the entry. */
static inline struct dict_block_write dict_piece_data_write(const struct dict_step *step,
                                                            const struct dict_change *change)
{
    const struct dict_block_write *entry = &change->store[change->store_count - 1];
    return (struct dict_block_write){entry->at + entry->bytes, step->value.bytes, step->value.data};
}

/** Copies the key of the piece of full length that was stored at offset `at`. Returns false if that piece is no longer
 *  there. The block may change concurrently, in which case the key may be arbitrary. */
MUST_CHECK bool dict_load_full_piece(const struct dict *dict, const uint8_t *block, uint32_t at,
                                     struct dict_piece *piece);

/** Returns the offset in the block at which a piece of this length would be stored, or 0. It is only good for
 *  prefetching, since the block may change concurrently. */
uint32_t dict_predict_piece_offset(const uint8_t *block, uint32_t bytes);

#endif
