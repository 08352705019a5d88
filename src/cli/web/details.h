/* SPDX-License-Identifier: Apache-2.0 */
/** Detailed differences of one region between two past states: byte ranges, or dictionary entries. */
#ifndef CLI_WEB_DETAILS_H
#define CLI_WEB_DETAILS_H

#include <stdint.h>

#include <jansson.h>

#include "cli/web/changes.h"

#define DETAILS_MAX 200u /* maximum number of differences of each kind in a response */

/** Lists the first changed byte ranges of a region as {"places": [{"address_str": N, "length": N, "before": HEX,
 *  "after": HEX}], "is_cut": B}. The address is that in the later state, if the region is there. A range never crosses
 * a page. At most 16 of its bytes are included, and none if all are zero. The caller releases *json. Errors: NOT_FOUND
 * if neither state has the region; those of mcomp_read(). */
MUST_CHECK enum mcomp_status details_diff_bytes(const struct past_state_pair *moments, const char *name, json_t **json,
                                                struct err *err);

/** Lists the first changed, deleted and added entries of a dictionary as {"entries": [{"id": HEX, "key": TEXT,
 *  "before": TEXT or null, "after": TEXT or null, "before_type": TEXT or null, "after_type": TEXT or null}], "changed":
 * N, "new": N, "gone": N, "same": N}. Long values are truncated. Errors: those of mcomp_dict_open() and
 * mcomp_dict_scan(). */
MUST_CHECK enum mcomp_status details_diff_keys(const struct past_state_pair *moments, const char *name, json_t **json,
                                               struct err *err);

#endif
