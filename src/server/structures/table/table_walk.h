/* SPDX-License-Identifier: Apache-2.0 */
/** Visits the blocks that hold a slice of a table's part, while steps go on.
 *
 *  Like a scan of a dictionary, it goes by slots, so a row that moves to another block is still seen once. But it reads
 *  the blocks in place and in order, and a visitor may skip rows without hashing their ids. */
#ifndef SERVER_STRUCTURES_TABLE_TABLE_WALK_H
#define SERVER_STRUCTURES_TABLE_TABLE_WALK_H

#include "server/structures/table/table_parts.h"

struct table_walk;

/** The slots [slot, end) of one block. */
struct slot_run {
    uint32_t block, slot, end;
};

struct table_visitor {
    /** Receives the entries of a block, which is locked. Only those that table_walk_accepts() count. */
    void (*visit)(struct table_walk *walk);
    /** Runs after each visit, without locks. May be NULL. */
    enum segment_outcome (*follow_up)(struct table_walk *walk);
    void *arg;
};

struct table_walk {
    const struct executor *executor;
    struct table_part part;
    struct table_format format;
    struct err *err;
    struct table_visitor visitor;
    struct hash_range range;
    bool checks_range; /* The part may hold ids outside `range`. */
    uint64_t position; /* The scan position at which the slice starts. */
    bool is_partial;   /* The blocks may hold many rows outside the slice. */
    bool is_abandoned; /* A visitor sets this to stop the walk after the current block. The cursor is then useless. */
    size_t listed_runs, visited_runs; /* The walk's progress. */
    /* The current block: */
    const struct slot_run *runs;
    uint32_t run_count, count;
    const uint8_t *value[DICT_BLOCK_ENTRIES_MAX];
    uint16_t key_bytes[DICT_BLOCK_ENTRIES_MAX];
};

/** Opens the slice's part. Errors: those of table_part_open(). */
MUST_CHECK enum segment_outcome table_walk_open(struct table_walk *walk, const struct executor *executor,
                                                const Mcomp__V1__TableSlice *slice, struct err *err);

/** Visits about `blocks` blocks, and sets *cursor for the next request. Workers only. */
MUST_CHECK enum segment_outcome table_walk_run(struct table_walk *walk, uint32_t blocks, struct table_visitor visitor,
                                               uint64_t *cursor);

/** Returns true, and sets *id, if this entry of the current block is the first segment of a row in the slice. */
bool table_walk_accepts(const struct table_walk *walk, uint32_t index, struct table_id *id);

#endif
