/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/table_rows.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/name.h"
#include "client/table/table.h"
#include "core/regions/format.h"

#define BATCH_BYTES (2u << 20)
#define BATCH_ROWS_MAX 16384u

static enum mcomp_status report_no_memory(struct err *err)
{
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

/** Copies the error of a client call to `err`, if the call has failed. */
static enum mcomp_status check_call(enum mcomp_status status, const struct mcomp_error *error, struct err *err)
{
    return status == MCOMP_OK ? status : err_set(err, status, "%s", error->text);
}

const char *table_id_type_name(const struct table_format *format)
{
    return format->id_type == TABLE_TEXT ? "str" : format->id_type == TABLE_INT64 ? "int64" : "uint64";
}

const char *table_weight_type_name(const struct table_format *format)
{
    return format->weight_type == TABLE_FLOAT32   ? "float32"
           : format->weight_type == TABLE_FLOAT16 ? "float16"
                                                  : "bfloat16";
}

/* ---- opening ---- */

static enum mcomp_status open_live(struct table_rows *rows, struct mcomp *grid, const char *region, struct err *err)
{
    struct mcomp_error error;
    const char *name = NAME_SHOWN(region) + strlen(REGION_DICT_PREFIX);
    if (check_call(mcomp_table_open(grid, name, &rows->live, rows->timeout_ms, &error), &error, err) != MCOMP_OK)
        return err->code;
    rows->format = rows->live->format;
    for (uint64_t hash = 0; hash <= UINT32_MAX;) {
        const struct part_location part = location_find_part(&rows->live->dict.location, (uint32_t)hash);
        rows->is_on_node[part.part.address / mcomp_segment_size(grid)] = true;
        hash = part.range.last + UINT64_C(1);
    }
    return MCOMP_OK;
}

enum mcomp_status table_rows_open(struct table_rows *rows, struct mcomp *grid, struct snapshot_reader *reader,
                                  const char *region, uint32_t timeout_ms, struct err *err)
{
    *rows = (struct table_rows){.timeout_ms = timeout_ms};
    if (strncmp(region, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the region of a table is " REGION_DICT_PREFIX "NAME");
    if (!reader)
        return open_live(rows, grid, region, err);
    if (!(rows->stored = malloc(sizeof *rows->stored)))
        return report_no_memory(err);
    if (stored_table_open(rows->stored, reader, region, err) != MCOMP_OK)
        return err->code;
    rows->format = rows->stored->format;
    for (uint32_t i = 0; i < rows->stored->part_count; i++)
        rows->is_on_node[rows->stored->parts[i].address / snapshot_reader_header(reader)->segment_size] = true;
    return MCOMP_OK;
}

void table_rows_close(struct table_rows *rows)
{
    mcomp_table_close(rows->live);
    free(rows->stored);
    free(rows->list);
    free(rows->texts);
}

/* ---- ids ---- */

static struct table_id get_id(const struct table_rows *rows, size_t row)
{
    const uint8_t *at = rows->texts ? (const uint8_t *)rows->texts[row] : rows->list + row * TABLE_INTEGER_BYTES;
    return table_next_id(&rows->format, &at);
}

static int compare_unsigned(const void *a, const void *b)
{
    return (le64_get(a) > le64_get(b)) - (le64_get(a) < le64_get(b));
}

static int compare_signed(const void *a, const void *b)
{
    return ((int64_t)le64_get(a) > (int64_t)le64_get(b)) - ((int64_t)le64_get(a) < (int64_t)le64_get(b));
}

static int compare_texts(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static int compare_ids(const struct table_format *format, struct table_id a, struct table_id b)
{
    if (format->id_type != TABLE_TEXT)
        return format->id_type == TABLE_INT64 ? compare_signed(a.data, b.data) : compare_unsigned(a.data, b.data);
    const int order = memcmp(a.data, b.data, a.bytes < b.bytes ? a.bytes : b.bytes);
    return order ? order : (int)a.bytes - (int)b.bytes;
}

int table_rows_compare(const struct table_rows *a, size_t a_row, const struct table_rows *b, size_t b_row)
{
    return compare_ids(&a->format, get_id(a, a_row), get_id(b, b_row));
}

static enum mcomp_status sort_ids(struct table_rows *rows, struct err *err)
{
    const uint8_t *at = rows->list;
    if (rows->count == 0)
        return MCOMP_OK;
    if (rows->format.id_type != TABLE_TEXT) {
        qsort(rows->list, rows->count, TABLE_INTEGER_BYTES,
              rows->format.id_type == TABLE_INT64 ? compare_signed : compare_unsigned);
        return MCOMP_OK;
    }
    if (!(rows->texts = calloc(rows->count, sizeof *rows->texts)))
        return report_no_memory(err);
    for (size_t i = 0; i < rows->count; i++)
        rows->texts[i] = (const char *)table_next_id(&rows->format, &at).data;
    qsort(rows->texts, rows->count, sizeof *rows->texts, compare_texts);
    return MCOMP_OK;
}

size_t table_rows_find(const struct table_rows *rows, struct table_id id, bool *is_equal)
{
    size_t low = 0;
    for (size_t high = rows->count; low < high;) {
        const size_t middle = low + (high - low) / 2;
        if (compare_ids(&rows->format, get_id(rows, middle), id) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *is_equal = low < rows->count && compare_ids(&rows->format, get_id(rows, low), id) == 0;
    return low;
}

json_t *table_rows_id_json(const struct table_rows *rows, size_t row)
{
    const struct table_id id = get_id(rows, row);
    return rows->format.id_type == TABLE_TEXT    ? json_stringn((const char *)id.data, id.bytes)
           : rows->format.id_type == TABLE_INT64 ? json_sprintf("%" PRId64, (int64_t)le64_get(id.data))
                                                 : json_sprintf("%" PRIu64, le64_get(id.data));
}

void table_rows_add_id(const struct table_rows *rows, size_t row, json_t *object)
{
    char key[sizeof "18446744073709551615"];
    snprintf(key, sizeof key, "%zu", row);
    json_object_set_new(object, key, table_rows_id_json(rows, row));
}

/* ---- reading ---- */

/** Reads the weights of an id, and sets *is_found if its row is stored. */
static enum mcomp_status look_up(const struct table_rows *rows, struct table_id id, float *weights, bool *is_found,
                                 struct err *err)
{
    struct mcomp_error error;
    uint8_t found = 0;
    const enum mcomp_status status =
        rows->stored
            ? stored_table_get(rows->stored, id, weights, err)
            : check_call(table_gather(rows->live, &id, 1, weights, &found, rows->timeout_ms, &error), &error, err);
    *is_found = rows->stored ? status == MCOMP_OK : found;
    return rows->stored && status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

enum mcomp_status table_rows_read(const struct table_rows *rows, size_t row, float *weights, struct err *err)
{
    bool is_found;
    if (look_up(rows, get_id(rows, row), weights, &is_found, err) != MCOMP_OK)
        return err->code;
    return is_found ? MCOMP_OK : err_set(err, MCOMP_ABORTED, "a row has just been removed: try again");
}

struct id_writer {
    struct table_rows *rows;
    size_t bytes, capacity; /* The used and allocated size of rows->list. */
    bool lacks_memory;
};

/** Implements stored_row_visitor: appends the id to the list. */
static void append_id(void *arg, struct table_id id, const float *weights UNUSED)
{
    struct id_writer *writer = arg;
    struct table_rows *rows = writer->rows;
    if (writer->bytes + id.bytes >= writer->capacity) {
        const size_t capacity = 2 * (writer->bytes + id.bytes);
        uint8_t *grown = realloc(rows->list, capacity);
        writer->lacks_memory |= !grown;
        if (!grown)
            return;
        rows->list = grown;
        writer->capacity = capacity;
    }
    writer->bytes = (size_t)(table_put_id(&rows->format, rows->list + writer->bytes, id) - rows->list);
    rows->count++;
}

enum mcomp_status table_rows_list(struct table_rows *rows, const struct table_id *only, struct err *err)
{
    struct id_writer writer = {.rows = rows};
    enum mcomp_status status;
    if (only) {
        float weights[TABLE_WIDTH_MAX];
        bool is_found;
        status = look_up(rows, *only, weights, &is_found, err);
        if (is_found)
            append_id(&writer, *only, weights);
    } else if (rows->stored) {
        status = stored_table_visit(rows->stored, false, append_id, &writer, err);
    } else {
        struct table_listing listing;
        struct mcomp_error error;
        status = check_call(table_list_ids(rows->live, &listing, rows->timeout_ms, &error), &error, err);
        rows->list = listing.bytes;
        rows->count = listing.count;
        listing.bytes = NULL;
        table_listing_free(&listing);
    }
    return status != MCOMP_OK ? status : writer.lacks_memory ? report_no_memory(err) : sort_ids(rows, err);
}

struct row_walk {
    const struct table_rows *rows;
    table_row_visitor *visit;
    void *arg;
};

/** Implements stored_row_visitor: passes the row on with its number. */
static void visit_stored_row(void *arg, struct table_id id, const float *weights)
{
    const struct row_walk *walk = arg;
    bool is_listed;
    const size_t row = table_rows_find(walk->rows, id, &is_listed);
    if (is_listed)
        walk->visit(walk->arg, row, weights);
}

enum mcomp_status table_rows_visit(const struct table_rows *rows, table_row_visitor *visit, void *arg, struct err *err)
{
    if (rows->stored)
        return stored_table_visit(rows->stored, true, visit_stored_row, &(struct row_walk){rows, visit, arg}, err);
    const size_t width = rows->format.width, fitting = BATCH_BYTES / sizeof(float) / width;
    const size_t batch = fitting < BATCH_ROWS_MAX ? fitting : BATCH_ROWS_MAX;
    struct table_id *ids = calloc(batch, sizeof *ids);
    float *weights = calloc(batch * width, sizeof *weights);
    uint8_t found[BATCH_ROWS_MAX];
    struct mcomp_error error;
    enum mcomp_status status = ids && weights ? MCOMP_OK : report_no_memory(err);
    for (size_t first = 0; ids && weights && first < rows->count && status == MCOMP_OK; first += batch) {
        const size_t count = rows->count - first < batch ? rows->count - first : batch;
        for (size_t i = 0; i < count; i++)
            ids[i] = get_id(rows, first + i);
        status =
            check_call(table_gather(rows->live, ids, count, weights, found, rows->timeout_ms, &error), &error, err);
        for (size_t i = 0; i < count && status == MCOMP_OK; i++)
            if (found[i])
                visit(arg, first + i, weights + i * width);
    }
    free(ids);
    free(weights);
    return status;
}
