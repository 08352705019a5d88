/* SPDX-License-Identifier: Apache-2.0 */
/** Limits a new region epoch to the pages that change their owner, so that requests for other pages may keep an older
 *  one. A new epoch that starts in any other way applies to all pages. See "Epochs" in docs/internals/regions.md.
 *
 *  Ranges are in bytes from the start of the segment, and must be inside it. All functions except open and free are
 *  thread-safe. */
#ifndef SERVER_NAMES_PAGE_EPOCHS_H
#define SERVER_NAMES_PAGE_EPOCHS_H

#include "storage/segment/segment.h"

/** Returns NULL if out of memory. `segment` is borrowed. */
struct page_epochs *page_epochs_open(const struct segment *segment);
void page_epochs_free(struct page_epochs *epochs);

/** Starts a new epoch for a range. Does not wait for running requests: see restore_gate_renew_range(). */
void page_epochs_renew(struct page_epochs *epochs, uint64_t offset, uint64_t length);

/** Starts a new epoch for all pages. Unlike segment_renew_region_epoch(), it cannot be mistaken for a concurrent
 *  page_epochs_renew(). */
void page_epochs_renew_all(struct page_epochs *epochs);

/** Returns a number that grows whenever a page of the range gets a new epoch. It is never 0. */
uint64_t page_epochs_get_stamp(const struct page_epochs *epochs, uint64_t offset, uint64_t length);

/** Returns true if the node has had this region epoch, and no page of the range has had a new one since. */
bool page_epochs_accept(const struct page_epochs *epochs, uint64_t region_epoch, uint64_t offset, uint64_t length);

#endif
