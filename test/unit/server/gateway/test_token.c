/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "server/gateway/token.h"

/* Callers pass tokens between nodes of different versions, so these texts never change. They were computed
 * independently of token.c. */
static const struct {
    struct token token;
    const char *text;
} golden[] = {
    {{TOKEN_JOB, "mail", {7, 0, UINT64_MAX}}, "AQRtYWlsBwD___________8B2wXoYw"},
    {{TOKEN_SNAPSHOT_PAGE, "", {0}}, "BgDgJq6Y"},
    {{TOKEN_LOCK, "users+64", {1, 2, 3, 4, 5, 6, 7, 8}}, "Agh1c2Vycys2NAECAwQFBgcIpmx2eA"},
};

static bool parse(struct token *token, enum token_kind kind, const char *text)
{
    return token_parse(token, kind, (ProtobufCBinaryData){strlen(text), (uint8_t *)text});
}

static void assert_parses_to(const char *text, const struct token *expected)
{
    struct token parsed;
    assert_true(parse(&parsed, expected->kind, text));
    assert_string_equal(parsed.name, expected->name);
    assert_memory_equal(parsed.numbers, expected->numbers, sizeof parsed.numbers);
}

static void test_golden_texts(void **state UNUSED)
{
    char text[TOKEN_TEXT_BYTES];
    for (size_t i = 0; i < sizeof golden / sizeof *golden; i++) {
        assert_int_equal(token_format(&golden[i].token, text).len, strlen(golden[i].text));
        assert_string_equal(text, golden[i].text);
        assert_parses_to(golden[i].text, &golden[i].token);
    }
}

static void test_names_of_every_length(void **state UNUSED)
{
    struct token token = {.kind = TOKEN_DICTIONARY_PAGE};
    char text[TOKEN_TEXT_BYTES];
    memset(token.numbers, 0xff, sizeof token.numbers);
    for (size_t i = 0; i < TOKEN_NAME_BYTES_MAX; i++) {
        token.name[i] = (char)(i % 255 + 1);
        assert_true(token_format(&token, text).len < sizeof text);
        assert_parses_to(text, &token);
    }
}

static void test_changed_text_is_refused(void **state UNUSED)
{
    struct token parsed;
    char text[TOKEN_TEXT_BYTES];
    size_t length = token_format(&golden[0].token, text).len;
    assert_false(parse(&parsed, TOKEN_LOCK, text));
    for (size_t at = 0; at <= length; at++) {
        char original = text[at];
        text[length + 1] = 0;
        for (unsigned byte = 0; byte <= UINT8_MAX; byte++) { /* a NUL cuts the text, and the last position extends it */
            text[at] = (char)byte;
            assert_int_equal(parse(&parsed, TOKEN_JOB, text), text[at] == original);
        }
        text[at] = original;
    }
}

static void test_forgeries_with_valid_checksums_are_refused(void **state UNUSED)
{
    static const char *const forged[] = {
        "AQNhAGKGmtwc",           /* a NUL in the name */
        "AQFhAQIDBAUGBwgJCFNPhA", /* nine numbers */
        "AQVhYv-Jfr0",            /* a name beyond the end */
        "AQFhgAj1qyE",            /* an incomplete number */
        "AVLQFqA",                /* only a kind */
    };
    struct token parsed;
    char long_text[2 * TOKEN_TEXT_BYTES] = "";
    for (size_t i = 0; i < sizeof forged / sizeof *forged; i++)
        assert_false(parse(&parsed, TOKEN_JOB, forged[i]));
    for (size_t i = 0; i < sizeof long_text - 1; i++) {
        long_text[i] = 'A';
        assert_false(parse(&parsed, TOKEN_JOB, long_text));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_golden_texts),
        cmocka_unit_test(test_names_of_every_length),
        cmocka_unit_test(test_changed_text_is_refused),
        cmocka_unit_test(test_forgeries_with_valid_checksums_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
