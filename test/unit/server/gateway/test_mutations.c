/* SPDX-License-Identifier: Apache-2.0 */
/** Runs the fuzz target for requests and tokens on seeded mutations of valid inputs, so that every build does some
 *  fuzzing. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/err.h"

#define ROUNDS 5000u
#define SEED(literal) {literal, sizeof(literal) - 1}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static const struct {
    const char *data;
    size_t bytes;
} seeds[] = {
    SEED("\x0a\x01"
         "d"
         "\x12\x01"
         "k"
         "\x22\x09\x21"
         "12345678"
         "\x28\xe8\x07\x40\x00"), /* Put */
    /* Transact */
    SEED("\x0a\x0c\x2a\x0a\x0a\x01"
         "d"
         "\x12\x01"
         "k"
         "\x22\x02\x18\x05"
         "\x0a\x06\x0a\x04\x10\x08\x20\x08"
         "\x12\x00"),
    SEED("\x0a\x01"
         "r"
         "\x1a\x0b\x08\x01\x12\x03<f8\x1a\x02\x02\x03"), /* CreateResource */
    SEED("\x0a\x01"
         "q"
         "\x10\x01\x22\x01"
         "a"
         "\x22\x02\xc3\xa4"), /* TakeJob */
    SEED("\x01\x04"
         "mail"
         "\x07\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"), /* the contents of a token */
};

static void test_mutated_inputs(void **state UNUSED)
{
    unsigned short generator[3] = {1, 2, 3};
    for (unsigned round = 0; round < ROUNDS; round++) {
        size_t seed = round % (sizeof seeds / sizeof *seeds), bytes = seeds[seed].bytes;
        uint8_t input[256];
        memcpy(input, seeds[seed].data, bytes);
        for (long changes = nrand48(generator) % 4; changes > 0; changes--) {
            size_t at = (size_t)nrand48(generator) % bytes;
            long kind = nrand48(generator) % 4;
            if (kind == 0)
                bytes = at + 1;
            else if (kind == 1 && 2 * bytes <= sizeof input)
                bytes = (size_t)((uint8_t *)mempcpy(input + bytes, input + at, bytes - at) - input);
            else
                input[at] ^= (uint8_t)(1u << nrand48(generator) % 8);
        }
        uint8_t *exact = malloc(bytes); /* so that AddressSanitizer sees a read beyond the end */
        assert_non_null(exact);
        assert_int_equal(LLVMFuzzerTestOneInput(memcpy(exact, input, bytes), bytes), 0);
        free(exact);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_mutated_inputs)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
