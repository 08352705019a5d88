/* SPDX-License-Identifier: Apache-2.0 */
/** The arithmetic of Update on contiguous elements. Private to this directory. */
#ifndef STORAGE_SEGMENT_NUMERIC_UPDATE_KERNELS_H
#define STORAGE_SEGMENT_NUMERIC_UPDATE_KERNELS_H

#include "base/numeric.h"

/** Replaces each of `count` elements with `element OP operand`. */
typedef void update_kernel(uint8_t *restrict elements, const uint8_t *restrict operands, uint64_t count);

/** Returns the kernel for the operation and the types, which may be any numbers, or NULL if there is none. */
update_kernel *update_kernel_find(const struct numeric_update *update);

#endif
