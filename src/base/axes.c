/* SPDX-License-Identifier: Apache-2.0 */
#include "base/axes.h"

#include <stddef.h>

#include "base/le.h"

const char *axes_parse(struct axes *axes, const uint8_t *words, uint64_t word_count, uint32_t marks,
                       uint32_t element_bytes)
{
    if (word_count == 0 || word_count % 2 || word_count / 2 > AXES_MAX)
        return "axes must be 1 to 8 pairs of a count and a stride";
    *axes = (struct axes){.count = (uint32_t)(word_count / 2), .extent = element_bytes, .marked_elements = 1};
    if (marks >> axes->count)
        return "operand_axes or kept_axes has a bit for an axis that does not exist";
    uint64_t unmarked_elements = 1;
    for (uint32_t i = axes->count; i-- > 0;) {
        const uint8_t *pair = words + 2 * sizeof(uint64_t) * i;
        struct axis *axis = &axes->axis[i];
        uint64_t span;
        axis->count = le64_get(pair);
        axis->stride = le64_get(pair + sizeof(uint64_t));
        axis->is_marked = marks >> i & 1;
        if (axis->count == 0)
            return "an axis has the count 0: send no request for an empty array";
        if (axis->stride < axes->extent)
            return "the axes overlap: sort them by descending stride, or split the request";
        if (__builtin_mul_overflow(axis->count - 1, axis->stride, &span) ||
            __builtin_add_overflow(axes->extent, span, &axes->extent))
            return "the axes extend over more than 2^64 bytes: check the counts and strides";
        uint64_t *elements = axis->is_marked ? &axes->marked_elements : &unmarked_elements;
        axis->step = *elements;
        *elements *= axis->count; /* cannot overflow, since there are no more elements than bytes */
    }
    axes->elements = axes->marked_elements * unmarked_elements;
    return NULL;
}
