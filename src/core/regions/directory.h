/* SPDX-License-Identifier: Apache-2.0 */
/** The directory of regions in memory, from whatever source its bytes come: a grid or a snapshot file. Belongs to one thread. */
#ifndef CORE_REGIONS_DIRECTORY_H
#define CORE_REGIONS_DIRECTORY_H

#include "core/regions/format.h"

/** Bytes of a grid. */
struct region_source {
    uint64_t grid_bytes, segment_bytes;
    uint64_t atomic_bytes; /* so many that are read at once are of one instant; UINT64_MAX: nothing changes */
    enum mcomp_status (*read)(void *self, uint64_t address, void *bytes, size_t length, struct err *err);
    void *self;
    /** The first byte of [from, to) that is not zero, or `to`, which may lie behind the grid's end. Only region_move_plan() needs it. */
    enum mcomp_status (*find_used)(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err);
};

struct region_directory {
    uint64_t grid_bytes, segment_bytes;
    struct region_header header;
    struct region_entry *entries; /* owned; those that are not free, in the order of their addresses */
    size_t count;
};

/** Read all of it, as it was at one instant.
 *  Owns: on OK the caller calls region_directory_free(). Errors: as region_header_decode() and region_entry_decode(), those of the source. */
MUST_CHECK enum mcomp_status region_directory_read(struct region_directory *directory, const struct region_source *source, struct err *err);
void region_directory_free(struct region_directory *directory);

/** Where the directory begins, and so the part of the grid ends in which regions lie. */
uint64_t region_directory_begin(const struct region_directory *directory);

/** NULL: there is none of this name. */
const struct region_entry *region_find(const struct region_directory *directory, const char *name);

/** The same, but an error that names the nearest one. Errors: NOT_FOUND. */
MUST_CHECK enum mcomp_status region_look_up(const struct region_directory *directory, const char *name, const struct region_entry **entry, struct err *err);

/** A place for another entry; header.places: there is none. */
uint32_t region_free_place(const struct region_directory *directory);

#endif
