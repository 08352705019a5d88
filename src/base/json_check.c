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

/** Returns the next character, or 0 at the end. */
static uint8_t peek_char(const struct json_scanner *in)
{
    return __builtin_expect(in->at < in->end, 1) ? (uint8_t)*in->at : 0;
}

/** Consumes the next character if it is `expected`. */
static bool accept_char(struct json_scanner *in, char expected)
{
    if (peek_char(in) != (uint8_t)expected)
        return false;
    in->at++;
    return true;
}

static bool accept_word(struct json_scanner *in, const char *word)
{
    size_t bytes = strlen(word);
    bool found = (size_t)(in->end - in->at) >= bytes && memcmp(in->at, word, bytes) == 0;
    in->at += found ? bytes : 0;
    return found;
}

/** Skips white space, and returns the next character like peek_char(). */
static uint8_t skip_space(struct json_scanner *in)
{
    uint8_t next;
    while (__builtin_expect((next = peek_char(in)) <= ' ', 0) &&
           (next == ' ' || next == '\n' || next == '\t' || next == '\r'))
        in->at++;
    return next;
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

/** Skips ASCII characters that stand for themselves in a string. */
static void skip_plain_chars(struct json_scanner *in)
{
    static const bool is_plain[256] = {[' ' ... '!'] = true, ['#' ... '['] = true, [']' ... 0x7f] = true};
    while (in->at < in->end && is_plain[(uint8_t)*in->at])
        in->at++;
}

/** Consumes what follows an opening quote. */
static bool scan_string(struct json_scanner *in)
{
    for (skip_plain_chars(in); __builtin_expect(!accept_char(in, '"'), 0); skip_plain_chars(in)) {
        uint32_t code;
        if (in->at == in->end)
            return fail(in, "unterminated string");
        if (peek_char(in) < ' ')
            return fail(in, "unescaped control character");
        if (accept_char(in, '\\')) {
            if (!scan_escape(in))
                return false;
            continue;
        }
        size_t bytes = text_decode(in->at, (size_t)(in->end - in->at), &code);
        if (bytes == 0)
            return fail(in, "invalid UTF-8");
        in->at += bytes;
    }
    return true;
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
    if (peek_char(in) != '.' && (peek_char(in) | 0x20) != 'e') /* Integers may have any length. */
        return true;
    if (accept_char(in, '.') && skip_digits(in) == 0)
        return fail(in, "expected a digit");
    const char *digits_end = in->at;
    if ((accept_char(in, 'e') || accept_char(in, 'E')) && !scan_exponent(in, &exponent))
        return fail(in, "expected a digit");
    return !overflows_double(digits, digits_end, whole, exponent) || fail(in, "number too large for a double");
}

/* ---- arrays and objects ---- */

static bool scan_scalar(struct json_scanner *in, uint8_t first)
{
    if (first == '"') {
        in->at++;
        return scan_string(in);
    }
    if (first <= '9')
        return scan_number(in);
    return accept_word(in, "true") || accept_word(in, "false") || accept_word(in, "null") ||
           fail(in, "expected a value");
}

/** Consumes the name of an object's member, and the colon. */
static bool scan_name(struct json_scanner *in)
{
    if (skip_space(in) != '"')
        return fail(in, "expected a string in double quotes");
    in->at++;
    if (!scan_string(in))
        return false;
    if (skip_space(in) != ':')
        return fail(in, "expected a colon");
    in->at++;
    return true;
}

static bool scan_document(struct json_scanner *in)
{
    uint8_t outer[JSON_DEPTH_MAX]; /* the values of `closer` at the lower depths */
    uint8_t closer = 0;            /* the closing bracket of the innermost array or object */
    size_t depth = 0;
    for (;;) {
        if (closer == '}' && !scan_name(in))
            return false;
        uint8_t next = skip_space(in);
        if (next == '[' || next == '{') {
            in->at++;
            if (depth == JSON_DEPTH_MAX)
                return fail(in, "more than 512 levels of nesting");
            outer[depth++] = closer;
            closer = next == '[' ? ']' : '}';
            if (skip_space(in) != closer)
                continue;
        } else if (!scan_scalar(in, next)) {
            return false;
        }
        for (; (next = skip_space(in)) == closer && depth > 0; in->at++)
            closer = outer[--depth];
        if (depth == 0)
            return in->at == in->end || fail(in, "extra text after the value");
        if (next != ',')
            return fail(in, "expected a comma or a closing bracket");
        in->at++;
    }
}

/* Flattening keeps the scanner in registers. Each put of a JSON value pays for this function. */
__attribute__((flatten)) const char *json_check(const char *text, size_t bytes, size_t *offset)
{
    *offset = 0;
    if (bytes == 0)
        return "expected a value";
    struct json_scanner in = {.at = text, .end = text + bytes};
    if (scan_document(&in))
        return NULL;
    *offset = text_utf8_prefix(text, bytes);
    if (*offset < bytes)
        return "invalid UTF-8";
    *offset = (size_t)(in.at - text);
    return in.problem;
}
