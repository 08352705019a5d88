/* SPDX-License-Identifier: Apache-2.0 */
/** The rows in which a table differs between two past states. */
#ifndef CLI_WEB_TABLE_DIFF_H
#define CLI_WEB_TABLE_DIFF_H

#include "cli/web/details.h"

/** Compares a table with table_comparison_run(). The name is that of the table's region. Returns these members:
 *
 *  - "before", "after": array_describe(), or null if there was no such table.
 *  - "comparable": false if the widths or types of ids differ, or if there is no table. The rest is then absent.
 *  - "changed", "new", "gone", "same": numbers of rows.
 *  - "rows": [{"id": TEXT, "count": N, "values": [{"column": N, "before": TEXT, "after": TEXT}]}] of the page. "values"
 *    has the first of the `count` weights that differ. All weights of a new or removed row differ, and are null in the
 *    state that lacks it.
 *  - "ids": [TEXT] of all rows that differ, instead of "rows", if the request asks for that.
 *
 *  The caller releases *json. Errors: those of snapshot_reader_open() and of the comparison. */
MUST_CHECK enum mcomp_status table_diff(const struct past_state_pair *moments, const struct diff_request *request,
                                        json_t **json, struct err *err);

#endif
