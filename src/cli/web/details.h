/* SPDX-License-Identifier: Apache-2.0 */
/** Detailed differences of one region between two past states: byte ranges, or dictionary entries. */
#ifndef CLI_WEB_DETAILS_H
#define CLI_WEB_DETAILS_H

#include <stdint.h>

#include <jansson.h>

#include "cli/web/changes.h"

#define DETAILS_MAX 200u          /* maximum number of differences of each kind on a page */
#define DETAILS_ROWS_MAX 1000000u /* maximum length of a complete list of changed rows */

/** What to compare. Each response has "has_more", which is true if another page follows. */
struct diff_request {
    const char *name;
    uint64_t page;       /* counted from 0; below 2^32 */
    bool lists_all_rows; /* for an array or table: name up to DETAILS_ROWS_MAX changed rows */
};

/** Lists a page of the changed byte ranges of a region as {"places": [{"address_str": N, "length": N, "before": HEX,
 *  "after": HEX}]}. The address is that in the later state, if the region is there. A range never crosses a page of
 *  memory. At most 16 of its bytes are included, and none if all are zero. The caller releases *json.
 *  Errors: NOT_FOUND if neither state has the region; those of mcomp_read(). */
MUST_CHECK enum mcomp_status details_diff_bytes(const struct past_state_pair *moments,
                                                const struct diff_request *request, json_t **json, struct err *err);

/** Lists a page of the changed, deleted and added entries of a dictionary as {"entries": [{"id": HEX, "key": TEXT,
 *  "before": TEXT or null, "after": TEXT or null, "before_type": TEXT or null, "after_type": TEXT or null}],
 *  "changed": N, "new": N, "gone": N, "same": N}. Long values are truncated. If only one state has the dictionary, it
 *  counts as empty in the other. Errors: those of mcomp_dict_open() and mcomp_dict_scan(). */
MUST_CHECK enum mcomp_status details_diff_keys(const struct past_state_pair *moments,
                                               const struct diff_request *request, json_t **json, struct err *err);

/** Returns true if the difference with this number, counted from 0, belongs on the page. */
static inline bool details_is_on_page(uint64_t number, uint64_t page)
{
    return number / DETAILS_MAX == page;
}

/** Returns true if a list of `count` differences goes on after the page. */
static inline bool details_has_more(uint64_t count, uint64_t page)
{
    return count > (page + 1) * DETAILS_MAX;
}

#endif
