/* SPDX-License-Identifier: Apache-2.0 */
/* Follows numpy/_core/arrayprint.py of NumPy 2.3 and later: all values of a field get the same notation and width. */
#include "cli/array/print.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"

#define LINE_WIDTH 75
#define PRECISION 8

/** The layout of real numbers, or of one part of complex ones. */
struct real_format {
    long double smallest, largest; /* The extremes of the finite absolute values, without 0. */
    bool has_special, has_negative_infinity;
    int left, right, exponent; /* the most characters before the point, after it, and in the exponent's digits */
};

struct field_format {
    struct real_format part[2];
    int width; /* The printed width of integers and times. */
};

/** Each pass visits all values. The first two find the formats. */
enum pass { FIND_RANGE, FIND_WIDTH, PRINT };

struct printer {
    const struct array *array;
    const struct selection *selection;
    struct field_format *format; /* one for each node of array->tree */
    enum pass pass;
    FILE *out, *word; /* `word` receives the current element */
    char *word_text;
    size_t word_bytes;
    int column;
    const uint8_t *next; /* the next element to print */
};

/* ---- values ---- */

static bool is_scientific(const struct element_type *type, const struct real_format *format)
{
    return format->largest > 0 && (format->largest >= fminl(1e8L, element_scientific_from(type)) ||
                                   format->smallest < element_round(type, 1e-4) ||
                                   element_round(type, format->largest / format->smallest) > 1000);
}

/** Formats a finite value with as few digits as it needs, and at most PRECISION after the point. Cuts off the exponent,
 *  and returns its text. */
static const char *format_digits(const struct element_type *type, const struct real_format *format, long double value,
                                 char text[ELEMENT_REAL_BYTES])
{
    int digits = element_format_shortest(type, value, text);
    if (!is_scientific(type, format))
        digits = MAX(0, digits - (int)strtol(strchr(text, 'e') + 1, NULL, 10));
    snprintf(text, ELEMENT_REAL_BYTES, is_scientific(type, format) ? "%+#.*Le" : "%+#.*Lf", MIN(digits, PRECISION),
             value);
    char *end = text + strcspn(text, "e");
    const char *exponent = *end ? end + 1 : "";
    while (end[-1] == '0')
        end--;
    *end = '\0';
    return exponent;
}

static void print_real(FILE *out, const struct element_type *type, const struct real_format *format, long double value,
                       bool is_imaginary)
{
    char text[ELEMENT_REAL_BYTES];
    const char *suffix = is_imaginary ? "j" : "";
    const int right = format->right + (is_scientific(type, format) ? format->exponent + 2 : 0);
    const int special = format->has_special ? 3 + (is_imaginary || format->has_negative_infinity) : 0;
    const int left = MAX(format->left, special - right - 1);
    if (!isfinite(value)) {
        snprintf(text, sizeof text, "%c%s", value < 0 ? '-' : '+', isnan(value) ? "nan" : "inf");
        fprintf(out, "%*s%s", left + right + 1, text + (text[0] == '+' && !is_imaginary), suffix);
        return;
    }
    if (is_scientific(type, format))
        snprintf(text, sizeof text, "%+#.*Le", format->right, value);
    else
        (void)format_digits(type, format, value, text);
    const char *start = text + (text[0] == '+' && !is_imaginary), *point = strchr(text, '.');
    const int mantissa = (int)strcspn(start, "e");
    fprintf(out, "%*s%.*s", left - (int)(point - start), "", mantissa, start);
    if (is_scientific(type, format))
        fprintf(out, "e%c%0*ld%s", start[mantissa + 1], format->exponent, strtol(start + mantissa + 2, NULL, 10),
                suffix);
    else
        fprintf(out, "%s%*s", suffix, right - (int)strlen(point + 1), "");
}

static void visit_real(const struct printer *printer, const struct element_type *type, struct real_format *format,
                       long double value, bool is_imaginary)
{
    char text[ELEMENT_REAL_BYTES];
    if (printer->pass == PRINT) {
        print_real(printer->word, type, format, value, is_imaginary);
    } else if (!isfinite(value)) {
        format->has_special = true;
        format->has_negative_infinity |= value < 0;
    } else if (printer->pass == FIND_WIDTH) {
        format->exponent = MAX(format->exponent, (int)strlen(format_digits(type, format, value, text)) - 1);
        format->left = MAX(format->left, (int)strcspn(text, ".") - (text[0] == '+' && !is_imaginary));
        format->right = MAX(format->right, (int)strlen(strchr(text, '.') + 1));
    } else if (value != 0) {
        format->smallest = format->largest > 0 ? fminl(format->smallest, fabsl(value)) : fabsl(value);
        format->largest = fmaxl(format->largest, fabsl(value));
    }
}

/** Visits an integer, a Boolean or a time, which are aligned to the right. */
static void visit_integer(const struct printer *printer, const struct element_type *type, struct field_format *format,
                          long double value)
{
    char text[2 * ELEMENT_REAL_BYTES] = "";
    const char *quote = type->kind == 'M' || isnan(value) ? "'" : "";
    FILE *out = type->kind == 'm' && !isnan(value) ? NULL : fmemopen(text, sizeof text, "w");
    if (out) {
        fputs(quote, out);
        element_print_number(out, type, value);
        fputs(quote, out);
        fclose(out);
    } else {
        snprintf(text, sizeof text, "%.0Lf", value);
    }
    format->width = MAX(format->width, type->kind == 'b' ? (int)strlen("False") : (int)strlen(text));
    if (printer->pass == PRINT)
        fprintf(printer->word, "%*s", format->width, text);
}

static void visit_plain(const struct printer *printer, const struct npy_field *field, const uint8_t *value)
{
    const struct element_type type = element_type_parse(field->type), part = element_part_type(&type);
    struct field_format *format = &printer->format[field - printer->array->tree];
    if (part.kind == 'f') {
        for (uint64_t i = 0; i < type.bytes / part.bytes; i++)
            visit_real(printer, &part, &format->part[i], element_get_exact(&part, value + i * part.bytes), i > 0);
    } else if (element_is_numeric(&type)) {
        visit_integer(printer, &type, format, element_get_exact(&type, value));
    } else if (printer->pass == PRINT) {
        element_print(printer->word, &type, value, true);
    }
}

static void put(const struct printer *printer, const char *text)
{
    if (printer->pass == PRINT)
        fputs(text, printer->word);
}

/** Visits the part of a field that has the axes from `axis` on. Returns the end of that part. */
static const uint8_t *visit(const struct printer *printer, const struct npy_field *field, uint32_t axis,
                            const uint8_t *value)
{
    if (axis < field->dimensions) {
        put(printer, "[");
        for (uint64_t i = 0; i < field->shape[axis]; i++) {
            put(printer, i ? ", " : "");
            value = visit(printer, field, axis + 1, value);
        }
        put(printer, "]");
        return value;
    }
    if (field->type[0]) {
        visit_plain(printer, field, value);
        return value + field->bytes;
    }
    put(printer, "(");
    for (const struct npy_field *child = field->first; child; child = child->next) {
        (void)visit(printer, child, 0, value + child->offset);
        put(printer, child->next ? ", " : child == field->first ? "," : "");
    }
    put(printer, ")");
    return value + field->bytes;
}

/* ---- lines ---- */

/** Prints a word of the last axis, on a new line if it does not fit. `spaces` is the padding that precedes it. Returns
 *  the padding at its end, which is not printed yet. */
static int print_word(struct printer *printer, const char *word, size_t bytes, int spaces)
{
    const int indent = (int)printer->selection->dimensions;
    int width = 0, padding = 0;
    for (size_t i = 0; i < bytes; i++)
        width += (word[i] & 0xc0) != 0x80;
    while ((size_t)padding < bytes && word[bytes - 1 - padding] == ' ')
        padding++;
    if (printer->column > indent && printer->column + width > LINE_WIDTH - indent) {
        fputc('\n', printer->out);
        printer->column = spaces = indent;
    }
    fprintf(printer->out, "%*s%.*s", spaces, "", (int)bytes - padding, word);
    printer->column += width + 1;
    return padding;
}

static bool print_last_axis(struct printer *printer, uint64_t shown, bool is_abridged)
{
    int padding = 0;
    printer->column = (int)printer->selection->dimensions;
    for (uint64_t i = 0; i < shown; i++) {
        if (is_abridged && i == SELECTION_EDGE_ITEMS)
            padding = print_word(printer, "...", 3, padding + 1);
        (void)fseek(printer->word, 0, SEEK_SET);
        printer->next = visit(printer, printer->array->tree, 0, printer->next);
        if (fflush(printer->word) != 0 || ferror(printer->word))
            return false;
        padding = print_word(printer, printer->word_text, (size_t)ftell(printer->word), padding + (i > 0));
    }
    fprintf(printer->out, "%*s", padding, "");
    return true;
}

static void separate_blocks(const struct printer *printer, uint32_t axis)
{
    for (uint32_t i = axis + 1; i < printer->selection->dimensions; i++)
        fputc('\n', printer->out);
    fprintf(printer->out, "%*s", (int)axis + 1, "");
}

static bool print_axis(struct printer *printer, uint32_t axis)
{
    const uint64_t shown = printer->selection->shown[axis];
    const bool is_abridged = shown < printer->selection->shape[axis],
               is_last = axis + 1 == printer->selection->dimensions;
    fputc('[', printer->out);
    bool is_printed = !is_last || print_last_axis(printer, shown, is_abridged);
    for (uint64_t i = 0; i < shown && !is_last && is_printed; i++) {
        if (i > 0)
            separate_blocks(printer, axis);
        if (is_abridged && i == SELECTION_EDGE_ITEMS) {
            fputs("...", printer->out);
            separate_blocks(printer, axis);
        }
        is_printed = print_axis(printer, axis + 1);
    }
    fputc(']', printer->out);
    return is_printed;
}

static bool print_elements(struct printer *printer)
{
    const struct selection *selection = printer->selection;
    for (printer->pass = FIND_RANGE; printer->pass < PRINT; printer->pass++) {
        const uint8_t *element = selection->data;
        for (uint64_t i = 0; i < selection->count; i++)
            element = visit(printer, printer->array->tree, 0, element);
    }
    if (selection->dimensions > 0)
        return print_axis(printer, 0);
    struct printer direct = *printer;
    direct.word = printer->out;
    (void)visit(&direct, printer->array->tree, 0, selection->data);
    return true;
}

bool selection_print(FILE *out, const struct array *array, const struct selection *selection)
{
    struct printer printer = {.array = array, .selection = selection, .out = out, .next = selection->data};
    bool is_printed = true;
    if (selection->count == 0) {
        fputs("[]", out);
    } else if (selection->dimensions == 0 && !array->record_text) {
        element_print(out, &array->field->type, selection->data, false);
    } else {
        printer.format = calloc(array->tree->nodes, sizeof *printer.format);
        printer.word = open_memstream(&printer.word_text, &printer.word_bytes);
        is_printed = printer.format && printer.word && print_elements(&printer);
        if (printer.word)
            fclose(printer.word);
        free(printer.word_text);
        free(printer.format);
    }
    fputc('\n', out);
    return is_printed;
}
