/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/array.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "cli/data/array_region.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "core/regions/format.h"

/* ---- opening ---- */

/** Finds the region `name`, in the snapshot if array->reader is set, and otherwise in `grid`. */
static enum mcomp_status find_region(struct array *array, struct mcomp *grid, const char *name, struct err *err)
{
    struct mcomp_error error;
    if (array->reader)
        return place_find_snapshot_region(array->reader, name, &array->info, err);
    if (mcomp_region_open(grid, name, &array->region, array->timeout_ms, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    array->info = *mcomp_region_info(array->region);
    return MCOMP_OK;
}

/** Reads and parses the list of a record's fields. */
static enum mcomp_status load_record_type(struct array *array, struct mcomp *grid, struct err *err)
{
    char name[FIELDS_NAME_BYTES];
    struct array list = {.reader = array->reader, .timeout_ms = array->timeout_ms};
    snprintf(name, sizeof name, "%s" FIELDS_SUFFIX, array->info.name);
    if (!(array->record_text = calloc(NPY_FIELDS_BYTES_MAX + 1, 1)))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status status = find_region(&list, grid, name, err);
    if (status == MCOMP_OK && array_region_lists_fields(&list.info))
        status = array_read(&list, 0, list.info.bytes, array->record_text, err);
    mcomp_region_close(list.region);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return status;
    array_region_strip_aligned_suffix(array->record_text);
    array->tree = npy_parse_record(array->record_text);
    if (!array->tree || array->tree->bytes != array->element_bytes)
        return err_set(err, MCOMP_DATA_LOSS, FIELDS_MISSING_FORMAT, array->info.name);
    return MCOMP_OK;
}

/** Appends the fields that are in `node`. `field` has the name, offset and axes of the records around it. */
static bool add_fields(struct array *array, const struct npy_field *node, struct array_field field)
{
    if (field.dimensions + node->dimensions > ARRAY_FIELD_DIMENSIONS_MAX ||
        asprintf(&field.name, "%s%s%.*s", field.name, field.name[0] ? "." : "", (int)node->name_bytes, node->name) < 0)
        return false;
    text_make_utf8(field.name, strlen(field.name));
    field.offset += node->offset;
    field.count *= node->count;
    uint64_t stride = node->bytes * node->count;
    for (uint32_t i = 0; i < node->dimensions; i++) {
        field.shape[field.dimensions] = node->shape[i];
        field.stride[field.dimensions++] = stride /= node->shape[i];
    }
    if (node->type[0]) {
        field.type = element_type_parse(node->type);
        field.column = array->values;
        array->values += field.count;
        array->field[array->fields++] = field;
        return true;
    }
    bool is_added = true;
    for (const struct npy_field *child = node->first; child && is_added; child = child->next)
        is_added = add_fields(array, child, field);
    free(field.name);
    return is_added;
}

/** Sets the type and the fields from array->info. */
static enum mcomp_status load_type(struct array *array, struct mcomp *grid, struct err *err)
{
    const struct mcomp_region_info *info = &array->info;
    array->element_bytes = region_type_bytes(info->type);
    if (array->element_bytes == 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "region %s has no type and shape, so it is no array: %s",
                       info->name,
                       strncmp(info->name, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) == 0
                           ? "use 'mcomp table show' or 'mcomp dict list'"
                           : "'mcomp read' prints its bytes");
    array->elements = info->bytes / array->element_bytes;
    if (strncmp(info->type, NPY_RECORD_PREFIX, 2) == 0) {
        if (load_record_type(array, grid, err) != MCOMP_OK)
            return err->code;
    } else if ((array->tree = malloc(sizeof *array->tree))) {
        *array->tree = (struct npy_field){.name = "", .bytes = array->element_bytes, .count = 1, .nodes = 1};
        memcpy(array->tree->type, info->type, sizeof info->type);
    }
    array->field = array->tree ? calloc(array->tree->nodes, sizeof *array->field) : NULL;
    if (!array->field || !add_fields(array, array->tree, (struct array_field){.name = (char[]){""}, .count = 1}))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory, or a field of %s has more than %u dimensions",
                       info->name, ARRAY_FIELD_DIMENSIONS_MAX);
    if (array->fields == 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the records of %s have no fields: 'mcomp read' prints their bytes", info->name);
    return MCOMP_OK;
}

enum mcomp_status array_open(struct array *array, struct mcomp *grid, const char *name, uint32_t timeout_ms,
                             struct err *err)
{
    *array = (struct array){.timeout_ms = timeout_ms, .node_bytes = mcomp_segment_size(grid)};
    return find_region(array, grid, name, err) == MCOMP_OK ? load_type(array, grid, err) : err->code;
}

enum mcomp_status array_open_in_snapshot(struct array *array, struct snapshot_reader *reader, const char *name,
                                         struct err *err)
{
    *array = (struct array){.reader = reader, .node_bytes = snapshot_reader_header(reader)->segment_size};
    return find_region(array, NULL, name, err) == MCOMP_OK ? load_type(array, NULL, err) : err->code;
}

enum mcomp_status array_open_table(struct array *array, struct mcomp *grid, struct snapshot_reader *reader,
                                   const char *region, uint32_t timeout_ms, struct err *err)
{
    struct table_rows *rows = malloc(sizeof *rows);
    *array = (struct array){.table = rows};
    if (!rows)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (table_rows_open(rows, grid, reader, region, timeout_ms, err) != MCOMP_OK)
        return err->code;
    array->node_bytes = rows->format.width * sizeof(float);
    array->info = (struct mcomp_region_info){.type = "<f4", .dimensions = 2, .shape = {0, rows->format.width}};
    snprintf(array->info.name, sizeof array->info.name, "%s", region);
    return load_type(array, NULL, err);
}

void array_set_table_rows(struct array *array, uint64_t rows)
{
    array->table->count = array->info.shape[0] = rows;
    array->elements = rows * array->info.shape[1];
    array->info.bytes = rows * array->node_bytes;
}

void array_close(struct array *array)
{
    for (size_t i = 0; i < array->fields; i++)
        free(array->field[i].name);
    free(array->field);
    free(array->tree);
    free(array->record_text);
    mcomp_region_close(array->region);
    if (array->table)
        table_rows_close(array->table);
    free(array->table);
}

/* ---- reading ---- */

static enum mcomp_status read_in_row(const struct array *array, uint64_t offset, uint64_t bytes, void *to,
                                     struct err *err)
{
    float weights[TABLE_WIDTH_MAX];
    MC_ASSERT(offset % array->node_bytes + bytes <= array->node_bytes);
    if (table_rows_read(array->table, offset / array->node_bytes, weights, err) != MCOMP_OK)
        return err->code;
    memcpy(to, (const uint8_t *)weights + offset % array->node_bytes, bytes);
    return MCOMP_OK;
}

enum mcomp_status array_read(const struct array *array, uint64_t offset, uint64_t bytes, void *to, struct err *err)
{
    struct mcomp_error error;
    if (array->table)
        return read_in_row(array, offset, bytes, to, err);
    if (array->reader)
        return snapshot_reader_read(array->reader, array->info.address + offset, bytes, to, err);
    if (mcomp_region_read(array->region, offset, to, bytes, array->timeout_ms, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    return MCOMP_OK;
}

/* ---- describing ---- */

/** Returns the index along one axis of a position in C order. */
static uint64_t unravel(const uint64_t *shape, uint32_t dimensions, uint64_t position, uint32_t axis)
{
    while (--dimensions > axis)
        position /= shape[dimensions];
    return position % shape[axis];
}

const char *array_format_index(const uint64_t *shape, uint32_t dimensions, uint64_t position,
                               char text[ARRAY_INDEX_BYTES])
{
    size_t used = 0;
    text[0] = '\0';
    for (uint32_t axis = 0; axis < dimensions; axis++)
        used += (size_t)snprintf(text + used, ARRAY_INDEX_BYTES - used, "%s%" PRIu64, axis ? ", " : "",
                                 unravel(shape, dimensions, position, axis));
    return text;
}

json_t *array_index_json(const uint64_t *shape, uint32_t dimensions, uint64_t position)
{
    json_t *index = json_array();
    for (uint32_t axis = 0; axis < dimensions; axis++)
        json_array_append_new(index, json_integer((json_int_t)unravel(shape, dimensions, position, axis)));
    return index;
}

json_t *array_value_name_json(const struct array_field *field, uint64_t number)
{
    char index[ARRAY_INDEX_BYTES];
    if (field->dimensions == 0)
        return json_string(field->name);
    return json_sprintf("%s[%s]", field->name, array_format_index(field->shape, field->dimensions, number, index));
}

static json_t *describe_table(const struct array *array)
{
    const struct table_rows *rows = array->table;
    json_t *nodes = json_array();
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        if (rows->is_on_node[node])
            json_array_append_new(nodes, json_integer(node));
    return json_pack("{s:o, s:s, s:s, s:[I, I], s:I, s:o}", "name",
                     output_json_text(NAME_SHOWN(array->info.name) + strlen(REGION_DICT_PREFIX)), "type",
                     table_weight_type_name(&rows->format), "ids", table_id_type_name(&rows->format), "shape",
                     (json_int_t)rows->count, (json_int_t)rows->format.width, "length",
                     (json_int_t)array->elements * table_float_bytes(&rows->format), "nodes", nodes);
}

json_t *array_describe(const struct array *array)
{
    if (array->table)
        return describe_table(array);
    const struct mcomp_region_info *info = &array->info;
    char name[ELEMENT_NAME_BYTES];
    json_t *shape = json_array(), *nodes = json_array();
    for (uint32_t axis = 0; axis < info->dimensions; axis++)
        json_array_append_new(shape, json_integer((json_int_t)info->shape[axis]));
    for (uint64_t node = info->address / array->node_bytes; node * array->node_bytes < info->address + info->bytes;
         node++)
        json_array_append_new(nodes, json_integer((json_int_t)node));
    const char *type = array->record_text ? array->record_text : element_type_name(&array->field->type, name);
    return json_pack("{s:o, s:o, s:o, s:I, s:o}", "name", output_json_text(NAME_SHOWN(info->name)), "type",
                     output_json_bytes(type, strlen(type)), "shape", shape, "length", (json_int_t)info->bytes, "nodes",
                     nodes);
}
