/* SPDX-License-Identifier: Apache-2.0 */
/** Visits the pieces of a long value in order. They are scattered over the region, so the cursor prefetches ahead. It
 *  reads the region's header once and locks at most one block at a time.
 *
 *  A function that returns false has done nothing, for example because the block is busy or full. The caller then uses
 *  long_value_block.h for this piece. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_PIECE_CURSOR_H
#define SERVER_STRUCTURES_LONG_VALUE_PIECE_CURSOR_H

#include "core/structures/dict_long.h"
#include "core/structures/dict_pieces.h"
#include "server/structures/dictionary.h"
#include "storage/segment/stripe_stamp.h"
#include "storage/segment/txn/step.h"

#define PIECE_WINDOW 12u   /* Pieces that are prefetched together. */
#define PREFETCHED_PUTS 8u /* Puts of a transaction that are prefetched together. */

enum piece_access { PIECE_READ, PIECE_PUT, PIECE_REMOVE };

struct piece_cursor {
    struct dict_piece piece; /* The current piece. */
    uint32_t offset, bytes;  /* Its range in the value. */
    uint64_t full_offset;    /* Segment offset of the block that had no space for the last change, or 0. */
    const struct executor *executor;
    const struct structure_ref *structure;
    struct segment_mapping mapping;
    struct dict dict; /* The structure's header. Valid if `full_offset` is not 0. */
    /* Private: */
    enum piece_access access;
    uint32_t value_bytes;
    bool has_header, is_sealed;
    struct stripe_stamp header_stamp;
    const uint8_t *predicted[PIECE_WINDOW + 1]; /* Where the window's pieces probably are, or NULL. */
};

/** Places the cursor before the first piece. The caller has checked the structure's kind. */
void piece_cursor_init(struct piece_cursor *cursor, const struct executor *executor,
                       const struct structure_ref *structure, uint64_t owner, const struct dict_long_ref *ref,
                       enum piece_access access);

/** Advances to the next piece. Returns false after the last. */
bool piece_cursor_next(struct piece_cursor *cursor);

/** Copies the current piece. May overwrite `to` even if it returns false. Only a cache needs `now_us`. */
bool piece_cursor_read(struct piece_cursor *cursor, uint8_t *to, uint64_t now_us);

/** Executes a put or removal of the current piece. Sets step->hash. */
bool piece_cursor_change(struct piece_cursor *cursor, struct dict_step *step, uint64_t now_us);

/** Prefetches what the eviction of the piece at this offset in the full block changes: its space, and the blocks of
 *  its value's key and first pieces. Reads the piece without a lock. `full_offset` must not be 0. */
void piece_cursor_prefetch_victim(const struct piece_cursor *cursor, uint32_t piece_at);

/** Prefetches what the put of the value's key reads and writes. */
void piece_cursor_prefetch_owner(const struct piece_cursor *cursor);

/** Removes the entry that refers to the value of `piece`, and sets *released to its reference. `full_offset` must not
 *  be 0. */
bool piece_cursor_drop_owner(struct piece_cursor *cursor, const struct dict_piece *piece, uint64_t now_ms,
                             struct dict_long_ref *released);

/** A put of a long value that is about to run. */
struct piece_put {
    const struct dict_step *step;
    uint64_t id; /* The new value's id, unless the structure is a cache. */
};

/** Prefetches the entries of up to PREFETCHED_PUTS keys, and the first pieces of their old and new values. */
void piece_prefetch_puts(const struct executor *executor, const struct structure_ref *structure,
                         const struct piece_put *puts, uint32_t count);

/** Converts a change of the block at this segment offset to stores, including the data of a piece that `step` puts.
 *  Returns their number, at most DICT_STORES_MAX + 1. */
static inline uint32_t piece_list_stores(uint64_t offset, const struct dict_step *step,
                                         const struct dict_change *change, struct step_store *stores)
{
    uint32_t count = change->store_count + (step->kind == DICT_PUT);
    for (uint32_t i = 0; i < count; i++) {
        const struct dict_block_write write =
            i < change->store_count ? change->store[i] : dict_piece_data_write(step, change);
        stores[i] = (struct step_store){offset + write.at, write.bytes, write.data};
    }
    return count;
}

#endif
