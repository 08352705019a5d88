/* SPDX-License-Identifier: Apache-2.0 */
#include "base/json_check.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include "base/text.h"

struct json_scanner {
    const char *at, *end;
    const char *problem; /* NULL until the first error */
};

static bool fail(struct json_scanner *in, const char *problem)
{
    in->problem = problem;
    return false;
}

/** Consumes the next character if it is `expected`. */
static bool accept_char(struct json_scanner *in, char expected)
{
    bool found = in->at < in->end && *in->at == expected;
    in->at += found;
    return found;
}

static bool accept_word(struct json_scanner *in, const char *word)
{
    size_t bytes = strlen(word);
    bool found = (size_t)(in->end - in->at) >= bytes && memcmp(in->at, word, bytes) == 0;
    in->at += found ? bytes : 0;
    return found;
}

static void skip_space(struct json_scanner *in)
{
    while (in->at < in->end && (*in->at == ' ' || *in->at == '\n' || *in->at == '\t' || *in->at == '\r'))
        in->at++;
}

/** Returns the number of digits consumed. */
static size_t skip_digits(struct json_scanner *in)
{
    const char *start = in->at;
    while (in->at < in->end && *in->at >= '0' && *in->at <= '9')
        in->at++;
    return (size_t)(in->at - start);
}

/* ---- strings ---- */

/** Consumes the four hexadecimal digits after \u. Returns their value, or -1. */
static int scan_code_unit(struct json_scanner *in)
{
    static const char digits[] = "0123456789abcdefABCDEF";
    int unit = 0;
    for (int i = 0; i < 4; i++, in->at++) {
        const char *digit = in->at < in->end ? memchr(digits, *in->at, sizeof digits - 1) : NULL;
        if (!digit)
            return -1;
        unit = unit * 16 + (int)(digit - digits) - (digit - digits >= 16 ? 6 : 0);
    }
    return unit;
}

/** Consumes what follows a backslash. */
static bool scan_escape(struct json_scanner *in)
{
    for (const char *letter = "\"\\/bfnrt"; *letter; letter++)
        if (accept_char(in, *letter))
            return true;
    int unit = accept_char(in, 'u') ? scan_code_unit(in) : -1;
    if (unit < 0)
        return fail(in, "invalid escape sequence");
    if (unit < 0xd800 || unit > 0xdfff)
        return true;
    int low = unit < 0xdc00 && accept_word(in, "\\u") ? scan_code_unit(in) : -1;
    return (low >= 0xdc00 && low <= 0xdfff) || fail(in, "unpaired surrogate");
}

static bool scan_string(struct json_scanner *in)
{
    if (!accept_char(in, '"'))
        return fail(in, "expected a string in double quotes");
    while (in->at < in->end) {
        char next = *in->at;
        if ((uint8_t)next < ' ')
            return fail(in, "unescaped control character");
        in->at++;
        if (next == '"')
            return true;
        if (next == '\\' && !scan_escape(in))
            return false;
    }
    return fail(in, "unterminated string");
}

/* ---- numbers ---- */

/** Returns true if the digits in [at, end), of which `whole` precede the decimal point, times 10^exponent round to
 *  infinity. strtod() would need a terminated copy, and depends on the application's locale. */
static bool overflows_double(const char *at, const char *end, size_t whole, int64_t exponent)
{
    /* the first digits of 2^1024 - 2^970, which has 309 */
    static const char limit[] = "179769313486231580793728971405303415";
    int64_t magnitude = (int64_t)whole + exponent;
    for (; at < end && (*at == '0' || *at == '.'); at++)
        magnitude -= *at == '0';
    if (at == end || magnitude != 309)
        return at < end && magnitude > 309;
    for (const char *digit = limit; *digit; digit++, at++) {
        at += at < end && *at == '.';
        if (at == end || *at != *digit)
            return at < end && *at > *digit;
    }
    return true;
}

/** Consumes what follows an E. Very large exponents saturate. */
static bool scan_exponent(struct json_scanner *in, int64_t *exponent)
{
    bool negative = !accept_char(in, '+') && accept_char(in, '-');
    const char *digits = in->at;
    size_t count = skip_digits(in);
    for (size_t i = 0; i < count && *exponent < INT32_MAX; i++)
        *exponent = *exponent * 10 + (digits[i] - '0');
    *exponent = negative ? -*exponent : *exponent;
    return count > 0;
}

static bool scan_number(struct json_scanner *in)
{
    (void)accept_char(in, '-');
    const char *digits = in->at;
    size_t whole = accept_char(in, '0') ? 1 : skip_digits(in);
    int64_t exponent = 0;
    if (whole == 0)
        return fail(in, "expected a value");
    if (accept_char(in, '.') && skip_digits(in) == 0)
        return fail(in, "expected a digit");
    const char *digits_end = in->at;
    if ((accept_char(in, 'e') || accept_char(in, 'E')) && !scan_exponent(in, &exponent))
        return fail(in, "expected a digit");
    bool is_integer = in->at == digits + whole;
    return is_integer || !overflows_double(digits, digits_end, whole, exponent) ||
           fail(in, "number too large for a double");
}

/* ---- arrays and objects ---- */

static bool scan_scalar(struct json_scanner *in)
{
    if (in->at < in->end && *in->at == '"')
        return scan_string(in);
    return accept_word(in, "true") || accept_word(in, "false") || accept_word(in, "null") || scan_number(in);
}

/** Consumes the name of an object's member, and the colon. */
static bool scan_name(struct json_scanner *in)
{
    if (!scan_string(in))
        return false;
    skip_space(in);
    return accept_char(in, ':') || fail(in, "expected a colon");
}

static bool scan_document(struct json_scanner *in)
{
    char closers[JSON_DEPTH_MAX]; /* the closing bracket of each open array or object */
    size_t depth = 0;
    for (;;) {
        skip_space(in);
        if (depth > 0 && closers[depth - 1] == '}' && !scan_name(in))
            return false;
        skip_space(in);
        if (accept_char(in, '[') || accept_char(in, '{')) {
            if (depth == JSON_DEPTH_MAX)
                return fail(in, "more than 512 levels of nesting");
            closers[depth++] = in->at[-1] == '[' ? ']' : '}';
            skip_space(in);
            if (in->at == in->end || *in->at != closers[depth - 1])
                continue;
        } else if (!scan_scalar(in)) {
            return false;
        }
        for (skip_space(in); depth > 0 && accept_char(in, closers[depth - 1]); skip_space(in))
            depth--;
        if (depth == 0)
            return in->at == in->end || fail(in, "extra text after the value");
        if (!accept_char(in, ','))
            return fail(in, "expected a comma or a closing bracket");
    }
}

const char *json_check(const char *text, size_t bytes, size_t *offset)
{
    *offset = text_utf8_prefix(text, bytes);
    if (*offset < bytes)
        return "invalid UTF-8";
    if (bytes == 0)
        return "expected a value";
    struct json_scanner in = {.at = text, .end = text + bytes};
    if (scan_document(&in))
        return NULL;
    *offset = (size_t)(in.at - text);
    return in.problem;
}
