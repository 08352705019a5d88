/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/table_diff.h"

#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/table/table_comparison.h"

#define PAGE_ROWS 50u
#define ROW_VALUES_MIN 4u /* changed weights that are listed for each row; more if few rows differ */

struct differ {
    struct table_comparison table;
    struct id_heap first; /* The least ids whose rows differ. */
};

/* ---- counting ---- */

/** Implements row_change_visitor. */
static void retain_id(void *arg, struct table_id id, enum row_state state UNUSED)
{
    struct differ *differ = arg;
    id_heap_add(&differ->first, id_order(differ->table.format, id));
}

static enum mcomp_status count_differences(struct differ *differ, struct err *err)
{
    if (table_comparison_run(&differ->table, retain_id, differ, err) != MCOMP_OK)
        return err->code;
    return id_heap_sort(&differ->first, err);
}

/** Implements table_row_visitor. */
static void count_row(void *arg, struct table_id id UNUSED, const float *weights UNUSED)
{
    ++*(uint64_t *)arg;
}

/** Counts the rows of a table that cannot be compared. */
static enum mcomp_status count_rows(struct array *array, struct err *err)
{
    uint64_t rows = 0;
    if (!array->fields)
        return MCOMP_OK;
    const enum mcomp_status status = table_rows_visit(array->table, false, count_row, &rows, err);
    array_set_table_rows(array, rows);
    return status;
}

/* ---- describing ---- */

/** Appends the first `limit` weights in which the rows of an id differ to `rows`. */
static enum mcomp_status list_row(const struct differ *differ, struct table_id id, uint64_t limit, json_t *rows,
                                  struct err *err)
{
    const struct element_type type = element_type_parse("<f4");
    const struct array *arrays[] = {&differ->table.before, &differ->table.after};
    bool is_stored[2];
    float weights[2][TABLE_WIDTH_MAX];
    for (size_t i = 0; i < 2; i++) {
        const enum mcomp_status status =
            arrays[i]->fields ? stored_table_get(arrays[i]->table->stored, id, weights[i], err) : MCOMP_NOT_FOUND;
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
            return status;
        is_stored[i] = status == MCOMP_OK;
    }
    json_t *values = json_array();
    uint64_t count = 0;
    for (uint32_t column = 0; column < differ->table.format->width; column++) {
        const uint8_t *before = (const uint8_t *)&weights[0][column], *after = (const uint8_t *)&weights[1][column];
        if ((is_stored[0] && is_stored[1] && memcmp(before, after, sizeof(float)) == 0) || count++ >= limit)
            continue;
        json_array_append_new(values, json_pack("{s:i, s:o?, s:o?}", "column", (int)column, "before",
                                                is_stored[0] ? element_json(&type, before, SIZE_MAX) : NULL, "after",
                                                is_stored[1] ? element_json(&type, after, SIZE_MAX) : NULL));
    }
    json_array_append_new(rows, json_pack("{s:o, s:I, s:o}", "id", id_json(differ->table.format, id), "count",
                                          (json_int_t)count, "values", values));
    return MCOMP_OK;
}

/** Adds "ids" or "rows", and "has_more". */
static enum mcomp_status list_rows(const struct differ *differ, const struct diff_request *request, json_t *json,
                                   struct err *err)
{
    const uint64_t *rows = differ->table.rows, total = rows[ROW_CHANGED] + rows[ROW_NEW] + rows[ROW_GONE];
    const uint64_t share = total ? DETAILS_MAX / total : 0, limit = MAX(share, ROW_VALUES_MIN);
    json_t *list = json_array();
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = request->lists_all_rows ? 0 : request->page * PAGE_ROWS;
         i < differ->first.count && status == MCOMP_OK; i++) {
        if (request->lists_all_rows)
            json_array_append_new(list, id_json(differ->table.format, differ->first.ids[i].id));
        else
            status = list_row(differ, differ->first.ids[i].id, limit, list, err);
    }
    json_object_set_new(json, request->lists_all_rows ? "ids" : "rows", list);
    json_object_set_new(json, "has_more", json_boolean(total > differ->first.count));
    return status;
}

static enum mcomp_status describe_differences(struct differ *differ, const struct diff_request *request, json_t **json,
                                              struct err *err)
{
    struct array *before = &differ->table.before, *after = &differ->table.after;
    const enum mcomp_status status = differ->table.format                  ? count_differences(differ, err)
                                     : count_rows(before, err) == MCOMP_OK ? count_rows(after, err)
                                                                           : err->code;
    *json = json_pack("{s:o?, s:o?, s:b}", "before", before->fields ? array_describe(before) : NULL, "after",
                      after->fields ? array_describe(after) : NULL, "comparable", differ->table.format != NULL);
    if (!differ->table.format || status != MCOMP_OK)
        return status;
    for (enum row_state state = 0; state < ROW_STATES; state++)
        json_object_set_new(*json, row_state_names[state], json_integer((json_int_t)differ->table.rows[state]));
    return list_rows(differ, request, *json, err);
}

enum mcomp_status table_diff(const struct past_state_pair *moments, const struct diff_request *request, json_t **json,
                             struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    struct differ differ = {.first.limit =
                                request->lists_all_rows ? DETAILS_ROWS_MAX : (request->page + 1) * PAGE_ROWS};
    if (!name_encode(request->name, stored))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "name: " NAME_RULE_TEXT);
    if (differ.first.limit > DETAILS_ROWS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "page: only the first %u rows can be listed", DETAILS_ROWS_MAX);
    struct snapshot_reader *before = NULL, *after = NULL;
    enum mcomp_status status = snapshot_reader_open(&before, moments->from->path, err);
    status = status == MCOMP_OK ? snapshot_reader_open(&after, moments->to->path, err) : status;
    status = status == MCOMP_OK ? table_comparison_open(&differ.table, before, after, stored, err) : status;
    status = status == MCOMP_OK ? describe_differences(&differ, request, json, err) : status;
    table_comparison_close(&differ.table);
    snapshot_reader_close(before);
    snapshot_reader_close(after);
    id_heap_free(&differ.first);
    return status;
}
