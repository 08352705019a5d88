/* SPDX-License-Identifier: Apache-2.0 */
/** What regions hold: dictionaries, caches, queues of jobs and logs, as their own bytes say. So this also works on a snapshot that is served. */
#ifndef CLI_STRUCTURES_STRUCTURE_H
#define CLI_STRUCTURES_STRUCTURE_H

#include <jansson.h>
#include <stdbool.h>

#include "base/err.h"
#include "mcomp_region.h"

enum structure_kind {
    STRUCTURE_NONE, /* nothing of the kind, or it could not be read */
    STRUCTURE_DICTIONARY,
    STRUCTURE_CACHE,
    STRUCTURE_QUEUE,
    STRUCTURE_LOG,
    STRUCTURE_KINDS
};

struct structure {
    enum structure_kind kind;
    uint64_t entries;    /* or jobs */
    uint64_t used_bytes; /* by them */
    uint64_t room_bytes;
    uint32_t parts;      /* of a dictionary on several nodes, if this is the first one; else 1, and 0 for NONE. The counts are those of this region */
    uint64_t dropped;    /* entries that a cache or log dropped to make room */
    bool is_damaged;     /* a program wrote over it, at damaged_at; the counts are of what could be read */
    uint64_t damaged_at; /* address */
    bool is_other;       /* kind is NONE: it holds something else, in spite of its name */
    enum mcomp_status unread; /* kind is NONE: why structure_look_all() could not read it, or OK */
};

/** What the name says that the region is for. DICTIONARY: or a cache. */
enum structure_kind structure_named(const struct mcomp_region_info *region);

/** Reads 24 bytes of each 64 KiB in use, and nothing of a region whose name is for none of these. If entries may have expired, the node counts them.
 *  Errors: those of mcomp_read(). */
MUST_CHECK enum mcomp_status structure_look(struct mcomp *grid, const struct mcomp_region_info *region, struct structure *found, uint32_t timeout_ms,
                                            struct mcomp_error *error);

/** The same for all of them, without errors: a node that does not answer within a second is not asked again. Owns: the caller frees the result. NULL: out of
 *  memory. */
struct structure *structure_look_all(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count, uint32_t timeout_ms);

/** How much of the room is in use. */
unsigned structure_percent(const struct structure *structure);

/** "3 entries, 12 % full", why it is unknown, or "" if the region holds no structure. Returns text. */
#define STRUCTURE_TEXT_BYTES 96u
const char *structure_text(const struct structure *structure, char text[STRUCTURE_TEXT_BYTES]);

/** null for NONE. */
json_t *structure_json(const struct structure *structure);

#endif
