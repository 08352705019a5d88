/* SPDX-License-Identifier: Apache-2.0 */
/** Scratch space for rebuilding one node's data. A window (SNAPSHOT_CHUNK_BYTES) uses disk space only if it was
 *  requested and has been written. The backing file is unlinked, so it is freed however the process exits. Not
 *  thread-safe. */
#ifndef SNAPD_PAST_WINDOW_STORE_H
#define SNAPD_PAST_WINDOW_STORE_H

#include "base/err.h"
#include "storage/snapshot/ranges.h"

struct window_store;

/** Creates a store in `directory`, which is borrowed, for those windows of the segment [base, base + size) that overlap
 *  `ranges`.
 *  Errors: RESOURCE_EXHAUSTED; those of creating and mapping a file. */
MUST_CHECK enum mcomp_status window_store_open(struct window_store **store, const char *directory, uint64_t base,
                                               uint64_t size, const struct snapshot_ranges *ranges, struct err *err);

/** Frees the store and its file. Accepts NULL. */
void window_store_close(struct window_store *store);

/** Returns the memory of the segment's window with this index, which starts as zeros. Returns NULL if the window was
 *  not requested, or if the disk is full, which window_store_check() then reports. */
uint8_t *window_store_get(struct window_store *store, uint64_t index);

/** Returns an error if window_store_get() failed to allocate a requested window. */
MUST_CHECK enum mcomp_status window_store_check(const struct window_store *store, struct err *err);

/** Returns the memory of a window, or NULL if it was never written or was not requested. */
const uint8_t *window_store_find(const struct window_store *store, uint64_t index);

/** Returns the number of stored pages that are not all zero, and sets *windows to the number of windows that have
 *  any. */
uint64_t window_store_count_pages(const struct window_store *store, uint64_t *windows);

#endif
