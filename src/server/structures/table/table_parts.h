/* SPDX-License-Identifier: Apache-2.0 */
/** The parts of a table that a request names, and how their rows are found and locked.
 *
 *  Whatever moves slots locks the part's header for writing. So a step that holds the header needs no lock on the slot
 *  table. */
#ifndef SERVER_STRUCTURES_TABLE_TABLE_PARTS_H
#define SERVER_STRUCTURES_TABLE_TABLE_PARTS_H

#include "server/structures/dict_lookup.h"

#define TABLE_SEGMENTS_MAX 13u
_Static_assert(TABLE_FLOATS_MAX * sizeof(float) <= TABLE_SEGMENTS_MAX * TABLE_SEGMENT_BYTES, "the longest row fits");

struct table_part {
    struct structure_ref structure;
    struct dict dict; /* The header as last read. */
};

/** Reads the format of a part. Errors: those of dictionary_read_header() and table_format_parse(). */
MUST_CHECK enum segment_outcome table_part_open(const struct executor *executor, const struct structure_ref *structure,
                                                struct table_part *part, struct table_format *format, struct err *err);

/** Like table_part_open() for all parts of a checked TableIds. Also validates the ids, and counts them. */
MUST_CHECK enum segment_outcome table_parts_open(const struct executor *executor, const Mcomp__V1__TableIds *ids,
                                                 struct table_part *parts, struct table_format *format, size_t *count,
                                                 struct err *err);

/** Rereads the header, which must be locked. `bytes` are those of the segment. Returns false if *err was set, or if the
 *  slot table has another layout now. */
MUST_CHECK bool table_part_refresh_locked(struct table_part *part, const uint8_t *bytes, struct err *err);

/** Returns the block of a slot. The header must be locked. A block from dict.used on means damage. */
static inline uint32_t table_part_block_locked(const struct table_part *part, const uint8_t *bytes, uint32_t slot)
{
    return dict_block_of_slot(&part->dict, slot, le32_get(bytes + part->structure.offset + dict_slot_offset(slot)));
}

static inline uint64_t table_part_block_offset(const struct table_part *part, uint32_t block)
{
    return part->structure.offset + dict_block_offset(&part->dict, block);
}

/** Where one segment of a row is, or would be. */
struct table_entry {
    struct table_id key;
    uint64_t hash;
    const uint8_t *value; /* In the locked block, or NULL if the entry is missing. */
    uint32_t block;
};

/** Sets the entry's block without locks, so it may be wrong. It is within the region. */
void table_entry_guess_block(const struct executor *executor, const struct table_part *part, struct table_entry *entry);

/** Sets entry->value. The part's header and the entry's block must be locked. Returns false if *err was set, or if the
 *  block was wrong. */
MUST_CHECK bool table_entry_find_locked(const struct executor *executor, const struct table_part *part,
                                        const uint8_t *bytes, uint32_t value_bytes, struct table_entry *entry,
                                        struct err *err);

/** Copies the first `length` bytes of a row at one instant, if it is stored. */
MUST_CHECK enum segment_outcome table_read_row(const struct executor *executor, struct table_part *part,
                                               const struct table_format *format, struct table_id id, uint32_t length,
                                               uint8_t *out, bool *found, struct err *err);

#define TABLE_NOT_TRACKING_TEXT \
    "the table does not record when its rows change: create one with track_idle, and copy the rows to it"

/** Sets *err, and returns SEGMENT_UNDONE. */
enum segment_outcome table_fail(struct err *err, enum mcomp_status status, const char *format, ...) PRINTF_LIKE(3, 4);

#endif
