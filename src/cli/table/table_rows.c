/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/table_rows.h"

#include <stdlib.h>

#include "base/minmax.h"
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

const char *table_optimizer_name(const struct table_format *format)
{
    static const char *const names[] = {"none", "sgd", "adagrad", "rowwise-adagrad", "adam"};
    return names[format->optimizer];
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
    id_heap_free(&rows->head);
    id_heap_free(&rows->tail);
}

/* ---- ids ---- */

static struct table_id get_id(const struct table_rows *rows, size_t row)
{
    if (row >= rows->start && row - rows->start < rows->head.count)
        return rows->head.ids[row - rows->start].id;
    MC_ASSERT(row < rows->stop && rows->stop - row <= rows->tail.count);
    return rows->tail.ids[rows->tail.count - (rows->stop - row)].id;
}

json_t *table_rows_id_json(const struct table_rows *rows, size_t row)
{
    return id_json(&rows->format, get_id(rows, row));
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

struct live_scan {
    const struct table_rows *rows;
    table_row_visitor *visit;
    void *arg;
    size_t batch;
    float *weights; /* For `batch` rows, or NULL if the visitor needs none. */
};

/** Implements table_id_visitor. */
static enum mcomp_status visit_live_rows(void *arg, struct table_id *ids, size_t count, struct mcomp_error *error)
{
    const struct live_scan *scan = arg;
    const struct table_rows *rows = scan->rows;
    uint8_t found[BATCH_ROWS_MAX];
    for (size_t length; count > 0; ids += length, count -= length) {
        length = MIN(count, scan->batch);
        if (scan->weights &&
            table_gather(rows->live, ids, length, scan->weights, found, rows->timeout_ms, error) != MCOMP_OK)
            return error->status;
        for (size_t i = 0; i < length; i++)
            if (!scan->weights || found[i])
                scan->visit(scan->arg, ids[i], scan->weights ? scan->weights + i * rows->format.width : NULL);
    }
    return MCOMP_OK;
}

enum mcomp_status table_rows_visit(const struct table_rows *rows, bool needs_weights, table_row_visitor *visit,
                                   void *arg, struct err *err)
{
    if (rows->stored)
        return stored_table_visit(rows->stored, (struct hash_range){0, UINT32_MAX}, needs_weights, visit, arg, err);
    const size_t fitting = BATCH_BYTES / sizeof(float) / rows->format.width;
    struct live_scan scan = {rows, visit, arg, MIN(fitting, BATCH_ROWS_MAX), NULL};
    struct mcomp_error error;
    if (needs_weights && !(scan.weights = malloc(BATCH_BYTES)))
        return report_no_memory(err);
    const enum mcomp_status status = table_scan_ids(rows->live, visit_live_rows, &scan, rows->timeout_ms, &error);
    free(scan.weights);
    return check_call(status, &error, err);
}

/* ---- listing ---- */

struct listing {
    struct table_rows *rows;
    struct table_id first, end;
};

/** Implements table_row_visitor. */
static void list_id(void *arg, struct table_id row_id, const float *weights UNUSED)
{
    const struct listing *listing = arg;
    struct table_rows *rows = listing->rows;
    const struct ordered_id id = id_order(&rows->format, row_id);
    rows->count++;
    if (listing->first.bytes && id_compare(id, id_order(&rows->format, listing->first)) < 0)
        rows->start++;
    else
        id_heap_add(&rows->head, id);
    if (!listing->end.bytes || id_compare(id, id_order(&rows->format, listing->end)) < 0) {
        rows->stop++;
        id_heap_add(&rows->tail, id);
    }
}

enum mcomp_status table_rows_list(struct table_rows *rows, struct table_id first, size_t head, struct table_id end,
                                  size_t tail, struct err *err)
{
    rows->head.limit = head;
    rows->tail = (struct id_heap){.limit = tail, .keeps_greatest = true};
    if (table_rows_visit(rows, false, list_id, &(struct listing){rows, first, end}, err) != MCOMP_OK ||
        id_heap_sort(&rows->head, err) != MCOMP_OK)
        return err->code;
    return id_heap_sort(&rows->tail, err);
}

enum mcomp_status table_rows_list_one(struct table_rows *rows, struct table_id id, struct err *err)
{
    float weights[TABLE_WIDTH_MAX];
    bool is_found;
    if (look_up(rows, id, weights, &is_found, err) != MCOMP_OK)
        return err->code;
    rows->head.limit = 1;
    if (is_found)
        list_id(&(struct listing){.rows = rows}, id, NULL);
    return id_heap_sort(&rows->head, err);
}
