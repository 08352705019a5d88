/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/summary.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/array/table_scan.h"

#define SHAPE_MAX (MCOMP_REGION_DIMENSIONS_MAX + ARRAY_FIELD_DIMENSIONS_MAX)
#define MEAN_DIGITS 10

/** Adds a tally to `total`, which borrows its id. */
static void tally_merge(struct tally *total, struct tally part)
{
    const int order = part.id.id.data && total->count ? id_compare(part.id, total->id) : 0;
    if (part.count && (total->count == 0 || order < 0 || (order == 0 && part.first < total->first))) {
        total->first = part.first;
        total->id = part.id;
    }
    total->count += part.count;
}

/** Returns the index of the first that a table's tally has counted: its id, and with two dimensions its column. */
static json_t *table_index_json(const struct array *array, const struct tally *tally, uint32_t dimensions)
{
    return json_pack(dimensions > 1 ? "[o, I]" : "[o]", id_json(&array->table->format, tally->id.id),
                     (json_int_t)tally->first);
}

static json_t *tally_json(const struct array *array, struct tally tally, const uint64_t *shape, uint32_t dimensions)
{
    json_t *first = !tally.count   ? json_null()
                    : array->table ? table_index_json(array, &tally, dimensions)
                                   : array_index_json(shape, dimensions, tally.first);
    return json_pack("{s:I, s:o}", "count", (json_int_t)tally.count, "first", first);
}

/** Returns the mean of `count` finite values. Rounding cannot move it out of their range. */
static long double compute_mean(const struct field_statistics *statistics, long double sum, uint64_t count)
{
    return fminl(fmaxl(sum / count, statistics->minimum), statistics->maximum);
}

/** Formats a mean without the last digits, which depend on the order of the additions, and without padding. */
static json_t *mean_json(const struct field_statistics *statistics, long double sum, uint64_t count)
{
    const long double mean = compute_mean(statistics, sum, count), range = statistics->maximum - statistics->minimum;
    /* Leading digits that all values share do not count, as far as a sum of that many doubles is certain. */
    const long double shared = range > 0 ? log10l(fabsl(mean) / range) : DBL_DIG;
    const int digits = (int)fmaxl(MEAN_DIGITS, fminl(MEAN_DIGITS + shared, DBL_DIG - floorl(log10l(count))));
    char text[ELEMENT_REAL_BYTES];
    const int length = snprintf(text, sizeof text, "%.*Lg", digits, mean);
    return json_sprintf("%s%s", text, !strpbrk(text, ".e") && length - (mean < 0) < digits ? ".0" : "");
}

static void add_statistics(json_t *json, const struct array *array, const struct field_statistics *statistics,
                           const uint64_t *shape, uint32_t dimensions)
{
    const struct element_type *type = &statistics->field->type;
    const bool is_time = type->kind == 'm' || type->kind == 'M', is_real = type->kind == 'f' || type->kind == 'c';
    struct tally nans = {0}, infinities = {0}, zero_rows = {0};
    uint64_t finite = 0;
    long double sum = 0;
    for (uint64_t i = 0; i < statistics->bands * statistics->band_cells; i++) {
        tally_merge(&nans, statistics->cell[i].nans);
        tally_merge(&infinities, statistics->cell[i].infinities);
        finite += statistics->cell[i].finite;
        sum += statistics->cell[i].sum + statistics->cell[i].wide_sum;
    }
    for (uint64_t band = 0; band < statistics->bands; band++)
        tally_merge(&zero_rows, statistics->zero_rows[band]);
    json_object_set_new(json, "minimum", finite ? element_number_json(type, statistics->minimum) : json_null());
    json_object_set_new(json, "maximum", finite ? element_number_json(type, statistics->maximum) : json_null());
    const bool has_mean = finite && !is_time && isfinite(sum); /* a sum of float128 values may overflow */
    json_object_set_new(json, "mean", has_mean ? mean_json(statistics, sum, finite) : json_null());
    if (is_real || is_time)
        json_object_set_new(json, "nans", tally_json(array, nans, shape, dimensions));
    if (is_real)
        json_object_set_new(json, "infinities", tally_json(array, infinities, shape, dimensions));
    json_object_set_new(json, "zeros", tally_json(array, statistics->zeros, shape, dimensions));
    if (statistics->columns > 1 || dimensions > 1)
        json_object_set_new(json, "zero_rows",
                            tally_json(array, zero_rows, shape, dimensions > statistics->field->dimensions));
}

static json_t *field_json(const struct array *array, const struct field_statistics *statistics)
{
    const struct array_field *field = statistics->field;
    const uint32_t dimensions = array->info.dimensions + field->dimensions;
    char name[ELEMENT_NAME_BYTES];
    uint64_t shape[SHAPE_MAX];
    json_t *lengths = json_array();
    for (uint32_t i = 0; i < dimensions; i++) {
        shape[i] = i < array->info.dimensions ? array->info.shape[i] : field->shape[i - array->info.dimensions];
        json_array_append_new(lengths, json_integer((json_int_t)shape[i]));
    }
    json_t *json =
        json_pack("{s:s, s:s, s:I, s:o}", "field", field->name, "type", element_type_name(&field->type, name), "column",
                  (json_int_t)field->column, "shape", lengths);
    if (element_is_numeric(&field->type))
        add_statistics(json, array, statistics, shape, dimensions);
    return json;
}

/* ---- the picture and the histogram ---- */

/** Returns a cell's mean, or NaN if it has none. */
static long double cell_mean(const struct field_statistics *statistics, const struct cell *cell)
{
    return cell->finite ? compute_mean(statistics, cell->sum + cell->wide_sum, cell->finite) : NAN;
}

/** Formats an end of the picture's scale. */
static json_t *scale_json(const struct element_type *type, long double value)
{
    if (!isfinite(value))
        return json_null();
    return type->kind == 'm' || type->kind == 'M' ? element_number_json(type, roundl(value))
                                                  : json_sprintf("%.4Lg", value);
}

/** Returns where a mark or band of the picture leads. */
static json_t *target_json(const struct array *array, const struct tally *tally)
{
    return array->table ? table_index_json(array, tally, 2) : json_integer((json_int_t)tally->first);
}

static json_t *picture_json(const struct array *array, const struct field_statistics *statistics)
{
    const uint64_t cells = statistics->bands * statistics->band_cells;
    json_t *shades = json_array(), *marks = json_array(), *bands = json_array();
    long double low = INFINITY, high = -INFINITY;
    for (uint64_t i = 0; i < cells; i++) {
        low = fminl(low, cell_mean(statistics, &statistics->cell[i]));
        high = fmaxl(high, cell_mean(statistics, &statistics->cell[i]));
    }
    for (uint64_t i = 0; i < cells; i++) {
        const struct cell *cell = &statistics->cell[i];
        const long double share = high > low ? (cell_mean(statistics, cell) - low) / (high - low) : 0.5L;
        const struct tally *first = cell->nans.count ? &cell->nans : &cell->infinities;
        json_array_append_new(shades, json_integer(cell->finite ? llroundl(share * SUMMARY_SHADE_MAX) : -1));
        if (first->count)
            json_array_append_new(marks, json_pack("[I, I, I, o]", (json_int_t)i, (json_int_t)cell->nans.count,
                                                   (json_int_t)cell->infinities.count, target_json(array, first)));
    }
    for (uint64_t band = 0; band < statistics->bands && statistics->columns > 1; band++) {
        const struct tally *rows = &statistics->zero_rows[band];
        if (rows->count)
            json_array_append_new(
                bands, json_pack("[I, I, o]", (json_int_t)band, (json_int_t)rows->count, target_json(array, rows)));
    }
    const struct element_type *type = &statistics->field->type;
    return json_pack("{s:I, s:I, s:I, s:I, s:o, s:o, s:o, s:o, s:o}", "rows", (json_int_t)statistics->rows, "columns",
                     (json_int_t)statistics->columns, "cell_rows", (json_int_t)statistics->cell_rows, "cell_columns",
                     (json_int_t)statistics->cell_columns, "shades", shades, "low", scale_json(type, low), "high",
                     scale_json(type, high), "marks", marks, "bands", bands);
}

/** Returns the "ranges" of a table's picture. */
static json_t *ranges_json(const struct table_rows *table, const struct field_statistics *statistics)
{
    json_t *ranges = json_array();
    for (const struct tally *band = statistics->band_rows; band < statistics->band_rows + statistics->bands; band++)
        json_array_append_new(ranges,
                              json_pack("[o, I]", id_json(&table->format, band->id.id), (json_int_t)band->count));
    return ranges;
}

/** Divides the range of the finite values into bins of equal width. With integers, each bin has as many of them. */
static void choose_bins(const struct field_statistics *statistics, struct histogram *histogram)
{
    const long double low = statistics->minimum, range = statistics->maximum - low;
    const bool is_integer = element_part_type(&statistics->field->type).kind != 'f';
    const long double width = is_integer ? ceill((range + 1) / SCAN_BINS_MAX) : range / SCAN_BINS_MAX;
    histogram->bins = is_integer ? (uint32_t)ceill((range + 1) / width) : range > 0 ? SCAN_BINS_MAX : 1;
    histogram->bins = MIN(histogram->bins, SCAN_BINS_MAX);
    for (uint32_t i = 0; i < histogram->bins; i++)
        histogram->edge[i] = (double)(low + i * width);
    histogram->edge[histogram->bins] = (double)statistics->maximum;
}

static enum mcomp_status add_histogram(json_t *json, const struct array *array,
                                       const struct field_statistics *statistics, struct err *err)
{
    struct histogram histogram = {0};
    if (!isfinite((double)statistics->minimum) || !isfinite((double)statistics->maximum))
        return MCOMP_OK;
    choose_bins(statistics, &histogram);
    for (uint32_t i = 1; i < histogram.bins; i++)
        if (histogram.edge[i] == histogram.edge[i - 1]) /* the values are too close together for a double */
            return MCOMP_OK;
    if (scan_histogram(array, statistics->field, &histogram, err) != MCOMP_OK)
        return err->code;
    json_t *edges = json_array(), *counts = json_array();
    for (uint32_t i = 0; i <= histogram.bins; i++) {
        json_array_append_new(edges, json_real(histogram.edge[i]));
        if (i < histogram.bins)
            json_array_append_new(counts, json_integer((json_int_t)histogram.count[i]));
    }
    json_object_set_new(json, "histogram", json_pack("{s:o, s:o}", "edges", edges, "counts", counts));
    return MCOMP_OK;
}

static enum mcomp_status collect_statistics(struct array *array, size_t pictured, struct field_statistics *statistics,
                                            struct err *err)
{
    if (array->table)
        return table_scan_statistics(array, pictured == 0, statistics, err);
    for (size_t i = 0; i < array->fields; i++)
        if (!scan_prepare(&statistics[i], array, &array->field[i], i == pictured))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return scan_statistics(array, statistics, err);
}

static enum mcomp_status add_fields(json_t *json, const struct array *array, size_t pictured,
                                    const struct field_statistics *statistics, struct err *err)
{
    json_t *list = json_array();
    if (json_object_set_new(json, "fields", list) != 0)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (size_t i = 0; i < array->fields; i++)
        if (json_array_append_new(list, field_json(array, &statistics[i])) != 0)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (pictured >= array->fields || array->elements == 0 || !element_is_numeric(&array->field[pictured].type))
        return MCOMP_OK;
    json_t *picture = picture_json(array, &statistics[pictured]);
    if (array->table)
        json_object_set_new(picture, "ranges", ranges_json(array->table, statistics));
    json_object_set_new(json_array_get(list, pictured), "picture", picture);
    return add_histogram(json_array_get(list, pictured), array, &statistics[pictured], err);
}

enum mcomp_status array_summarize(struct array *array, size_t pictured, json_t **json, struct err *err)
{
    struct field_statistics *statistics = calloc(array->fields, sizeof *statistics);
    enum mcomp_status status = statistics ? collect_statistics(array, pictured, statistics, err)
                                          : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    *json = array_describe(array);
    if (statistics && status == MCOMP_OK)
        status = add_fields(*json, array, pictured, statistics, err);
    for (size_t i = 0; statistics && i < array->fields; i++)
        scan_free(&statistics[i]);
    free(statistics);
    return status;
}
