/* SPDX-License-Identifier: Apache-2.0 */
/** The rows in which a table differs between two past states. */
#ifndef CLI_WEB_TABLE_DIFF_H
#define CLI_WEB_TABLE_DIFF_H

#include "cli/web/details.h"

/** Compares the weights of each id, by a 64-bit hash of its row. `name` is that of the table's region. Returns
 *
 *      "before", "after"  array_describe(), or null if there was no such table
 *      "comparable"       false unless both have the same width and type of ids; the others are then absent
 *      "changed", "new", "gone", "same"
 *                         numbers of rows
 *      "values"           [{"id": TEXT, "column": N, "before": TEXT, "after": TEXT}] of the first changes. A new or
 *                         removed row has one item, without a column, and with null for the state that lacks it
 *
 *  Memory is bounded: a large table is compared in several passes, each for a range of the ids' CRC-32.
 *  The caller releases *json. Errors: those of snapshot_reader_open() and array_open_table(). */
MUST_CHECK enum mcomp_status table_diff(const struct past_state_pair *moments, const char *name, json_t **json,
                                        struct err *err);

#endif
