/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/json_check.h"

/** Checks an unterminated copy, so that AddressSanitizer sees a read past its end. */
static const char *check(const char *text, size_t bytes, size_t *offset)
{
    char *copy = malloc(bytes ? bytes : 1);
    assert_non_null(copy);
    memcpy(copy, text, bytes);
    const char *problem = json_check(copy, bytes, offset);
    free(copy);
    return problem;
}

static void accepts_valid_json(void **state)
{
    (void)state;
    static const char *const table[] = {"0",
                                        "-0.0",
                                        "true",
                                        " null\r\n",
                                        "\"\"",
                                        "[]",
                                        "{ }",
                                        "[[], {}, [{}]]",
                                        "{\"a\" : [1, 2.5e-3, false], \"\": {\"b\": \"\\\"\\\\\\/\\n\"}}",
                                        "\"\\u0000 \\uD83D\\ude00 \xf0\x9f\x98\x80\"",
                                        "123456789012345678901234567890",
                                        "1.7976931348623157e308",
                                        "17976931348623158E+292",
                                        "0.001e311",
                                        "0e999",
                                        "1e-99999999999999999999"};
    size_t offset;
    for (size_t i = 0; i < sizeof table / sizeof *table; i++)
        if (check(table[i], strlen(table[i]), &offset))
            fail_msg("refused at %zu: %s", offset, table[i]);
}

static void reports_the_problem_and_its_offset(void **state)
{
    (void)state;
    static const struct {
        const char *text, *problem;
        size_t offset;
    } table[] = {{"", "expected a value", 0},
                 {"NaN", "expected a value", 0},
                 {"[1,]", "expected a value", 3},
                 {"-", "expected a value", 1},
                 {"\xef\xbb\xbf{}", "expected a value", 0},
                 {"01", "extra text after the value", 1},
                 {"{} {}", "extra text after the value", 3},
                 {"1.", "expected a digit", 2},
                 {"1e+", "expected a digit", 3},
                 {"[1}", "expected a comma or a closing bracket", 2},
                 {"{a: 1}", "expected a string in double quotes", 1},
                 {"{\"a\": 1,}", "expected a string in double quotes", 8},
                 {"{\"a\"}", "expected a colon", 4},
                 {"\"a\nb\"", "unescaped control character", 2},
                 {"\"\\x41\"", "invalid escape sequence", 2},
                 {"\"\\u12g4\"", "invalid escape sequence", 5},
                 {"\"\\ud800\"", "unpaired surrogate", 7},
                 {"\"\\udc00\\udc00\"", "unpaired surrogate", 7},
                 {"\"\\ud800\\u0041\"", "unpaired surrogate", 13},
                 {"\"Gr\xc3\"", "invalid UTF-8", 3},
                 {"\"12345678\xed\xa0\x80\"", "invalid UTF-8", 9},
                 {"1e309", "number too large for a double", 5},
                 {"-1.7976931348623159e308", "number too large for a double", 23},
                 {"1e99999999999999999999", "number too large for a double", 22}};
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        size_t offset;
        const char *problem = check(table[i].text, strlen(table[i].text), &offset);
        if (!problem || strcmp(problem, table[i].problem) != 0 || offset != table[i].offset)
            fail_msg("%s: %s at %zu", table[i].text, problem ? problem : "accepted", offset);
    }
}

static void refuses_every_truncation(void **state)
{
    (void)state;
    static const char text[] = "{\"a\": [-1.5e+10, true, null, \"\\ud83d\\ude00\xc3\xbc\\n\"], \"b\": {}}";
    size_t offset;
    assert_null(check(text, sizeof text - 1, &offset));
    assert_non_null(check(text, sizeof text, &offset)); /* the length includes the NUL */
    for (size_t bytes = 0; bytes < sizeof text - 1; bytes++)
        assert_non_null(check(text, bytes, &offset));
}

static void limits_nesting(void **state)
{
    (void)state;
    char text[2 * (JSON_DEPTH_MAX + 1)];
    size_t offset;
    memset(text, '[', JSON_DEPTH_MAX + 1);
    memset(text + JSON_DEPTH_MAX + 1, ']', JSON_DEPTH_MAX + 1);
    assert_null(check(text + 1, sizeof text - 2, &offset));
    assert_string_equal(check(text, sizeof text, &offset), "more than 512 levels of nesting");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(accepts_valid_json),
                                       cmocka_unit_test(reports_the_problem_and_its_offset),
                                       cmocka_unit_test(refuses_every_truncation), cmocka_unit_test(limits_nesting)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
