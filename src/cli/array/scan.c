/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/scan.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "client/regions/arithmetic.h"

/* Nodes are slow at reducing short runs. So they return a result for each column of cells that are narrower than this.
 */
#define WIDE_CELL_COLUMNS 64u
#define LANES_MAX (WIDE_CELL_COLUMNS * SCAN_CELLS_MAX)
#define WORD_BYTES sizeof(uint64_t)

/** Consecutive elements: whole rows, or a part of one row. */
struct block {
    uint64_t first, count;
};

/** A node's results for a block. A lane is a column, or the columns of one cell. */
struct lanes {
    size_t count;
    uint64_t column[LANES_MAX], width[LANES_MAX];
    uint64_t sum[LANES_MAX], minimum[LANES_MAX], maximum[LANES_MAX], nonzero[LANES_MAX]; /* as in ReduceResult */
};

struct scanner {
    const struct array *array;
    uint64_t row_elements;
    bool asks_nodes;
    uint8_t *buffer;     /* owned; for one block */
    struct lanes *lanes; /* owned */
    struct err *err;
};

static uint64_t divide_up(uint64_t a, uint64_t b)
{
    return (a + b - 1) / b;
}

static void tally_add(struct tally *tally, uint64_t first, uint64_t count)
{
    tally->first = tally->count ? MIN(tally->first, first) : first;
    tally->count += count;
}

bool scan_prepare(struct field_statistics *statistics, const struct array *array, const struct array_field *field,
                  bool has_picture)
{
    const uint64_t rows = array->elements ? array_rows(array) : 1, columns = array_row_elements(array) * field->count;
    *statistics = (struct field_statistics){.field = field,
                                            .rows = rows,
                                            .columns = columns,
                                            .cell_rows = divide_up(rows, has_picture ? SCAN_BANDS_MAX : 1),
                                            .cell_columns = divide_up(columns, has_picture ? SCAN_CELLS_MAX : 1),
                                            .minimum = INFINITY,
                                            .maximum = -INFINITY};
    statistics->bands = divide_up(rows, statistics->cell_rows);
    statistics->band_cells = divide_up(columns, statistics->cell_columns);
    statistics->cell = calloc(statistics->bands * statistics->band_cells, sizeof *statistics->cell);
    statistics->zero_rows = calloc(statistics->bands, sizeof *statistics->zero_rows);
    return statistics->cell && statistics->zero_rows;
}

void scan_free(struct field_statistics *statistics)
{
    for (uint64_t i = 0; statistics->cell && i < statistics->bands * statistics->band_cells; i++) {
        id_free(statistics->cell[i].nans.id);
        id_free(statistics->cell[i].infinities.id);
    }
    for (uint64_t band = 0; statistics->band_rows && band < statistics->bands; band++) {
        id_free(statistics->band_rows[band].id);
        id_free(statistics->zero_rows[band].id);
    }
    id_free(statistics->zeros.id);
    free(statistics->band_rows);
    free(statistics->cell);
    free(statistics->zero_rows);
}

/* ---- blocks ---- */

static enum mcomp_status scanner_open(struct scanner *scanner, const struct array *array, struct err *err)
{
    const struct element_type *type = &array->field->type;
    *scanner =
        (struct scanner){.array = array,
                         .row_elements = array_row_elements(array),
                         .asks_nodes = array->region && !array->record_text && type->number && !type->is_big_endian,
                         .buffer = malloc(MIN(array_block_elements(array), array->elements) * array->element_bytes),
                         .lanes = malloc(sizeof *scanner->lanes),
                         .err = err};
    return scanner->buffer && scanner->lanes ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

static void scanner_close(struct scanner *scanner)
{
    free(scanner->buffer);
    free(scanner->lanes);
}

/** Returns how many elements from `first` on one request can reduce. That is 0 if the first spans two nodes. */
static uint64_t count_reducible(const struct array *array, uint64_t first)
{
    const uint64_t on_node =
        array->node_bytes - (array->info.address + first * array->element_bytes) % array->node_bytes;
    return MIN(on_node, region_reduce_bytes_max(array->region)) / array->element_bytes;
}

/** Returns the block that starts at the element `first`, and ends with its band at the latest. */
static struct block next_block(const struct scanner *scanner, uint64_t first, uint64_t band_rows)
{
    const uint64_t row = scanner->row_elements, band = band_rows * row;
    uint64_t count = MIN(array_block_elements(scanner->array), scanner->array->elements - first);
    if (scanner->asks_nodes)
        count = MIN(count, count_reducible(scanner->array, first));
    count = MIN(count ? count : 1, first % row ? row - first % row : band - first % band);
    return (struct block){first, count > row ? count - count % row : count};
}

static enum mcomp_status read_block(const struct scanner *scanner, struct block block)
{
    const uint64_t size = scanner->array->element_bytes;
    return array_read(scanner->array, block.first * size, block.count * size, scanner->buffer, scanner->err);
}

/** Has a node reduce elements. Errors: UNIMPLEMENTED if the block must be read instead; as array_read(). */
static enum mcomp_status ask_node(struct scanner *scanner, uint64_t first, struct region_reduction reduction)
{
    const struct array *array = scanner->array;
    struct mcomp_error error;
    reduction.type = array->field->type.number;
    reduction.offset = first * array->element_bytes;
    const enum mcomp_status status = region_reduce_axes(array->region, &reduction, array->timeout_ms, &error);
    /* Served snapshots do not compute, and some users may only read. */
    if (status == MCOMP_UNIMPLEMENTED || status == MCOMP_INVALID_ARGUMENT || status == MCOMP_PERMISSION_DENIED) {
        scanner->asks_nodes = false;
        return MCOMP_UNIMPLEMENTED;
    }
    return status == MCOMP_OK ? status : err_set(scanner->err, status, "%s", error.text);
}

/* ---- statistics of a block that was read ---- */

/** Records whether the next values, which end before the position `end` and within one row, had any that is not 0. */
static void advance_row(struct field_statistics *statistics, uint64_t end, bool has_nonzero)
{
    statistics->row_has_nonzero |= has_nonzero;
    if (end % statistics->columns != 0)
        return;
    const uint64_t row = end / statistics->columns - 1;
    if (!statistics->row_has_nonzero)
        tally_add(&statistics->zero_rows[row / statistics->cell_rows], row, 1);
    statistics->row_has_nonzero = false;
}

static void extend_range(struct field_statistics *statistics, long double low, long double high)
{
    statistics->minimum = MIN(low, statistics->minimum);
    statistics->maximum = MAX(high, statistics->maximum);
}

/** A field's values in the block that was read. */
struct cursor {
    const struct array_field *field;
    const uint8_t *element;
    uint64_t element_bytes, number; /* `number` counts the values of the current element */
};

static inline const uint8_t *next_value(struct cursor *cursor)
{
    const uint8_t *value = cursor->element + array_value_offset(cursor->field, cursor->number);
    if (++cursor->number == cursor->field->count) {
        cursor->number = 0;
        cursor->element += cursor->element_bytes;
    }
    return value;
}

static void add_values(const struct array *array, const void *data, struct block block,
                       struct field_statistics *statistics)
{
    const struct array_field *field = statistics->field;
    struct cursor cursor = {field, data, array->element_bytes, 0};
    const uint64_t end = (block.first + block.count) * field->count, columns = statistics->columns;
    const bool is_rounded = field->type.bytes >= 8 && field->type.number != NUMBER_FLOAT64;
    double low = (double)statistics->minimum, high = (double)statistics->maximum;
    for (uint64_t position = block.first * field->count; position < end;) {
        const uint64_t row = position / columns, column = position % columns, zeros = statistics->zeros.count;
        const uint64_t start = position, row_end = MIN(end, position - column + columns);
        struct cell *cell =
            &statistics->cell[row / statistics->cell_rows * statistics->band_cells + column / statistics->cell_columns];
        for (uint64_t left = statistics->cell_columns - column % statistics->cell_columns; position < row_end;
             position++, left--) {
            if (left == 0) {
                cell++;
                left = statistics->cell_columns;
            }
            const uint8_t *bytes = next_value(&cursor);
            const double value = element_get(&field->type, bytes);
            if (!isfinite(value)) {
                tally_add(isnan(value) ? &cell->nans : &cell->infinities, position, 1);
                if (field->type.kind == 'c' && isnan(value) && element_has_infinite_part(&field->type, bytes))
                    tally_add(&cell->infinities, position, 1);
                continue;
            }
            const bool is_extreme = fabs(value) > FLT_MAX || (fabs(value) < FLT_TRUE_MIN && value != 0);
            if (is_extreme)
                cell->wide_sum += element_get_exact(&field->type, bytes);
            else
                cell->sum += value;
            cell->finite++;
            if (value == 0)
                tally_add(&statistics->zeros, position, 1);
            if (value < low || value > high || is_extreme || (is_rounded && (value == low || value == high))) {
                const long double exact = element_get_exact(&field->type, bytes);
                extend_range(statistics, exact, exact);
                low = fmin(low, value);
                high = fmax(high, value);
            }
        }
        advance_row(statistics, row_end, statistics->zeros.count - zeros < row_end - start);
    }
}

/* ---- statistics that a node computes ---- */

static double to_double(uint64_t bits)
{
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

/** Converts a MINIMUM or MAXIMUM, which is as wide as a word. */
static long double to_exact(const struct element_type *type, uint64_t result)
{
    const struct element_type wide = {
        .kind = type->kind, .bytes = WORD_BYTES, .number = type->kind == 'f' ? NUMBER_FLOAT64 : NUMBER_INT64};
    return element_get_exact(&wide, (const uint8_t *)&result);
}

/** Appends `count` lanes of `width` columns, which start at the element `first`. Errors: as ask_node(). */
static enum mcomp_status ask_for_lanes(struct scanner *scanner, uint64_t first, uint64_t rows, uint64_t count,
                                       uint64_t width)
{
    static const enum reduce_op ops[] = {REDUCE_REAL_SUM, REDUCE_MINIMUM, REDUCE_MAXIMUM, REDUCE_NONZERO};
    struct lanes *lanes = scanner->lanes;
    uint64_t *const results[] = {lanes->sum, lanes->minimum, lanes->maximum, lanes->nonzero};
    const uint64_t size = scanner->array->element_bytes;
    struct region_reduction reduction = {.result_count = count};
    if (width == scanner->row_elements) {
        region_reduction_add_axis(&reduction, rows * width, size, false);
    } else {
        region_reduction_add_axis(&reduction, rows, scanner->row_elements * size, false);
        region_reduction_add_axis(&reduction, count, width * size, true);
        region_reduction_add_axis(&reduction, width, size, false);
    }
    for (size_t op = 0; op < sizeof ops / sizeof *ops; op++) {
        reduction.op = ops[op];
        reduction.results = results[op] + lanes->count;
        const enum mcomp_status status = ask_node(scanner, first, reduction);
        if (status != MCOMP_OK)
            return status;
        for (uint64_t i = 0; i < count && ops[op] != REDUCE_NONZERO; i++) {
            const uint64_t result = reduction.results[i];
            if (!isfinite(ops[op] == REDUCE_REAL_SUM ? to_double(result)
                                                     : to_exact(&scanner->array->field->type, result)))
                return MCOMP_UNIMPLEMENTED;
            /* Nodes treat booleans as bytes, but any byte other than 0 must count as 1. */
            if (ops[op] == REDUCE_MAXIMUM && scanner->array->field->type.kind == 'b' && result > 1)
                return MCOMP_UNIMPLEMENTED;
        }
    }
    for (uint64_t i = 0; i < count; i++, lanes->count++) {
        lanes->column[lanes->count] = first % scanner->row_elements + i * width;
        lanes->width[lanes->count] = width;
    }
    return MCOMP_OK;
}

/** Fills scanner->lanes for a block of `rows` × `columns`. Errors: as ask_node(). */
static enum mcomp_status ask_for_block(struct scanner *scanner, uint64_t first, uint64_t rows, uint64_t columns,
                                       const struct field_statistics *statistics)
{
    const uint64_t cell = statistics->cell_columns;
    const uint64_t width = cell < WIDE_CELL_COLUMNS && statistics->band_cells > 1 ? 1 : cell;
    /* Reading is cheaper if the results would be as large as the block. */
    if (divide_up(columns, width) * 4 * WORD_BYTES >= rows * columns * scanner->array->element_bytes)
        return MCOMP_UNIMPLEMENTED;
    enum mcomp_status status = MCOMP_OK;
    scanner->lanes->count = 0;
    for (uint64_t at = first, end = first + columns; at < end && status == MCOMP_OK;) {
        const uint64_t part = MIN(width - at % scanner->row_elements % width, end - at);
        const uint64_t count = part < width ? 1 : (end - at) / width;
        status = ask_for_lanes(scanner, at, rows, count, part);
        at += count * part;
    }
    return status;
}

/** Finds the zero rows of a block of `rows` × `columns` that has `zeros` zeros. Errors: as ask_node(), and then nothing
 *  is recorded. */
static enum mcomp_status ask_for_zero_rows(struct scanner *scanner, uint64_t first, uint64_t rows, uint64_t columns,
                                           uint64_t zeros, struct field_statistics *statistics)
{
    const uint64_t size = scanner->array->element_bytes, row = first / scanner->row_elements;
    if (rows == 1) {
        advance_row(statistics, first + columns, zeros < columns);
    } else if (zeros == rows * columns || columns == 1) {
        /* With one column, only the array's first zero row is of use, and its block is read. */
        tally_add(&statistics->zero_rows[row / statistics->cell_rows], row, zeros / columns);
    } else if (zeros >= columns) {
        struct region_reduction reduction = {
            .op = REDUCE_NONZERO, .results = (uint64_t *)(void *)scanner->buffer, .result_count = rows};
        region_reduction_add_axis(&reduction, rows, columns * size, true);
        region_reduction_add_axis(&reduction, columns, size, false);
        const enum mcomp_status status =
            columns * size > WORD_BYTES ? ask_node(scanner, first, reduction) : MCOMP_UNIMPLEMENTED;
        for (uint64_t i = 0; i < rows && status == MCOMP_OK; i++)
            advance_row(statistics, first + (i + 1) * columns, reduction.results[i] != 0);
        return status;
    }
    return MCOMP_OK;
}

/** Adds a block's statistics without reading it. Errors: as ask_node(), and then nothing is added. */
static enum mcomp_status add_from_node(struct scanner *scanner, struct block block, struct field_statistics *statistics)
{
    const struct lanes *lanes = scanner->lanes;
    const struct element_type *type = &statistics->field->type;
    const uint64_t columns = MIN(block.count, scanner->row_elements), rows = block.count / columns;
    uint64_t zeros = block.count;
    enum mcomp_status status = ask_for_block(scanner, block.first, rows, columns, statistics);
    for (size_t i = 0; status == MCOMP_OK && i < lanes->count; i++)
        zeros -= lanes->nonzero[i];
    if (status == MCOMP_OK && zeros > 0 && statistics->zeros.count == 0)
        return MCOMP_UNIMPLEMENTED; /* the position of the first zero is needed */
    if (status == MCOMP_OK)
        status = ask_for_zero_rows(scanner, block.first, rows, columns, zeros, statistics);
    if (status != MCOMP_OK)
        return status;
    struct cell *band =
        &statistics->cell[block.first / scanner->row_elements / statistics->cell_rows * statistics->band_cells];
    statistics->zeros.count += zeros;
    for (size_t i = 0; i < lanes->count; i++) {
        struct cell *cell = &band[lanes->column[i] / statistics->cell_columns];
        cell->wide_sum += to_double(lanes->sum[i]);
        cell->finite += rows * lanes->width[i];
        extend_range(statistics, to_exact(type, lanes->minimum[i]), to_exact(type, lanes->maximum[i]));
    }
    return MCOMP_OK;
}

enum mcomp_status scan_statistics(const struct array *array, struct field_statistics *statistics, struct err *err)
{
    struct scanner scanner;
    bool has_numbers = false;
    for (size_t i = 0; i < array->fields; i++)
        has_numbers |= element_is_numeric(&array->field[i].type);
    if (!has_numbers)
        return MCOMP_OK;
    enum mcomp_status status = scanner_open(&scanner, array, err);
    for (uint64_t first = 0; first < array->elements && status == MCOMP_OK;) {
        const struct block block =
            next_block(&scanner, first, scanner.asks_nodes ? statistics->cell_rows : array_rows(array));
        first += block.count;
        status = scanner.asks_nodes ? add_from_node(&scanner, block, statistics) : MCOMP_UNIMPLEMENTED;
        if (status != MCOMP_UNIMPLEMENTED)
            continue;
        status = read_block(&scanner, block);
        for (size_t i = 0; i < array->fields && status == MCOMP_OK; i++)
            if (element_is_numeric(&array->field[i].type))
                add_values(array, scanner.buffer, block, &statistics[i]);
    }
    scanner_close(&scanner);
    return status;
}

/* ---- histograms ---- */

static void count_values(const struct array *array, const void *data, uint64_t elements,
                         const struct array_field *field, struct histogram *histogram)
{
    struct cursor cursor = {field, data, array->element_bytes, 0};
    const double *edge = histogram->edge, low = edge[0], high = edge[histogram->bins];
    const double scale = histogram->bins / (high - low);
    for (uint64_t i = 0; i < elements * field->count; i++) {
        const double value = element_get(&field->type, next_value(&cursor)), guess = (value - low) * scale;
        if (!(value >= low && value <= high))
            continue;
        uint32_t bin = guess < histogram->bins ? (uint32_t)guess : histogram->bins - 1;
        while (value < edge[bin])
            bin--;
        while (bin + 1 < histogram->bins && value >= edge[bin + 1])
            bin++;
        histogram->count[bin]++;
    }
}

struct table_pass {
    const struct array *array;
    struct histogram *histogram;
};

/** Implements table_row_visitor. */
static void count_row(void *arg, struct table_id id UNUSED, const float *weights)
{
    const struct table_pass *pass = arg;
    count_values(pass->array, weights, array_row_elements(pass->array), pass->array->field, pass->histogram);
}

static enum mcomp_status count_on_node(struct scanner *scanner, struct block block, struct histogram *histogram)
{
    uint64_t counts[SCAN_BINS_MAX], total = 0;
    struct region_reduction reduction = {.op = REDUCE_HISTOGRAM,
                                         .operands = histogram->edge,
                                         .operand_count = histogram->bins + 1,
                                         .results = counts,
                                         .result_count = histogram->bins};
    region_reduction_add_axis(&reduction, block.count, scanner->array->element_bytes, false);
    const enum mcomp_status status = block.count > 1 ? ask_node(scanner, block.first, reduction) : MCOMP_UNIMPLEMENTED;
    for (uint32_t bin = 0; bin < histogram->bins && status == MCOMP_OK; bin++)
        total += counts[bin];
    if (status == MCOMP_OK && scanner->array->field->type.kind == 'b' && total < block.count)
        return MCOMP_UNIMPLEMENTED; /* the bins have missed bytes above 1 */
    for (uint32_t bin = 0; bin < histogram->bins && status == MCOMP_OK; bin++)
        histogram->count[bin] += counts[bin];
    return status;
}

enum mcomp_status scan_histogram(const struct array *array, const struct array_field *field,
                                 struct histogram *histogram, struct err *err)
{
    struct scanner scanner;
    if (array->table)
        return table_rows_visit(array->table, true, count_row,
                                &(struct table_pass){.array = array, .histogram = histogram}, err);
    enum mcomp_status status = scanner_open(&scanner, array, err);
    scanner.row_elements = 1; /* rows do not matter here */
    for (uint64_t first = 0; first < array->elements && status == MCOMP_OK;) {
        const struct block block = next_block(&scanner, first, array->elements);
        first += block.count;
        status = scanner.asks_nodes ? count_on_node(&scanner, block, histogram) : MCOMP_UNIMPLEMENTED;
        if (status == MCOMP_UNIMPLEMENTED && (status = read_block(&scanner, block)) == MCOMP_OK)
            count_values(array, scanner.buffer, block.count, field, histogram);
    }
    scanner_close(&scanner);
    return status;
}
