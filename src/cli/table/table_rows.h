/* SPDX-License-Identifier: Apache-2.0 */
/** The stored rows of a table in a grid or a snapshot, numbered in the order of their ids. Text is ordered by its code
 *  points. Only one thread may use them at a time. */
#ifndef CLI_TABLE_TABLE_ROWS_H
#define CLI_TABLE_TABLE_ROWS_H

#include <jansson.h>

#include "base/limits.h"
#include "cli/table/stored_table.h"
#include "mcomp_table.h"

struct table_rows {
    struct table_format format;
    struct mcomp_table *live;    /* owned; NULL in a snapshot */
    struct stored_table *stored; /* owned; NULL in a grid */
    uint32_t timeout_ms;
    bool is_on_node[GRID_NODES_MAX];
    size_t count;
    uint8_t *list;      /* owned; the ids as table_put_id() writes them, and sorted if they are integers */
    const char **texts; /* owned; the sorted ids in `list`, or NULL if they are integers */
};

/** Return the names that Python has for a table's types. */
const char *table_id_type_name(const struct table_format *format);
const char *table_weight_type_name(const struct table_format *format);

/** Opens the table in `reader`, or else in `grid`, by the stored name of its region. It has no rows until they are
 *  listed. The caller calls table_rows_close() in any case. Errors: those of mcomp_table_open() or
 *  stored_table_open(). */
MUST_CHECK enum mcomp_status table_rows_open(struct table_rows *rows, struct mcomp *grid,
                                             struct snapshot_reader *reader, const char *region, uint32_t timeout_ms,
                                             struct err *err);
void table_rows_close(struct table_rows *rows);

/** Lists the ids, which takes up to 24 bytes of memory for each, and a text's length. If `only` is not NULL, lists only
 *  that id, if its row is stored. Call it once. Errors: those of reading. */
MUST_CHECK enum mcomp_status table_rows_list(struct table_rows *rows, const struct table_id *only, struct err *err);

/** Returns the number of the first row whose id is not less than `id`, and sets *is_equal if it has that id. */
size_t table_rows_find(const struct table_rows *rows, struct table_id id, bool *is_equal);

/** Orders two rows by their ids, which must have the same type. */
int table_rows_compare(const struct table_rows *a, size_t a_row, const struct table_rows *b, size_t b_row);

/** Returns a row's id as a string, or NULL if out of memory. */
json_t *table_rows_id_json(const struct table_rows *rows, size_t row);

/** Adds a row's id to a JSON object, with the row's number as the key. */
void table_rows_add_id(const struct table_rows *rows, size_t row, json_t *object);

/** Reads a row's weights. Errors: ABORTED if it was removed after it was listed; those of reading. */
MUST_CHECK enum mcomp_status table_rows_read(const struct table_rows *rows, size_t row, float *weights,
                                             struct err *err);

typedef void table_row_visitor(void *arg, size_t row, const float *weights);

/** Visits the listed rows that still exist, in no particular order. Errors: those of reading. */
MUST_CHECK enum mcomp_status table_rows_visit(const struct table_rows *rows, table_row_visitor *visit, void *arg,
                                              struct err *err);

#endif
