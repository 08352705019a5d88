/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the conversions of 16-bit floats against their definition, for every number and at every rounding boundary. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/float16.h"

#define SIGN 0x8000

struct format {
    f32_vector (*widen)(half_vector);
    half_vector (*narrow)(f32_vector);
    int fraction_bits, bias;
    uint16_t infinity;
};

static const struct format float16 = {from_f16, to_f16, 10, 15, FLOAT16_INFINITY};
static const struct format bfloat16 = {from_bf16, to_bf16, 7, 127, BFLOAT16_INFINITY};

/** Returns the value of a positive number. The bits of infinity yield the power of two after the largest number. */
static double compute_value(const struct format *format, int bits)
{
    int one = 1 << format->fraction_bits, exponent = bits / one, fraction = bits % one;
    return ldexp(exponent ? one + fraction : 2 * fraction, exponent - format->bias - format->fraction_bits);
}

static f32_vector widen_both_signs(const struct format *format, int bits)
{
    return format->widen((half_vector){(uint16_t)bits, (uint16_t)(SIGN | bits)});
}

static void assert_rounds_to(const struct format *format, float value, int bits)
{
    half_vector half = format->narrow((f32_vector){0, 0, value, -value});
    assert_int_equal(half[2], bits);
    assert_int_equal(half[3], SIGN | bits);
}

static void check_finite_numbers(const struct format *format)
{
    for (int bits = 0; bits < format->infinity; bits++) {
        const double value = compute_value(format, bits);
        const f32_vector wide = widen_both_signs(format, bits);
        assert_true(wide[0] == value && wide[1] == -value && !signbit(wide[0]) && signbit(wide[1]));
        assert_rounds_to(format, (float)value, bits);

        const float tie = (float)((value + compute_value(format, bits + 1)) / 2);
        assert_rounds_to(format, nextafterf(tie, 0), bits);
        assert_rounds_to(format, tie, bits + bits % 2);
        assert_rounds_to(format, nextafterf(tie, INFINITY), bits + 1);
    }
}

static void check_infinity_and_nans(const struct format *format)
{
    f32_vector wide = widen_both_signs(format, format->infinity);
    assert_true(wide[0] == INFINITY && wide[1] == -INFINITY);
    assert_rounds_to(format, INFINITY, format->infinity);
    for (int bits = format->infinity + 1; bits < SIGN; bits++) {
        wide = widen_both_signs(format, bits);
        assert_true(isnan(wide[0]) && isnan(wide[1]));
    }
    assert_true(isnan(format->widen(format->narrow((f32_vector){NAN}))[0]));
}

static void float16_is_exact_and_rounds_to_even(void **)
{
    check_finite_numbers(&float16);
    check_infinity_and_nans(&float16);
}

static void bfloat16_is_exact_and_rounds_to_even(void **)
{
    check_finite_numbers(&bfloat16);
    check_infinity_and_nans(&bfloat16);
}

static void the_shortcut_for_finite_numbers_agrees(void **)
{
    struct format shortcut = float16;
    shortcut.widen = from_finite_f16;
    check_finite_numbers(&shortcut);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(float16_is_exact_and_rounds_to_even),
        cmocka_unit_test(bfloat16_is_exact_and_rounds_to_even),
        cmocka_unit_test(the_shortcut_for_finite_numbers_agrees),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
