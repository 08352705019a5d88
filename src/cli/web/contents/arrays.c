/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/arrays.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/units.h"
#include "cli/array/index.h"
#include "cli/array/summary.h"
#include "cli/output/output.h"
#include "cli/table/id_index.h"
#include "core/regions/format.h"

#define SUMMARY_TIMEOUT_MS 10000u
#define PAGE_TIMEOUT_MS 1000u /* a node that takes longer is skipped */
#define PAGE_ROWS 16u
#define PAGE_COLUMNS 8u
#define VALUE_BYTES_MAX 1024u /* bytes of a string that are read */
#define TEXT_BYTES_MAX 200u
#define WINDOW_BYTES 8192u
#define INDEX_BYTES 1024u

typedef enum mcomp_status array_handler(struct array *array, const struct web_query *query, json_t **json,
                                        struct err *err);

/** Opens a table. A served snapshot cannot read one, so a past state's file is opened as *reader instead. */
static enum mcomp_status open_table(struct array *array, struct mcomp *grid, const struct web_query *query,
                                    const char *name, struct snapshot_reader **reader, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    if (!name_encode(name, stored))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "name: " NAME_RULE_TEXT);
    if (query->snapshot && snapshot_reader_open(reader, query->snapshot, err) != MCOMP_OK)
        return err_wrap(err, MCOMP_UNAVAILABLE, "the snapshot cannot be read");
    return array_open_table(array, grid, *reader, stored, SUMMARY_TIMEOUT_MS, err);
}

static enum mcomp_status handle_array(struct mcomp *grid, const struct web_query *query, array_handler *handler,
                                      json_t **json, struct err *err)
{
    struct array array = {0};
    struct snapshot_reader *reader = NULL;
    const char *name = query_require(query, "name", err);
    if (!name)
        return err->code;
    enum mcomp_status status = query_get(query, "table") ? open_table(&array, grid, query, name, &reader, err)
                                                         : array_open(&array, grid, name, SUMMARY_TIMEOUT_MS, err);
    if (status == MCOMP_OK)
        status = handler(&array, query, json, err);
    if (status == MCOMP_OK && !array.table)
        json_object_set_new(*json, "id", output_json_value(array.info.id));
    if (status == MCOMP_NOT_FOUND || (array.info.name[0] && !array.info.type[0])) {
        json_decref(*json);
        *json = json_pack("{s:b}", "missing", true);
        status = MCOMP_OK;
    }
    array_close(&array);
    snapshot_reader_close(reader);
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

static json_t *table_options_json(const struct table_format *format)
{
    return json_pack("{s:i, s:s, s:s, s:s, s:f, s:f, s:[f, f], s:f, s:o, s:b}", "width", (int)format->width, "ids",
                     table_id_type_name(format), "dtype", table_weight_type_name(format), "optimizer",
                     table_optimizer_name(format), "lr", format->learning_rate, "eps", format->epsilon, "betas",
                     format->beta1, format->beta2, "scale", format->scale, "seed",
                     json_sprintf("%" PRIu64, format->seed), "track_idle", format->track_idle);
}

/** Implements array_handler. */
static enum mcomp_status describe_options(struct array *array, const struct web_query *query UNUSED, json_t **json,
                                          struct err *err)
{
    if (!array->table)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "only a table has options");
    *json = table_options_json(&array->table->format);
    return MCOMP_OK;
}

enum mcomp_status arrays_get_options(struct mcomp *grid, const struct web_query *query, json_t **json, struct err *err)
{
    return handle_array(grid, query, describe_options, json, err);
}

/** Returns the field that has a record's value with this number. */
static const struct array_field *find_field(const struct array *array, uint64_t value)
{
    const struct array_field *field = array->field;
    while (value >= field->column + field->count)
        field++;
    return field;
}

/** Implements array_handler. */
static enum mcomp_status read_value(struct array *array, const struct web_query *query, json_t **json, struct err *err)
{
    const char *text = query_require(query, "number", err);
    uint64_t number;
    if (!text)
        return err->code;
    if (units_parse_integer(text, &number, err) != MCOMP_OK || number / array->values >= array->elements)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "number: the array has no such value");
    const struct array_field *field = find_field(array, number % array->values);
    const uint64_t offset = number / array->values * array->element_bytes +
                            array_value_offset(field, number % array->values - field->column);
    uint8_t *value = malloc(field->type.bytes);
    if (!value)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    const enum mcomp_status status = array_read(array, offset, field->type.bytes, value, err);
    if (status == MCOMP_OK)
        *json = json_pack("{s:o}", "value", element_json(&field->type, value, SIZE_MAX));
    free(value);
    return status;
}

enum mcomp_status arrays_get_value(struct mcomp *grid, const struct web_query *query, json_t **json, struct err *err)
{
    return handle_array(grid, query, read_value, json, err);
}

/* ---- elements ---- */

/** A page of the table of elements. */
struct element_page {
    struct array *array;
    uint64_t shape[INDEX_AXES_MAX]; /* the axes of the rows, and then the columns */
    uint32_t axes;                  /* The number of axes that count as rows. */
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

/** Copies an index without brackets around it. With `joins_digits`, leaves out what may separate thousands,
 *  except for commas, which always separate axes. */
static void clean_index(const char *text, bool joins_digits, char index[INDEX_BYTES])
{
    const size_t start = strspn(text, " [");
    size_t used = 0;
    for (const char *at = text + start; *at && strcmp(at, "]") != 0 && used + 1 < INDEX_BYTES; at++) {
        const bool is_separator =
            used && isdigit((unsigned char)at[-1]) && strchr(". '", *at) && strspn(at + 1, "0123456789") == 3;
        if (!joins_digits || !is_separator)
            index[used++] = *at;
    }
    index[used] = '\0';
}

/** Returns true if the text is one number with commas between its thousands, such as "199,999". */
static bool has_grouped_digits(const char *text)
{
    const size_t first = strspn(text, "0123456789");
    const char *at = text + first;
    while (*at == ',' && strspn(at + 1, "0123456789") == 3)
        at += 4;
    return first >= 1 && first <= 3 && at > text + first && !*at;
}

/** Parses an array's index. One that NumPy would refuse may have separators in its numbers. */
static enum mcomp_status parse_index(const struct element_page *page, const char *text, uint32_t dimensions,
                                     struct slice *slices, struct err *err)
{
    char index[INDEX_BYTES];
    clean_index(text, false, index);
    if (index_parse(index, page->shape, dimensions, slices, err) == MCOMP_OK)
        return MCOMP_OK;
    clean_index(text, true, index);
    if (index_parse(index, page->shape, dimensions, slices, err) == MCOMP_OK)
        return MCOMP_OK;
    if (has_grouped_digits(index))
        (void)err_wrap(err, err->code, "a comma separates axes, so leave it out if %s is one number. Otherwise", index);
    return err->code;
}

/** Sets where an array's page starts. */
static enum mcomp_status find_array_start(struct element_page *page, const char *text, struct err *err)
{
    const uint32_t dimensions = page->array->info.dimensions + (page->array->record_text != NULL);
    struct slice slices[INDEX_AXES_MAX] = {0};
    if (parse_index(page, text, dimensions, slices, err) != MCOMP_OK)
        return err->code;
    for (uint32_t axis = 0; axis < dimensions; axis++)
        if (slices[axis].count == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "the slice of axis %" PRIu32 " is empty", axis);
    for (uint32_t axis = 0; axis < page->axes; axis++)
        page->row = page->row * page->shape[axis] + slices[axis].start;
    page->column = slices[page->axes].start;
    return MCOMP_OK;
}

/** Sets where a table's page starts, and lists its ids and the first of its neighbours. Adds "start_id" to `json` and,
 *  if that id has no row, "next_id". */
static enum mcomp_status find_table_start(struct element_page *page, const char *text, json_t *json, struct err *err)
{
    struct table_rows *rows = page->array->table;
    struct id_index index;
    if (id_index_parse(&rows->format, text, &index, err) != MCOMP_OK)
        return err->code;
    if (index.columns.count == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the slice of the columns is empty");
    const struct table_id first = id_bound_get(&index.first);
    if (table_rows_list(rows, first, PAGE_ROWS + 1, first, PAGE_ROWS, err) != MCOMP_OK)
        return err->code;
    array_set_table_rows(page->array, page->shape[0] = rows->count);
    page->row = rows->start;
    page->column = index.columns.start;
    if (first.bytes)
        json_object_set_new(json, "start_id", id_json(&rows->format, first));
    if (rows->head.count && (index.is_range || id_compare(rows->head.ids[0], id_order(&rows->format, first)) == 0))
        return MCOMP_OK;
    if (rows->head.count)
        json_object_set_new(json, "next_id", table_rows_id_json(rows, rows->start));
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s",
                   !index.is_range ? "this id is not stored"
                   : first.bytes   ? "no row with this or a greater id is stored"
                                   : "no row is stored");
}

/** Fills page->shown, and returns the headers. */
static json_t *choose_columns(struct element_page *page)
{
    const struct array *array = page->array;
    json_t *headers = json_array();
    for (uint64_t column = page->column; column < page->shape[page->axes] && page->columns < PAGE_COLUMNS; column++) {
        struct page_column *shown = &page->shown[page->columns++];
        const struct array_field *field = find_field(array, array->record_text ? column : 0);
        if (array->record_text) {
            shown->offset = array_value_offset(field, column - field->column);
            json_array_append_new(headers, array_value_name_json(field, column - field->column));
        } else {
            shown->offset = column * array->element_bytes;
            json_array_append_new(headers,
                                  array->info.dimensions > 1 ? output_json_value(column) : json_string("Value"));
        }
        shown->type = field->type;
        shown->type.bytes = MIN(field->type.bytes, VALUE_BYTES_MAX);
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
        bytes = MIN(bytes, WINDOW_BYTES);
        bytes = MIN(bytes, array->info.bytes - offset);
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
        json_t *label = page->array->table ? table_rows_id_json(page->array->table, row)
                                           : json_string(array_format_index(page->shape, page->axes, row, index));
        json_array_append_new(rows, json_pack("{s:o, s:o}", "index", label, "cells", cells));
    }
    return rows;
}

/** Returns for each of the page's columns whether it holds numbers. */
static json_t *list_numeric_columns(const struct element_page *page)
{
    json_t *list = json_array();
    for (uint64_t i = 0; i < page->columns; i++)
        json_array_append_new(list, json_boolean(element_is_numeric(&page->shown[i].type)));
    return list;
}

static void add_row_ids(const struct table_rows *table, uint64_t row, json_t *json)
{
    json_t *ids = json_object();
    table_rows_add_id(table, row < PAGE_ROWS ? 0 : row - PAGE_ROWS, ids);
    table_rows_add_id(table, row, ids);
    if (row + PAGE_ROWS < table->count)
        table_rows_add_id(table, row + PAGE_ROWS, ids);
    json_object_update_new(json, json_pack("{s:s, s:o}", "ids", table_id_type_name(&table->format), "row_ids", ids));
}

static enum mcomp_status list_elements(struct array *array, const struct web_query *query, json_t **json,
                                       struct err *err)
{
    const char *given = query_get(query, "index"), *index = given ? given : "";
    const bool has_column_axis = !array->record_text && array->info.dimensions > 1;
    struct element_page page = {
        .array = array, .axes = array->info.dimensions - has_column_axis, .failed_node = UINT64_MAX};
    memcpy(page.shape, array->info.shape, sizeof array->info.shape);
    page.shape[page.axes] = has_column_axis ? page.shape[page.axes] : array->values;
    page.row_bytes = array->element_bytes * (has_column_axis ? page.shape[page.axes] : 1);
    array->timeout_ms = PAGE_TIMEOUT_MS;
    *json = json_object();
    const enum mcomp_status status = array->table ? find_table_start(&page, index, *json, &page.failure)
                                                  : find_array_start(&page, index, &page.failure);
    json_t *axes = json_array();
    for (uint32_t axis = 0; axis < page.axes; axis++)
        json_array_append_new(axes, json_integer((json_int_t)page.shape[axis]));
    json_object_update_new(*json, json_pack("{s:o, s:I, s:I}", "axes", axes, "columns",
                                            (json_int_t)page.shape[page.axes], "column", (json_int_t)page.column));
    if (status == MCOMP_OK) {
        json_object_set_new(*json, "row", json_integer((json_int_t)page.row));
        json_object_set_new(*json, "headers", choose_columns(&page));
        json_object_set_new(*json, "numeric", list_numeric_columns(&page));
        json_object_set_new(*json, "rows", read_rows(&page));
        if (array->table)
            add_row_ids(array->table, page.row, *json);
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
