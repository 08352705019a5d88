/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/numeric/reduce_kernels.h"

#include <stddef.h>

#include "base/float16.h"
#include "storage/segment/numeric/vectors.h"

#define LANES_OF_SUM 16u   /* Independent partial sums, in pairs: GCC 16 vectorizes single ones badly. */
#define LEAF_ELEMENTS 512u /* A longer sum is split in halves, so that its error grows only with the logarithm. */

/* x != x is the test for NaN, sums have 20 levels, i8 is a number, and some arguments of macros are types.
 * NOLINTBEGIN(misc-redundant-expression,misc-no-recursion,bugprone-signed-char-misuse,bugprone-macro-parentheses) */

/* ---- conversions ---- */

#define CONVERT(from_type, to_type)                                                                          \
    static void from_type##_to_##to_type(uint8_t *restrict to, const uint8_t *restrict from, uint64_t count) \
    {                                                                                                        \
        for (uint64_t i = 0; i < count; i++)                                                                 \
            ((to_type *)to)[i] = (to_type)((const from_type *)from)[i];                                      \
    }

#define CONVERT_HALVES(name)                                                                      \
    static void name##_to_f32(uint8_t *restrict to, const uint8_t *restrict from, uint64_t count) \
    {                                                                                             \
        half_vector half;                                                                         \
        uint64_t at = 0;                                                                          \
        for (; at + 4 <= count; at += 4) {                                                        \
            memcpy(&half, from + at * sizeof(uint16_t), sizeof half);                             \
            f32_vector full = from_##name(half);                                                  \
            memcpy(to + at * sizeof(float), &full, sizeof full);                                  \
        }                                                                                         \
        for (; at < count; at++)                                                                  \
            ((f32 *)to)[at] = from_##name((half_vector){((const u16 *)from)[at]})[0];             \
    }

/* ---- sums ---- */

/* The terms of a sum, for the element x and its operand y. */
#define ITSELF(x, y) (x)
#define SQUARE(x, y) ((x) * (x))
#define PRODUCT(x, y) ((x) * (y))
#define DEVIATION(x, y) (((x) - (y)) * ((x) - (y)))

#define LOAD_TWO(type, at, step) ((VECTOR(type, 2)){(type)(at)[0], (type)(at)[step]})

/** Defines the kernels that add up TERM in the type `wide`. `along_step` is 1 if each element along the reduced axes
 *  has its own operand, and 0 if each result has. */
#define SUM(name, stored, wide, TERM, along_step)                                                                      \
    static wide name##_pairwise(const stored *x, const f64 *y, uint64_t first, uint64_t end)                           \
    {                                                                                                                  \
        if (end - first > LEAF_ELEMENTS) {                                                                             \
            uint64_t middle = first + ((end - first) / LEAF_ELEMENTS + 1) / 2 * LEAF_ELEMENTS;                         \
            wide left = name##_pairwise(x, y, first, middle);                                                          \
            return left + name##_pairwise(x, y, middle, end);                                                          \
        }                                                                                                              \
        VECTOR(wide, 2) lanes[LANES_OF_SUM / 2] = {0};                                                                 \
        wide rest = 0;                                                                                                 \
        for (; first + LANES_OF_SUM <= end; first += LANES_OF_SUM) {                                                   \
            UNROLLED for (size_t at = 0; at < LANES_OF_SUM * sizeof *x; at += CACHE_LINE_BYTES)                        \
                prefetch_ahead((const uint8_t *)(x + first) + at);                                                     \
            UNROLLED for (size_t i = 0; i < LANES_OF_SUM / 2; i++) lanes[i] += TERM(                                   \
                LOAD_TWO(wide, x + first + 2 * i, 1), LOAD_TWO(wide, y + (first + 2 * i) * (along_step), along_step)); \
        }                                                                                                              \
        UNROLLED for (size_t width = LANES_OF_SUM / 4; width > 0; width /= 2)                                          \
            UNROLLED for (size_t i = 0; i < width; i++) lanes[i] += lanes[i + width];                                  \
        for (; first < end; first++)                                                                                   \
            rest += TERM((wide)x[first], y[first * (along_step)]);                                                     \
        return lanes[0][0] + lanes[0][1] + rest;                                                                       \
    }                                                                                                                  \
    static void name##_along(const struct accumulators *to, const uint8_t *restrict from, uint64_t count)              \
    {                                                                                                                  \
        *(wide *)to->values += name##_pairwise((const stored *)from, (const f64 *)to->operands, 0, count);             \
    }                                                                                                                  \
    static void name##_across(const struct accumulators *to, const uint8_t *restrict from, uint64_t count)             \
    {                                                                                                                  \
        wide *restrict sums = (wide *)to->values;                                                                      \
        const f64 *restrict y __attribute__((unused)) = (const f64 *)to->operands;                                     \
        for (uint64_t i = 0; i < count; i++)                                                                           \
            sums[i] += TERM((wide)((const stored *)from)[i], y[i * (1 - (along_step))]);                               \
    }

/** Defines the kernels that count the elements that are not 0. A message has fewer than 2^32. */
#define NONZERO(type)                                                                                                \
    static void nonzero_##type##_along(const struct accumulators *to, const uint8_t *restrict from, uint64_t count)  \
    {                                                                                                                \
        uint32_t found = 0;                                                                                          \
        for (uint64_t i = 0; i < count; i++)                                                                         \
            found += ((const type *)from)[i] != 0;                                                                   \
        *(u64 *)to->values += found;                                                                                 \
    }                                                                                                                \
    static void nonzero_##type##_across(const struct accumulators *to, const uint8_t *restrict from, uint64_t count) \
    {                                                                                                                \
        u64 *restrict counts = (u64 *)to->values;                                                                    \
        for (uint64_t i = 0; i < count; i++)                                                                         \
            counts[i] += ((const type *)from)[i] != 0;                                                               \
    }

/* ---- extremes ---- */

/** Defines the kernels that find the element that is BEYOND all others, or else a NaN, and its first position. */
#define EXTREME(name, type, plain, BEYOND)                                                                 \
    static inline bool name##_wins(type x, type best)                                                      \
    {                                                                                                      \
        return (x BEYOND best) | ((x != x) & (best == best));                                              \
    }                                                                                                      \
    static type name##_find(const type *x, uint64_t count)                                                 \
    {                                                                                                      \
        enum { LANES = VECTOR_BYTES / sizeof(type), VECTORS = CACHE_LINE_BYTES / VECTOR_BYTES };           \
        VECTOR(plain, LANES) best[VECTORS], next;                                                          \
        type found = x[0];                                                                                 \
        uint64_t at = 0, line = CACHE_LINE_BYTES / sizeof(type);                                           \
        if (count >= line) {                                                                               \
            memcpy(best, x, sizeof best);                                                                  \
            for (at = line; at + line <= count; at += line) {                                              \
                prefetch_ahead((const uint8_t *)(x + at));                                                 \
                UNROLLED for (size_t i = 0; i < VECTORS; i++)                                              \
                {                                                                                          \
                    memcpy(&next, x + at + i * LANES, sizeof next);                                        \
                    best[i] = SELECT((next BEYOND best[i]) | (next != next), next, best[i]);               \
                }                                                                                          \
            }                                                                                              \
            UNROLLED for (size_t i = 1; i < VECTORS; i++) best[0] =                                        \
                SELECT((best[i] BEYOND best[0]) | (best[i] != best[i]), best[i], best[0]);                 \
            for (size_t i = 0; i < LANES; i++)                                                             \
                found = best[0][i] != best[0][i]                    ? best[0][i]                           \
                        : found BEYOND best[0][i] || found != found ? found                                \
                                                                    : best[0][i];                          \
        }                                                                                                  \
        for (; at < count; at++)                                                                           \
            found = name##_wins(x[at], found) ? x[at] : found;                                             \
        return found;                                                                                      \
    }                                                                                                      \
    static void name##_along(const struct accumulators *to, const uint8_t *restrict from, uint64_t count)  \
    {                                                                                                      \
        const type *x = (const type *)from, found = name##_find(x, count);                                 \
        if (to->position > 0 && !name##_wins(found, *(type *)to->values))                                  \
            return;                                                                                        \
        *(type *)to->values = found;                                                                       \
        if (!to->positions)                                                                                \
            return;                                                                                        \
        uint64_t at = 0;                                                                                   \
        while (x[at] != found && x[at] == x[at])                                                           \
            at++;                                                                                          \
        *(u64 *)to->positions = to->position + at;                                                         \
    }                                                                                                      \
    static void name##_across(const struct accumulators *to, const uint8_t *restrict from, uint64_t count) \
    {                                                                                                      \
        const type *x = (const type *)from;                                                                \
        type *restrict best = (type *)to->values;                                                          \
        if (to->position == 0) {                                                                           \
            memcpy(best, x, count * sizeof *x);                                                            \
        } else if (!to->positions) {                                                                       \
            for (uint64_t i = 0; i < count; i++)                                                           \
                best[i] = ((x[i] BEYOND best[i]) | (x[i] != x[i])) ? x[i] : best[i];                       \
        } else {                                                                                           \
            for (uint64_t i = 0; i < count; i++) {                                                         \
                if (name##_wins(x[i], best[i])) {                                                          \
                    best[i] = x[i];                                                                        \
                    ((u64 *)to->positions)[i] = to->position;                                              \
                }                                                                                          \
            }                                                                                              \
        }                                                                                                  \
    }

/* ---- histograms ---- */

/** Returns the last bin whose lower edge is at most x. It is a valid index even if the edges do not ascend. */
static inline uint64_t find_bin(const f64 *edges, uint64_t bins, double scale, double x)
{
    double guess = (x - edges[0]) * scale; /* right for bins of equal width, except for rounding */
    uint64_t low = guess >= 0 && guess < (double)(int64_t)bins ? (uint64_t)(int64_t)guess : 0;
    if (edges[low] <= x && x < edges[low + 1])
        return low;
    low = 0;
    for (uint64_t count = bins; count > 1; count -= count / 2)
        low += edges[low + count / 2] <= x ? count / 2 : 0;
    return low;
}

#define HISTOGRAM(type)                                                                                       \
    static void histogram_##type(const struct accumulators *to, const uint8_t *restrict from, uint64_t count) \
    {                                                                                                         \
        const f64 *restrict edges = (const f64 *)to->operands;                                                \
        u64 *restrict counts = (u64 *)to->values;                                                             \
        uint64_t bins = to->bins;                                                                             \
        double low = edges[0], high = edges[bins], scale = high > low ? (double)bins / (high - low) : 0;      \
        for (uint64_t i = 0; i < count; i++) {                                                                \
            double x = ((const type *)from)[i];                                                               \
            if (x >= low && x <= high)                                                                        \
                counts[find_bin(edges, bins, scale, x)]++;                                                    \
        }                                                                                                     \
    }

/* ---- all kernels ---- */

#define EXTREMES(type, plain)               \
    EXTREME(minimum_##type, type, plain, <) \
    EXTREME(maximum_##type, type, plain, >)
#define REAL_KERNELS(type, plain)                   \
    SUM(sum_##type, type, f64, ITSELF, 0)           \
    SUM(squares_##type, type, f64, SQUARE, 0)       \
    SUM(dot_##type, type, f64, PRODUCT, 1)          \
    SUM(deviations_##type, type, f64, DEVIATION, 0) \
    EXTREMES(type, plain)                           \
    NONZERO(type)                                   \
    HISTOGRAM(type)
#define INTEGER_KERNELS(bits)         \
    EXTREMES(i##bits, int##bits##_t)  \
    EXTREMES(u##bits, uint##bits##_t) \
    NONZERO(u##bits)                  \
    CONVERT(i##bits, f64)             \
    CONVERT(u##bits, f64)
#define NARROW_INTEGER_KERNELS(bits) \
    INTEGER_KERNELS(bits)            \
    CONVERT(i##bits, i64)            \
    CONVERT(u##bits, u64)

REAL_KERNELS(f32, float)
REAL_KERNELS(f64, double)
NARROW_INTEGER_KERNELS(8)
NARROW_INTEGER_KERNELS(16)
NARROW_INTEGER_KERNELS(32)
INTEGER_KERNELS(64)
SUM(sum_u64, u64, u64, ITSELF, 0)
CONVERT(f32, f64)
CONVERT_HALVES(f16)
CONVERT_HALVES(bf16)

/* NOLINTEND(misc-redundant-expression,misc-no-recursion,bugprone-signed-char-misuse,bugprone-macro-parentheses) */

struct kernel_pair {
    reduce_kernel *along, *across;
};

/** What can be computed in one type. */
struct type_kernels {
    convert_kernel *to_64_bits, *to_f64; /* NULL if there is nothing to convert. */
    struct kernel_pair of_op[REDUCE_OP_END];
};

#define PAIR(name) {name##_along, name##_across}
#define COMMON_OPS(type, unsigned_type)                                              \
    [REDUCE_MINIMUM] = PAIR(minimum_##type), [REDUCE_ARGMIN] = PAIR(minimum_##type), \
    [REDUCE_MAXIMUM] = PAIR(maximum_##type), [REDUCE_ARGMAX] = PAIR(maximum_##type), \
    [REDUCE_NONZERO] = PAIR(nonzero_##unsigned_type)
#define REAL_OPS(type)                                                                                \
    COMMON_OPS(type, type), [REDUCE_SUM] = PAIR(sum_##type), [REDUCE_REAL_SUM] = PAIR(sum_##type),    \
                            [REDUCE_SQUARES] = PAIR(squares_##type), [REDUCE_DOT] = PAIR(dot_##type), \
                            [REDUCE_DEVIATIONS] = PAIR(deviations_##type),                            \
                            [REDUCE_HISTOGRAM] = {histogram_##type, NULL}

static const struct type_kernels kernels_of_type[NUMBER_TYPE_END] = {
    [NUMBER_FLOAT32] = {f32_to_f64, f32_to_f64, {REAL_OPS(f32)}},
    [NUMBER_FLOAT64] = {NULL, NULL, {REAL_OPS(f64)}},
    [NUMBER_INT8] = {i8_to_i64, i8_to_f64, {COMMON_OPS(i8, u8)}},
    [NUMBER_INT16] = {i16_to_i64, i16_to_f64, {COMMON_OPS(i16, u16)}},
    [NUMBER_INT32] = {i32_to_i64, i32_to_f64, {COMMON_OPS(i32, u32)}},
    [NUMBER_INT64] = {NULL, i64_to_f64, {COMMON_OPS(i64, u64)}},
    [NUMBER_UINT8] = {u8_to_u64, u8_to_f64, {COMMON_OPS(u8, u8)}},
    [NUMBER_UINT16] = {u16_to_u64, u16_to_f64, {COMMON_OPS(u16, u16)}},
    [NUMBER_UINT32] = {u32_to_u64, u32_to_f64, {COMMON_OPS(u32, u32)}},
    [NUMBER_UINT64] = {NULL, u64_to_f64, {COMMON_OPS(u64, u64)}},
};

struct reduce_kernels reduce_kernels_find(enum reduce_op op, enum number_type type)
{
    struct reduce_kernels found = {.value_bytes = sizeof(uint64_t)};
    if (type == NUMBER_FLOAT16 || type == NUMBER_BFLOAT16) {
        found.load = type == NUMBER_FLOAT16 ? f16_to_f32 : bf16_to_f32;
        type = NUMBER_FLOAT32;
    }
    const struct type_kernels *own = &kernels_of_type[type];
    struct kernel_pair pair = own->of_op[op];
    if (!pair.along) { /* integers are added up in a wider type */
        found.load = op == REDUCE_SUM ? own->to_64_bits : own->to_f64;
        pair = op == REDUCE_SUM ? (struct kernel_pair)PAIR(sum_u64) : kernels_of_type[NUMBER_FLOAT64].of_op[op];
    } else if (op == REDUCE_MINIMUM || op == REDUCE_MAXIMUM || op == REDUCE_ARGMIN || op == REDUCE_ARGMAX) {
        found.widen = own->to_64_bits;
        found.value_bytes = number_bytes(type);
    }
    found.along = pair.along;
    found.across = pair.across;
    return found;
}
