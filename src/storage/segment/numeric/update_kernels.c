/* SPDX-License-Identifier: Apache-2.0 */
/** The kernels round like NumPy's ufunc.at(): after each operand. */
#include "storage/segment/numeric/update_kernels.h"

#include <stddef.h>

#include "base/err.h"
#include "base/float16.h"
#include "storage/segment/numeric/vectors.h"

#define ADD(x, y) ((x) + (y))
#define SUBTRACT(x, y) ((x) - (y))
#define MULTIPLY(x, y) ((x) * (y))
#define DIVIDE(x, y) ((x) / (y))
#define MINIMUM(x, y) ((((x) < (y)) | ((x) != (x))) ? (x) : (y)) /* A NaN wins on either side. */
#define MAXIMUM(x, y) ((((x) > (y)) | ((x) != (x))) ? (x) : (y))
#define ASSIGN(x, y) ((void)(x), (y))
#define AND(x, y) ((x) & (y))
#define OR(x, y) ((x) | (y))
#define XOR(x, y) ((x) ^ (y))

/** Defines an update_kernel that computes in the type `wide`. */
#define KERNEL(name, OP, stored, operand, wide)                                                    \
    static void name(uint8_t *restrict elements, const uint8_t *restrict operands, uint64_t count) \
    {                                                                                              \
        for (uint64_t i = 0; i < count; i++) {                                                     \
            wide x = ((stored *)elements)[i], y = ((const operand *)operands)[i];                  \
            ((stored *)elements)[i] = (stored)OP(x, y);                                            \
        }                                                                                          \
    }

#define ARITHMETIC(DEFINE, name, ...)              \
    DEFINE(add_##name, ADD, __VA_ARGS__)           \
    DEFINE(subtract_##name, SUBTRACT, __VA_ARGS__) \
    DEFINE(multiply_##name, MULTIPLY, __VA_ARGS__)

/* NOLINTBEGIN(misc-redundant-expression,bugprone-signed-char-misuse): x != x tests for NaN, and i8 is a number */

/* ---- floating-point numbers ---- */

#define REAL_KERNELS(name, ...)                  \
    ARITHMETIC(KERNEL, name, __VA_ARGS__)        \
    KERNEL(minimum_##name, MINIMUM, __VA_ARGS__) \
    KERNEL(maximum_##name, MAXIMUM, __VA_ARGS__) \
    KERNEL(divide_##name, DIVIDE, __VA_ARGS__)

REAL_KERNELS(f32, f32, f32, float)
REAL_KERNELS(f64, f64, f64, double)
REAL_KERNELS(f32_f64, f32, f64, double)

#define SAME(x) (x)
#define LANES_MINIMUM(x, y) SELECT(((x) < (y)) | ((x) != (x)), x, y)
#define LANES_MAXIMUM(x, y) SELECT(((x) > (y)) | ((x) != (x)), x, y)

/** Defines an update_kernel for 16-bit elements. Each of the last few fills all lanes, since other values there could
 *  raise exceptions. */
#define HALF_KERNEL(name, OP, operand, WIDEN, WIDEN_OPERAND, NARROW)                               \
    static void name(uint8_t *restrict elements, const uint8_t *restrict operands, uint64_t count) \
    {                                                                                              \
        half_vector x;                                                                             \
        operand y;                                                                                 \
        uint64_t at = 0;                                                                           \
        for (; at + 4 <= count; at += 4) {                                                         \
            memcpy(&x, elements + at * sizeof x[0], sizeof x);                                     \
            memcpy(&y, operands + at * sizeof y[0], sizeof y);                                     \
            x = NARROW(OP(WIDEN(x), WIDEN_OPERAND(y)));                                            \
            memcpy(elements + at * sizeof x[0], &x, sizeof x);                                     \
        }                                                                                          \
        for (; at < count; at++) {                                                                 \
            __typeof__(y[0]) single;                                                               \
            uint16_t element = ((u16 *)elements)[at];                                              \
            memcpy(&single, operands + at * sizeof single, sizeof single);                         \
            x = (half_vector){element, element, element, element};                                 \
            y = (operand){single, single, single, single};                                         \
            ((u16 *)elements)[at] = NARROW(OP(WIDEN(x), WIDEN_OPERAND(y)))[0];                     \
        }                                                                                          \
    }

#define HALF_KERNELS(name, ...)                             \
    ARITHMETIC(HALF_KERNEL, name, __VA_ARGS__)              \
    HALF_KERNEL(minimum_##name, LANES_MINIMUM, __VA_ARGS__) \
    HALF_KERNEL(maximum_##name, LANES_MAXIMUM, __VA_ARGS__) \
    HALF_KERNEL(divide_##name, DIVIDE, __VA_ARGS__)

HALF_KERNELS(f16, half_vector, from_f16, from_f16, to_f16)
HALF_KERNELS(f16_f32, f32_vector, from_f16, SAME, to_f16)
HALF_KERNELS(bf16, half_vector, from_bf16, from_bf16, to_bf16)
HALF_KERNELS(bf16_f32, f32_vector, from_bf16, SAME, to_bf16)

/* ---- integers ---- */

static inline uint64_t shift_left(uint64_t x, uint64_t y)
{
    return y < 64 ? x << y : 0;
}

static inline uint64_t shift_right_unsigned(uint64_t x, uint64_t y)
{
    return y < 64 ? x >> y : 0;
}

static inline int64_t shift_right_signed(int64_t x, int64_t y)
{
    return x >> ((uint64_t)y < 64 ? y : 63);
}

static inline uint64_t power(uint64_t x, uint64_t y)
{
    uint64_t product = y & 1 ? x : 1;
    while (y >>= 1) {
        x *= x;
        product *= y & 1 ? x : 1;
    }
    return product;
}

static inline uint64_t floor_divide_unsigned(uint64_t x, uint64_t y)
{
    return y ? x / y : 0;
}

static inline uint64_t remainder_unsigned(uint64_t x, uint64_t y)
{
    return y ? x % y : 0;
}

static inline int64_t floor_divide_signed(int64_t x, int64_t y)
{
    if (y == 0 || y == -1) /* the CPU would trap on the smallest number divided by -1 */
        return (int64_t)((uint64_t)x * (uint64_t)y);
    return x / y - ((x % y != 0) & ((x ^ y) < 0));
}

static inline int64_t remainder_signed(int64_t x, int64_t y)
{
    int64_t rest = y == 0 || y == -1 ? 0 : x % y;
    return rest + (y & -(int64_t)((rest != 0) & ((rest ^ y) < 0)));
}

/** Defines the kernels to which the sign matters. */
#define SIGN_KERNELS(type, sign, wide)                                 \
    KERNEL(minimum_##type, MINIMUM, type, type, type)                  \
    KERNEL(maximum_##type, MAXIMUM, type, type, type)                  \
    KERNEL(shift_right_##type, shift_right_##sign, type, type, wide)   \
    KERNEL(floor_divide_##type, floor_divide_##sign, type, type, wide) \
    KERNEL(remainder_##type, remainder_##sign, type, type, wide)

/** Defines all kernels of a width. Signed integers wrap around like unsigned ones. */
#define INTEGER_KERNELS(bits, wide)                                    \
    ARITHMETIC(KERNEL, u##bits, u##bits, u##bits, wide)                \
    KERNEL(assign_u##bits, ASSIGN, u##bits, u##bits, wide)             \
    KERNEL(and_u##bits, AND, u##bits, u##bits, wide)                   \
    KERNEL(or_u##bits, OR, u##bits, u##bits, wide)                     \
    KERNEL(xor_u##bits, XOR, u##bits, u##bits, wide)                   \
    KERNEL(shift_left_u##bits, shift_left, u##bits, u##bits, uint64_t) \
    KERNEL(power_u##bits, power, u##bits, u##bits, uint64_t)           \
    SIGN_KERNELS(u##bits, unsigned, uint64_t)                          \
    SIGN_KERNELS(i##bits, signed, int64_t)

INTEGER_KERNELS(8, uint32_t)
INTEGER_KERNELS(16, uint32_t)
INTEGER_KERNELS(32, uint32_t)
INTEGER_KERNELS(64, uint64_t)

/* NOLINTEND(misc-redundant-expression,bugprone-signed-char-misuse) */

/* ---- the table ---- */

#define REAL_OPS(name) NULL, add_##name, subtract_##name, multiply_##name, minimum_##name, maximum_##name, divide_##name
#define INTEGER_OPS(sign, bits)                                                                              \
    NULL, add_u##bits, subtract_u##bits, multiply_u##bits, minimum_##sign##bits, maximum_##sign##bits, NULL, \
        assign_u##bits, and_u##bits, or_u##bits, xor_u##bits, shift_left_u##bits, shift_right_##sign##bits,  \
        power_u##bits, floor_divide_##sign##bits, remainder_##sign##bits

update_kernel *update_kernel_find(const struct numeric_update *update)
{
    static const struct {
        enum number_type type, operand_type;
        update_kernel *of_op[UPDATE_OP_END];
    } kernels[] = {
        {NUMBER_FLOAT32, NUMBER_FLOAT32, {REAL_OPS(f32)}},       {NUMBER_FLOAT32, NUMBER_FLOAT64, {REAL_OPS(f32_f64)}},
        {NUMBER_FLOAT64, NUMBER_FLOAT64, {REAL_OPS(f64)}},       {NUMBER_FLOAT16, NUMBER_FLOAT16, {REAL_OPS(f16)}},
        {NUMBER_FLOAT16, NUMBER_FLOAT32, {REAL_OPS(f16_f32)}},   {NUMBER_BFLOAT16, NUMBER_BFLOAT16, {REAL_OPS(bf16)}},
        {NUMBER_BFLOAT16, NUMBER_FLOAT32, {REAL_OPS(bf16_f32)}}, {NUMBER_INT8, NUMBER_INT8, {INTEGER_OPS(i, 8)}},
        {NUMBER_INT16, NUMBER_INT16, {INTEGER_OPS(i, 16)}},      {NUMBER_INT32, NUMBER_INT32, {INTEGER_OPS(i, 32)}},
        {NUMBER_INT64, NUMBER_INT64, {INTEGER_OPS(i, 64)}},      {NUMBER_UINT8, NUMBER_UINT8, {INTEGER_OPS(u, 8)}},
        {NUMBER_UINT16, NUMBER_UINT16, {INTEGER_OPS(u, 16)}},    {NUMBER_UINT32, NUMBER_UINT32, {INTEGER_OPS(u, 32)}},
        {NUMBER_UINT64, NUMBER_UINT64, {INTEGER_OPS(u, 64)}},
    };
    for (size_t i = 0; i < sizeof kernels / sizeof kernels[0] && update->op < UPDATE_OP_END; i++)
        if (kernels[i].type == update->type && kernels[i].operand_type == update->operand_type)
            return kernels[i].of_op[update->op];
    return NULL;
}
