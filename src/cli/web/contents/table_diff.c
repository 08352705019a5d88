/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/table_diff.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/array/array.h"
#include "core/structures/siphash.h"

#define PAGE_ROWS 50u
#define ROW_VALUES_MIN 4u /* changed weights that are listed for each row; more if few rows differ */
#define SLOTS (1u << 20)
#define PASS_ROWS_MAX (SLOTS / 4 * 3)

/** The table in one state. */
struct side {
    struct snapshot_reader *reader;
    struct array array; /* has no fields if there is no such table */
};

/** The hashes of a row in the earlier state. */
struct slot {
    uint64_t id; /* 0 if the slot is empty */
    uint64_t weights : 63, is_matched : 1;
};

struct differ {
    struct side before, after;
    const struct table_format *format;
    struct slot *slots; /* owned; a hash table of the current pass's rows */
    uint64_t indexed;   /* The number of earlier rows in this pass. Those beyond PASS_ROWS_MAX have no slot. */
    uint64_t changed, added, removed, same;
    struct id_heap first; /* The least ids whose rows differ. */
};

static enum mcomp_status open_side(struct side *side, const struct past_state *moment, const char *region,
                                   struct err *err)
{
    if (snapshot_reader_open(&side->reader, moment->path, err) != MCOMP_OK)
        return err->code;
    const enum mcomp_status status = array_open_table(&side->array, NULL, side->reader, region, 0, err);
    return status == MCOMP_NOT_FOUND || status == MCOMP_FAILED_PRECONDITION ? MCOMP_OK : status;
}

static void close_side(struct side *side)
{
    array_close(&side->array);
    snapshot_reader_close(side->reader);
}

/* ---- counting ---- */

static uint64_t hash_id(struct table_id id)
{
    return siphash_1_3(0, 0, id.data, id.bytes) | 1;
}

static uint64_t hash_weights(const struct differ *differ, const float *weights)
{
    return siphash_1_3(0, 0, weights, differ->format->width * sizeof *weights) >> 1;
}

/** Returns the slot that has this hash of an id, or else the empty one where it belongs. */
static struct slot *find_slot(const struct differ *differ, uint64_t hash)
{
    size_t at = (hash >> 1) % SLOTS;
    while (differ->slots[at].id && differ->slots[at].id != hash)
        at = (at + 1) % SLOTS;
    return &differ->slots[at];
}

/** Implements table_row_visitor for the earlier state. */
static void index_row(void *arg, struct table_id id, const float *weights)
{
    struct differ *differ = arg;
    if (++differ->indexed > PASS_ROWS_MAX)
        return;
    const uint64_t hash = hash_id(id);
    *find_slot(differ, hash) = (struct slot){.id = hash, .weights = hash_weights(differ, weights) & INT64_MAX};
}

/** Implements table_row_visitor for the later state. */
static void match_row(void *arg, struct table_id id, const float *weights)
{
    struct differ *differ = arg;
    struct slot *slot = find_slot(differ, hash_id(id));
    const bool is_same = slot->id && slot->weights == hash_weights(differ, weights);
    slot->is_matched = true;
    *(is_same ? &differ->same : slot->id ? &differ->changed : &differ->added) += 1;
    if (!is_same)
        id_heap_add(&differ->first, id_order(differ->format, id));
}

/** Implements table_row_visitor for the earlier state. */
static void count_if_removed(void *arg, struct table_id id, const float *weights UNUSED)
{
    struct differ *differ = arg;
    if (find_slot(differ, hash_id(id))->is_matched)
        return;
    differ->removed++;
    id_heap_add(&differ->first, id_order(differ->format, id));
}

/** Like stored_table_visit(). Visits nothing if the state lacks the table. */
static enum mcomp_status visit_side(struct differ *differ, const struct side *side, struct hash_range range,
                                    bool needs_weights, table_row_visitor *visit, struct err *err)
{
    return side->array.fields ? stored_table_visit(side->array.table->stored, range, needs_weights, visit, differ, err)
                              : MCOMP_OK;
}

/** Compares the rows whose ids have their CRC-32 in the range, unless differ->indexed turns out to be too large. */
static enum mcomp_status compare_range(struct differ *differ, struct hash_range range, struct err *err)
{
    const uint64_t matched = differ->same + differ->changed;
    memset(differ->slots, 0, SLOTS * sizeof *differ->slots);
    differ->indexed = 0;
    enum mcomp_status status = visit_side(differ, &differ->before, range, true, index_row, err);
    if (status != MCOMP_OK || differ->indexed > PASS_ROWS_MAX)
        return status;
    status = visit_side(differ, &differ->after, range, true, match_row, err);
    if (status != MCOMP_OK || differ->same + differ->changed - matched == differ->indexed)
        return status;
    return visit_side(differ, &differ->before, range, false, count_if_removed, err);
}

static enum mcomp_status count_differences(struct differ *differ, struct err *err)
{
    if (!(differ->slots = malloc(SLOTS * sizeof *differ->slots)))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (uint64_t first = 0, length = UINT64_C(1) << 32; first <= UINT32_MAX;) {
        const uint64_t last = MIN(first + length - 1, UINT32_MAX);
        if (compare_range(differ, (struct hash_range){(uint32_t)first, (uint32_t)last}, err) != MCOMP_OK)
            return err->code;
        if (differ->indexed <= PASS_ROWS_MAX) {
            first = last + 1;
            length *= differ->indexed < PASS_ROWS_MAX / 4 ? 2 : 1;
        } else if ((length = (last - first + 1) * (PASS_ROWS_MAX / 8 * 7) / differ->indexed) == 0) {
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "too many ids have the same CRC-32");
        }
    }
    const uint64_t common = differ->same + differ->changed;
    if (differ->before.array.fields)
        array_set_table_rows(&differ->before.array, common + differ->removed);
    if (differ->after.array.fields)
        array_set_table_rows(&differ->after.array, common + differ->added);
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
    const struct array *arrays[] = {&differ->before.array, &differ->after.array};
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
    for (uint32_t column = 0; column < differ->format->width; column++) {
        const uint8_t *before = (const uint8_t *)&weights[0][column], *after = (const uint8_t *)&weights[1][column];
        if ((is_stored[0] && is_stored[1] && memcmp(before, after, sizeof(float)) == 0) || count++ >= limit)
            continue;
        json_array_append_new(values, json_pack("{s:i, s:o?, s:o?}", "column", (int)column, "before",
                                                is_stored[0] ? element_json(&type, before, SIZE_MAX) : NULL, "after",
                                                is_stored[1] ? element_json(&type, after, SIZE_MAX) : NULL));
    }
    json_array_append_new(rows, json_pack("{s:o, s:I, s:o}", "id", id_json(differ->format, id), "count",
                                          (json_int_t)count, "values", values));
    return MCOMP_OK;
}

/** Adds "ids" or "rows", and "has_more". */
static enum mcomp_status list_rows(const struct differ *differ, const struct diff_request *request, json_t *json,
                                   struct err *err)
{
    const uint64_t total = differ->changed + differ->added + differ->removed;
    const uint64_t share = total ? DETAILS_MAX / total : 0, limit = MAX(share, ROW_VALUES_MIN);
    json_t *list = json_array();
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = request->lists_all_rows ? 0 : request->page * PAGE_ROWS;
         i < differ->first.count && status == MCOMP_OK; i++) {
        if (request->lists_all_rows)
            json_array_append_new(list, id_json(differ->format, differ->first.ids[i].id));
        else
            status = list_row(differ, differ->first.ids[i].id, limit, list, err);
    }
    json_object_set_new(json, request->lists_all_rows ? "ids" : "rows", list);
    json_object_set_new(json, "has_more", json_boolean(total > differ->first.count));
    return status;
}

/** Returns the format by which the rows can be compared, or NULL. */
static const struct table_format *choose_format(const struct array *before, const struct array *after)
{
    const struct table_format *a = before->fields ? &before->table->format : NULL,
                              *b = after->fields ? &after->table->format : NULL;
    return !a ? b : !b || (a->width == b->width && a->id_type == b->id_type) ? a : NULL;
}

static enum mcomp_status describe_differences(struct differ *differ, const struct diff_request *request, json_t **json,
                                              struct err *err)
{
    struct array *before = &differ->before.array, *after = &differ->after.array;
    differ->format = choose_format(before, after);
    const enum mcomp_status status = differ->format                        ? count_differences(differ, err)
                                     : count_rows(before, err) == MCOMP_OK ? count_rows(after, err)
                                                                           : err->code;
    *json = json_pack("{s:o?, s:o?, s:b}", "before", before->fields ? array_describe(before) : NULL, "after",
                      after->fields ? array_describe(after) : NULL, "comparable", differ->format != NULL);
    if (!differ->format || status != MCOMP_OK)
        return status;
    json_object_update_new(*json, json_pack("{s:I, s:I, s:I, s:I}", "changed", (json_int_t)differ->changed, "new",
                                            (json_int_t)differ->added, "gone", (json_int_t)differ->removed, "same",
                                            (json_int_t)differ->same));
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
    enum mcomp_status status = open_side(&differ.before, moments->from, stored, err);
    status = status == MCOMP_OK ? open_side(&differ.after, moments->to, stored, err) : status;
    status = status == MCOMP_OK ? describe_differences(&differ, request, json, err) : status;
    close_side(&differ.before);
    close_side(&differ.after);
    id_heap_free(&differ.first);
    free(differ.slots);
    return status;
}
