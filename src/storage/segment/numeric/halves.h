/* SPDX-License-Identifier: Apache-2.0 */
/** Converts between float and the 16-bit floating-point types. Private to this directory. */
#ifndef STORAGE_SEGMENT_NUMERIC_HALVES_H
#define STORAGE_SEGMENT_NUMERIC_HALVES_H

#include "storage/segment/numeric/vectors.h"

typedef VECTOR(uint16_t, 4) half_vector;

#define FLOAT_SIGN 0x80000000u
#define FLOAT_INFINITY 0x7f800000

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

/* This function and the next follow Fabian Giesen's conversions without branches, which are in the public domain. */
static inline f32_vector from_f16(half_vector half)
{
    u32_vector bits = __builtin_convertvector(half, u32_vector), shifted = (bits & 0x7fff) << 13;
    u32_vector normal = shifted + ((127 - 15) << 23);
    u32_vector subnormal = (u32_vector)((f32_vector)((shifted & 0x7fffff) + (113 << 23)) - 0x1p-14f);
    i32_vector is_subnormal = (bits & 0x7c00) == 0, is_not_finite = (bits & 0x7c00) == 0x7c00;
    u32_vector magnitude = SELECT(is_subnormal, subnormal, normal) | ((u32_vector)is_not_finite & FLOAT_INFINITY);
    return (f32_vector)(magnitude | (bits & 0x8000) << 16);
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
