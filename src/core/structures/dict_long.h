/* SPDX-License-Identifier: Apache-2.0 */
/** Long values of dictionaries and queues are split into pieces. Each piece is a separate entry, in any block. The
 *  key's entry holds a struct dict_long_ref instead of the value.
 *
 *  All pieces are stored before an entry refers to the value, and they never change. They may be removed only when no
 *  entry refers to the value. Ids are never reused, so an unreferenced value stays unreferenced. */
#ifndef CORE_STRUCTURES_DICT_LONG_H
#define CORE_STRUCTURES_DICT_LONG_H

#include "base/minmax.h"
#include "core/structures/dict.h"

#define DICT_LONG_BYTES_MAX (16u << 20)
#define DICT_LONG_OVERHEAD_BYTES (4u << 10) /* Space that a message or record needs in addition to the value. */
#define DICT_PIECE_BYTES 3904u              /* 16 pieces of this length fill a block. */

/** Returns the length of the longest value with this server.max_message. */
static inline uint64_t dict_long_max_bytes(uint64_t max_message)
{
    return max_message < DICT_LONG_BYTES_MAX + DICT_LONG_OVERHEAD_BYTES ? max_message - DICT_LONG_OVERHEAD_BYTES
                                                                        : DICT_LONG_BYTES_MAX;
}

/** Explains why a value over dict_long_max_bytes() is refused. Returns INVALID_ARGUMENT. */
enum mcomp_status dict_long_refuse(uint64_t bytes, uint64_t max_message, struct err *err);

static inline uint32_t dict_piece_count(uint32_t bytes)
{
    return (bytes + DICT_PIECE_BYTES - 1) / DICT_PIECE_BYTES;
}

/** Returns the length of piece `number` of a value of `bytes` bytes. */
static inline uint32_t dict_piece_bytes(uint32_t bytes, uint32_t number)
{
    uint32_t left = bytes - number * DICT_PIECE_BYTES;
    return MIN(left, DICT_PIECE_BYTES);
}

/** Like dict_get(), for a piece. `hash` comes from dict_piece_hash(). */
MUST_CHECK enum dict_status dict_get_piece(const uint8_t *block, uint64_t hash, const struct dict_piece *piece,
                                           struct dict_value *value);

/** Returns true if the block with this header has pieces. */
bool dict_block_has_pieces(const uint8_t header[DICT_BLOCK_HEADER_BYTES]);

/** Callback for dict_for_each_piece(), called for each piece in a block. */
typedef void dict_piece_visitor(void *arg, const struct dict_piece *piece);
MUST_CHECK enum dict_status dict_for_each_piece(const uint8_t *block, dict_piece_visitor *visit, void *arg);

/** Finds the entry that refers to this piece's value, and sets *expiry_ms to its expiry time. `block` must be the block
 *  for the hash piece->owner. Returns DICT_REFUSED if there is no such entry. */
MUST_CHECK enum dict_status dict_find_owner(const struct dict *dict, const uint8_t *block,
                                            const struct dict_piece *piece, uint64_t *expiry_ms);

/** Removes the entry that refers to this piece's value, and sets *released to its reference. Unless it has
 *  expired, this counts as an eviction. */
MUST_CHECK enum dict_status dict_drop_owner(const uint8_t *block, const struct dict_piece *piece, uint64_t now_ms,
                                            struct dict_change *change, struct dict_long_ref *released);

#endif
