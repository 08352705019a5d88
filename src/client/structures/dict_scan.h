/* SPDX-License-Identifier: Apache-2.0 */
/** Scans a dictionary page by page. A scan's position consists of hash ranges and cursors, not addresses, so it stays
 *  valid across splits and migrations. */
#ifndef CLIENT_STRUCTURES_DICT_SCAN_H
#define CLIENT_STRUCTURES_DICT_SCAN_H

#include "client/engine.h"
#include "client/structures/open.h"
#include "core/regions/format.h"

#define SCAN_RANGES_MAX (2 * REGION_DICT_PARTS_MAX)

/** The keys that a scan has yet to visit in one hash range, starting at a cursor. */
struct scan_range {
    struct hash_range range;
    uint64_t from;
};

struct dict_page {
    uint64_t next; /* cursor for the next page, or 0 if this is the last of its part */
    size_t count;
    struct dict_page_entry {
        struct mcomp_dict_entry entry;
        uint64_t version;
    } entries[]; /* their keys and values follow the array, in the same allocation */
};

struct dict_scan {
    struct mcomp_key prefix; /* borrowed */
    bool only_keys;
    /* The ranges that remain, as a stack with the lowest hashes on top. The halves of a split part keep its slots, so
     * both continue at its cursor. */
    uint32_t count;
    struct scan_range ranges[SCAN_RANGES_MAX];

    /* The current request. */
    struct part_location part;
    struct dict_page *page;
    struct query query;
    Mcomp__V1__DictScan message;
    Mcomp__V1__Part part_message;
};

/** Starts a scan at the beginning. It is complete when `count` is 0. */
void dict_scan_init(struct dict_scan *scan, struct mcomp_key prefix, bool only_keys);

/** Requests the next page on a queue. The callback must call dict_scan_take_page().
 *  Errors: ABORTED if the scan has too many ranges; those of submit_async(). */
MUST_CHECK enum mcomp_status dict_scan_submit(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                              struct dict_scan *scan, uint32_t timeout_ms, mcomp_callback callback,
                                              void *arg, struct mcomp_error *error);

/** Completes a request that has ended with `status`, and returns its page, which the caller frees. Returns NULL,
 *  without advancing the scan, after an error or if out of memory. After NOT_FOUND, the dictionary must be refreshed
 *  and the page requested again. */
struct dict_page *dict_scan_take_page(struct mcomp_dict *dict, struct dict_scan *scan, enum mcomp_status status);

/** Returns the hash seed of the part that was asked last. All parts of a dictionary share it, and cursors are valid
 *  only with it. */
uint64_t dict_scan_seed(const struct dict_scan *scan);

#endif
