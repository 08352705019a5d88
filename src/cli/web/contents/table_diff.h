/* SPDX-License-Identifier: Apache-2.0 */
/** The rows in which a table differs between two past states. */
#ifndef CLI_WEB_TABLE_DIFF_H
#define CLI_WEB_TABLE_DIFF_H

#include "cli/web/details.h"

/** Compares the weights of each id, by a 64-bit hash of its row. The name is that of the table's region. If only one
 *  state has the table, it counts as empty in the other. Returns
 *
 *      "before", "after"  array_describe(), or null if there was no such table
 *      "comparable"       false if the widths or types of ids differ, or if there is no table; the others are then
 * absent "changed", "new", "gone", "same" numbers of rows "rows"             [{"id": TEXT, "count": N, "values":
 * [{"column": N, "before": TEXT, "after": TEXT}]}] of the page. "values" has the first of the `count` weights that
 * differ. All weights of a new or removed row differ, and are null in the state that lacks it "ids"              [TEXT]
 * of all rows that differ, instead of "rows", if the request asks for that
 *
 *  Memory is bounded: a large table is compared in several passes, each for a range of the ids' CRC-32.
 *  The caller releases *json. Errors: those of snapshot_reader_open() and array_open_table(). */
MUST_CHECK enum mcomp_status table_diff(const struct past_state_pair *moments, const struct diff_request *request,
                                        json_t **json, struct err *err);

#endif
