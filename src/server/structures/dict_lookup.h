/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the block of a key in the segment, and frees space in it when it is full. */
#ifndef SERVER_STRUCTURES_DICT_LOOKUP_H
#define SERVER_STRUCTURES_DICT_LOOKUP_H

#include "base/minmax.h"
#include "core/structures/reader.h"
#include "server/structures/cache_reads.h"
#include "server/structures/step.h"
#include "server/structures/structure_seal.h"
#include "storage/segment/changes/journaled.h"

/** State of a structure_source that copies bytes out of a region of the segment. */
struct copy_source {
    const struct executor *executor;
    uint64_t offset;              /* Start of the region in the segment. */
    enum segment_outcome outcome; /* Out: result of the last read. */
};

static inline const uint8_t *copy_source_read(void *self, uint64_t offset, uint32_t length, uint8_t *buffer)
{
    struct copy_source *source = self;
    source->outcome = segment_read(source->executor->node->segment, source->offset + offset, length, buffer,
                                   source->executor->may_sleep);
    return source->outcome == SEGMENT_DONE ? buffer : NULL;
}

/** State of a structure_source that reads a region in place, without locks. Validate the result with
 *  segment_stood_still(). */
struct optimistic_source {
    const struct segment *segment;
    uint64_t offset; /* Start of the region in the segment. */
    struct segment_glance *seq_check;
};

static inline const uint8_t *optimistic_source_read(void *self, uint64_t offset, uint32_t length,
                                                    uint8_t *buffer UNUSED)
{
    const struct optimistic_source *source = self;
    return segment_look(source->segment, source->seq_check, source->offset + offset, length);
}

/** State of the lookup of one key or piece. */
struct dict_lookup {
    const struct executor *executor;
    const struct structure_ref *structure;
    struct err *err;
    uint64_t now_us;
    const uint8_t *key; /* NULL to look up `piece` instead. */
    uint32_t key_bytes;
    const struct dict_piece *piece;
    bool is_owner;         /* Look up the entry that owns the piece, not the piece itself. */
    uint32_t entry_bytes;  /* Maximum size of the key and value that the step stores. */
    bool is_never_refused; /* The step stores less if no space can be freed. */
    /* Results: */
    uint8_t header[DICT_HEADER_BYTES]; /* The region's header as last read. */
    struct dict dict;                  /* The parsed header. */
    uint64_t hash;                     /* Hash of the key. */
    uint32_t slot, block;              /* Location of the key when it was last looked up. */
    bool moved;                        /* The key has moved since the lookup. */
    bool is_full;                      /* Set by the step if the block has no space. */
    bool is_out_of_space;              /* No space can be freed. */
    uint32_t attempts;                 /* Number of attempts to free space. */
};

/** Initializes the lookup for a step, and clears *err. The caller sets now_us, and for a job also the key. */
static inline void dict_lookup_init(struct dict_lookup *lookup, const struct executor *executor,
                                    const struct step *step, struct err *err)
{
    lookup->executor = executor;
    lookup->structure = &step->structure;
    lookup->err = err;
    lookup->key = step->dict.key;
    lookup->key_bytes = step->dict.key_bytes;
    lookup->entry_bytes = step_entry_bytes(step);
    lookup->is_out_of_space = step->is_full;
    lookup->is_never_refused = step->job.kind == JOB_RETRY;
    lookup->attempts = 0;
    err->code = MCOMP_OK;
}

/** Sets *err to DATA_LOSS for damaged bytes at this segment offset. */
void dict_lookup_set_damaged(const struct executor *executor, uint64_t offset, struct err *err);

/** Sets the error for DICT_MIXED_PERIODS. */
void dict_lookup_set_mixed_periods(struct err *err);

/** Parses a region's header, and checks that its id and kind match `structure`. */
MUST_CHECK enum mcomp_status dict_lookup_parse_header(const struct structure_ref *structure, const uint8_t *header,
                                                      struct dict *dict, struct err *err);

/** Looks up the key's block. The result may be out of date by the time the block is locked. */
MUST_CHECK enum segment_outcome dict_lookup_find(struct dict_lookup *lookup);

/** Returns the key's block within the segment's `bytes`. The step's spans must be locked. Returns NULL if the key has
 *  moved or the lookup's `err` was set. */
MUST_CHECK const uint8_t *dict_lookup_locked_block(struct dict_lookup *lookup, const uint8_t *bytes);

/** Returns the read bitmap of the lookup's block, or NULL if the structure is no cache. */
static inline struct dict_read_bitmap *dict_lookup_reads(const struct dict_lookup *lookup)
{
    return cache_reads_of(lookup->executor->node, &lookup->dict,
                          lookup->structure->offset + dict_block_offset(&lookup->dict, lookup->block));
}

/** Records that an entry of a cache was read. `key` points to its key in the block. Does nothing for other
 *  dictionaries. */
static inline void dict_lookup_mark_read(const struct dict_lookup *lookup, const uint8_t *block, const uint8_t *key)
{
    struct dict_read_bitmap *reads = dict_lookup_reads(lookup);
    if (reads)
        dict_reads_mark(reads, block, key);
}

/** Returns the journal position of the last change to what a get has read: the header, the key's slot and its block, at
 *  these offsets in the segment. Call it after the get. */
static inline uint64_t dict_lookup_journal_position(const struct segment *segment, uint64_t header_offset,
                                                    uint64_t slot_offset, uint64_t block_offset)
{
    uint64_t header = segment_journal_required_position(segment, header_offset, DICT_HEADER_BYTES);
    uint64_t slot = segment_journal_required_position(segment, slot_offset, DICT_WORD_BYTES);
    uint64_t block = segment_journal_required_position(segment, block_offset, DICT_BLOCK_BYTES);
    uint64_t last = MAX(header, slot);
    return MAX(block, last);
}

/** Fills in the ranges that a step must lock: the key's hash table slot and its block. Returns their number. */
uint32_t dict_lookup_spans(const struct dict_lookup *lookup, struct step_span *span, bool write);

/** Reports that a step does not fit into the structure. Returns MIGRATING if the step must wait for more space, and
 *  DONE if it must be refused. */
MUST_CHECK enum segment_outcome dict_lookup_report_full(const struct executor *executor,
                                                        const struct structure_ref *structure, const struct dict *dict);

/** Frees space in the key's block. This is a separate transaction that locks the slot table and changes no value. */
MUST_CHECK enum segment_outcome dict_lookup_free_space(struct dict_lookup *lookup);
/** Like dict_lookup_free_space(), but also frees space for `count` other entries. */
MUST_CHECK enum segment_outcome dict_lookup_free_space_for(struct dict_lookup *lookup,
                                                           const struct dict_planned_entry *others, uint32_t count);

/** Lists the stores that turn the locked block at `offset` of the segment's `bytes` into compaction->from, or into
 *  compaction->to if `is_target`. If the entries have kept their positions, these are only the first line and those
 *  that differ, which spares the journal and the backup the rest. Returns their number, under MULTI_RANGES_MAX / 2. */
uint32_t dict_list_block_stores(struct step_store *stores, const uint8_t *bytes, uint64_t offset,
                                const struct dict_compaction *compaction, bool is_target);

#endif
