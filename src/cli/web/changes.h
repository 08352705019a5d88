/* SPDX-License-Identifier: Apache-2.0 */
/** Differences between two past states of the grid (see moments.h), counted by region and, for the map, by page. */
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
    uint64_t number; /* grid address / CHANGES_WINDOW_BYTES */
    uint64_t pages;  /* bitmap of the changed pages */
};

struct changed_region {
    char name[MCOMP_REGION_NAME_BYTES];
    uint64_t id;
    uint64_t from, to;     /* address range, end exclusive */
    uint64_t bytes, pages; /* number of bytes and pages in which it differs from its namesake, or else from zeros */
    uint64_t next_page;    /* the page after the last one counted */
    const struct changed_region *namesake; /* the region with this name in the other state, or NULL */
};

/** The regions of one past state, sorted by address. */
struct changed_regions {
    struct changed_region *region; /* owned */
    size_t count, at;              /* `at` is the index of the first region that the next range can overlap */
};

struct changes {
    struct change_window *window; /* owned; the windows that have changes, sorted by number */
    size_t windows, capacity;
    struct changed_regions before, after;
    uint64_t unnamed_bytes; /* changed bytes that are in no region in either state */
    bool out_of_memory;     /* an allocation failed, so the result is incomplete */
};

struct past_state_pair {
    const struct past_state *from, *to; /* borrowed */
    const struct changes *changes;      /* borrowed; the differences between `from` and `to` */
};

/** Cache of comparisons. Owned by struct web; thread-safe. */
struct comparison_cache {
    struct past_state_cache *moments; /* borrowed */
    struct object_cache cache;
};

void comparison_cache_open(struct comparison_cache *comparisons, struct past_state_cache *moments);
void comparison_cache_close(struct comparison_cache *comparisons);

/** Returns the differences between the past states `from` and `to`. Reads both snapshot files unless the result is
 *  cached. On success, the caller must call comparison_release(). Errors: those of past_state_acquire() and of reading
 *  the files. */
MUST_CHECK enum mcomp_status comparison_acquire(struct comparison_cache *comparisons, const char *from, const char *to,
                                                const struct changes **changes, struct err *err);
void comparison_release(struct comparison_cache *comparisons, const struct changes *changes);

/** Returns the number of changed pages in [from, to), which must be page-aligned. `*hint` speeds up the search: start
 *  with 0, and reuse it only for ascending addresses. */
uint64_t changes_count_pages(const struct changes *changes, uint64_t from, uint64_t to, size_t *hint);

/** Returns the address of the first changed page at or after `from`, or UINT64_MAX. `hint` is as for
 *  changes_count_pages(). */
uint64_t changes_next_page(const struct changes *changes, uint64_t from, size_t *hint);

/** Receives the next part of a region, at most a page, as it was in both states. Returns false to stop. */
typedef bool region_part_visitor(void *arg, uint64_t offset, const uint8_t *before, const uint8_t *after, size_t bytes);

/** Visits the parts in which a region differs, wherever it was in each state. `before` or `after` may be NULL. What a
 *  state lacks of the region reads as zeros. Errors: those of mcomp_read(); RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status changes_visit_region(const struct past_state_pair *moments,
                                                  const struct changed_region *before,
                                                  const struct changed_region *after, region_part_visitor *visit,
                                                  void *arg, struct err *err);

/** Returns {"regions": [...], "unnamed_bytes": N, "has_usual": B}, or NULL if out of memory. `baseline` has the changes
 *  of the preceding interval as a baseline, and may be NULL. The caller owns the reference. */
json_t *changes_json(const struct changes *changes, const struct changes *baseline);

#endif
