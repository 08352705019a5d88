/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/table_scan.h"

#include <math.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "core/structures/siphash.h"

#define SAMPLED_INTEGERS 65536u
#define SAMPLED_TEXTS 8192u /* Each may have 1,000 bytes. */

struct table_pass {
    const struct table_format *format;
    struct field_statistics *statistics;
    struct id_heap sample;
    uint64_t rows;
    float minimum, maximum;
    bool lacks_memory;
};

/* ---- bands ---- */

/** Implements table_row_visitor. The ids with the least hashes are a uniform sample. */
static void sample_id(void *arg, struct table_id id, const float *weights UNUSED)
{
    struct table_pass *pass = arg;
    id_heap_add(&pass->sample, (struct ordered_id){siphash_1_3(0, 0, id.data, id.bytes), id});
    pass->rows++;
}

/** Counts the rows, and leaves a sorted sample of their ids in pass->sample. */
static enum mcomp_status draw_sample(struct array *array, struct table_pass *pass, struct err *err)
{
    pass->sample.limit = pass->format->id_type == TABLE_TEXT ? SAMPLED_TEXTS : SAMPLED_INTEGERS;
    if (table_rows_visit(array->table, false, sample_id, pass, err) != MCOMP_OK)
        return err->code;
    for (size_t i = 0; i < pass->sample.count; i++)
        pass->sample.ids[i] = id_order(pass->format, pass->sample.ids[i].id);
    array_set_table_rows(array, pass->rows);
    return id_heap_sort(&pass->sample, err);
}

/** Starts each band at its quantile of the sample. Returns false if out of memory. */
static bool choose_bands(const struct table_pass *pass)
{
    struct field_statistics *statistics = pass->statistics;
    if (!(statistics->band_rows = calloc(statistics->bands, sizeof *statistics->band_rows)))
        return false;
    for (uint64_t band = 0; band < statistics->bands && pass->rows > 0; band++)
        if (!id_copy(&statistics->band_rows[band].id,
                     pass->sample.ids[band * statistics->cell_rows * pass->sample.count / pass->rows]))
            return false;
    return true;
}

/** Returns the last band that starts at or before the id, or else the first. */
static uint64_t find_band(const struct field_statistics *statistics, struct ordered_id id)
{
    uint64_t low = 0;
    for (uint64_t high = statistics->bands; low + 1 < high;) {
        const uint64_t middle = (low + high) / 2;
        *(id_compare(statistics->band_rows[middle].id, id) <= 0 ? &low : &high) = middle;
    }
    return low;
}

/* ---- statistics ---- */

/** Counts a value or a row. The columns of one id must come in ascending order. */
static void tally_id(struct table_pass *pass, struct tally *tally, struct ordered_id id, uint32_t column)
{
    tally->count++;
    if (tally->id.id.data && id_compare(id, tally->id) >= 0)
        return;
    tally->first = column;
    pass->lacks_memory |= !id_copy(&tally->id, id);
}

/** Implements table_row_visitor. */
static void add_row(void *arg, struct table_id row_id, const float *weights)
{
    struct table_pass *pass = arg;
    struct field_statistics *statistics = pass->statistics;
    const struct ordered_id id = id_order(pass->format, row_id);
    const uint64_t band = find_band(statistics, id);
    struct cell *cell = &statistics->cell[band * statistics->band_cells];
    uint32_t zeros = 0;
    for (uint32_t column = 0, left = (uint32_t)statistics->cell_columns; column < statistics->columns;
         column++, left--) {
        const float value = weights[column];
        if (left == 0) {
            cell++;
            left = (uint32_t)statistics->cell_columns;
        }
        if (!isfinite(value)) {
            tally_id(pass, isnan(value) ? &cell->nans : &cell->infinities, id, column);
            continue;
        }
        cell->sum += value;
        cell->finite++;
        pass->minimum = MIN(value, pass->minimum);
        pass->maximum = MAX(value, pass->maximum);
        if (value == 0 && zeros++ == 0)
            tally_id(pass, &statistics->zeros, id, column);
    }
    statistics->zeros.count += zeros - (zeros > 0);
    if (zeros == statistics->columns)
        tally_id(pass, &statistics->zero_rows[band], id, 0);
    tally_id(pass, &statistics->band_rows[band], id, 0);
    pass->rows++;
}

enum mcomp_status table_scan_statistics(struct array *array, bool has_picture, struct field_statistics *statistics,
                                        struct err *err)
{
    struct table_pass pass = {
        .format = &array->table->format, .statistics = statistics, .minimum = INFINITY, .maximum = -INFINITY};
    enum mcomp_status status = has_picture ? draw_sample(array, &pass, err) : MCOMP_OK;
    pass.lacks_memory =
        !scan_prepare(statistics, array, array->field, has_picture) || (status == MCOMP_OK && !choose_bands(&pass));
    id_heap_free(&pass.sample);
    pass.rows = 0;
    if (status == MCOMP_OK && !pass.lacks_memory)
        status = table_rows_visit(array->table, true, add_row, &pass, err);
    statistics->minimum = pass.minimum;
    statistics->maximum = pass.maximum;
    array_set_table_rows(array, pass.rows);
    return pass.lacks_memory ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory") : status;
}
