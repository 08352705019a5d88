/* SPDX-License-Identifier: Apache-2.0 */
/** In-memory copy of the region directory, read from a live grid or a snapshot file. Not thread-safe. */
#ifndef CORE_REGIONS_DIRECTORY_H
#define CORE_REGIONS_DIRECTORY_H

#include "core/regions/format.h"
#include "core/regions/name_index.h"

/** Callbacks for reading a grid's memory. */
struct region_source {
    uint64_t grid_bytes, segment_bytes;
    uint64_t atomic_bytes; /* largest read that is atomic; UINT64_MAX if the source is immutable */
    enum mcomp_status (*read)(void *self, uint64_t address, void *bytes, size_t length, struct err *err);
    void *self;
    /** Finds the first nonzero byte in [from, to), or yields `to`, which may be past the end of the grid. Needed only
     *  by region_move_plan(). */
    enum mcomp_status (*find_used)(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err);
};

/** The fields of an entry that scans need. An array of these takes a tenth of the cache lines. */
struct region_extent {
    uint64_t from, to;
    uint32_t slot;
};

struct region_directory {
    uint64_t grid_bytes, segment_bytes; /* grid_bytes covers the initial nodes, and the directory is at its end */
    uint32_t added_nodes; /* number of added nodes on which regions may be placed; 0 until the caller sets it */
    struct region_header header;
    struct region_entry *entries; /* owned; all entries except free ones, sorted by address */
    size_t count;
    struct name_index *index;      /* owned; NULL unless region_directory_index() was called */
    struct region_extent *extents; /* owned; NULL unless region_directory_add_extents() was called */
    /* If set, the three arrays belong to `lender` and must not be changed. region_directory_free() calls this. */
    void (*release)(void *lender);
    void *lender;
};

/** Reads a consistent copy of the whole directory.
 *  Owns: on OK the caller calls region_directory_free(). Errors: those of region_header_decode(), region_entry_decode()
 *  and the source. */
MUST_CHECK enum mcomp_status region_directory_read(struct region_directory *directory,
                                                   const struct region_source *source, struct err *err);
void region_directory_free(struct region_directory *directory);

/** Replaces borrowed entries with a copy that the caller may change. Returns false if out of memory, and then frees the
 *  directory. */
MUST_CHECK bool region_directory_unshare(struct region_directory *directory);

/** Speeds up scans of the directory. From then on, only the next two functions may change its entries. If memory is
 *  short, it does nothing. */
void region_directory_add_extents(struct region_directory *directory);

/** Inserts an entry in the order of addresses, and updates the index. The directory must have a free slot. */
void region_directory_insert(struct region_directory *directory, const struct region_entry *entry);

/** Removes entries[position], and updates the index. */
void region_directory_remove(struct region_directory *directory, size_t position);

static inline struct region_extent region_extent_of(const struct region_entry *entry)
{
    return (struct region_extent){entry->info.address, entry->info.address + entry->info.bytes, entry->slot};
}

static inline struct region_extent region_get_extent(const struct region_directory *directory, size_t position)
{
    return directory->extents ? directory->extents[position] : region_extent_of(&directory->entries[position]);
}

/** Builds the index, which makes searches by name take constant time. Call it again after renaming or reordering
 *  entries. If memory is short, searches stay linear. */
void region_directory_index(struct region_directory *directory);

/** Like region_entry_decode(), and also checks an extended entry against the grid's shape. */
MUST_CHECK enum mcomp_status region_directory_decode_entry(const struct region_directory *directory, uint32_t slot,
                                                           const uint8_t bytes[REGION_ENTRY_BYTES],
                                                           struct region_entry *entry, struct err *err);

/** Sorts entries by address. */
void region_sort_entries(struct region_entry *entries, size_t count);

/** Describes a directory with this many slots as full, with the remedy. Returns `code`. */
enum mcomp_status region_report_full(uint32_t slots, enum mcomp_status code, struct err *err);

/** Returns what to do about a full directory with this many slots. */
const char *region_full_remedy(uint32_t slots);

/** Encodes the whole directory, from region_directory_start() to the end of its header page. The caller frees the
 *  result. Returns NULL if out of memory. */
uint8_t *region_directory_encode(const struct region_directory *directory);

/** Returns the directory's start address, which is also the end of the space available for regions. */
uint64_t region_directory_start(const struct region_directory *directory);

/** Returns the region with this name, or NULL. */
const struct region_entry *region_find(const struct region_directory *directory, const char *name);

/** Like region_find(), but fails with NOT_FOUND and a message that suggests the closest name. */
MUST_CHECK enum mcomp_status region_lookup(const struct region_directory *directory, const char *name,
                                           const struct region_entry **entry, struct err *err);

/** Returns the index of the first free slot that is not reserved for migrations, or header.slots if there is none. */
uint32_t region_find_free_slot(const struct region_directory *directory);

/** Like region_find_free_slot(), but may return a reserved slot. */
uint32_t region_find_migration_slot(const struct region_directory *directory);

/** Returns the placeholder, or NULL. It must exist before a region is placed on an added node. */
const struct region_entry *region_find_placeholder(const struct region_directory *directory);

/** Sets the entry's address, and makes it extended if that is on an added node. Returns false if that needs the
 *  placeholder, and there is none. */
MUST_CHECK bool region_set_address(const struct region_directory *directory, struct region_entry *entry,
                                   uint64_t address);

/** The regions of one dictionary. */
struct region_parts {
    uint32_t count;
    bool is_ranged; /* the entries have hash ranges */
    /* borrowed; sorted by hash range, or without ranges by part number */
    const struct region_entry *entry[REGION_DICT_PARTS_MAX];
};

/** Lists the regions of the structure whose first region has this name. Hash ranges cover all keys; part numbers may
 *  have gaps.
 *  Errors: NOT_FOUND; DATA_LOSS if the hash ranges overlap or leave a gap. */
MUST_CHECK enum mcomp_status region_list_parts(const struct region_directory *directory, const char *base_name,
                                               struct region_parts *parts, struct err *err);

#endif
