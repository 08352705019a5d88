/* SPDX-License-Identifier: Apache-2.0 */
/** Reads or changes the block that holds a piece, or the piece's owning entry. With lookup.key set,
 *  long_block_execute() uses that key's block. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_BLOCK_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_BLOCK_H

#include "core/structures/dict_pieces.h"
#include "server/structures/dict_lookup.h"

/** An operation on one such block. */
struct long_block_op {
    struct dict_lookup lookup;
    /** Examines the block, and fills in `change` if the operation writes. The block is locked, except during the
     *  optimistic attempt of long_block_read(). */
    enum dict_status (*operate)(struct long_block_op *block, const uint8_t *bytes);
    bool writes;
    enum dict_status status; /* Out: result of operate(). NO_ROOM means that no space could be freed. */
    struct dict_change change;
    struct dict_step step; /* This and the following fields are for operate(). */
    uint8_t *to;
    uint32_t to_bytes;
    uint64_t end_ms;
    struct dict_long_ref released;
};

/** Initializes an operation on a piece's block. Afterwards set is_owner in the lookup to use the owning entry's block,
 *  and now_us for a change. */
void long_block_init(struct long_block_op *block, const struct executor *executor,
                     const struct structure_ref *structure, const struct dict_piece *piece, struct err *err);

/** Executes the operation as a transaction that no session records, freeing space if necessary. */
MUST_CHECK enum segment_outcome long_block_execute(struct long_block_op *block);

/** Executes a read-only operation, first optimistically and then with locks. `dict` is a recent copy of the header. */
MUST_CHECK enum segment_outcome long_block_read(struct long_block_op *block, const struct dict *dict);

#endif
