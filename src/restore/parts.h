/* SPDX-License-Identifier: Apache-2.0 */
/** The parts of dictionaries, queues and logs, as found in a snapshot or on a running node. Shared by the files that
 *  implement placement.h. */
#ifndef RESTORE_PARTS_H
#define RESTORE_PARTS_H

#include "base/minmax.h"
#include "core/structures/dict.h"
#include "core/structures/shrink_record.h"
#include "restore/placement.h"

#define PART_MIGRATION_PREFIX "migration/"
#define PART_EMPTY_BYTES_MIN (UINT64_C(256) << 10) /* least length of a part that starts empty */

/** One region of a structure, with a valid header. */
struct part {
    struct region_entry entry;
    char base_name[MCOMP_REGION_NAME_BYTES]; /* name of the structure's first region */
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct hash_range keys; /* the keys that the part owns, even if it has no explicit range; unset if unknown */
    bool has_copy;          /* its first page has an entry copy that names its address */
    bool has_outgrown;      /* it is longer than its last known entry */
    uint64_t shortenings;   /* as in struct shrink_record */
    uint64_t stored_bytes;  /* its stored length, or 0 */
};

/** All zero is an empty list. */
struct part_list {
    struct part *items; /* owned */
    size_t count, capacity;
    struct name_index *index; /* owned; by base_name */
};

/** The state of one call of placement_adjust(). */
struct placement {
    const struct placement_input *input;
    struct region_directory old; /* the snapshot's directory; empty if it has none */
    struct part_list old_parts;  /* the snapshot's parts */
    char *problem;               /* borrowed; ERR_TEXT_BYTES */
};

static inline struct region_span entry_span(const struct region_entry *entry)
{
    return (struct region_span){entry->info.address, entry->info.address + entry->info.bytes};
}

/** Returns true if both entries describe one region, perhaps at different times. Either may be NULL. */
static inline bool entry_is_same_region(const struct region_entry *a, const struct region_entry *b)
{
    return a && b && a->info.id == b->info.id && a->info.created_ns == b->info.created_ns;
}

/** Returns true if the address is on a node that is being restored. */
static inline bool placement_is_lost(const struct placement *placement, uint64_t address)
{
    uint64_t node = address / placement->input->snapshot.segment_bytes;
    return node < placement->input->nodes && placement->input->lost[node];
}

static inline bool placement_has_lost_directory(const struct placement *placement)
{
    return placement_is_lost(placement, placement->input->live.grid_bytes - 1);
}

/** Appends to input->changes. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status placement_add_change(const struct placement *placement, const struct region_entry *before,
                                                  const struct region_entry *after, struct err *err);

/** Returns the state of the name table of the node with this address. Without rights by name, no node has one. */
static inline enum table_state placement_table_state(const struct placement *placement, uint64_t address)
{
    uint64_t node = address / placement->input->snapshot.segment_bytes;
    return placement->input->tables && node < placement->input->nodes ? placement->input->tables->state[node]
                                                                      : TABLE_ABSENT;
}

/** Appends a sentence to the description of what could not be recovered. */
void placement_report(const struct placement *placement, const char *format, ...) PRINTF_LIKE(2, 3);

/** Returns true if the entry may hold a part, judging by its name, state and extent. Then sets `base_name`. */
bool part_get_base_name(const struct region_entry *entry, uint64_t segment_bytes,
                        char base_name[MCOMP_REGION_NAME_BYTES]);

/** Returns true if the entry is the target of a migration, or its source after the cutover. */
bool part_is_migration_entry(const struct region_entry *entry);

/** Reads the first page of a possible part. If it has a valid header, sets *found and fills in `header`, `dict`,
 * `stored_bytes` and `has_copy`. With a copy, also sets `entry` and `base_name` from it. `directory` gives the grid's
 * shape. Errors: those of `source`. */
MUST_CHECK enum mcomp_status part_read(const struct region_source *source, const struct region_directory *directory,
                                       uint64_t address, struct part *part, bool *found, struct err *err);

/** Returns the length that the part's region needs for the blocks in use. */
static inline uint64_t part_used_bytes(const struct part *part)
{
    return dict_block_offset(&part->dict, part->dict.used);
}

/** Returns true if a region of this length can hold the part's data. */
static inline bool part_fits(const struct part *part, uint64_t bytes)
{
    return part_used_bytes(part) <= bytes || part->entry.info.bytes <= bytes;
}

/** Returns the least length with which the part keeps its data and, if it is a cache or log, its capacity. */
static inline uint64_t part_least_bytes(const struct part *part)
{
    uint64_t used = part_used_bytes(part);
    return shrink_record_applies(&part->dict) && used < part->entry.info.bytes ? used : part->entry.info.bytes;
}

/** Returns true if the region may be put on an added node. `source` is its data, or NULL. */
static inline bool part_may_use_added_nodes(const struct placement *placement, const struct region_entry *entry,
                                            const struct part *source)
{
    return entry->is_extended || hash_range_is_set(entry->range) || (placement->input->uses_added_nodes && source);
}

/** Returns the length up to which the part's node lets it take blocks without asking the directory. */
static inline uint64_t part_claimed_bytes(const struct part *part)
{
    return MAX(part->stored_bytes, part_used_bytes(part));
}

/** Appends a copy of `part`. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status part_list_add(struct part_list *list, const struct part *part, struct err *err);

void part_list_free(struct part_list *list);

/** Returns the part at this address, or NULL. */
const struct part *part_list_find_address(const struct part_list *list, uint64_t address);

/** Returns any part of the structure, or NULL. */
const struct part *part_list_find_structure(const struct part_list *list, const char *base_name);

/** Sets `keys` in all parts. A part without a range needs the number of parts, which is in the header of the
 *  structure's first region. That is looked up in `list`, and then in `fallback`, which may be NULL. */
void part_list_set_keys(struct part_list *list, const struct part_list *fallback);

#endif
