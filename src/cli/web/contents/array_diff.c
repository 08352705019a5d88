/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/array_diff.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/array/array.h"

#define TIMEOUT_MS 20000u
#define TEXT_BYTES_MAX 200u

struct differ {
    struct array before, after;
    const struct diff_request *request;
    uint64_t row_elements;
    uint64_t changed, changed_values, changed_rows, last_row;
    uint64_t not_finite; /* number of values that were finite, and no longer are */
    json_t *ranges, *values, *first_not_finite;
    json_t *range; /* borrowed; the range that ends with `last_row`, or NULL if it is not listed */
};

static bool are_comparable(const struct array *a, const struct array *b)
{
    const uint32_t dimensions = a->info.dimensions;
    return strcmp(a->info.type, b->info.type) == 0 &&
           (!a->record_text || strcmp(a->record_text, b->record_text) == 0) && dimensions == b->info.dimensions &&
           (dimensions == 0 || memcmp(a->info.shape + 1, b->info.shape + 1, (dimensions - 1) * sizeof(uint64_t)) == 0);
}

static void count_row(struct differ *differ, uint64_t row)
{
    if (differ->changed_rows && row == differ->last_row)
        return;
    if (differ->changed_rows == 0 || row > differ->last_row + 1) {
        const size_t count = json_array_size(differ->ranges);
        if (count < (differ->request->lists_all_rows ? DETAILS_ROWS_MAX : DETAILS_MAX))
            json_array_append_new(differ->ranges, json_pack("[I, I]", (json_int_t)row, (json_int_t)row));
        differ->range = json_array_get(differ->ranges, count);
    }
    json_integer_set(json_array_get(differ->range, 1), (json_int_t)row);
    differ->last_row = row;
    differ->changed_rows++;
}

/** Describes the change of a field's value with this number, in the element at `position`. */
static json_t *value_json(const struct array *array, const struct array_field *field, uint64_t position,
                          uint64_t number, const uint8_t *before, const uint8_t *after)
{
    const uint64_t column = field->column + number;
    char index[ARRAY_INDEX_BYTES];
    return json_pack("{s:I, s:s, s:o, s:o, s:o}", "column", (json_int_t)column, "index",
                     array_format_index(array->info.shape, array->info.dimensions, position, index), "field",
                     array_value_name_json(field, number), "before", element_json(&field->type, before, TEXT_BYTES_MAX),
                     "after", element_json(&field->type, after, TEXT_BYTES_MAX));
}

static bool stops_being_finite(const struct element_type *type, const uint8_t *before, const uint8_t *after)
{
    return element_is_numeric(type) && !isfinite(element_get(type, after)) && isfinite(element_get(type, before));
}

/** Counts an element whose bytes differ, unless only its padding does, and lists its values that belong on the page. */
static void add_element(struct differ *differ, uint64_t position, const uint8_t *before, const uint8_t *after)
{
    const struct array *array = &differ->after;
    bool differs = false;
    for (const struct array_field *field = array->field; field < array->field + array->fields; field++) {
        for (uint64_t i = 0; i < field->count; i++) {
            const uint64_t offset = array_value_offset(field, i);
            if (memcmp(before + offset, after + offset, field->type.bytes) == 0)
                continue;
            differs = true;
            if (details_is_on_page(differ->changed_values++, differ->request->page))
                json_array_append_new(differ->values,
                                      value_json(array, field, position, i, before + offset, after + offset));
            if (stops_being_finite(&field->type, before + offset, after + offset) && differ->not_finite++ == 0)
                differ->first_not_finite = value_json(array, field, position, i, before + offset, after + offset);
        }
    }
    differ->changed += differs;
    if (differs)
        count_row(differ, position / differ->row_elements);
}

/** Returns the first element from `first` on that can differ: an array that has not moved differs only in changed
 * pages. */
static uint64_t skip_unchanged(const struct differ *differ, const struct changes *changes, uint64_t first, size_t *hint)
{
    const uint64_t base = differ->after.info.address, size = differ->after.element_bytes;
    if (base != differ->before.info.address)
        return first;
    const uint64_t page = changes_next_page(changes, base + first * size, hint);
    return page > base + first * size ? (page - base) / size : first;
}

static enum mcomp_status compare_elements(struct differ *differ, const struct changes *changes, uint64_t elements,
                                          struct err *err)
{
    const uint64_t size = differ->after.element_bytes, block = array_block_elements(&differ->after);
    uint8_t *before = malloc(2 * block * size);
    size_t hint = 0;
    if (!before)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    uint8_t *after = before + block * size;
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t first = 0; status == MCOMP_OK && (first = skip_unchanged(differ, changes, first, &hint)) < elements;
         first += block) {
        const uint64_t count = MIN(elements - first, block);
        status = array_read(&differ->before, first * size, count * size, before, err);
        if (status == MCOMP_OK)
            status = array_read(&differ->after, first * size, count * size, after, err);
        if (status != MCOMP_OK || memcmp(before, after, count * size) == 0)
            continue;
        for (uint64_t i = 0; i < count; i++)
            if (memcmp(before + i * size, after + i * size, size) != 0)
                add_element(differ, first + i, before + i * size, after + i * size);
    }
    free(before);
    return status;
}

static enum mcomp_status add_differences(struct differ *differ, const struct changes *changes, json_t *json,
                                         struct err *err)
{
    const uint64_t elements = MIN(differ->before.elements, differ->after.elements);
    differ->row_elements = array_row_elements(&differ->after);
    differ->ranges = json_array();
    differ->values = json_array();
    const enum mcomp_status status = compare_elements(differ, changes, elements, err);
    json_object_update_new(json, json_pack("{s:I, s:I, s:I, s:o, s:o, s:I, s:o?}", "elements", (json_int_t)elements,
                                           "changed", (json_int_t)differ->changed, "changed_rows",
                                           (json_int_t)differ->changed_rows, "ranges", differ->ranges, "values",
                                           differ->values, "not_finite", (json_int_t)differ->not_finite,
                                           "first_not_finite", differ->first_not_finite));
    json_object_set_new(json, "has_more",
                        json_boolean(details_has_more(differ->changed_values, differ->request->page)));
    return status;
}

/** Like array_open(), but leaves array->fields at 0 if there is no such array. */
static enum mcomp_status open_if_present(struct array *array, const struct past_state *moment, const char *name,
                                         struct err *err)
{
    const enum mcomp_status status = array_open(array, moment->grid, name, TIMEOUT_MS, err);
    return status == MCOMP_NOT_FOUND || status == MCOMP_FAILED_PRECONDITION ? MCOMP_OK : status;
}

enum mcomp_status array_diff(const struct past_state_pair *moments, const struct diff_request *request, json_t **json,
                             struct err *err)
{
    struct differ differ = {.request = request};
    enum mcomp_status status = open_if_present(&differ.before, moments->from, request->name, err);
    if (status == MCOMP_OK)
        status = open_if_present(&differ.after, moments->to, request->name, err);
    if (status == MCOMP_OK) {
        const bool is_comparable =
            differ.before.fields && differ.after.fields && are_comparable(&differ.before, &differ.after);
        *json =
            json_pack("{s:o?, s:o?, s:b}", "before", differ.before.fields ? array_describe(&differ.before) : NULL,
                      "after", differ.after.fields ? array_describe(&differ.after) : NULL, "comparable", is_comparable);
        if (is_comparable)
            status = add_differences(&differ, moments->changes, *json, err);
    }
    array_close(&differ.before);
    array_close(&differ.after);
    return status;
}
