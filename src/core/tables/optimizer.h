/* SPDX-License-Identifier: Apache-2.0 */
/** Computes the new rows of a table. The results are the same on every machine. No I/O. */
#ifndef CORE_TABLES_OPTIMIZER_H
#define CORE_TABLES_OPTIMIZER_H

#include "core/structures/table.h"

#define ROW_CHANGE_CACHED_RATES 32u

/** Adam's rate with the bias correction for one step number. */
struct cached_rate {
    uint64_t step;
    float rate;
};

/** What a request does to each of its rows. */
struct row_change {
    const struct table_format *format;
    enum table_operation operation;
    double learning_rate;
    uint64_t step_number;                                     /* For Adam, or 0 for each row's own count. */
    struct cached_rate cached_rates[ROW_CHANGE_CACHED_RATES]; /* By step number. Start with zeros. */
};

/** Returns the number of floats that the request has for each id. */
uint32_t row_change_floats(const struct row_change *change);

/** Computes a stored row from the old one and the `count` values of its id. `old` is unused for LOAD and for 16-bit
 *  weights. `scratch` takes `width` floats. Returns false if the new row is not finite. */
MUST_CHECK bool row_change_apply(struct row_change *change, const table_float *old, const table_float *values,
                                 uint32_t count, float *scratch, uint8_t *row);

#endif
