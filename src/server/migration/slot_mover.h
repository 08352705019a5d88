/* SPDX-License-Identifier: Apache-2.0 */
/** Moves slots between the blocks of a part while clients use it. The migration thread runs the work in short slices on
 *  a worker. Each move is a transaction, so the work may stop at any point. */
#ifndef SERVER_MIGRATION_SLOT_MOVER_H
#define SERVER_MIGRATION_SLOT_MOVER_H

#include "server/migration/engine.h"
#include "server/structures/long_value/long_value_garbage.h"

/** Does the next step of a slice. It is called repeatedly until it fails, sets *ends_slice, or the time is up. */
typedef enum segment_outcome slice_function(void *owner, bool *ends_slice);

/** Changes dict->initial or dict->used. The region's header and table are locked. Returns false to store nothing. */
typedef bool block_count_updater(void *owner, struct dict *dict, const uint8_t *region);

struct slot_mover {
    /* The next move, which the owner sets: */
    uint32_t slot, end_slot; /* as in struct dict_slot_move */
    uint32_t from, to;       /* block numbers */
    bool may_evict;          /* as in struct dict_slot_move */
    /* The part: */
    struct region_entry entry;
    struct structure_ref structure;
    uint32_t blocks;
    uint64_t restore_id;
    uint64_t epoch_stamp; /* the first page's epoch when `entry` was last verified, or 0 */
    /* The current slice: */
    void *owner; /* argument of the callbacks */
    slice_function *advance;
    block_count_updater *update_counts;
    uint32_t blocked_slices; /* consecutive slices that a lock or seal has blocked */
    uint32_t fill_percent;
    uint64_t stored_bytes;
    struct dict_lookup lookup;
    struct err err;
    uint8_t header[DICT_HEADER_BYTES];
    uint64_t due_us[2];
    struct long_garbage garbage;
    struct dict_compaction compaction; /* result of the last move */
};

/* ---- on the migration thread ---- */

/** Initializes a mover that is all zeros. */
void slot_mover_init(struct slot_mover *mover, const struct node *node, const struct migration_part *part, void *owner);

/** Works for a few milliseconds. May reread context->directory.
 *  Errors: FAILED_PRECONDITION if the part is gone, is damaged, or stays locked; ABORTED if its entry has changed;
 *  those of migration_load_directory(). */
MUST_CHECK enum mcomp_status slot_mover_run_slice(struct migration_context *context, struct slot_mover *mover,
                                                  slice_function *advance);

/** Lets the journal and the backup catch up, since the replies to clients wait for all earlier changes. */
void slot_mover_wait_for_backlog(const struct migration_context *context);

/* ---- on a worker ---- */

/** Reads the part's header and clock into mover->lookup. Each slice starts with this. */
MUST_CHECK enum segment_outcome slot_mover_load(struct slot_mover *mover, const struct executor *executor);

/** Reads the block numbers of up to *count slots from mover->slot on. Returns UNDONE if one is outside the part. */
MUST_CHECK enum segment_outcome slot_mover_read_table(struct slot_mover *mover, uint32_t *block, uint32_t *count);

/** Moves slots as dict_move_slots() does, and advances mover->slot past them. With `discards_garbage`, both blocks also
 *  lose their unreferenced pieces. */
MUST_CHECK enum segment_outcome slot_mover_move(struct slot_mover *mover, uint32_t fill_percent, bool discards_garbage);

/** Updates the header's block counts. Call it in a slice of its own, so that no request that read them before a move is
 *  still running. */
MUST_CHECK enum segment_outcome slot_mover_set_counts(struct slot_mover *mover, block_count_updater *update);

#endif
