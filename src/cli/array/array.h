/* SPDX-License-Identifier: Apache-2.0 */
/** An array that is open for inspection, in a grid or in a snapshot. Only one thread may use it at a time.
 *
 *  A table is inspected as a matrix of float32, which has its stored rows in the order of their ids. */
#ifndef CLI_ARRAY_ARRAY_H
#define CLI_ARRAY_ARRAY_H

#include "cli/array/element.h"
#include "cli/array/index.h"
#include "cli/data/npy_header.h"
#include "cli/table/table_rows.h"
#include "storage/snapshot/file.h"

#define ARRAY_FIELD_DIMENSIONS_MAX 24u
#define ARRAY_INDEX_BYTES ((MCOMP_REGION_DIMENSIONS_MAX + ARRAY_FIELD_DIMENSIONS_MAX) * 22u)
#define ARRAY_BLOCK_BYTES (UINT64_C(4) << 20) /* the most to read at a time, unless one element is larger */

/** The values that NumPy's a["outer"]["inner"] selects in each element. An array without records has one field. */
struct array_field {
    char *name; /* owned; such as "outer.inner", or "" */
    struct element_type type;
    uint64_t offset, count; /* The first value's offset in an element, and the number of values there. */
    uint64_t column;        /* number of values that the earlier fields have in an element */
    uint32_t dimensions;    /* The number of axes of the subarrays that lead to the values. */
    uint64_t shape[ARRAY_FIELD_DIMENSIONS_MAX], stride[ARRAY_FIELD_DIMENSIONS_MAX];
};

struct array {
    struct mcomp_region_info info;
    uint64_t elements, element_bytes;
    char *record_text;         /* owned; a record's fields as a Python list, or NULL if the elements are plain */
    struct npy_field *tree;    /* owned; the element's type */
    struct array_field *field; /* owned */
    size_t fields;
    uint64_t values;     /* in an element, over all fields */
    uint64_t node_bytes; /* A read that crosses no multiple of this address needs one node. For a table, a row's size */
    struct table_rows *table;       /* owned; NULL unless this is a table */
    struct mcomp_region *region;    /* owned; NULL in a snapshot, and for a table */
    struct snapshot_reader *reader; /* borrowed; NULL in a grid */
    uint32_t timeout_ms;
};

/** Open an array. The caller calls array_close() in any case.
 *  Errors: NOT_FOUND; FAILED_PRECONDITION if the region is no array; DATA_LOSS if its fields are unknown; those of
 *  reading. */
MUST_CHECK enum mcomp_status array_open(struct array *array, struct mcomp *grid, const char *name, uint32_t timeout_ms,
                                        struct err *err);
MUST_CHECK enum mcomp_status array_open_in_snapshot(struct array *array, struct snapshot_reader *reader,
                                                    const char *name, struct err *err);
/** Opens a table as table_rows_open() does. It has no rows until array_set_table_rows() is called. */
MUST_CHECK enum mcomp_status array_open_table(struct array *array, struct mcomp *grid, struct snapshot_reader *reader,
                                              const char *region, uint32_t timeout_ms, struct err *err);
void array_close(struct array *array);

/** Sets the shape of a table whose rows have been counted. */
void array_set_table_rows(struct array *array, uint64_t rows);

/** Reads `bytes` bytes at an offset in the array. In a table, they must be within one listed row.
 *  Errors: those of mcomp_region_read(), snapshot_reader_read() or table_rows_read(). */
MUST_CHECK enum mcomp_status array_read(const struct array *array, uint64_t offset, uint64_t bytes, void *to,
                                        struct err *err);

/** Returns the number of rows, which are the indices of the first axis. */
static inline uint64_t array_rows(const struct array *array)
{
    return array->info.dimensions ? array->info.shape[0] : 1;
}

/** Returns the number of elements in a row. */
static inline uint64_t array_row_elements(const struct array *array)
{
    return array->table ? array->table->format.width : array->elements / array_rows(array);
}

/** Returns the number of elements to read at a time. */
static inline uint64_t array_block_elements(const struct array *array)
{
    return array->element_bytes < ARRAY_BLOCK_BYTES ? ARRAY_BLOCK_BYTES / array->element_bytes : 1;
}

/** Returns the offset in an element of the field's value with this number. */
static inline uint64_t array_value_offset(const struct array_field *field, uint64_t number)
{
    uint64_t offset = field->offset;
    for (uint32_t axis = field->dimensions; axis-- > 1; number /= field->shape[axis])
        offset += number % field->shape[axis] * field->stride[axis];
    return offset + number * field->stride[0];
}

/** Formats a position in C order as an index, such as "2, 7". Returns `text`. */
const char *array_format_index(const uint64_t *shape, uint32_t dimensions, uint64_t position,
                               char text[ARRAY_INDEX_BYTES]);

/** Returns the same as a list of numbers, or NULL if out of memory. */
json_t *array_index_json(const uint64_t *shape, uint32_t dimensions, uint64_t position);

/** Returns the name of a field's value, such as "pts.x[2]", or NULL if out of memory. */
json_t *array_value_name_json(const struct array_field *field, uint64_t number);

/** Returns {"name", "type", "shape", "length", "nodes"}, or NULL if out of memory. A table also has "ids", their type.
 *  Its "type" and "length" are those of the stored weights. */
json_t *array_describe(const struct array *array);

#endif
