/* SPDX-License-Identifier: Apache-2.0 */
/** Compares and describes the type, shape and length of regions. */
#ifndef CORE_REGIONS_ARRAY_LAYOUT_H
#define CORE_REGIONS_ARRAY_LAYOUT_H

#include <stdbool.h>

#include "mcomp_region.h"

#define REGION_LAYOUT_TEXT_BYTES 256u

/** Returns true if the regions differ at most as growth changes them: in the first dimension of an array, or in the
 *  length of untyped bytes. */
bool region_has_same_rows(const struct mcomp_region_info *a, const struct mcomp_region_info *b);

/** Writes "100 bytes" or "type <f4 and shape (1000, 4)" to `text`, and returns `text`. */
const char *region_format_layout(const struct mcomp_region_info *info, char text[REGION_LAYOUT_TEXT_BYTES]);

#endif
