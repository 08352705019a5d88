/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/dict_long.h"

#include <inttypes.h>

#include "core/structures/dict_block.h"

_Static_assert(sizeof(struct dict_piece) == 24 && sizeof(struct dict_long_ref) == 16, "format");
_Static_assert((sizeof(struct entry_header) + sizeof(struct dict_piece) + DICT_PIECE_BYTES) % UNIT == 0,
               "no room is lost behind a piece");
_Static_assert((UNITS_END - UNITS_BEGIN) /
                       ((sizeof(struct entry_header) + sizeof(struct dict_piece) + 1 + UNIT - 1) / UNIT) ==
                   DICT_BLOCK_PIECES_MAX,
               "a piece has a byte or more");

enum mcomp_status dict_long_refuse(uint64_t bytes, uint64_t max_message, struct err *err)
{
    uint64_t limit = dict_long_max_bytes(max_message);
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "a value of %" PRIu64 " bytes: with server.max_message = %" PRIu64 ", values have up to %" PRIu64
                   ". Store it in parts, or %s",
                   bytes, max_message, limit, bytes > DICT_LONG_BYTES_MAX ? "in a region" : "raise that setting");
}

bool dict_block_has_pieces(const uint8_t header[DICT_BLOCK_HEADER_BYTES])
{
    struct block_header loaded;
    return block_header_load(header, &loaded) && loaded.pieces > 0;
}

enum dict_status dict_for_each_piece(const uint8_t *block, dict_piece_visitor *visit, void *arg)
{
    struct block_header header;
    if (!block_header_load(block, &header))
        return DICT_DAMAGED;
    uint32_t left = header.entries, pieces = header.pieces;
    for (uint32_t chain = 0; pieces > 0 && (chain = next_used_chain(block, chain)) < CHAINS; chain++)
        __builtin_prefetch(block + load_link(block, chain_offset(chain)) % UNITS_END * UNIT);
    for (uint32_t chain = 0; pieces > 0 && (chain = next_used_chain(block, chain)) < CHAINS; chain++) {
        struct entry_header entry;
        for (uint32_t at = load_link(block, chain_offset(chain)); at != 0; at = entry.next) {
            struct dict_piece piece;
            if (left-- == 0 || !entry_header_load(block, &header, at, &entry))
                return DICT_DAMAGED;
            if (!entry_is_piece(&entry))
                continue;
            if (pieces-- == 0)
                return DICT_DAMAGED;
            memcpy(&piece, entry_key(block, at), sizeof piece);
            visit(arg, &piece);
        }
    }
    return pieces == 0 ? DICT_DONE : DICT_DAMAGED;
}
