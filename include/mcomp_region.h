/* SPDX-License-Identifier: Apache-2.0 */
/** Regions: named address ranges of the grid.
 *
 *  A directory at the end of the grid maps names to ranges; see docs/use/regions.md. A grid works without one, and the
 *  first mcomp_region_create() creates it. Each update of the directory is a single transaction, so it stays consistent
 *  even if a client dies.
 *
 *      struct mcomp_region *jobs;
 *      mcomp_region_create(grid, "jobs", 1 << 20, NULL, &jobs, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_region_write(jobs, 0, "hello", 5, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_region_close(jobs);
 *
 *  Any client that may access a region's addresses may access its data. On a secured grid, users can also have rights
 *  by name; they see only their own regions, and other names give PERMISSION_DENIED. Data that programs keep at fixed
 *  addresses should be named too; see `in_place` below.
 *
 *  A name is UTF-8 text of 1 to 255 bytes without control characters. The directory holds a short ASCII spelling of it,
 *  which mcomp_region_info.name has, and which all functions accept too; see docs/reference/names.md.
 *
 *  When a region is dropped, or an older snapshot without it is restored, its memory may be reused by another region.
 *  Calls on its handle then fail with NOT_FOUND and change nothing.
 *
 *  `timeout_ms` applies to each request; a call that scans a large range makes many requests. With TLS, a node creates,
 *  grows and drops regions for the caller, and the timeout applies to each GiB. */
#ifndef MCOMP_REGION_H
#define MCOMP_REGION_H

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_REGION_NAME_BYTES 65u /* including the terminating NUL */
#define MCOMP_FULL_NAME_BYTES 265u  /* a prefix such as "dict-255/", 255 bytes, and the terminating NUL */
#define MCOMP_REGION_TYPE_BYTES 25u
#define MCOMP_REGION_DIMENSIONS_MAX 8u

/** A region's entry in the directory. */
struct mcomp_region_info {
    char name[MCOMP_REGION_NAME_BYTES]; /* as the directory spells it; see mcomp_region_full_name() */
    char type[MCOMP_REGION_TYPE_BYTES]; /* array element type in numpy notation, e.g. "<f8"; "" if it is not an array */
    uint32_t dimensions;                /* number of array dimensions */
    uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX];
    uint64_t id; /* never reused within a grid */
    uint64_t address, bytes;
    uint64_t alignment;
    uint64_t created_ns; /* creation time since 1970, by the creator's clock */
    int in_place;        /* created with the option `in_place` */
    int one_node;        /* created with the option `on_node` */
};

/* ---- creating, opening and dropping ---- */

/** Options for mcomp_region_create(). Initialize with = {0}; zero selects the default. */
struct mcomp_region_options {
    uint64_t alignment; /* address alignment, a power of 2. Default: 64, or 4096 for regions of 4096 bytes or more */
    /* 1: keep the region entirely on `node`. Default: any single node where it fits, otherwise across nodes */
    int on_node;
    uint32_t node;
    int in_place; /* 1: name the existing data at address `at`, which is preserved even when the region is dropped */
    uint64_t at;
    /* 1: if the name is taken, open that region, provided that it has this size, type and shape or grew from them */
    int or_open;
    /* numpy element type of an array: "<f8", "f8" or "float64". `bytes` must then be 0 or the array's size */
    const char *type;
    const uint64_t *shape;
    uint32_t dimensions;
};

struct mcomp_region; /* an open region; thread-safe */

/** Creates a zero-filled region of `bytes` bytes. It uses only memory that is zero and belongs to no region; finding
 *  that requires reading pages that were ever written. `options` and `region` may be NULL.
 *  Owns:   on OK, the caller closes *region with mcomp_region_close(), before mcomp_close().
 *  Errors: ALREADY_EXISTS      the name is taken
 *          INVALID_ARGUMENT    invalid name, size, alignment, type or shape; the message has details
 *          RESOURCE_EXHAUSTED  there is no space for it, the directory is full, or the user's quota is used up
 *          FAILED_PRECONDITION the grid has no directory, and its range is in use; or, with or_open, the size, type or
 *          shape differs
 *          PERMISSION_DENIED   no right to the name, or no access to the directory or to the region's memory
 *          connection errors. After DEADLINE_EXCEEDED or UNAVAILABLE, the region may have been created. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_create(mcomp_t *grid, const char *name, uint64_t bytes,
                                                                 const struct mcomp_region_options *options,
                                                                 struct mcomp_region **region, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/** Opens an existing region. Owns: on OK, the caller closes *region with mcomp_region_close(), before mcomp_close().
 *  Errors: NOT_FOUND, with a suggestion of the closest name; PERMISSION_DENIED; connection errors. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_open(mcomp_t *grid, const char *name,
                                                               struct mcomp_region **region, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/** Closes the handle. No call on it may be in progress. Accepts NULL. */
MCOMP_API void mcomp_region_close(struct mcomp_region *region);

/** Lists the regions in address order. Stores up to `capacity` of them in `list`, and their total number in *total. A
 *  grid without a directory has none. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_list(mcomp_t *grid, struct mcomp_region_info *list,
                                                               size_t capacity, size_t *total, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/** Copies a region's name as its creator wrote it to `name`, and returns `name`. A long name is read from the
 *  structure's node. If it is not available, the result is info->name. */
MCOMP_API const char *mcomp_region_full_name(mcomp_t *grid, const struct mcomp_region_info *info,
                                             char name[MCOMP_FULL_NAME_BYTES], uint32_t timeout_ms);

/** Grows a region in place to `bytes` bytes. The memory after it must be zero and belong to no region. The data does
 *  not move, and stays accessible throughout. An array grows in its first dimension. Open handles see the new length
 *  after mcomp_region_refresh().
 *  A dictionary, job queue or event log that has no space there migrates, unless migration is off; its region then has
 *  another address.
 *  Errors: NOT_FOUND; INVALID_ARGUMENT if the length is smaller, or not a whole number of array rows;
 *  RESOURCE_EXHAUSTED if there is no space or quota (the message says how much there is); PERMISSION_DENIED. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_grow(mcomp_t *grid, const char *name, uint64_t bytes,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Drops a region. The name is freed immediately, and the memory is then zeroed, unless the region was created
 *  `in_place`. If the client dies before finishing, the next client that needs the space does the rest. Calls on open
 *  handles then fail with NOT_FOUND.
 *  Errors: NOT_FOUND; PERMISSION_DENIED. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_drop(mcomp_t *grid, const char *name, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/* ---- using a region ---- */

/** Returns the region's metadata, which stays valid as long as the handle. */
MCOMP_API const struct mcomp_region_info *mcomp_region_info(const struct mcomp_region *region);

/** Makes all clients recheck that the regions they use on `node` still exist. Call it when the directory is rolled back
 *  while this node keeps its data, before the directory becomes readable. Returns OK, without effect, for an older
 *  server. Errors: those of mcomp_write(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_doubt(mcomp_t *grid, uint32_t node, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

/** Reloads the region's metadata, to pick up a new length. No other call on this handle may be in progress. Errors:
 *  NOT_FOUND if it was dropped. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_refresh(struct mcomp_region *region, uint32_t timeout_ms,
                                                                  struct mcomp_error *error);

/** Like mcomp_read() and mcomp_write(), with an offset from the start of the region.
 *  Additional errors: OUT_OF_RANGE if the range exceeds the region (nothing is sent); NOT_FOUND if the region no longer
 *  exists. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_read(struct mcomp_region *region, uint64_t offset,
                                                               void *buffer, size_t length, uint32_t timeout_ms,
                                                               struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_write(struct mcomp_region *region, uint64_t offset,
                                                                const void *data, size_t length, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

/** Asynchronous versions of mcomp_region_read() and mcomp_region_write().
 *  Additional error: ABORTED, also in the callback, if the region is no longer known to exist; the spans marked
 *  MCOMP_NOT_DONE were not executed. Call mcomp_region_check(), and resubmit. The first calls on a handle fail in this
 *  way unless mcomp_region_check() was called before. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_region_read(struct mcomp_queue *queue,
                                                                     struct mcomp_region *region, uint64_t offset,
                                                                     void *buffer, size_t length, uint32_t timeout_ms,
                                                                     mcomp_callback callback, void *arg,
                                                                     struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_region_write(struct mcomp_queue *queue,
                                                                      struct mcomp_region *region, uint64_t offset,
                                                                      const void *data, size_t length,
                                                                      uint32_t timeout_ms, mcomp_callback callback,
                                                                      void *arg, struct mcomp_error *error);

/* Like mcomp_fetch_add() and mcomp_compare_and_swap(), on the word at `offset`. Additional errors: those of
 * mcomp_region_read(). */

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_fetch_add(struct mcomp_region *region, uint64_t offset,
                                                                    uint64_t delta, uint64_t *before,
                                                                    uint32_t timeout_ms, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_compare_and_swap(struct mcomp_region *region, uint64_t offset,
                                                                           uint64_t expected, uint64_t desired,
                                                                           uint64_t *found, uint32_t timeout_ms,
                                                                           struct mcomp_error *error);

/** Waits until the bytes at `offset` equal `expected`. They must be on a single node. Waiting does not slow down
 *  writers.
 *  Errors: DEADLINE_EXCEEDED if they still differ when the timeout expires; those of mcomp_region_read(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_wait(struct mcomp_region *region, uint64_t offset,
                                                               const void *expected, size_t length, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/** Like mcomp_txn_begin(), but the transaction's items take offsets into the region instead of addresses. Its commit
 *  fails with NOT_FOUND if the region no longer exists. mcomp_lock_fence() works as usual. On a queue, it fails with
 *  ABORTED and MCOMP_TXN_NOT_DONE in the same cases as mcomp_queue_region_read().
 *  Owns: on OK, the caller frees *txn with mcomp_txn_end(), before mcomp_region_close(). Errors: RESOURCE_EXHAUSTED. */
struct mcomp_txn;
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_txn_begin(struct mcomp_region *region, struct mcomp_txn **txn,
                                                                    struct mcomp_error *error);

/** Checks that the region still exists. Thread-safe. Errors: NOT_FOUND. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_check(struct mcomp_region *region, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

/** Translates an offset to a grid address, for example for a transaction on several regions. Sends nothing. Calls that
 *  take addresses do not detect a dropped region, unless a transaction uses mcomp_region_fence(). Errors: OUT_OF_RANGE
 *  if the range exceeds the region. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_address(const struct mcomp_region *region, uint64_t offset,
                                                                  uint64_t length, uint64_t *address,
                                                                  struct mcomp_error *error);

/** Makes a transaction fail with MCOMP_TXN_COMPARE_FAILED if the region no longer exists. Keep the handle open until
 *  the commit completes.
 *  Errors: those of mcomp_txn_compare(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_fence(const struct mcomp_region *region,
                                                                struct mcomp_txn *txn, struct mcomp_error *error);

/* ---- arithmetic on arrays ----
 * The nodes compute, so the stored elements are not transferred. The region must be an array of little-endian 32- or
 * 64-bit integers or floating-point numbers. A row is what one index of its first dimension selects.
 * Errors of both calls: INVALID_ARGUMENT for another type or operation; OUT_OF_RANGE if a row does not exist (nothing
 * is sent); those of mcomp_region_read(). */

enum mcomp_update {
    MCOMP_UPDATE_ADD = 1, /* this and the next also for float16 and bfloat16 */
    MCOMP_UPDATE_SUBTRACT,
    MCOMP_UPDATE_MULTIPLY,
    MCOMP_UPDATE_MINIMUM, /* NaN if either number is */
    MCOMP_UPDATE_MAXIMUM
};

/** Replaces each element of the rows with these `count` indices by `element OPERATION operand`. `operands` has `count`
 *  rows of the region's type. A repeated index is applied repeatedly, in the given order. Integers wrap around.
 *  Atomic: each index takes effect exactly once, also if a server restarts, and atomically unless its row spans two
 * nodes or exceeds half of max_message. Concurrent updates are never lost. It needs the rights to read and to write.
 *  Errors: rows are updated in ascending order, so error->spans divides the region into up to three ranges: that in
 * which the given rows were updated, that in which they may have been, and that in which they were not. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_update(struct mcomp_region *region,
                                                                 enum mcomp_update operation, const uint64_t *rows,
                                                                 size_t count, const void *operands,
                                                                 uint32_t timeout_ms, struct mcomp_error *error);

enum mcomp_reduction {
    MCOMP_REDUCE_SUM = 1,  /* modulo 2^64 for integers */
    MCOMP_REDUCE_REAL_SUM, /* computed in double, also for integers */
    MCOMP_REDUCE_SQUARES,  /* the sum of the squares, computed in double */
    MCOMP_REDUCE_MINIMUM,  /* NaN if any element is */
    MCOMP_REDUCE_MAXIMUM,
    MCOMP_REDUCE_NONZERO /* the number of elements that are not 0 */
};

/** The result of a reduction. */
struct mcomp_number {
    double real;      /* the result, rounded if it is a large integer */
    uint64_t integer; /* the result if it is an integer, otherwise 0. Cast it to int64_t if the type is signed */
};

/** Reduces all elements of `count` rows, starting with row `first`, to one number. `count` must be at least 1.
 *  Atomic: like mcomp_region_read(), only for each request to a node. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_region_reduce(struct mcomp_region *region,
                                                                 enum mcomp_reduction operation, uint64_t first,
                                                                 uint64_t count, struct mcomp_number *result,
                                                                 uint32_t timeout_ms, struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
