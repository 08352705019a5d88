/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/arrays.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/array/index.h"
#include "cli/array/summary.h"
#include "cli/output/output.h"

#define SUMMARY_TIMEOUT_MS 10000u
#define PAGE_TIMEOUT_MS 1000u /* a node that takes longer is skipped */
#define PAGE_ROWS 16u
#define PAGE_COLUMNS 8u
#define VALUE_BYTES_MAX 1024u /* bytes of a string that are read */
#define TEXT_BYTES_MAX 200u
#define WINDOW_BYTES 8192u
#define INDEX_BYTES 256u

typedef enum mcomp_status array_handler(struct array *array, const struct web_query *query, json_t **json,
                                        struct err *err);

static enum mcomp_status handle_array(struct mcomp *grid, const struct web_query *query, array_handler *handler,
                                      json_t **json, struct err *err)
{
    struct array array;
    const char *name = query_require(query, "name", err);
    if (!name)
        return err->code;
    enum mcomp_status status = array_open(&array, grid, name, SUMMARY_TIMEOUT_MS, err);
    if (status == MCOMP_OK)
        status = handler(&array, query, json, err);
    if (status == MCOMP_OK)
        json_object_set_new(*json, "id", output_json_value(array.info.id));
    if (status == MCOMP_NOT_FOUND || (array.info.name[0] && !array.info.type[0])) {
        json_decref(*json);
        *json = json_pack("{s:b}", "missing", true);
        status = MCOMP_OK;
    }
    array_close(&array);
    return status;
}

static enum mcomp_status summarize(struct array *array, const struct web_query *query, json_t **json, struct err *err)
{
    const char *text = query_get(query, "field");
    uint64_t field = 0;
    if (text && units_parse_integer(text, &field, err) != MCOMP_OK)
        return err_wrap(err, MCOMP_INVALID_ARGUMENT, "field");
    return array_summarize(array, field, json, err);
}

enum mcomp_status arrays_get_summary(struct mcomp *grid, const struct web_query *query, json_t **json, struct err *err)
{
    return handle_array(grid, query, summarize, json, err);
}

/* ---- elements ---- */

/** A page of the table of elements. */
struct element_page {
    const struct array *array;
    uint64_t shape[INDEX_AXES_MAX]; /* the axes of the rows, and then the columns */
    uint32_t axes;                  /* of the rows */
    uint64_t row_bytes, row, column, columns;
    struct page_column {
        struct element_type type;
        uint64_t offset; /* in the row */
    } shown[PAGE_COLUMNS];
    uint8_t window[WINDOW_BYTES]; /* the array's bytes from `from` to `end` */
    uint64_t from, end;
    uint64_t failed_node; /* a node whose read has failed, or UINT64_MAX */
    struct err failure;
};

/** Copies an index without brackets around it. With `joins_digits`, leaves out what may separate thousands. */
static void clean_index(const char *text, bool joins_digits, char index[INDEX_BYTES])
{
    const size_t start = strspn(text, " [");
    size_t used = 0;
    for (const char *at = text + start; *at && strcmp(at, "]") != 0 && used + 1 < INDEX_BYTES; at++) {
        const bool is_separator =
            used && isdigit((unsigned char)at[-1]) && strchr(",. '", *at) && strspn(at + 1, "0123456789") == 3;
        if (!joins_digits || !is_separator)
            index[used++] = *at;
    }
    index[used] = '\0';
}

/** Sets where the page starts. An index that NumPy would refuse may have separators in its numbers. */
static enum mcomp_status find_start(struct element_page *page, const char *text, struct err *err)
{
    const uint32_t dimensions = page->array->info.dimensions + (page->array->record_text != NULL);
    struct slice slices[INDEX_AXES_MAX] = {0};
    char index[INDEX_BYTES];
    clean_index(text, false, index);
    if (index_parse(index, page->shape, dimensions, slices, err) != MCOMP_OK) {
        clean_index(text, true, index);
        if (index_parse(index, page->shape, dimensions, slices, err) != MCOMP_OK)
            return err->code;
    }
    for (uint32_t axis = 0; axis < dimensions; axis++)
        if (slices[axis].count == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "the slice of axis %" PRIu32 " is empty", axis);
    for (uint32_t axis = 0; axis < page->axes; axis++)
        page->row = page->row * page->shape[axis] + slices[axis].start;
    page->column = slices[page->axes].start;
    return MCOMP_OK;
}

/** Fills page->shown, and returns the headers. */
static json_t *choose_columns(struct element_page *page)
{
    const struct array *array = page->array;
    const struct array_field *field = array->field;
    json_t *headers = json_array();
    for (uint64_t column = page->column; column < page->shape[page->axes] && page->columns < PAGE_COLUMNS; column++) {
        struct page_column *shown = &page->shown[page->columns++];
        if (array->record_text) {
            while (column >= field->column + field->count)
                field++;
            shown->offset = array_value_offset(field, column - field->column);
            json_array_append_new(headers, array_value_name_json(field, column - field->column));
        } else {
            shown->offset = column * array->element_bytes;
            json_array_append_new(headers,
                                  array->info.dimensions > 1 ? output_json_value(column) : json_string("Value"));
        }
        shown->type = field->type;
        shown->type.bytes = field->type.bytes < VALUE_BYTES_MAX ? field->type.bytes : VALUE_BYTES_MAX;
    }
    return headers;
}

/** Returns the text of a cell, or JSON's null if it cannot be read. */
static json_t *read_cell(struct element_page *page, uint64_t row, const struct page_column *column)
{
    const struct array *array = page->array;
    const uint64_t offset = row * page->row_bytes + column->offset, address = array->info.address + offset;
    const uint64_t node = (address + column->type.bytes - 1) / array->node_bytes;
    if (offset < page->from || offset + column->type.bytes > page->end) {
        uint64_t bytes = (node + 1) * array->node_bytes - address;
        bytes = bytes < WINDOW_BYTES ? bytes : WINDOW_BYTES;
        bytes = bytes < array->info.bytes - offset ? bytes : array->info.bytes - offset;
        page->from = page->end = offset;
        if (node == page->failed_node || array_read(array, offset, bytes, page->window, &page->failure) != MCOMP_OK) {
            page->failed_node = node;
            return json_null();
        }
        page->end += bytes;
    }
    return element_json(&column->type, page->window + (offset - page->from), TEXT_BYTES_MAX);
}

static json_t *read_rows(struct element_page *page)
{
    char index[ARRAY_INDEX_BYTES];
    json_t *rows = json_array();
    for (uint64_t row = page->row; row < page->row + PAGE_ROWS && row < page->array->info.bytes / page->row_bytes;
         row++) {
        json_t *cells = json_array();
        for (uint64_t i = 0; i < page->columns; i++)
            json_array_append_new(cells, read_cell(page, row, &page->shown[i]));
        json_array_append_new(rows, json_pack("{s:s, s:o}", "index",
                                              array_format_index(page->shape, page->axes, row, index), "cells", cells));
    }
    return rows;
}

static enum mcomp_status list_elements(struct array *array, const struct web_query *query, json_t **json,
                                       struct err *err)
{
    const char *index = query_get(query, "index");
    const bool has_column_axis = !array->record_text && array->info.dimensions > 1;
    struct element_page page = {
        .array = array, .axes = array->info.dimensions - has_column_axis, .failed_node = UINT64_MAX};
    memcpy(page.shape, array->info.shape, sizeof array->info.shape);
    page.shape[page.axes] = has_column_axis ? page.shape[page.axes] : array->values;
    page.row_bytes = array->element_bytes * (has_column_axis ? page.shape[page.axes] : 1);
    array->timeout_ms = PAGE_TIMEOUT_MS;
    json_t *axes = json_array();
    for (uint32_t axis = 0; axis < page.axes; axis++)
        json_array_append_new(axes, json_integer((json_int_t)page.shape[axis]));
    *json = json_pack("{s:o, s:I}", "axes", axes, "columns", (json_int_t)page.shape[page.axes]);
    if (find_start(&page, index ? index : "", &page.failure) == MCOMP_OK) {
        json_object_set_new(*json, "row", json_integer((json_int_t)page.row));
        json_object_set_new(*json, "column", json_integer((json_int_t)page.column));
        json_object_set_new(*json, "headers", choose_columns(&page));
        json_object_set_new(*json, "rows", read_rows(&page));
        if (page.failed_node == UINT64_MAX)
            return MCOMP_OK;
    }
    *err = page.failure;
    json_object_set_new(*json, "problem", output_json_text(err->text));
    return err->code == MCOMP_NOT_FOUND ? err->code : MCOMP_OK;
}

enum mcomp_status arrays_get_elements(struct mcomp *grid, const struct web_query *query, json_t **json, struct err *err)
{
    return handle_array(grid, query, list_elements, json, err);
}
