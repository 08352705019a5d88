/* SPDX-License-Identifier: Apache-2.0 */
/** The arithmetic of Reduce on one or more contiguous elements. Private to this directory. */
#ifndef STORAGE_SEGMENT_NUMERIC_REDUCE_KERNELS_H
#define STORAGE_SEGMENT_NUMERIC_REDUCE_KERNELS_H

#include "base/numeric.h"

/** Where a kernel accumulates. Sums are doubles or 64-bit integers, and extremes have the kernel's own type. */
struct accumulators {
    uint8_t *values;
    uint8_t *positions;      /* For argmin and argmax. */
    const uint8_t *operands; /* Doubles. */
    uint64_t position;       /* Of the first element along the reduced axes. At 0, extremes have no value yet. */
    uint64_t bins;           /* Of a histogram. */
};

typedef void reduce_kernel(const struct accumulators *to, const uint8_t *restrict from, uint64_t count);
typedef void convert_kernel(uint8_t *restrict to, const uint8_t *restrict from, uint64_t count);

/** The kernels for one operation and type. */
struct reduce_kernels {
    convert_kernel *load;  /* Converts stored elements for the kernels. NULL if they take them as they are. */
    reduce_kernel *along;  /* Accumulates all elements in the first value. */
    reduce_kernel *across; /* Accumulates element i in value i. NULL for a histogram. */
    convert_kernel *widen; /* Converts the final values to 64 bits. NULL if they have that size. */
    uint32_t value_bytes;  /* The size of a value before that. */
};

/** The operation and the type must be valid, and the operation is not REDUCE_COPY. */
struct reduce_kernels reduce_kernels_find(enum reduce_op op, enum number_type type);

#endif
