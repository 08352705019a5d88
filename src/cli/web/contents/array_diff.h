/* SPDX-License-Identifier: Apache-2.0 */
/** The elements in which an array differs between two past states. */
#ifndef CLI_WEB_ARRAY_DIFF_H
#define CLI_WEB_ARRAY_DIFF_H

#include "cli/web/details.h"

/** Compares the bytes of each element, in the rows that both states have. Returns
 *
 *      "before", "after"  array_describe(), or null if there was no such array
 *      "comparable"       false unless both have the same type and the same rows' shape; the others are then absent
 *      "elements"         number of elements that were compared
 *      "changed", "changed_rows"
 *      "ranges"           [[first row, last row]] of the first changed rows, or of all that the request asks for
 *      "values"           [{"index": TEXT, "field": TEXT, "column": N, "before": TEXT, "after": TEXT}] of the page's
 *                         changes. "column" is the value's number in its record
 *      "not_finite"       number of values that were finite, and no longer are
 *      "first_not_finite" the first of them, like an item of "values", or null
 *
 *  The caller releases *json. Errors: those of array_open() and array_read(). */
MUST_CHECK enum mcomp_status array_diff(const struct past_state_pair *moments, const struct diff_request *request,
                                        json_t **json, struct err *err);

#endif
