/* SPDX-License-Identifier: Apache-2.0 */
/** Statistics of a whole array, for `mcomp array show` and the page.
 *
 *  The array is scanned block by block, in constant memory, and not at one instant. A block's node does the arithmetic
 *  if it can, and if the block has no NaN or infinity. Other blocks are read, and so are all rows of a table. */
#ifndef CLI_ARRAY_SUMMARY_H
#define CLI_ARRAY_SUMMARY_H

#include "cli/array/array.h"

#define SUMMARY_NO_PICTURE SIZE_MAX
#define SUMMARY_SHADE_MAX 239 /* as in the page's colours.js */

/** Returns array_describe() with "fields", a list that has for each field:
 *
 *      "field", "type", "column"     as in struct array_field
 *      "shape"                       of the array, followed by that of the field
 *      "minimum", "maximum", "mean"  of the finite values, as text, or null
 *      "nans", "infinities", "zeros", "zero_rows"
 *                                    {"count": N, "first": INDEX or null}; absent where they do not apply
 *
 *  Unless `pictured` is SUMMARY_NO_PICTURE, it is the number of a field. If that is numeric, it also gets:
 *
 *      "histogram"  {"edges": [N], "counts": [N]} of the finite values, unless a double cannot tell them apart
 *      "picture"    {"rows", "columns", "cell_rows", "cell_columns", "shades", "low", "high", "marks", "bands"}
 *
 *  The picture has the first axis as rows, and all others as columns. "shades" has each cell's mean in C order, from 0
 *  for "low" to SUMMARY_SHADE_MAX for "high", or -1 if no value is finite. "marks" has [cell, NaNs, infinities,
 * position of the first] for each cell that has any. "bands" has [row of cells, zero rows, the first] likewise.
 *
 *  In a table, each INDEX starts with an id, as a string, and "marks" and "bands" have an INDEX for the first. The
 * picture also has "ranges", with [first id, rows] for each row of cells. Those of a large table have only about
 * "cell_rows".
 *
 *  The caller releases *json. Errors: those of array_read(). */
MUST_CHECK enum mcomp_status array_summarize(struct array *array, size_t pictured, json_t **json, struct err *err);

#endif
