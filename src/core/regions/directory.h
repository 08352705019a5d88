/* SPDX-License-Identifier: Apache-2.0 */
/** In-memory copy of the region directory, read from a live grid or a snapshot file. Not thread-safe. */
#ifndef CORE_REGIONS_DIRECTORY_H
#define CORE_REGIONS_DIRECTORY_H

#include "core/regions/format.h"

/** Callbacks for reading a grid's memory. */
struct region_source {
    uint64_t grid_bytes, segment_bytes;
    uint64_t atomic_bytes; /* largest read that is atomic; UINT64_MAX if the source is immutable */
    enum mcomp_status (*read)(void *self, uint64_t address, void *bytes, size_t length, struct err *err);
    void *self;
    /** Finds the first nonzero byte in [from, to), or yields `to`, which may be past the end of the grid. Needed only by region_move_plan(). */
    enum mcomp_status (*find_used)(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err);
};

struct region_directory {
    uint64_t grid_bytes, segment_bytes;
    struct region_header header;
    struct region_entry *entries; /* owned; all entries except free ones, sorted by address */
    size_t count;
};

/** Reads a consistent copy of the whole directory.
 *  Owns: on OK the caller calls region_directory_free(). Errors: those of region_header_decode(), region_entry_decode() and the source. */
MUST_CHECK enum mcomp_status region_directory_read(struct region_directory *directory, const struct region_source *source, struct err *err);
void region_directory_free(struct region_directory *directory);

/** Returns the directory's start address, which is also the end of the space available for regions. */
uint64_t region_directory_start(const struct region_directory *directory);

/** Returns the region with this name, or NULL. */
const struct region_entry *region_find(const struct region_directory *directory, const char *name);

/** Like region_find(), but fails with NOT_FOUND and a message that suggests the closest name. */
MUST_CHECK enum mcomp_status region_lookup(const struct region_directory *directory, const char *name, const struct region_entry **entry, struct err *err);

/** Returns the index of a free directory slot, or header.slots if the directory is full. */
uint32_t region_find_free_slot(const struct region_directory *directory);

#endif
