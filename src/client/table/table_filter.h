/* SPDX-License-Identifier: Apache-2.0 */
/** The ids that a search excludes or is limited to, sorted by their hashes, so that each part gets only its own. */
#ifndef CLIENT_TABLE_TABLE_FILTER_H
#define CLIENT_TABLE_TABLE_FILTER_H

#include "client/table/table_search.h"

struct table_filter {
    bool is_among;    /* Only these rows are searched. Otherwise they are excluded. */
    size_t count;     /* The ids are distinct. */
    uint32_t *hashes; /* The CRC-32 of each id, ascending. */
    uint8_t *list;    /* The ids as requests have them. */
    size_t *offsets;  /* Of each id in the list, and of its end. */
};

/** Combines the two lists of a search into one. Call table_filter_free() in any case.
 *  Errors: INVALID_ARGUMENT for an invalid id, or too many; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status table_filter_init(struct table_filter *filter, const struct table_format *format,
                                               const struct table_search *search, struct mcomp_error *error);
void table_filter_free(struct table_filter *filter);

/** Returns the index of the first id whose hash is at least `hash`, or the count. */
size_t table_filter_find(const struct table_filter *filter, uint64_t hash);

/** Returns the longest range of hashes from `first` on whose ids fit into a request that has `bytes` for them. The
 *  range has at least one id, if any is left. */
struct hash_range table_filter_fit_range(const struct table_filter *filter, uint32_t first, size_t bytes);

#endif
