/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the rows in which a table differs between two snapshots. */
#ifndef CLI_TABLE_TABLE_COMPARISON_H
#define CLI_TABLE_TABLE_COMPARISON_H

#include "cli/array/array.h"

enum row_state { ROW_CHANGED, ROW_NEW, ROW_GONE, ROW_SAME, ROW_STATES };

/** The name of each state in the output, such as "gone". */
extern const char *const row_state_names[ROW_STATES];

struct table_comparison {
    struct array before, after;        /* Each has no fields if its snapshot has no such table. */
    const struct table_format *format; /* NULL if neither has the table, or if the widths or types of ids differ */
    uint64_t rows[ROW_STATES];         /* The number of rows in each state, after table_comparison_run(). */
};

/** Receives a row that differs. The id is valid only during the call. */
typedef void row_change_visitor(void *arg, struct table_id id, enum row_state state);

/** Opens the table in both snapshots, by the stored name of its region. The readers must outlive the comparison. The
 *  caller calls table_comparison_close() in any case. Errors: those of array_open_table(), except for a missing table.
 */
MUST_CHECK enum mcomp_status table_comparison_open(struct table_comparison *comparison, struct snapshot_reader *before,
                                                   struct snapshot_reader *after, const char *region, struct err *err);

/** Compares the weights of each id by a 64-bit hash of its row, and visits each row that differs once, in no particular
 *  order. A missing table counts as empty. comparison->format must not be NULL.
 *
 *  Memory is bounded: a large table is compared in several passes, each for a range of the ids' CRC-32.
 *  Errors: RESOURCE_EXHAUSTED; those of stored_table_visit(). */
MUST_CHECK enum mcomp_status table_comparison_run(struct table_comparison *comparison, row_change_visitor *visit,
                                                  void *arg, struct err *err);

/** Accepts a zeroed comparison. */
void table_comparison_close(struct table_comparison *comparison);

#endif
