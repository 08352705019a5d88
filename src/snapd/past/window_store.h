/* SPDX-License-Identifier: Apache-2.0 */
/** Scratch space in which a replay rebuilds one node's data. A window (SNAPSHOT_CHUNK_BYTES) takes disk space only if it is wanted, and only from its first
 *  write on. The space is an unlinked file, so it is freed however the process exits. One thread at a time. */
#ifndef SNAPD_PAST_WINDOW_STORE_H
#define SNAPD_PAST_WINDOW_STORE_H

#include "base/err.h"
#include "storage/snapshot/ranges.h"

struct window_store;

/** Creates a store in `directory`, which is borrowed, for those windows of the segment [base, base + size) that overlap `wanted`.
 *  Errors: RESOURCE_EXHAUSTED; those of creating and mapping a file. */
MUST_CHECK enum mcomp_status window_store_open(struct window_store **store, const char *directory, uint64_t base, uint64_t size,
                                               const struct snapshot_ranges *wanted, struct err *err);

/** NULL is allowed. */
void window_store_close(struct window_store *store);

/** Returns the memory of the segment's window with this index, which starts as zeros. Returns NULL if the window is not wanted, or if the disk is full, which
 *  window_store_check() then reports. */
uint8_t *window_store_get(struct window_store *store, uint64_t index);

/** Errors: window_store_get() could not allocate a wanted window. */
MUST_CHECK enum mcomp_status window_store_check(const struct window_store *store, struct err *err);

/** Returns the memory of a window, or NULL if it was never written or is not wanted. */
const uint8_t *window_store_find(const struct window_store *store, uint64_t index);

/** Returns the number of stored pages that are not all zero. */
uint64_t window_store_count_pages(const struct window_store *store);

#endif
