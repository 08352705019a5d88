/* SPDX-License-Identifier: Apache-2.0 */
/** The block of a key in the segment, for dictionary.c and job_queue.c. */
#ifndef SERVER_STRUCTURES_DICT_LOOKUP_H
#define SERVER_STRUCTURES_DICT_LOOKUP_H

#include "core/structures/reader.h"
#include "server/structures/cache_reads.h"
#include "server/structures/step.h"

/** State of a structure_source that copies bytes out of a region of the segment. */
struct copy_source {
    const struct executor *with;
    uint64_t offset;              /* Start of the region in the segment. */
    enum segment_outcome outcome; /* Out: result of the last read. */
};

static inline const uint8_t *copy_source_read(void *self, uint64_t offset, uint32_t length, uint8_t *buffer)
{
    struct copy_source *source = self;
    source->outcome = segment_read(source->with->node->segment, source->offset + offset, length, buffer, source->with->may_sleep);
    return source->outcome == SEGMENT_DONE ? buffer : NULL;
}

/** State of a structure_source that reads a region in place, without locks. Validate the result with segment_stood_still(). */
struct optimistic_source {
    const struct segment *segment;
    uint64_t offset; /* Start of the region in the segment. */
    struct segment_glance *seen;
};

static inline const uint8_t *optimistic_source_read(void *self, uint64_t offset, uint32_t length, uint8_t *buffer UNUSED)
{
    const struct optimistic_source *source = self;
    return segment_look(source->segment, source->seen, source->offset + offset, length);
}

/** Where a key is, and what a step has found out about it. */
struct dict_lookup {
    const struct executor *with;
    const struct dictionary *at;
    struct err *err;
    uint64_t now_us;
    const uint8_t *key;    /* NULL: it is about a piece */
    uint32_t key_bytes;
    const struct dict_piece *piece;
    bool is_owner;         /* of the piece: the block of the entry that has its value is wanted */
    uint32_t entry_bytes;  /* most bytes of key and value that the step stores */
    /* out */
    uint8_t head[DICT_HEAD_BYTES]; /* of the region, as it was a moment ago, … */
    struct dict dict;      /* … and what it says */
    uint64_t hash;         /* of the key */
    uint32_t slot, block;  /* where it was a moment ago */
    bool moved;            /* it is elsewhere by now */
    bool is_full;          /* set by the step: the block has no room */
    bool is_hopeless;      /* and none can be made */
    uint32_t attempts;     /* to make some */
};

/** Initializes the lookup for a step, and clears *err. The caller sets now_us, and for a job also the key. */
static inline void dict_lookup_init(struct dict_lookup *spot, const struct executor *with, const struct step *step, struct err *err)
{
    spot->with = with;
    spot->at = &step->at;
    spot->err = err;
    spot->key = step->dict.key;
    spot->key_bytes = step->dict.key_bytes;
    spot->entry_bytes = step_entry_bytes(step);
    spot->is_hopeless = step->is_full;
    spot->attempts = 0;
    err->code = MCOMP_OK;
}

/** Set *err: the bytes from there on are damaged. */
void dict_lookup_damaged(const struct executor *with, uint64_t offset, struct err *err);

/** The head of the region, from its bytes. */
MUST_CHECK enum mcomp_status dict_lookup_take_head(const struct dictionary *at, const uint8_t *head, struct dict *dict, struct err *err);

/** Find the block of the key. */
MUST_CHECK enum segment_outcome dict_lookup_find(struct dict_lookup *spot);

/** The block, whose bytes stand still. NULL: do nothing; it has moved, or *spot->err says why. */
MUST_CHECK const uint8_t *dict_lookup_look(struct dict_lookup *spot, const uint8_t *bytes);

/** If it is a cache: an entry was read, whose key lies there in the block. */
static inline void dict_lookup_note_read(const struct dict_lookup *spot, const uint8_t *block, const uint8_t *key)
{
    struct dict_reads *reads = cache_reads_of(spot->with->node, &spot->dict, spot->at->offset + dict_block_at(&spot->dict, spot->block));
    if (reads)
        dict_note_read(reads, block, key);
}

/** The spans of a step there: the word of the slot, and the block. Returns how many. */
uint32_t dict_lookup_spans(const struct dict_lookup *spot, struct step_span *span, bool write);

/** Make room in the block that was full. It is a transaction of its own, and changes no entry. The table stands still meanwhile. */
MUST_CHECK enum segment_outcome dict_lookup_make_room(struct dict_lookup *spot);
/** The same for several entries at once: that of the spot, and others. */
MUST_CHECK enum segment_outcome dict_lookup_make_room_for(struct dict_lookup *spot, const struct dict_planned *others, uint32_t count);

#endif
