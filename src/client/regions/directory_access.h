/* SPDX-License-Identifier: Apache-2.0 */
/** The directory of regions in a running grid: reading it, and changing it by transactions. */
#ifndef CLIENT_REGIONS_DIRECTORY_ACCESS_H
#define CLIENT_REGIONS_DIRECTORY_ACCESS_H

#include "core/regions/place.h"

/** One call of the user. */
struct region_call {
    struct mcomp *grid;
    uint32_t timeout_ms;       /* of each request */
    struct mcomp_error *error; /* never NULL */
};

/** Keep an error of ours as one of the public interface. Returns its code. */
enum mcomp_status region_fail(const struct region_call *call, const struct err *err);

/** Read the directory. Owns: on OK the caller calls region_directory_free(). Errors: NOT_FOUND: the grid has none. */
MUST_CHECK enum mcomp_status region_load(const struct region_call *call, struct region_directory *directory);

/** A grid without a directory gets one. Errors: FAILED_PRECONDITION: bytes are in use where it would be, or the nodes are too small. */
MUST_CHECK enum mcomp_status region_load_or_make(const struct region_call *call, struct region_directory *directory);

/** Put the entry into its place, in the directory as it was read, or free the place if its state is REGION_FREE. *raced: somebody else has changed
 *  the directory since, and nothing was done: read it again. */
MUST_CHECK enum mcomp_status region_store(const struct region_call *call, const struct region_directory *directory, const struct region_entry *entry,
                                          bool *raced);

/** The same with several entries, all at the same instant. */
MUST_CHECK enum mcomp_status region_store_all(const struct region_call *call, const struct region_directory *directory,
                                              const struct region_entry *const *entries, size_t count, bool *raced);

/** mcomp_region_create() for a later part of a dictionary on several nodes, whose part 0 is `first`. Errors: ABORTED: that region is not there any more. */
MUST_CHECK enum mcomp_status region_create_part(struct mcomp *grid, const char *name, uint64_t bytes, const struct mcomp_region_options *options,
                                                const struct mcomp_region_info *first, struct mcomp_region **region, uint32_t timeout_ms,
                                                struct mcomp_error *error);

/** The first `bytes` of the grid are those of a whole grid of another shape, which had its directory at their end: put that where it belongs in this grid.
 *  OK also if there is none, or if the grid has one already. Errors: FAILED_PRECONDITION: there is no room for it; DATA_LOSS: it is damaged. */
MUST_CHECK enum mcomp_status region_adopt(const struct region_call *call, uint64_t bytes);

/** Finish what others began: clear what dropped regions had, and free their places. id 0: of all, else of this one. */
MUST_CHECK enum mcomp_status region_clear_dropped(const struct region_call *call, const struct region_directory *directory, uint64_t id);

/** The first byte of [from, to) that is not zero, or `to`. Reads only what was ever written to. */
MUST_CHECK enum mcomp_status region_find_used(const struct region_call *call, uint64_t from, uint64_t to, uint64_t *at);

/** The first of as many pages of zeros in a row, from `from` on, as `length` bytes fill, or `to`. Shorter gaps are of no use to who needs these bytes. */
MUST_CHECK enum mcomp_status region_find_unused(const struct region_call *call, uint64_t from, uint64_t to, uint64_t length, uint64_t *at);

/** How long a region could become where it is, up to `wanted` bytes. Changes nothing, and reads at most 64 MiB. */
MUST_CHECK enum mcomp_status region_find_limit(const struct region_call *call, const struct region_directory *directory, const struct region_entry *entry,
                                               uint64_t wanted, uint64_t *most);

#endif
