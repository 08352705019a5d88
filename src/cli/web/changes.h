/* SPDX-License-Identifier: Apache-2.0 */
/** What differs between two moments: by region, and by page for the map. */
#ifndef CLI_WEB_CHANGES_H
#define CLI_WEB_CHANGES_H

#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

#include "cli/web/moments.h"
#include "mcomp_look.h"
#include "mcomp_region.h"

#define CHANGES_PAGE_BYTES MCOMP_PAGE_BYTES
#define CHANGES_WINDOW_BYTES (64u * CHANGES_PAGE_BYTES)

struct change_window {
    uint64_t number; /* from the beginning of the grid on */
    uint64_t pages;  /* bit i: page i differs */
};

struct changed_region {
    char name[MCOMP_REGION_NAME_BYTES];
    uint64_t from, to;     /* addresses */
    uint64_t bytes, pages; /* that differ */
    uint64_t next_page;    /* behind the last one that was counted */
};

/** Regions of one moment, by address. */
struct changed_regions {
    struct changed_region *region; /* owned */
    size_t count, at;              /* at: the first one that ends behind what was counted last */
};

struct changes {
    struct change_window *window; /* owned; sorted; only those with a difference */
    size_t windows, room;
    struct changed_regions before, after;
    uint64_t bytes;
    bool is_short; /* of memory */
};

/** Owner: struct web. Any thread. */
struct comparisons {
    struct moments *moments; /* borrowed */
    struct shelf shelf;
};

void comparisons_open(struct comparisons *comparisons, struct moments *moments);
void comparisons_close(struct comparisons *comparisons);

/** What differs between the moments of these names. Reads both files, if no page has asked for the same before. Owns: on OK the caller gives it back with
 *  comparisons_leave(). Errors: as of moments_enter(); those of reading. */
MUST_CHECK enum mcomp_status comparisons_enter(struct comparisons *comparisons, const char *from, const char *to, const struct changes **changes,
                                               struct err *err);
void comparisons_leave(struct comparisons *comparisons, const struct changes *changes);

/** Number of pages in [from, to) that differ; both are multiples of a page. *hint: 0, or as the call before has left it, if that was for lower addresses. */
uint64_t changes_pages(const struct changes *changes, uint64_t from, uint64_t to, size_t *hint);

/** Address of the first page from `from` on that differs; UINT64_MAX: there is none. hint: as above. */
uint64_t changes_next(const struct changes *changes, uint64_t from, size_t *hint);

/** {"regions": [...], "unnamed_bytes": N}. usual: of the time before, or NULL. The caller gives it back; NULL: out of memory. */
json_t *changes_json(const struct changes *changes, const struct changes *usual);

#endif
