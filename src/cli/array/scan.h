/* SPDX-License-Identifier: Apache-2.0 */
/** The passes over an array that collect the statistics of summary.h. A position counts a field's values in C order. */
#ifndef CLI_ARRAY_SCAN_H
#define CLI_ARRAY_SCAN_H

#include "cli/array/array.h"

#define SCAN_BANDS_MAX 256u /* rows of cells in a picture */
#define SCAN_CELLS_MAX 64u  /* cells in each of them */
#define SCAN_BINS_MAX 64u

struct tally {
    uint64_t count, first; /* `first` is a position or row, and valid if `count` is not 0 */
    struct ordered_id id;  /* In a table, an owned copy of the first id. `first` is then its column. */
};

struct cell {
    double sum;           /* The sum of the finite values that were read, and are in the range of a float. */
    long double wide_sum; /* The sum of the other finite values. It is slower, but float64 cannot overflow it. */
    uint64_t finite;
    struct tally nans, infinities;
};

struct field_statistics {
    const struct array_field *field;
    uint64_t rows, columns;           /* size of the picture, in values */
    uint64_t cell_rows, cell_columns; /* size of a cell. Without a picture, there is one cell */
    uint64_t bands, band_cells;
    struct cell *cell;       /* owned; bands · band_cells */
    struct tally *zero_rows; /* owned; one for each band */
    struct tally *band_rows; /* owned; the rows of each band of a table, or NULL */
    struct tally zeros;
    long double minimum, maximum; /* The extremes of the finite values, or infinite if there are none. */
    bool row_has_nonzero;         /* in the part of the current row that has been scanned */
};

struct histogram {
    uint32_t bins;
    double edge[SCAN_BINS_MAX + 1];
    uint64_t count[SCAN_BINS_MAX];
};

/** Prepares the statistics of a field. Returns false if out of memory. The caller calls scan_free() in any case. */
MUST_CHECK bool scan_prepare(struct field_statistics *statistics, const struct array *array,
                             const struct array_field *field, bool has_picture);
void scan_free(struct field_statistics *statistics);

/** Collects the statistics of all numeric fields, for which `statistics` has one item each. Not for tables.
 *  Errors: as array_read(). */
MUST_CHECK enum mcomp_status scan_statistics(const struct array *array, struct field_statistics *statistics,
                                             struct err *err);

/** Counts a numeric field's values in the histogram's bins. A bin includes its lower edge, and the last one both.
 *  Errors: as array_read(). */
MUST_CHECK enum mcomp_status scan_histogram(const struct array *array, const struct array_field *field,
                                            struct histogram *histogram, struct err *err);

#endif
