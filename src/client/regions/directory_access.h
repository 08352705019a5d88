/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the region directory of a running grid, and updates it with transactions. */
#ifndef CLIENT_REGIONS_DIRECTORY_ACCESS_H
#define CLIENT_REGIONS_DIRECTORY_ACCESS_H

#include "core/regions/place.h"
#include "core/structures/dict.h"

struct region_policy;

/** A decoded directory in this process. */
struct region_cache {
    /** Lends the directory with its index, if it is undamaged and has this header. See region_directory.release. */
    bool (*lend)(const void *arg, const uint8_t header[REGION_HEADER_BYTES], struct region_directory *directory);
    const void *arg;
};

/** Context of one API call. */
struct region_call {
    struct mcomp *grid;
    uint32_t timeout_ms;                /* timeout for each request */
    struct mcomp_error *error;          /* never NULL */
    const struct region_policy *policy; /* NULL unless a node acts for a user; see policy.h */
    const struct region_cache *cache;   /* NULL except on the directory's node */
};

/** Copies an internal error into call->error. Returns its code. */
enum mcomp_status region_set_error(const struct region_call *call, const struct err *err);

/** Returns true if this node has joined the grid. If it is not known yet, asks the grid, and updates
 *  directory->added_nodes. Leaves call->error alone. */
bool region_has_node(const struct region_call *call, struct region_directory *directory, uint32_t node);

/** Checks that the handle knows all nodes of the region, and asks the grid if not. Errors: FAILED_PRECONDITION; those
 *  of mcomp_refresh_nodes(). */
MUST_CHECK enum mcomp_status region_check_reachable(const struct region_call *call, const struct region_entry *entry);

/** Creates the placeholder, which an entry on an added node needs, unless it exists. Read the directory again
 *  afterwards.
 *  Errors: FAILED_PRECONDITION if a user's region has its name; those of mcomp_region_create(). */
MUST_CHECK enum mcomp_status region_ensure_placeholder(const struct region_call *call,
                                                       const struct region_directory *directory);

/** Reads the directory, and sets its `added_nodes` to those that the handle knows.
 *  Owns: on OK the caller calls region_directory_free(). Errors: NOT_FOUND if the grid has none. */
MUST_CHECK enum mcomp_status region_load_directory(const struct region_call *call, struct region_directory *directory);

/** Like region_load_directory(), but saves a copy if the call has a cache. The entries must not be changed. */
MUST_CHECK enum mcomp_status region_borrow_directory(const struct region_call *call,
                                                     struct region_directory *directory);

/** Reads the entry of a region. Errors: INVALID_ARGUMENT; NOT_FOUND, also if the user may not see it; those of
 *  region_load_directory(). */
MUST_CHECK enum mcomp_status region_read_entry(const struct region_call *call, const char *name,
                                               struct region_entry *entry);

/** Like region_read_entry(), but other nodes may answer while the directory's is down. Not for locks. */
MUST_CHECK enum mcomp_status region_read_entry_anywhere(const struct region_call *call, const char *name,
                                                        struct region_entry *entry);

/** Asks the directory's node whether a region still exists. Call it before initializing a structure, for which another
 *  node's word is not enough. Errors: ABORTED if it does not; those of region_look_up(). */
MUST_CHECK enum mcomp_status region_confirm_in_directory(const struct region_call *call,
                                                         const struct mcomp_region_info *info);

/** Explains a PERMISSION_DENIED for a region's memory. Rights by name follow the region, so they end for memory that it
 *  has left, even before the node's epoch changes. Returns ABORTED if the region has shrunk, moved or been dropped.
 *  Otherwise returns PERMISSION_DENIED, and keeps the error. */
MUST_CHECK enum mcomp_status region_explain_denial(const struct region_call *call,
                                                   const struct mcomp_region_info *info);

/** Like region_remote_confirm_missing(), and suggests a similar name. */
MUST_CHECK enum mcomp_status region_explain_missing(const struct region_call *call, const char *name);

/** Like mcomp_region_open(), for a caller that goes on to create a missing region: returns NOT_FOUND also if the user
 *  may not see it. Asks only the directory's node. */
MUST_CHECK enum mcomp_status region_open_visible(const struct region_call *call, const char *name,
                                                 struct mcomp_region **region);

/** Like region_load_directory(), but creates the directory if it is missing. Errors: FAILED_PRECONDITION if its range
 *  is in use or the nodes are too small. */
MUST_CHECK enum mcomp_status region_load_or_create_directory(const struct region_call *call,
                                                             struct region_directory *directory);

/** Like region_load_or_create_directory(), but borrows the directory as region_borrow_directory() does. */
MUST_CHECK enum mcomp_status region_borrow_or_create_directory(const struct region_call *call,
                                                               struct region_directory *directory);

/** Writes an entry to its slot, or frees the slot if its state is REGION_FREE. If the directory has changed since it
 *  was read, does nothing and sets *raced; the caller should then reload and retry. */
MUST_CHECK enum mcomp_status region_store_entry(const struct region_call *call,
                                                const struct region_directory *directory,
                                                const struct region_entry *entry, bool *raced);

/** Changes of a structure's first page that are committed together with its entry. */
struct region_header_swap {
    bool writes_entry_copy; /* see core/regions/entry_copy.h */
    bool is_set;            /* the header changes */
    bool is_unconditional;  /* `before` is not compared */
    uint8_t before[DICT_HEADER_BYTES], after[DICT_HEADER_BYTES];
};

/** Like region_store_entries(). `swaps` is NULL, or has an element for each entry. Also sets *raced if a header
 *  differs from `before`. */
MUST_CHECK enum mcomp_status region_store_entries_and_swap(const struct region_call *call,
                                                           const struct region_directory *directory,
                                                           const struct region_entry *const *entries,
                                                           const struct region_header_swap *swaps, size_t count,
                                                           bool *raced);

/** Like region_store_entry(), for several entries in one transaction. */
MUST_CHECK enum mcomp_status region_store_entries(const struct region_call *call,
                                                  const struct region_directory *directory,
                                                  const struct region_entry *const *entries, size_t count, bool *raced);

/** Raises the number of slots, whose memory must be free. Does nothing if the directory has changed since it was read.
 */
MUST_CHECK enum mcomp_status region_store_slots(const struct region_call *call,
                                                const struct region_directory *directory, uint32_t slots);

/** Like mcomp_region_create(), for a stored name, which is not checked for aliases. Accepts types that numpy lacks. */
MUST_CHECK enum mcomp_status region_create_stored(struct mcomp *grid, const char *name, uint64_t bytes,
                                                  const struct mcomp_region_options *options,
                                                  struct mcomp_region **region, uint32_t timeout_ms,
                                                  struct mcomp_error *error);

/** Call after the first `bytes` of the grid were loaded from a grid of another size: moves that grid's directory to the
 *  end of this one.
 *  Returns OK if the data has no directory, or if this grid already has one.
 *  Errors: FAILED_PRECONDITION if there is no space for it; DATA_LOSS if it is corrupt. */
MUST_CHECK enum mcomp_status region_adopt_directory(const struct region_call *call, uint64_t bytes);

/** Completes unfinished drops: zeroes the memory of dropped regions and frees their slots. `id` selects one region, or
 *  0 for all. */
MUST_CHECK enum mcomp_status region_clear_dropped(const struct region_call *call,
                                                  const struct region_directory *directory, uint64_t id);

/** Finds the first nonzero byte in [from, to), or yields `to`. Skips pages that were never written. */
MUST_CHECK enum mcomp_status region_find_used(const struct region_call *call, uint64_t from, uint64_t to, uint64_t *at);

/** Finds the first run of zero pages at or after `from` that covers `length` bytes, rounded down to pages. Yields `to`
 *  if there is none. */
MUST_CHECK enum mcomp_status region_find_unused(const struct region_call *call, uint64_t from, uint64_t to,
                                                uint64_t length, uint64_t *at);

/** Computes how large a region could grow in place, up to `requested` bytes. Changes nothing, and reads at most 64
 *  MiB. */
MUST_CHECK enum mcomp_status region_find_limit(const struct region_call *call, const struct region_directory *directory,
                                               const struct region_entry *entry, uint64_t requested,
                                               uint64_t *max_bytes);

/** Returns a source that reads the running grid. It borrows `call`. */
struct region_source region_grid_source(const struct region_call *call);

#endif
