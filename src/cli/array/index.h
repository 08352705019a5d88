/* SPDX-License-Identifier: Apache-2.0 */
/** Parses NumPy's basic indices: integers, slices and "...". */
#ifndef CLI_ARRAY_INDEX_H
#define CLI_ARRAY_INDEX_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp_region.h"

#define INDEX_AXES_MAX (MCOMP_REGION_DIMENSIONS_MAX + 1) /* the page counts the values of a record as another axis */

/** The selected indices of one axis. */
struct slice {
    uint64_t start, count;
    int64_t step;
    bool is_integer; /* the result lacks this axis */
};

/** Parses the text between the brackets, such as "10:15, :4", and sets a slice for each axis.
 *  Errors: INVALID_ARGUMENT, also for an integer that is out of bounds. */
MUST_CHECK enum mcomp_status index_parse(const char *text, const uint64_t *shape, uint32_t dimensions,
                                         struct slice slices[INDEX_AXES_MAX], struct err *err);

#endif
