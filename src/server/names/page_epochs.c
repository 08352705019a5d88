/* SPDX-License-Identifier: Apache-2.0 */
/* A stamp is a value of segment_reading(), which unlike the region epoch never wraps around. */
#include "server/names/page_epochs.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "base/limits.h"
#include "base/lock_guard.h"
#include "base/minmax.h"

#define STAMP_STEP 2u /* what a new epoch adds to segment_reading() */

struct page_epochs {
    const struct segment *segment;
    uint64_t segment_id;     /* the difference between a region epoch and its stamp */
    pthread_mutex_t lock;    /* serializes renewals */
    _Atomic uint64_t newest; /* stamp of the last page_epochs_renew(); any later epoch applies to all pages */
    _Atomic uint64_t floor;  /* stamp of the last epoch before `newest` that applied to all pages */
    _Atomic uint64_t page[]; /* stamp of each page's last page_epochs_renew(), or 0 */
};

struct page_epochs *page_epochs_open(const struct segment *segment)
{
    struct page_epochs *epochs = calloc(1, sizeof *epochs + segment_size(segment) / PAGE_BYTES * sizeof *epochs->page);
    if (!epochs)
        return NULL;
    epochs->segment = segment;
    epochs->segment_id = segment_info(segment).id;
    pthread_mutex_init(&epochs->lock, NULL);
    return epochs;
}

void page_epochs_free(struct page_epochs *epochs)
{
    pthread_mutex_destroy(&epochs->lock);
    free(epochs);
}

void page_epochs_renew(struct page_epochs *epochs, uint64_t offset, uint64_t length)
{
    LOCK_GUARD(&epochs->lock);
    uint64_t current = segment_reading(epochs->segment);
    if (current != atomic_load(&epochs->newest))
        atomic_store(&epochs->floor, current);
    for (uint64_t page = offset / PAGE_BYTES; length && page * PAGE_BYTES < offset + length; page++)
        atomic_store_explicit(&epochs->page[page], current + STAMP_STEP, memory_order_relaxed);
    atomic_store(&epochs->newest, current + STAMP_STEP); /* publishes the stores above */
    segment_renew_region_epoch(epochs->segment);
}

void page_epochs_renew_all(struct page_epochs *epochs)
{
    LOCK_GUARD(&epochs->lock);
    segment_renew_region_epoch(epochs->segment);
}

uint64_t page_epochs_get_stamp(const struct page_epochs *epochs, uint64_t offset, uint64_t length)
{
    uint64_t current = segment_reading(epochs->segment);
    if (current > atomic_load(&epochs->newest))
        return current;
    uint64_t stamp = atomic_load(&epochs->floor);
    for (uint64_t page = offset / PAGE_BYTES; length && page * PAGE_BYTES < offset + length; page++) {
        uint64_t renewed = atomic_load_explicit(&epochs->page[page], memory_order_relaxed);
        stamp = MAX(renewed, stamp);
    }
    return stamp;
}

bool page_epochs_accept(const struct page_epochs *epochs, uint64_t region_epoch, uint64_t offset, uint64_t length)
{
    uint64_t stamp = region_epoch - epochs->segment_id, current = segment_reading(epochs->segment);
    return stamp == current || (stamp < current && stamp >= page_epochs_get_stamp(epochs, offset, length));
}
