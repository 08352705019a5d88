/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that long copies are correct for any alignment: all small offsets within a page, and lengths around the chunk
 * boundaries. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "base/bytes.h"

#define PAGE 4096u

static void long_copies_are_complete(void **state)
{
    static const size_t lengths[] = {0, 1, PAGE - 1, PAGE, PAGE + 1, 3 * PAGE / 2, 3 * PAGE - 1, 3 * PAGE};
    static _Alignas(PAGE) uint8_t from[4 * PAGE], to[4 * PAGE + 1];
    (void)state;
    for (size_t i = 0; i < sizeof from; i++)
        from[i] = (uint8_t)(i * 131 + i / 251 + 1);
    for (size_t distance = 0; distance < 40; distance++) {
        for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
            memset(to, 0, sizeof to);
            bytes_copy(to + distance, from, lengths[i]);
            assert_memory_equal(to + distance, from, lengths[i]);
            assert_int_equal(to[distance + lengths[i]], 0);
        }
    }
}

static void short_copies_write_exactly_their_length(void **state)
{
    uint8_t from[128], to[130], expected[130];
    (void)state;
    for (size_t i = 0; i < sizeof from; i++)
        from[i] = (uint8_t)(i * 7 + 1);
    for (size_t bytes = 0; bytes < 128; bytes++) {
        memset(to, 0xee, sizeof to);
        memset(expected, 0xee, sizeof expected);
        for (size_t i = 0; i < bytes; i++)
            expected[1 + i] = from[i];
        bytes_copy_short(to + 1, from, bytes);
        assert_memory_equal(to, expected, sizeof to);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(long_copies_are_complete),
                                       cmocka_unit_test(short_copies_write_exactly_their_length)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
