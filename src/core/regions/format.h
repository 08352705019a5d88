/* SPDX-License-Identifier: Apache-2.0 */
/** The directory of regions as bytes; docs/regions.md describes it. No I/O.
 *
 *  The last page of the grid is the header. The entries lie before it: place i, counted from 0, begins (i + 1)·256 bytes before the header. */
#ifndef CORE_REGIONS_FORMAT_H
#define CORE_REGIONS_FORMAT_H

#include <stdbool.h>
#include <string.h>

#include "base/err.h"
#include "mcomp_region.h"

#define REGION_PAGE_BYTES 4096u
#define REGION_HEADER_BYTES 40u /* that mean something */
#define REGION_ENTRY_BYTES 256u
#define REGION_ID_BYTES 12u     /* of an entry: id and state */
#define REGION_PLACE_BYTES 24u  /* id, state, flags and address */
#define REGION_CREATED_AT 40u   /* time of creation */
#define REGION_DICT_PREFIX "dict/" /* of the names of regions that hold dictionaries, */
#define REGION_JOBS_PREFIX "jobs/" /* or queues of jobs, */
#define REGION_LOG_PREFIX "log/"   /* or logs of events */
#define REGION_DICT_PARTS_MAX 256u /* of a dictionary on several nodes: "dict/NAME", "dict-1/NAME", "dict-2/NAME" … */
#define REGION_PART_ALIGNMENT ((uint64_t)64 << 10) /* that all clients give their regions, or more */
#define REGION_PLACES_MAX 1008u /* that we make room for: together with the header 256 KiB */

/** If this is a later part of a dictionary on several nodes: its number, and the name of part 0 in `whole`, which may be NULL. Else 0. */
uint32_t region_later_part(const char *name, char whole[MCOMP_REGION_NAME_BYTES]);

/** The same for a region that exists: programs may have chosen such a name for data of their own, and that is no part. */
uint32_t region_part_of(const struct mcomp_region_info *info, char whole[MCOMP_REGION_NAME_BYTES]);

/** The name of a part of the dictionary whose part 0 is the region `whole`. Errors: INVALID_ARGUMENT: it is too long. */
MUST_CHECK enum mcomp_status region_name_part(const char *whole, uint32_t part, char name[MCOMP_REGION_NAME_BYTES], struct err *err);

/** Such a region lies on one node, also if it was created without `on_node`. */
static inline bool region_is_for_structure(const char *name)
{
    return strncmp(name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0 || strncmp(name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 ||
           strncmp(name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0 || region_later_part(name, NULL) > 0;
}

struct region_header {
    uint32_t places, used; /* entries there is room for; places from 0 on that were ever used */
    uint64_t generation;   /* grows with each change of the directory */
    uint64_t next_id;
};

enum region_state {
    REGION_FREE = 0,
    REGION_IN_USE = 1,
    REGION_DROPPED = 2 /* it has no name any more, and its bytes are not zero yet */
};

struct region_entry {
    enum region_state state;
    uint32_t place;
    struct mcomp_region_info info;
};

/** Where the header of a grid begins. grid_bytes: a multiple of the page. */
uint64_t region_header_address(uint64_t grid_bytes);
uint64_t region_entry_address(uint64_t grid_bytes, uint32_t place);

/** Places of a new directory, which lies on one node and takes at most a sixteenth of it, or two pages. 0: the nodes are too small. */
uint32_t region_places_for(uint64_t segment_bytes);

/** Errors: NOT_FOUND: this is no header, so the grid has no directory; FAILED_PRECONDITION: a later format; DATA_LOSS: it contradicts itself. */
MUST_CHECK enum mcomp_status region_header_decode(const uint8_t bytes[REGION_HEADER_BYTES], uint64_t segment_bytes, struct region_header *header,
                                                  struct err *err);
void region_header_encode(const struct region_header *header, uint8_t bytes[REGION_HEADER_BYTES]);

/** limit: where the directory begins, which no region reaches into. Errors: DATA_LOSS: this is no entry, somebody wrote over it. */
MUST_CHECK enum mcomp_status region_entry_decode(const uint8_t bytes[REGION_ENTRY_BYTES], uint64_t limit, struct region_entry *entry, struct err *err);
void region_entry_encode(const struct region_entry *entry, uint8_t bytes[REGION_ENTRY_BYTES]);

/** Errors: INVALID_ARGUMENT; the text says what a name consists of. */
MUST_CHECK enum mcomp_status region_check_name(const char *name, struct err *err);

/** Bytes of an element of this type in numpy's notation ("<f8", "|S16", "<M8[ns]"); 0: not such a type, or one whose elements are no plain bytes. */
uint64_t region_type_bytes(const char *type);

/** That notation of what numpy also calls "f8", "float64" or "double". Returns false if there is no such type. */
MUST_CHECK bool region_type_find(const char *name, char type[MCOMP_REGION_TYPE_BYTES]);

/** What an array takes. Errors: INVALID_ARGUMENT: type, number of dimensions, an empty array, or more than 2^64 bytes. */
MUST_CHECK enum mcomp_status region_array_bytes(const char *type, const uint64_t *shape, uint32_t dimensions, uint64_t *bytes, struct err *err);

#endif
