/* SPDX-License-Identifier: Apache-2.0 */
/** The stored rows of a table in a grid or a snapshot, numbered in the order of their ids. Text is ordered by its code
 *  points. Only one thread may use them at a time. */
#ifndef CLI_TABLE_TABLE_ROWS_H
#define CLI_TABLE_TABLE_ROWS_H

#include "base/limits.h"
#include "cli/table/id_heap.h"
#include "mcomp_table.h"
#include "restore/tables/stored_table.h"

struct table_rows {
    struct table_format format;
    struct mcomp_table *live;    /* owned; NULL in a snapshot */
    struct stored_table *stored; /* owned; NULL in a grid */
    uint32_t timeout_ms;
    bool is_on_node[GRID_NODES_MAX];
    size_t count;              /* The number of rows that the last listing or summary found. */
    struct id_heap head, tail; /* The listed ids. */
    size_t start, stop;        /* The first row of `head`, and the row after `tail`. */
};

/** Return the names that Python has for a table's types and optimizer. */
const char *table_id_type_name(const struct table_format *format);
const char *table_weight_type_name(const struct table_format *format);
const char *table_optimizer_name(const struct table_format *format);

/** Opens the table in `reader`, or else in `grid`, by the stored name of its region. It has no rows until they are
 *  listed. The caller calls table_rows_close() in any case. Errors: those of mcomp_table_open() or
 *  stored_table_open(). */
MUST_CHECK enum mcomp_status table_rows_open(struct table_rows *rows, struct mcomp *grid,
                                             struct snapshot_reader *reader, const char *region, uint32_t timeout_ms,
                                             struct err *err);
void table_rows_close(struct table_rows *rows);

/** Counts the rows, and lists the first `head` from the id `first` on, and the last `tail` before the id `end`. An
 * empty id sets no bound. Only listed rows can be read by their numbers. Call it once. Errors: those of reading. */
MUST_CHECK enum mcomp_status table_rows_list(struct table_rows *rows, struct table_id first, size_t head,
                                             struct table_id end, size_t tail, struct err *err);

/** Like table_rows_list(), as if the table had no other row than that of `id`. */
MUST_CHECK enum mcomp_status table_rows_list_one(struct table_rows *rows, struct table_id id, struct err *err);

/** Returns a row's id as a string, or NULL if out of memory. */
json_t *table_rows_id_json(const struct table_rows *rows, size_t row);

/** Adds a row's id to a JSON object, with the row's number as the key. */
void table_rows_add_id(const struct table_rows *rows, size_t row, json_t *object);

/** Reads a row's weights. Errors: ABORTED if it was removed after it was listed; those of reading. */
MUST_CHECK enum mcomp_status table_rows_read(const struct table_rows *rows, size_t row, float *weights,
                                             struct err *err);

/** Visits each row that exists throughout the call once, and others at most once, in no particular order and in bounded
 *  memory. Unless `needs_weights` is set, the visitor gets NULL for them. Errors: those of reading. */
MUST_CHECK enum mcomp_status table_rows_visit(const struct table_rows *rows, bool needs_weights,
                                              table_row_visitor *visit, void *arg, struct err *err);

#endif
