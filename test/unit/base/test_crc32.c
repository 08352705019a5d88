/* SPDX-License-Identifier: Apache-2.0 */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "base/crc32.h"

static void test_known_sums(void **state)
{
    (void)state;
    assert_int_equal(crc32_compute("", 0), 0);
    assert_int_equal(crc32_compute("123456789", 9), 0xcbf43926); /* the standard CRC-32 check value */
    assert_int_equal(crc32_compute("\xff\xff\xff\xff", 4), 0xffffffff);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_known_sums)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
