/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the elements that an index selects. */
#ifndef CLI_ARRAY_SELECTION_H
#define CLI_ARRAY_SELECTION_H

#include "cli/array/array.h"

#define SELECTION_EDGE_ITEMS 3u

struct selection {
    uint32_t dimensions;
    uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX];
    /* Number of indices that were read. If it is less than the shape, they are the first and last SELECTION_EDGE_ITEMS.
     */
    uint64_t shown[MCOMP_REGION_DIMENSIONS_MAX];
    uint64_t count;    /* the product of `shown` */
    struct slice rows; /* The selected part of the array's first axis, if it has one. */
    uint8_t *data;     /* the elements in C order; the caller frees them in any case */
};

/** Reads array[index]. With `may_abridge`, reads only the corners of a large selection, which NumPy would print.
 *  Errors: those of index_parse(), id_index_parse() and array_read(); INVALID_ARGUMENT if the selection is too large;
 * NOT_FOUND if it names an id whose row is not stored. */
MUST_CHECK enum mcomp_status selection_read(struct array *array, const char *index, bool may_abridge,
                                            struct selection *selection, struct err *err);

/** Returns the elements as nested lists of strings, with an object for each record, or NULL if out of memory. The
 *  selection must not be abridged. */
json_t *selection_json(const struct array *array, const struct selection *selection);

#endif
