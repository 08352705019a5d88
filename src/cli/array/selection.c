/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/selection.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/table/id_index.h"

#define ABRIDGE_ABOVE 1000u /* NumPy's default threshold, in elements */
#define VALUES_MAX 1000000u
#define BYTES_MAX (64u << 20)
#define WINDOW_BYTES 65536u

/** Returns the position in the array of the selection's element with this number. */
static uint64_t find_element(const struct array *array, const struct slice *slices, const uint64_t *shown,
                             uint64_t number)
{
    uint64_t position = 0, stride = 1;
    for (uint32_t axis = array->info.dimensions; axis-- > 0; number /= shown[axis]) {
        uint64_t i = number % shown[axis];
        i += i >= SELECTION_EDGE_ITEMS ? slices[axis].count - shown[axis] : 0;
        position += (slices[axis].start + i * (uint64_t)slices[axis].step) * stride;
        stride *= array->info.shape[axis];
    }
    return position;
}

/** Reads the elements through a window, so that neighbours share a request. */
static enum mcomp_status gather(const struct array *array, const struct slice *slices, const uint64_t *shown,
                                struct selection *selection, struct err *err)
{
    const uint64_t size = array->element_bytes, width = size < WINDOW_BYTES ? WINDOW_BYTES / size : 1;
    uint8_t *window = malloc(width * size);
    selection->data = malloc(selection->count * size + 1);
    if (!window || !selection->data) {
        free(window);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t i = 0, first = 0, end = 0; i < selection->count; i++) {
        const uint64_t position = find_element(array, slices, shown, i);
        if (position < first || position >= end) {
            /* The window stays on the element's node, since others may be down. */
            const uint64_t before = (array->info.address + position * size) % array->node_bytes;
            const uint64_t back = before / size, ahead = (array->node_bytes - before) / size;
            first = position - MIN(position % width, back);
            end = position + (width - position % width < ahead ? width - position % width : ahead ? ahead : 1);
            end = MIN(end, array->elements);
            if ((status = array_read(array, first * size, (end - first) * size, window, err)) != MCOMP_OK)
                break;
        }
        memcpy(selection->data + i * size, window + (position - first) * size, size);
    }
    free(window);
    return status;
}

/** Parses an index into a table, and lists as many of its rows as a selection can show. */
static enum mcomp_status list_table_rows(struct array *array, const char *text, bool may_abridge, struct slice *slices,
                                         struct err *err)
{
    struct table_rows *rows = array->table;
    struct id_index index;
    if (id_index_parse(&rows->format, text, &index, err) != MCOMP_OK)
        return err->code;
    const size_t most = may_abridge ? ABRIDGE_ABOVE : VALUES_MAX / (index.columns.count ? index.columns.count : 1);
    const enum mcomp_status status = index.is_range
                                         ? table_rows_list(rows, id_bound_get(&index.first), most,
                                                           id_bound_get(&index.end), SELECTION_EDGE_ITEMS, err)
                                         : table_rows_list_one(rows, id_bound_get(&index.first), err);
    array_set_table_rows(array, rows->count);
    slices[0] =
        (struct slice){rows->start, rows->stop > rows->start ? rows->stop - rows->start : 0, 1, !index.is_range};
    slices[1] = index.columns;
    if (status == MCOMP_OK && slices[0].count > most && slices[1].count == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the index selects no column");
    return status;
}

enum mcomp_status selection_read(struct array *array, const char *index, bool may_abridge, struct selection *selection,
                                 struct err *err)
{
    struct slice slices[INDEX_AXES_MAX] = {0};
    uint64_t shown[INDEX_AXES_MAX], selected = 1;
    *selection = (struct selection){.count = 1};
    if ((array->table ? list_table_rows(array, index, may_abridge, slices, err)
                      : index_parse(index, array->info.shape, array->info.dimensions, slices, err)) != MCOMP_OK)
        return err->code;
    selection->rows = slices[0];
    if (slices[0].is_integer && slices[0].count == 0)
        return err_set(err, MCOMP_NOT_FOUND, "no row with this id is stored, so programs get its initial weights");
    for (uint32_t axis = 0; axis < array->info.dimensions; axis++)
        selected *= slices[axis].count;
    for (uint32_t axis = 0; axis < array->info.dimensions; axis++) {
        const uint64_t count = slices[axis].count, edges = 2 * SELECTION_EDGE_ITEMS;
        shown[axis] = may_abridge && selected > ABRIDGE_ABOVE && count > edges ? edges : count;
        selection->count *= shown[axis];
        if (slices[axis].is_integer)
            continue;
        selection->shape[selection->dimensions] = count;
        selection->shown[selection->dimensions++] = shown[axis];
    }
    if (selection->count * array->values > VALUES_MAX || selection->count * array->element_bytes > BYTES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the index selects more than 1,000,000 values or 64 MiB: select fewer, or write the array to a "
                       "file with '%s'",
                       array->table ? "mcomp table save" : "mcomp save --npy");
    return gather(array, slices, shown, selection, err);
}

/** Converts an array of values of one type, and advances *data past it. */
static json_t *values_json(const struct npy_field *type, const uint64_t *shape, uint32_t dimensions,
                           const uint8_t **data)
{
    if (dimensions > 0) {
        json_t *list = json_array();
        for (uint64_t i = 0; i < shape[0] && list; i++) {
            if (json_array_append_new(list, values_json(type, shape + 1, dimensions - 1, data)) != 0) {
                json_decref(list);
                list = NULL;
            }
        }
        return list;
    }
    const uint8_t *value = *data;
    *data += type->bytes;
    if (type->type[0]) {
        const struct element_type plain = element_type_parse(type->type);
        return element_json(&plain, value, SIZE_MAX);
    }
    json_t *record = json_object();
    for (const struct npy_field *field = type->first; field && record; field = field->next) {
        const uint8_t *at = value + field->offset;
        json_t *member = values_json(field, field->shape, field->dimensions, &at);
        if (json_object_setn_new(record, field->name, field->name_bytes, member) != 0) {
            json_decref(record);
            record = NULL;
        }
    }
    return record;
}

json_t *selection_json(const struct array *array, const struct selection *selection)
{
    const uint8_t *data = selection->data;
    return selection->count ? values_json(array->tree, selection->shape, selection->dimensions, &data) : json_array();
}
