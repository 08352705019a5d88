/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/table_comparison.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "core/structures/siphash.h"

#define SLOTS (1u << 20)
#define PASS_ROWS_MAX (SLOTS / 4 * 3)

const char *const row_state_names[ROW_STATES] = {
    [ROW_CHANGED] = "changed", [ROW_NEW] = "new", [ROW_GONE] = "gone", [ROW_SAME] = "same"};

/** The hashes of a row in the earlier snapshot. */
struct slot {
    uint64_t id; /* 0 if the slot is empty */
    uint64_t weights : 63, is_matched : 1;
};

struct differ {
    struct table_comparison *comparison;
    row_change_visitor *visit;
    void *arg;
    struct slot *slots; /* owned; a hash table of the current pass's rows */
    uint64_t indexed;   /* The number of earlier rows in this pass. Those beyond PASS_ROWS_MAX have no slot. */
};

static enum mcomp_status open_side(struct array *side, struct snapshot_reader *reader, const char *region,
                                   struct err *err)
{
    const enum mcomp_status status = array_open_table(side, NULL, reader, region, 0, err);
    return status == MCOMP_NOT_FOUND || status == MCOMP_FAILED_PRECONDITION ? MCOMP_OK : status;
}

/** Returns the format that both snapshots' rows are read with, or NULL if the rows cannot be compared. */
static const struct table_format *choose_format(const struct array *before, const struct array *after)
{
    const struct table_format *a = before->fields ? &before->table->format : NULL,
                              *b = after->fields ? &after->table->format : NULL;
    return !a ? b : !b || (a->width == b->width && a->id_type == b->id_type) ? a : NULL;
}

enum mcomp_status table_comparison_open(struct table_comparison *comparison, struct snapshot_reader *before,
                                        struct snapshot_reader *after, const char *region, struct err *err)
{
    *comparison = (struct table_comparison){0};
    if (open_side(&comparison->before, before, region, err) != MCOMP_OK ||
        open_side(&comparison->after, after, region, err) != MCOMP_OK)
        return err->code;
    comparison->format = choose_format(&comparison->before, &comparison->after);
    return MCOMP_OK;
}

void table_comparison_close(struct table_comparison *comparison)
{
    array_close(&comparison->before);
    array_close(&comparison->after);
}

static uint64_t count_common_rows(const struct table_comparison *comparison)
{
    return comparison->rows[ROW_SAME] + comparison->rows[ROW_CHANGED];
}

static void report_row(const struct differ *differ, struct table_id id, enum row_state state)
{
    differ->comparison->rows[state]++;
    if (state != ROW_SAME)
        differ->visit(differ->arg, id, state);
}

static uint64_t hash_id(struct table_id id)
{
    return siphash_1_3(0, 0, id.data, id.bytes) | 1;
}

static uint64_t hash_weights(const struct differ *differ, const float *weights)
{
    return siphash_1_3(0, 0, weights, differ->comparison->format->width * sizeof *weights) >> 1;
}

/** Returns the slot that has this hash of an id, or else the empty one where it belongs. */
static struct slot *find_slot(const struct differ *differ, uint64_t hash)
{
    size_t at = (hash >> 1) % SLOTS;
    while (differ->slots[at].id && differ->slots[at].id != hash)
        at = (at + 1) % SLOTS;
    return &differ->slots[at];
}

/** Implements table_row_visitor for the earlier snapshot. */
static void index_row(void *arg, struct table_id id, const float *weights)
{
    struct differ *differ = arg;
    if (++differ->indexed > PASS_ROWS_MAX)
        return;
    const uint64_t hash = hash_id(id);
    *find_slot(differ, hash) = (struct slot){.id = hash, .weights = hash_weights(differ, weights) & INT64_MAX};
}

/** Implements table_row_visitor for the later snapshot. */
static void match_row(void *arg, struct table_id id, const float *weights)
{
    struct differ *differ = arg;
    struct slot *slot = find_slot(differ, hash_id(id));
    slot->is_matched = true;
    report_row(differ, id,
               !slot->id                                        ? ROW_NEW
               : slot->weights == hash_weights(differ, weights) ? ROW_SAME
                                                                : ROW_CHANGED);
}

/** Implements table_row_visitor for the earlier snapshot. */
static void report_if_gone(void *arg, struct table_id id, const float *weights UNUSED)
{
    struct differ *differ = arg;
    if (!find_slot(differ, hash_id(id))->is_matched)
        report_row(differ, id, ROW_GONE);
}

/** Like stored_table_visit(). Visits nothing if the snapshot lacks the table. */
static enum mcomp_status visit_side(struct differ *differ, const struct array *side, struct hash_range range,
                                    bool needs_weights, table_row_visitor *visit, struct err *err)
{
    return side->fields ? stored_table_visit(side->table->stored, range, needs_weights, visit, differ, err) : MCOMP_OK;
}

/** Compares the rows whose ids have their CRC-32 in the range, unless differ->indexed turns out to be too large. */
static enum mcomp_status compare_range(struct differ *differ, struct hash_range range, struct err *err)
{
    const struct table_comparison *comparison = differ->comparison;
    const uint64_t matched = count_common_rows(comparison);
    memset(differ->slots, 0, SLOTS * sizeof *differ->slots);
    differ->indexed = 0;
    enum mcomp_status status = visit_side(differ, &comparison->before, range, true, index_row, err);
    if (status != MCOMP_OK || differ->indexed > PASS_ROWS_MAX)
        return status;
    status = visit_side(differ, &comparison->after, range, true, match_row, err);
    if (status != MCOMP_OK || count_common_rows(comparison) - matched == differ->indexed)
        return status;
    return visit_side(differ, &comparison->before, range, false, report_if_gone, err);
}

static enum mcomp_status compare_all_ranges(struct differ *differ, struct err *err)
{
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
    return MCOMP_OK;
}

enum mcomp_status table_comparison_run(struct table_comparison *comparison, row_change_visitor *visit, void *arg,
                                       struct err *err)
{
    struct differ differ = {
        .comparison = comparison, .visit = visit, .arg = arg, .slots = malloc(SLOTS * sizeof *differ.slots)};
    if (!differ.slots)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    const enum mcomp_status status = compare_all_ranges(&differ, err);
    free(differ.slots);
    if (comparison->before.fields)
        array_set_table_rows(&comparison->before, count_common_rows(comparison) + comparison->rows[ROW_GONE]);
    if (comparison->after.fields)
        array_set_table_rows(&comparison->after, count_common_rows(comparison) + comparison->rows[ROW_NEW]);
    return status;
}
