/* SPDX-License-Identifier: Apache-2.0 */
/** A look at, or a change of, the block that has a piece, or the entry whose value it belongs to. For long_value.c and long_value_garbage.c. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_BLOCK_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_BLOCK_H

#include "core/structures/dict_long.h"
#include "server/structures/dict_lookup.h"

struct long_block {
    struct dict_lookup spot;
    /** Look at the block, and fill in `change` if it writes. The bytes stand still, unless it is a look that long_block_look() repeats then. */
    enum dict_says (*act)(struct long_block *block, const uint8_t *bytes);
    bool writes;
    enum dict_says says;       /* out: what act() said. NO_ROOM: there is none, and none can be made */
    struct dict_change change;
    struct dict_step step;     /* from here on: for act() */
    uint8_t *to;
    uint32_t to_bytes;
    uint64_t end_ms;
};

/** Begin with a piece. Change the spot if the entry is wanted, and to set the time, which changes need. */
void long_block_begin(struct long_block *block, const struct executor *with, const struct dictionary *at, const struct dict_piece *piece, struct err *err);

/** Carry it out, as a transaction that is not remembered. Makes room if there is none. */
MUST_CHECK enum segment_outcome long_block_do(struct long_block *block);

/** The same for a look: without permits, if nothing is stored there just now. dict: as the head said a moment ago. */
MUST_CHECK enum segment_outcome long_block_look(struct long_block *block, const struct dict *dict);

#endif
