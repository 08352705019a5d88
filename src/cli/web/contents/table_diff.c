/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/table_diff.h"

#include <stdlib.h>

#include "base/name.h"
#include "cli/array/array.h"
#include "core/structures/siphash.h"

#define COLUMNS_PER_ROW_MAX 8u /* so that the list reaches more than one row */

/** The table in one state. */
struct side {
    struct snapshot_reader *reader;
    struct array array; /* has no fields if there is no such table */
    uint64_t *hashes;   /* owned; of each row */
};

struct differ {
    struct side before, after;
    uint64_t changed, added, removed, same;
    json_t *values;
};

static enum mcomp_status open_side(struct side *side, const struct past_state *moment, const char *region,
                                   struct err *err)
{
    if (snapshot_reader_open(&side->reader, moment->path, err) != MCOMP_OK)
        return err->code;
    const enum mcomp_status status = array_open_table(&side->array, NULL, side->reader, region, NULL, 0, err);
    return status == MCOMP_NOT_FOUND || status == MCOMP_FAILED_PRECONDITION ? MCOMP_OK : status;
}

static void close_side(struct side *side)
{
    array_close(&side->array);
    snapshot_reader_close(side->reader);
    free(side->hashes);
}

/** Implements table_row_visitor. */
static void hash_row(void *arg, size_t row, const float *weights)
{
    const struct side *side = arg;
    side->hashes[row] = siphash_1_3(0, 0, weights, array_row_elements(&side->array) * sizeof *weights);
}

static enum mcomp_status hash_rows(struct side *side, struct err *err)
{
    if (!(side->hashes = calloc(side->array.table->count + 1, sizeof *side->hashes)))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return table_rows_visit(side->array.table, hash_row, side, err);
}

/** Lists the first weights in which two rows differ, while there is space. */
static enum mcomp_status list_weights(const struct differ *differ, size_t old_row, size_t new_row, struct err *err)
{
    const struct array *array = &differ->after.array;
    const struct element_type *type = &array->field->type;
    float weights[2][TABLE_WIDTH_MAX];
    if (json_array_size(differ->values) >= DETAILS_MAX)
        return MCOMP_OK;
    if (table_rows_read(differ->before.array.table, old_row, weights[0], err) != MCOMP_OK ||
        table_rows_read(array->table, new_row, weights[1], err) != MCOMP_OK)
        return err->code;
    for (uint32_t column = 0, listed = 0; column < array_row_elements(array) && listed < COLUMNS_PER_ROW_MAX;
         column++) {
        const uint8_t *before = (const uint8_t *)&weights[0][column], *after = (const uint8_t *)&weights[1][column];
        if (memcmp(before, after, sizeof(float)) == 0)
            continue;
        json_array_append_new(differ->values,
                              json_pack("{s:o, s:i, s:o, s:o}", "id", table_rows_id_json(array->table, new_row),
                                        "column", (int)column, "before", element_json(type, before, SIZE_MAX), "after",
                                        element_json(type, after, SIZE_MAX)));
        listed++;
    }
    return MCOMP_OK;
}

/** Counts a row that only one side has, and lists it while there is space. */
static void add_lone_row(struct differ *differ, const struct side *side, size_t row)
{
    const bool is_new = side == &differ->after;
    differ->added += is_new;
    differ->removed += !is_new;
    if (json_array_size(differ->values) < DETAILS_MAX)
        json_array_append_new(differ->values,
                              json_pack("{s:o, s:s?, s:s?}", "id", table_rows_id_json(side->array.table, row), "before",
                                        is_new ? NULL : "stored", "after", is_new ? "stored" : NULL));
}

/** Merges the sorted ids of both sides. */
static enum mcomp_status compare_rows(struct differ *differ, struct err *err)
{
    const struct table_rows *before = differ->before.array.table, *after = differ->after.array.table;
    enum mcomp_status status = hash_rows(&differ->before, err);
    status = status == MCOMP_OK ? hash_rows(&differ->after, err) : status;
    for (size_t old = 0, now = 0; status == MCOMP_OK && (old < before->count || now < after->count);) {
        const int order = old == before->count  ? 1
                          : now == after->count ? -1
                                                : table_rows_compare(before, old, after, now);
        if (order != 0) {
            add_lone_row(differ, order < 0 ? &differ->before : &differ->after, order < 0 ? old : now);
        } else if (differ->before.hashes[old] == differ->after.hashes[now]) {
            differ->same++;
        } else {
            differ->changed++;
            status = list_weights(differ, old, now, err);
        }
        old += order <= 0;
        now += order >= 0;
    }
    return status;
}

static enum mcomp_status describe_differences(struct differ *differ, json_t **json, struct err *err)
{
    const struct array *before = &differ->before.array, *after = &differ->after.array;
    const bool is_comparable = before->fields && after->fields &&
                               array_row_elements(before) == array_row_elements(after) &&
                               before->table->format.id_type == after->table->format.id_type;
    *json = json_pack("{s:o?, s:o?, s:b}", "before", before->fields ? array_describe(before) : NULL, "after",
                      after->fields ? array_describe(after) : NULL, "comparable", is_comparable);
    if (!is_comparable)
        return MCOMP_OK;
    differ->values = json_array();
    const enum mcomp_status status = compare_rows(differ, err);
    json_object_update_new(*json, json_pack("{s:I, s:I, s:I, s:I, s:o}", "changed", (json_int_t)differ->changed, "new",
                                            (json_int_t)differ->added, "gone", (json_int_t)differ->removed, "same",
                                            (json_int_t)differ->same, "values", differ->values));
    return status;
}

enum mcomp_status table_diff(const struct past_state_pair *moments, const char *name, json_t **json, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    struct differ differ = {0};
    if (!name_encode(name, stored))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "name: " NAME_RULE_TEXT);
    enum mcomp_status status = open_side(&differ.before, moments->from, stored, err);
    status = status == MCOMP_OK ? open_side(&differ.after, moments->to, stored, err) : status;
    status = status == MCOMP_OK ? describe_differences(&differ, json, err) : status;
    close_side(&differ.before);
    close_side(&differ.after);
    return status;
}
