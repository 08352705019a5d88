/* SPDX-License-Identifier: Apache-2.0 */
/** Long values of dictionaries and queues lie in pieces, each of which is an entry of its own, in any block. The entry of the key has a struct dict_long in
 *  place of the value.
 *
 *  A value gets its pieces before an entry names it, and pieces never change. They are needed for as long as an entry names the value, and may be removed
 *  only when none does. An id is never used again, so a value that no entry names any more never comes back. */
#ifndef CORE_STRUCTURES_DICT_LONG_H
#define CORE_STRUCTURES_DICT_LONG_H

#include "core/structures/dict.h"

#define DICT_LONG_BYTES_MAX (1u << 20)
#define DICT_PIECE_BYTES 3904u /* 16 pieces of this length fill a block */

static inline uint32_t dict_piece_count(uint32_t bytes)
{
    return (bytes + DICT_PIECE_BYTES - 1) / DICT_PIECE_BYTES;
}

/** Bytes of the piece with this number. */
static inline uint32_t dict_piece_bytes(uint32_t bytes, uint32_t number)
{
    uint32_t left = bytes - number * DICT_PIECE_BYTES;
    return left < DICT_PIECE_BYTES ? left : DICT_PIECE_BYTES;
}

/** As dict_get(), for a piece. hash: dict_piece_hash(). */
MUST_CHECK enum dict_says dict_get_piece(const uint8_t *block, uint64_t hash, const struct dict_piece *piece, struct dict_value *value);

/** For each piece of a block. */
typedef void dict_visit_piece(void *arg, const struct dict_piece *piece);
MUST_CHECK enum dict_says dict_each_piece(const uint8_t *block, dict_visit_piece *visit, void *arg);

/** Does an entry name the value of this piece? It would be in the block of the hash piece->owner. DICT_REFUSED: none does. *end_ms: of the entry. */
MUST_CHECK enum dict_says dict_find_owner(const uint8_t *block, const struct dict_piece *piece, uint64_t *end_ms);

/** Remove that entry. If it has not expired, it counts as dropped by the cache. */
MUST_CHECK enum dict_says dict_drop_owner(const uint8_t *block, const struct dict_piece *piece, uint64_t now_ms, struct dict_change *change);

#endif
