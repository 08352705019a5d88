/* SPDX-License-Identifier: Apache-2.0 */
/** The axes of a strided array, as Update and Reduce send them. Some axes are marked: the message's own array, of
 *  operands or results, has them. */
#ifndef BASE_AXES_H
#define BASE_AXES_H

#include <stdbool.h>
#include <stdint.h>

#define AXES_MAX 8u

struct axis {
    uint64_t count;
    uint64_t stride; /* In bytes. */
    uint64_t step;   /* The stride, in elements, in a C-order array of the marked axes, or else of the others. */
    bool is_marked;
};

struct axes {
    uint32_t count;
    struct axis axis[AXES_MAX]; /* The outermost first. */
    uint64_t extent;            /* Bytes from the start of the first element to the end of the last. */
    uint64_t elements;
    uint64_t marked_elements; /* The product of the marked axes' counts. */
};

/** Parses little-endian 64-bit words, which are pairs of count and stride. Bit i of `marks` marks axis i. Returns NULL,
 *  or a static text that says what is wrong. */
const char *axes_parse(struct axes *axes, const uint8_t *words, uint64_t word_count, uint32_t marks,
                       uint32_t element_bytes);

/** The start of one run, which is all elements along the last axis. Zeroed, it is the first run. */
struct axes_walk {
    uint64_t index[AXES_MAX];
    uint64_t offset;           /* In bytes from the first element. */
    uint64_t marked, unmarked; /* Its position in a C-order array of the marked axes, and in one of the others. */
};

/** Advances to the next run in address order. Returns false after the last. */
static inline bool axes_walk_next(struct axes_walk *walk, const struct axes *axes)
{
    for (uint32_t i = axes->count - 1; i-- > 0;) {
        const struct axis *axis = &axes->axis[i];
        bool has_more = walk->index[i] + 1 < axis->count;
        uint64_t change = has_more ? 1 : 1 - axis->count; /* modulo 2^64 */
        walk->index[i] += change;
        walk->offset += change * axis->stride;
        walk->marked += axis->is_marked ? change * axis->step : 0;
        walk->unmarked += axis->is_marked ? 0 : change * axis->step;
        if (has_more)
            return true;
    }
    return false;
}

#endif
