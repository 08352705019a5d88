/* SPDX-License-Identifier: Apache-2.0 */
/** Portable SIMD vectors, which the compiler maps to SSE2 or NEON. */
#ifndef BASE_VECTOR_H
#define BASE_VECTOR_H

#include <stdint.h>

#define VECTOR(type, lanes) type __attribute__((vector_size((lanes) * sizeof(type))))

typedef VECTOR(float, 4) f32_vector;
typedef VECTOR(int32_t, 4) i32_vector;
typedef VECTOR(uint32_t, 4) u32_vector;

/** Takes the lanes of `yes` where the result of a comparison is true, and otherwise those of `no`. */
#define SELECT(mask, yes, no) ((typeof(yes))(((typeof(mask))(yes) & (mask)) | ((typeof(mask))(no) & ~(mask))))

#endif
