/* SPDX-License-Identifier: Apache-2.0 */
/** Encoding of the region directory, as specified in docs/internals/regions.md. No I/O.
 *
 *  The header is the last page of the grid. The entries precede it: slot i, counted from 0, starts (i + 1)·256 bytes
 *  before the header. */
#ifndef CORE_REGIONS_FORMAT_H
#define CORE_REGIONS_FORMAT_H

#include <stdbool.h>
#include <string.h>

#include "base/err.h"
#include "base/hash_range.h"
#include "mcomp_region.h"

#define REGION_PAGE_BYTES 4096u
#define REGION_HEADER_BYTES 40u /* used part of the header page */
#define REGION_ENTRY_BYTES 256u
#define REGION_ID_BYTES 12u             /* entry prefix with id and state */
#define REGION_ADDRESS_PREFIX_BYTES 24u /* entry prefix with id, state, flags and address */
#define REGION_CREATED_AT 40u           /* offset of the creation time in an entry */
#define REGION_DICT_PREFIX "dict/"      /* name prefix of dictionary regions */
#define REGION_JOBS_PREFIX "jobs/"      /* name prefix of job queue regions */
#define REGION_LOG_PREFIX "log/"        /* name prefix of event log regions */
#define REGION_DICT_PARTS_MAX 256u /* parts of a multi-node dictionary: "dict/NAME", "dict-1/NAME", "dict-2/NAME" … */
#define REGION_PART_ALIGNMENT ((uint64_t)64 << 10) /* minimum alignment that every client gives a part's region */
#define REGION_SLOTS_DEFAULT 1008u                 /* slots in a new directory: 256 KiB including the header */
#define REGION_SLOTS_MAX 16368u                    /* slots in a fully enlarged directory: 4 MiB */
#define REGION_LARGE_SEGMENT_BYTES (256u << 20)    /* new grids with nodes of this size get REGION_SLOTS_MAX */
#define REGION_SLOTS_RESERVED 16u       /* slots at the end of a full-size directory that only migrations use */
#define REGION_EXTENDED_ADDRESS_AT 208u /* offset of the address in an extended entry */
/* the region that extended entries name in their basic address and length fields */
#define REGION_PLACEHOLDER_NAME "mcomp/placeholder"
#define REGION_PLACEHOLDER_BYTES 64u
/* Format of the error for a user whose region is suspect. Takes the region's name twice. */
#define REGION_SUSPECT_FORMAT \
    "region %s is suspect, because a recovery could not verify whose data it holds: an administrator must drop it, or run 'mcomp region trust %s'"

/** Parses a name of the form "dict-N/NAME". Returns the part number N, and stores the name of part 0 in `base_name`
 *  unless that is NULL.
 *  Returns 0 for other names. */
uint32_t region_parse_part_name(const char *name, char base_name[MCOMP_REGION_NAME_BYTES]);

/** Like region_parse_part_name(), but also checks the region's attributes, since an application may use such a name for
 *  its own data. */
uint32_t region_part_number(const struct mcomp_region_info *info, char base_name[MCOMP_REGION_NAME_BYTES]);

/** Builds the region name of a dictionary part, given the name of part 0. Errors: INVALID_ARGUMENT if the name is too
 *  long. */
MUST_CHECK enum mcomp_status region_format_part_name(const char *base_name, uint32_t part,
                                                     char name[MCOMP_REGION_NAME_BYTES], struct err *err);

/** Returns true if the name belongs to a dictionary, job queue or event log. Such a region is always on one node, even
 *  without `on_node`. */
static inline bool region_is_structure_name(const char *name)
{
    return strncmp(name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0 ||
           strncmp(name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 ||
           strncmp(name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0 ||
           region_parse_part_name(name, NULL) > 0;
}

struct region_header {
    uint32_t slots, used; /* total number of slots; number of leading slots that have ever been used */
    uint64_t generation;  /* incremented by every change to the directory */
    uint64_t next_id;
};

enum region_state {
    REGION_FREE = 0,
    REGION_IN_USE = 1,
    REGION_DROPPED = 2 /* deleted, but its memory has not been zeroed yet */
};

struct region_entry {
    enum region_state state;
    uint32_t slot;
    struct mcomp_region_info info;
    struct hash_range range; /* for a part of a dictionary whose header has a hash range: that range */
    bool is_protected;       /* the stored flag 4; implied by `range`, `is_extended` and `is_suspect` */
    bool is_extended;        /* the region is on added nodes, after the directory */
    /* a recovery could not verify that the memory belongs to this name, so the entry grants no rights by name */
    bool is_suspect;
    uint64_t placeholder; /* with is_extended: the address of the placeholder */
};

/** Returns an entry for the placeholder, without address and slot. */
static inline struct region_entry region_placeholder_entry(uint64_t id)
{
    return (struct region_entry){.state = REGION_IN_USE,
                                 .is_protected = true,
                                 .info = {.id = id,
                                          .name = REGION_PLACEHOLDER_NAME,
                                          .bytes = REGION_PLACEHOLDER_BYTES,
                                          .alignment = REGION_PLACEHOLDER_BYTES,
                                          .one_node = 1}};
}

static inline bool region_is_placeholder(const struct region_entry *entry)
{
    return entry->is_protected && strcmp(entry->info.name, REGION_PLACEHOLDER_NAME) == 0;
}

/** Returns the address of the directory header. `grid_bytes` must be a multiple of the page size. */
uint64_t region_header_address(uint64_t grid_bytes);
uint64_t region_entry_address(uint64_t grid_bytes, uint32_t slot);

/** Returns the number of slots in a new directory, or 0 if the nodes are too small. The directory is stored on one
 *  node, and uses at most a sixteenth of it, or two pages. */
uint32_t region_default_slots(uint64_t segment_bytes);

/** Returns the number of slots that the setting max_regions asks for: whole pages, within a sixteenth of a node. */
uint32_t region_configured_slots(uint64_t segment_bytes, uint32_t max_regions);

/** Returns the length of a directory with this many slots, in whole pages and including the header. */
static inline uint64_t region_directory_bytes(uint32_t slots)
{
    uint64_t bytes = (uint64_t)slots * REGION_ENTRY_BYTES;
    return slots ? bytes + -bytes % REGION_PAGE_BYTES + REGION_PAGE_BYTES : 0;
}

/** Decodes the header. Errors: NOT_FOUND if the grid has no directory, FAILED_PRECONDITION for a newer format,
 *  DATA_LOSS if it is inconsistent. */
MUST_CHECK enum mcomp_status region_header_decode(const uint8_t bytes[REGION_HEADER_BYTES], uint64_t segment_bytes,
                                                  struct region_header *header, struct err *err);
void region_header_encode(const struct region_header *header, uint8_t bytes[REGION_HEADER_BYTES]);

/** Decodes an entry. `limit` is the directory's start address: extended regions are after it, and all others before it.
 *  Errors: DATA_LOSS if the entry is corrupt. */
MUST_CHECK enum mcomp_status region_entry_decode(const uint8_t bytes[REGION_ENTRY_BYTES], uint64_t limit,
                                                 struct region_entry *entry, struct err *err);
void region_entry_encode(const struct region_entry *entry, uint8_t bytes[REGION_ENTRY_BYTES]);

/* Earlier releases reject a directory that has a colon in a name, so entries store it as ".-". Names in memory, as in
 * struct region_entry, have the colon. Users may write either. */

/** Validates a plain name (base/name.h) in either spelling. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status region_check_name(const char *name, struct err *err);

/** Like region_check_name(), and copies the name to `canonical` with a colon for each ".-". */
MUST_CHECK enum mcomp_status region_parse_name(const char *name, char canonical[MCOMP_REGION_NAME_BYTES],
                                               struct err *err);

/** Returns true if the two are spellings of the same name. */
bool region_names_are_equal(const char *a, const char *b);

/** Returns the length of the stored spelling, to which all limits apply. */
size_t region_stored_name_length(const char *name);

/** Copies a valid name to `stored` with ".-" for each colon. Hashes of names use this spelling. Returns `stored`. */
const char *region_stored_name(const char *name, char stored[MCOMP_REGION_NAME_BYTES]);

/** Returns the element size of a numpy type string ("<f8", "|S16", "<M8[ns]"), or 0 if the type is invalid or its
 *  elements are not plain data. */
uint64_t region_type_bytes(const char *type);

/** Converts a numpy type name such as "f8", "float64" or "double" to its type string. Returns false if the type is
 *  unknown. */
MUST_CHECK bool region_type_find(const char *name, char type[MCOMP_REGION_TYPE_BYTES]);

/** Computes the size of an array. Errors: INVALID_ARGUMENT for a bad type, too many dimensions, an empty array, or more
 *  than 2^64 bytes. */
MUST_CHECK enum mcomp_status region_array_bytes(const char *type, const uint64_t *shape, uint32_t dimensions,
                                                uint64_t *bytes, struct err *err);

#endif
