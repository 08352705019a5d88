/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/table_diff.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/array/array.h"
#include "core/structures/siphash.h"

#define COLUMNS_PER_ROW_MAX 8u /* so that the list reaches more than one row */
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
    json_t *values;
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

/** Compares the rows whose ids have their CRC-32 in the range, unless differ->indexed turns out to be too large. */
static enum mcomp_status compare_range(struct differ *differ, struct hash_range range, struct err *err)
{
    const struct stored_table *before = differ->before.array.table->stored, *after = differ->after.array.table->stored;
    const uint64_t matched = differ->same + differ->changed;
    memset(differ->slots, 0, SLOTS * sizeof *differ->slots);
    differ->indexed = 0;
    enum mcomp_status status = stored_table_visit(before, range, true, index_row, differ, err);
    if (status != MCOMP_OK || differ->indexed > PASS_ROWS_MAX)
        return status;
    status = stored_table_visit(after, range, true, match_row, differ, err);
    if (status != MCOMP_OK || differ->same + differ->changed - matched == differ->indexed)
        return status;
    return stored_table_visit(before, range, false, count_if_removed, differ, err);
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
    array_set_table_rows(&differ->before.array, common + differ->removed);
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

/** Lists the first weights in which the rows of an id differ, or that only one state has its row. */
static enum mcomp_status list_row(const struct differ *differ, struct table_id id, struct err *err)
{
    const struct element_type *type = &differ->after.array.field->type;
    const struct side *sides[] = {&differ->before, &differ->after};
    const char *state[2];
    float weights[2][TABLE_WIDTH_MAX];
    for (size_t i = 0; i < 2; i++) {
        const enum mcomp_status status = stored_table_get(sides[i]->array.table->stored, id, weights[i], err);
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
            return status;
        state[i] = status == MCOMP_OK ? "stored" : NULL;
    }
    if (!state[0] || !state[1]) {
        json_array_append_new(differ->values, json_pack("{s:o, s:s?, s:s?}", "id", id_json(differ->format, id),
                                                        "before", state[0], "after", state[1]));
        return MCOMP_OK;
    }
    for (uint32_t column = 0, listed = 0; column < differ->format->width && listed < COLUMNS_PER_ROW_MAX; column++) {
        const uint8_t *before = (const uint8_t *)&weights[0][column], *after = (const uint8_t *)&weights[1][column];
        if (memcmp(before, after, sizeof(float)) == 0)
            continue;
        json_array_append_new(differ->values,
                              json_pack("{s:o, s:i, s:o, s:o}", "id", id_json(differ->format, id), "column",
                                        (int)column, "before", element_json(type, before, SIZE_MAX), "after",
                                        element_json(type, after, SIZE_MAX)));
        listed++;
    }
    return MCOMP_OK;
}

static enum mcomp_status describe_differences(struct differ *differ, json_t **json, struct err *err)
{
    struct array *before = &differ->before.array, *after = &differ->after.array;
    const bool is_comparable = before->fields && after->fields &&
                               array_row_elements(before) == array_row_elements(after) &&
                               before->table->format.id_type == after->table->format.id_type;
    differ->format = is_comparable ? &after->table->format : NULL;
    enum mcomp_status status = is_comparable                         ? count_differences(differ, err)
                               : count_rows(before, err) == MCOMP_OK ? count_rows(after, err)
                                                                     : err->code;
    *json = json_pack("{s:o?, s:o?, s:b}", "before", before->fields ? array_describe(before) : NULL, "after",
                      after->fields ? array_describe(after) : NULL, "comparable", is_comparable);
    if (!is_comparable || status != MCOMP_OK)
        return status;
    differ->values = json_array();
    for (size_t i = 0; i < differ->first.count && json_array_size(differ->values) < DETAILS_MAX && status == MCOMP_OK;
         i++)
        status = list_row(differ, differ->first.ids[i].id, err);
    json_object_update_new(*json, json_pack("{s:I, s:I, s:I, s:I, s:o}", "changed", (json_int_t)differ->changed, "new",
                                            (json_int_t)differ->added, "gone", (json_int_t)differ->removed, "same",
                                            (json_int_t)differ->same, "values", differ->values));
    return status;
}

enum mcomp_status table_diff(const struct past_state_pair *moments, const char *name, json_t **json, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    struct differ differ = {.first.limit = DETAILS_MAX};
    if (!name_encode(name, stored))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "name: " NAME_RULE_TEXT);
    enum mcomp_status status = open_side(&differ.before, moments->from, stored, err);
    status = status == MCOMP_OK ? open_side(&differ.after, moments->to, stored, err) : status;
    status = status == MCOMP_OK ? describe_differences(&differ, json, err) : status;
    close_side(&differ.before);
    close_side(&differ.after);
    id_heap_free(&differ.first);
    free(differ.slots);
    return status;
}
