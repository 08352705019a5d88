/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/element.h"

#include <float.h>
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/float16.h"
#include "base/minmax.h"
#include "base/text.h"
#include "cli/array/datetime.h"
#include "core/regions/format.h"

#define BFLOAT16 "<V2"
#define EXTENDED_BYTES 16u /* NumPy's longdouble */

/* ---- types ---- */

static enum number_type find_number_type(char kind, uint64_t bytes)
{
    static const enum number_type floats[9] = {[2] = NUMBER_FLOAT16, [4] = NUMBER_FLOAT32, [8] = NUMBER_FLOAT64};
    static const enum number_type ints[9] = {0, NUMBER_INT8, NUMBER_INT16, [4] = NUMBER_INT32, [8] = NUMBER_INT64};
    static const enum number_type uints[9] = {0, NUMBER_UINT8, NUMBER_UINT16, [4] = NUMBER_UINT32, [8] = NUMBER_UINT64};
    if (bytes > 8 || !strchr("fimMub", kind))
        return 0;
    return kind == 'f' ? floats[bytes] : kind == 'u' || kind == 'b' ? uints[bytes] : ints[bytes];
}

struct element_type element_type_parse(const char *text)
{
    struct element_type type = {.kind = text[1], .bytes = region_type_bytes(text), .is_big_endian = text[0] == '>'};
    if (strcmp(text, BFLOAT16) == 0)
        return (struct element_type){.kind = 'f', .bytes = 2, .number = NUMBER_BFLOAT16};
    type.number = find_number_type(type.kind, type.bytes);
    snprintf(type.unit, sizeof type.unit, "%s", text + strcspn(text, "["));
    const uint64_t part_bytes = type.kind == 'c' ? type.bytes / 2 : type.bytes;
    const bool is_known = type.kind == 'c' ? type.bytes == 8 || type.bytes == 16 || type.bytes == 32
                                           : type.number || (type.kind == 'f' && part_bytes == EXTENDED_BYTES);
    /* The directory also allows types that NumPy lacks, such as "<f1". */
    if (!strchr("SU", type.kind) &&
        (!is_known || (strchr("mM", type.kind) && !(type.bytes == 8 && datetime_has_unit(type.unit)))))
        type = (struct element_type){.kind = 'V', .bytes = type.bytes};
    return type;
}

const char *element_type_name(const struct element_type *type, char name[ELEMENT_NAME_BYTES])
{
    static const char kinds[] = "iufcmM", *const names[] = {"int", "uint", "float", "complex", "timedelta", "datetime"};
    const char *kind = strchr(kinds, type->kind), *order = type->is_big_endian ? "big-endian " : "";
    if (type->number == NUMBER_BFLOAT16 || type->kind == 'b')
        snprintf(name, ELEMENT_NAME_BYTES, "%s", type->kind == 'b' ? "bool" : "bfloat16");
    else if (kind)
        snprintf(name, ELEMENT_NAME_BYTES, "%s%s%u%s", order, names[kind - kinds], (unsigned)type->bytes * 8,
                 type->unit);
    else
        snprintf(name, ELEMENT_NAME_BYTES, "%s%c%" PRIu64, order, type->kind,
                 type->kind == 'U' ? type->bytes / 4 : type->bytes);
    return name;
}

bool element_is_numeric(const struct element_type *type)
{
    return !strchr("SUV", type->kind);
}

struct element_type element_part_type(const struct element_type *type)
{
    if (type->kind != 'c')
        return *type;
    return (struct element_type){.kind = 'f',
                                 .bytes = type->bytes / 2,
                                 .is_big_endian = type->is_big_endian,
                                 .number = find_number_type('f', type->bytes / 2)};
}

/* ---- numbers ---- */

/** Loads 1, 2, 4 or 8 bytes in the type's byte order. */
static inline uint64_t load_bits(const struct element_type *type, const uint8_t *from, uint64_t bytes)
{
    uint64_t bits = 0;
    if (bytes == 4)
        memcpy(&bits, from, 4);
    else if (bytes == 8)
        memcpy(&bits, from, 8);
    else
        bits = bytes == 2 ? (uint64_t)(from[0] | from[1] << 8) : from[0];
    return type->is_big_endian ? __builtin_bswap64(bits) >> (64 - 8 * bytes) : bits;
}

static inline int64_t extend_sign(uint64_t bits, uint64_t bytes)
{
    return (int64_t)(bits << (64 - 8 * bytes)) >> (64 - 8 * bytes);
}

static inline double from_float32(uint64_t bits)
{
    float value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

static long double load_extended(const struct element_type *type, const uint8_t *from)
{
    uint8_t bytes[EXTENDED_BYTES];
    long double value;
    _Static_assert(sizeof value <= sizeof bytes, "NumPy's longdouble is that of C");
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = from[type->is_big_endian ? sizeof bytes - 1 - i : i];
    memcpy(&value, bytes, sizeof value);
    return value;
}

/** Loads an element whose type has a `number`. */
static inline double load_number(const struct element_type *type, const uint8_t *element)
{
    const uint64_t bits = load_bits(type, element, type->bytes);
    double value;
    switch (type->number) {
    case NUMBER_FLOAT32:
        return from_float32(bits);
    case NUMBER_BFLOAT16:
        return from_bf16((half_vector){(uint16_t)bits})[0];
    case NUMBER_FLOAT16:
        return from_f16((half_vector){(uint16_t)bits})[0];
    case NUMBER_FLOAT64:
        memcpy(&value, &bits, sizeof value);
        return value;
    default:
        if (type->kind == 'u' || type->kind == 'b')
            return (double)(type->kind == 'b' ? bits != 0 : bits);
        return type->kind != 'i' && (int64_t)bits == INT64_MIN ? NAN : (double)extend_sign(bits, type->bytes);
    }
}

static long double load_real(const struct element_type *type, const uint8_t *element)
{
    return type->number ? load_number(type, element) : load_extended(type, element);
}

long double element_get_exact(const struct element_type *type, const uint8_t *element)
{
    if (type->kind == 'c') {
        const struct element_type part = element_part_type(type);
        const long double real = load_real(&part, element), imaginary = load_real(&part, element + part.bytes);
        return isnan(real) || isnan(imaginary) ? NAN : hypotl(real, imaginary);
    }
    if (type->kind == 'f' || type->bytes < 8 || isnan(load_number(type, element)))
        return load_real(type, element);
    const uint64_t bits = load_bits(type, element, 8);
    return type->kind == 'u' ? (long double)bits : (long double)(int64_t)bits;
}

bool element_has_infinite_part(const struct element_type *type, const uint8_t *element)
{
    const struct element_type part = element_part_type(type);
    return isinf(load_real(&part, element)) || isinf(load_real(&part, element + part.bytes));
}

double element_get(const struct element_type *type, const uint8_t *element)
{
    if (type->number)
        return load_number(type, element);
    const long double exact = element_get_exact(type, element);
    if (!isfinite(exact) || exact == 0)
        return (double)exact;
    return (double)copysignl(fminl(fmaxl(fabsl(exact), DBL_TRUE_MIN), DBL_MAX), exact);
}

/* ---- text ---- */

long double element_round(const struct element_type *type, long double value)
{
    if (type->number != NUMBER_FLOAT16)
        return type->bytes <= 4 ? (float)value : type->bytes == 8 ? (double)value : value;
    int exponent;
    (void)frexpl(value, &exponent);
    exponent = MAX(exponent - 11, -24); /* that of the last bit */
    return ldexpl(nearbyintl(ldexpl(value, -exponent)), exponent);
}

long double element_scientific_from(const struct element_type *type)
{
    return type->number == NUMBER_FLOAT16 ? 1e3L : type->bytes <= 4 ? 1e6L : 1e16L;
}

/** Parses a decimal number, and rounds it to a floating-point type. */
static long double parse_real(const struct element_type *type, const char *text)
{
    if (type->number == NUMBER_FLOAT16)
        return element_round(type, strtod(text, NULL));
    return type->bytes <= 4 ? strtof(text, NULL) : type->bytes == 8 ? strtod(text, NULL) : strtold(text, NULL);
}

int element_format_shortest(const struct element_type *type, long double value, char text[ELEMENT_REAL_BYTES])
{
    for (int digits = 0;; digits++) {
        snprintf(text, ELEMENT_REAL_BYTES, "%.*Le", digits, value);
        if (digits >= LDBL_DECIMAL_DIG - 1 || parse_real(type, text) == value)
            return digits;
    }
}

/** Prints a float. `point` follows a whole number, and `plus` precedes one that has no minus sign. */
static void print_real(FILE *out, const struct element_type *type, long double value, const char *point,
                       const char *plus)
{
    char text[ELEMENT_REAL_BYTES];
    fputs(signbit(value) && !isnan(value) ? "-" : plus, out);
    value = fabsl(value);
    if (!isfinite(value)) {
        fputs(isnan(value) ? "nan" : "inf", out);
        return;
    }
    const int count = element_format_shortest(type, value, text) + 1;
    const int exponent = (int)strtol(strchr(text, 'e') + 1, NULL, 10);
    if (value != 0 && (value < 1e-4L || value >= element_scientific_from(type))) {
        fputs(text, out);
        return;
    }
    for (int place = MAX(exponent, 0); place >= 0 || exponent - place < count; place--) {
        const int digit = exponent - place;
        if (place == -1)
            fputc('.', out);
        fputc(digit < 0 || digit >= count ? '0' : text[digit + (digit > 0)], out);
    }
    fputs(exponent + 1 >= count ? point : "", out);
}

static void print_complex(FILE *out, const struct element_type *type, const uint8_t *element)
{
    const struct element_type part = element_part_type(type);
    const long double real = load_real(&part, element);
    const bool has_real = real != 0 || signbit(real);
    if (has_real) {
        fputc('(', out);
        print_real(out, &part, real, "", "");
    }
    print_real(out, &part, load_real(&part, element + part.bytes), "", has_real ? "+" : "");
    fputs(has_real ? "j)" : "j", out);
}

void element_print_number(FILE *out, const struct element_type *type, long double value)
{
    const struct element_type part = element_part_type(type);
    if (type->kind == 'c' && part.number) /* an absolute value is more precise than the parts */
        value = part.bytes == 4 && value <= FLT_MAX ? (float)value : value <= DBL_MAX ? (double)value : value;
    if (part.kind == 'f')
        print_real(out, &part, value, ".0", "");
    else if (type->kind == 'b')
        fputs(value != 0 ? "True" : "False", out);
    else if (type->kind == 'i' || type->kind == 'u')
        fprintf(out, "%.0Lf", value);
    else if (isnan(value))
        fputs("NaT", out);
    else
        (type->kind == 'M' ? datetime_print : timedelta_print)(out, type->unit, (int64_t)value);
}

static void print_character(FILE *out, uint32_t code, bool is_byte, char quote)
{
    const bool is_valid = code <= 0x10ffff && (code < 0xd800 || code > 0xdfff) && !(is_byte && code > 0x7f);
    if (quote && (code == '\\' || code == (uint32_t)quote)) {
        fprintf(out, "\\%c", (int)code);
    } else if (code == '\n' || code == '\r' || code == '\t') {
        fputs(code == '\n' ? "\\n" : code == '\r' ? "\\r" : "\\t", out);
    } else if (!is_valid || text_is_unsafe(code) || (quote && text_is_invisible(code))) {
        fprintf(out, code <= 0xff ? "\\x%02x" : code <= 0xffff ? "\\u%04x" : "\\U%08x", code);
    } else {
        int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000); /* UTF-8's continuation bytes */
        fputc((int)((more ? 0xff80u >> more & 0xff : 0) | code >> 6 * more), out);
        while (more-- > 0)
            fputc((int)(0x80 | (code >> 6 * more & 0x3f)), out);
    }
}

static void print_string(FILE *out, const struct element_type *type, const uint8_t *element, bool is_quoted)
{
    const uint64_t size = type->kind == 'U' ? 4 : 1;
    uint64_t end = type->bytes;
    bool has_single = false, has_double = false;
    while (end > 0 && load_bits(type, element + end - size, size) == 0)
        end -= size;
    for (uint64_t at = 0; at < end; at += size) {
        has_single |= load_bits(type, element + at, size) == '\'';
        has_double |= load_bits(type, element + at, size) == '"';
    }
    const char *quote = !is_quoted && size > 1 ? "" : has_single && !has_double ? "\"" : "'";
    fprintf(out, "%s%s", size == 1 ? "b" : "", quote);
    for (uint64_t at = 0; at < end; at += size)
        print_character(out, (uint32_t)load_bits(type, element + at, size), size == 1, quote[0]);
    fputs(quote, out);
}

void element_print(FILE *out, const struct element_type *type, const uint8_t *element, bool is_quoted)
{
    if (type->kind == 'c') {
        print_complex(out, type, element);
    } else if (element_is_numeric(type)) {
        element_print_number(out, type, element_get_exact(type, element));
    } else if (type->kind != 'V') {
        print_string(out, type, element, is_quoted);
    } else {
        fputs("b'", out);
        for (uint64_t i = 0; i < type->bytes; i++)
            fprintf(out, "\\x%02X", element[i]);
        fputc('\'', out);
    }
}

/** Formats `element`, or `value` if that is NULL. */
static json_t *format_json(const struct element_type *type, const uint8_t *element, long double value, size_t limit)
{
    char *text = NULL;
    size_t bytes = 0;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    if (element)
        element_print(out, type, element, false);
    else
        element_print_number(out, type, value);
    json_t *json = NULL;
    if (fclose(out) == 0)
        json = json_pack("s%+", text, bytes > limit ? text_whole(text, limit) : bytes,
                         bytes > limit ? "\xe2\x80\xa6" : "");
    free(text);
    return json;
}

json_t *element_number_json(const struct element_type *type, long double value)
{
    return format_json(type, NULL, value, SIZE_MAX);
}

json_t *element_json(const struct element_type *type, const uint8_t *element, size_t limit)
{
    return format_json(type, element, 0, limit);
}
