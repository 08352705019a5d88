/* SPDX-License-Identifier: Apache-2.0 */
/** Converts between float and the 16-bit floating-point types, float16 (IEEE 754) and bfloat16, four numbers at a time.
 *  Narrowing rounds to nearest, ties to even, and overflows to infinity. */
#ifndef BASE_FLOAT16_H
#define BASE_FLOAT16_H

#include "base/vector.h"

typedef VECTOR(uint16_t, 4) half_vector;

#define FLOAT_SIGN 0x80000000u
/* The bits of infinity are also the mask of the exponent. */
#define FLOAT_INFINITY 0x7f800000
#define FLOAT16_INFINITY 0x7c00
#define BFLOAT16_INFINITY 0x7f80

static inline f32_vector from_bf16(half_vector half)
{
    return (f32_vector)(__builtin_convertvector(half, u32_vector) << 16);
}

static inline half_vector to_bf16(f32_vector value)
{
    u32_vector bits = (u32_vector)value;
    i32_vector is_nan = (i32_vector)(bits & ~FLOAT_SIGN) > FLOAT_INFINITY;
    u32_vector rounded = bits + 0x7fff + (bits >> 16 & 1); /* to nearest, ties to even */
    return __builtin_convertvector(SELECT(is_nan, bits, rounded) >> 16, half_vector);
}

/* The conversions of float16 follow those of Fabian Giesen, which have no branches and are in the public domain. */

static inline f32_vector from_f16(half_vector half)
{
    u32_vector bits = __builtin_convertvector(half, u32_vector), shifted = (bits & 0x7fff) << 13;
    u32_vector normal = shifted + ((127 - 15) << 23);
    u32_vector subnormal = (u32_vector)((f32_vector)((shifted & 0x7fffff) + (113 << 23)) - 0x1p-14f);
    i32_vector is_subnormal = (bits & FLOAT16_INFINITY) == 0;
    i32_vector is_not_finite = (bits & FLOAT16_INFINITY) == FLOAT16_INFINITY;
    u32_vector magnitude = SELECT(is_subnormal, subnormal, normal) | ((u32_vector)is_not_finite & FLOAT_INFINITY);
    return (f32_vector)(magnitude | (bits & 0x8000) << 16);
}

/** Like from_f16(), in fewer instructions, for numbers that are known to be finite. */
static inline f32_vector from_finite_f16(half_vector half)
{
    u32_vector bits = __builtin_convertvector(half, u32_vector) << 16;
    return (f32_vector)((u32_vector)((f32_vector)((bits & ~FLOAT_SIGN) >> 3) * 0x1p112f) | (bits & FLOAT_SIGN));
}

static inline half_vector to_f16(f32_vector value)
{
    u32_vector bits = (u32_vector)value;
    i32_vector is_large = (i32_vector)(bits & ~FLOAT_SIGN) >= 0x477ff000; /* 65520, which rounds to infinity */
    /* The product raises the overflow exception for large finite numbers, and makes them infinite. */
    f32_vector factor = SELECT(is_large, (f32_vector){0} + 0x1p127f, (f32_vector){0} + 1.0f);
    u32_vector magnitude = (u32_vector)(value * factor) & ~FLOAT_SIGN;
    u32_vector normal = (magnitude - ((127 - 15) << 23) + 0xfff + (magnitude >> 13 & 1)) >> 13;
    u32_vector subnormal = (u32_vector)((f32_vector)magnitude + 0.5f) - (126 << 23);
    i32_vector is_subnormal = (i32_vector)magnitude < 113 << 23;
    u32_vector half = SELECT(is_large, magnitude >> 13 & 0x7fff, SELECT(is_subnormal, subnormal, normal));
    return __builtin_convertvector(half | (bits >> 16 & 0x8000), half_vector);
}

#endif
