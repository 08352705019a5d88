/* SPDX-License-Identifier: Apache-2.0 */
/** Collects the statistics of summary.h for a table, whose rows arrive in no particular order. */
#ifndef CLI_ARRAY_TABLE_SCAN_H
#define CLI_ARRAY_TABLE_SCAN_H

#include "cli/array/scan.h"

/** Does the work of scan_prepare() and scan_statistics(), and sets the array's number of rows.
 *
 *  Each band of a picture is a range of ids. An earlier pass chooses the ranges from a sample, so those of a large
 * table have only about statistics->cell_rows rows. The caller calls scan_free() in any case. Errors: those of
 * table_rows_visit(). */
MUST_CHECK enum mcomp_status table_scan_statistics(struct array *array, bool has_picture,
                                                   struct field_statistics *statistics, struct err *err);

#endif
