/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/output/output.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "base/units.h"

#define WIDTH_DEFAULT 80u

bool output_has_colour(int fd)
{
    const char *no_colour = getenv("NO_COLOR");
    const char *terminal = getenv("TERM");
    if (no_colour && *no_colour)
        return false;
    return isatty(fd) && terminal && *terminal && strcmp(terminal, "dumb") != 0;
}

unsigned output_width(int fd)
{
    struct winsize size = {0};
    if (ioctl(fd, TIOCGWINSZ, &size) == 0 && size.ws_col > 0)
        return size.ws_col;
    const char *columns = getenv("COLUMNS");
    uint64_t width = 0;
    struct err ignored;
    if (columns && units_parse_integer(columns, &width, &ignored) == MCOMP_OK && width > 0 && width <= 10000)
        return (unsigned)width;
    return WIDTH_DEFAULT;
}

const char *output_count(uint64_t count, char buf[OUTPUT_COUNT_BYTES])
{
    static const char *const names[] = {"", " k", " M", " G", " T", " P", " E"};
    if (count < 10000) {
        snprintf(buf, OUTPUT_COUNT_BYTES, "%" PRIu64, count);
        return buf;
    }
    double value = (double)count;
    size_t power = 0;
    while (value >= 999.5) {
        value /= 1000;
        power++;
    }
    int decimals = value < 9.995 ? 2 : value < 99.95 ? 1 : 0;
    snprintf(buf, OUTPUT_COUNT_BYTES, "%.*f%s", decimals, value, names[power]);
    return buf;
}

const char *output_bytes(uint64_t bytes, char buf[OUTPUT_BYTES_BYTES])
{
    char size[UNITS_TEXT_BYTES];
    bool large = strcmp(units_format_bytes(bytes, size) + strspn(size, "0123456789"), " B") != 0;
    snprintf(buf, OUTPUT_BYTES_BYTES, "%" PRIu64 " byte%s%s%s%s", bytes, bytes == 1 ? "" : "s", large ? " (" : "", large ? size : "", large ? ")" : "");
    return buf;
}

/* ---- text from users, files and nodes ---- */

/** Returns the length of the character at `data`, or 0 if it has to be escaped. */
static size_t plain_bytes(const char *data, size_t left, enum output_escaping how)
{
    if (how == OUTPUT_COLUMN)
        return *data == '\\' ? 0 : text_safe_bytes(data, left);
    bool is_blank = *data == '\n' || *data == '\t' || (how == OUTPUT_JSON && *data == '\r');
    return is_blank ? 1 : text_safe_bytes(data, left);
}

int output_escape(const char *data, size_t bytes, enum output_escaping how, output_sink *sink, void *arg)
{
    int result = 0;
    for (const char *end = data + bytes; data < end && result == 0;) {
        const char *plain = data;
        for (size_t step; data < end && (step = plain_bytes(data, (size_t)(end - data), how)) > 0;)
            data += step;
        if (data > plain) {
            result = sink(plain, (size_t)(data - plain), arg);
            continue;
        }
        char escape[16];
        uint32_t code = 0;
        size_t step = how == OUTPUT_JSON ? text_decode(data, (size_t)(end - data), &code) : 0;
        int length = step ? snprintf(escape, sizeof escape, "\\u%04" PRIX32, code) : snprintf(escape, sizeof escape, "\\x%02x", (unsigned char)*data);
        result = sink(escape, (size_t)length, arg);
        data += step ? step : 1;
    }
    return result;
}

static int write_stream(const char *data, size_t bytes, void *out)
{
    return fwrite(data, 1, bytes, out) == bytes ? 0 : -1;
}

bool output_put_escaped(FILE *out, const char *data, size_t bytes, enum output_escaping how)
{
    return output_escape(data, bytes, how, write_stream, out) == 0;
}

/* ---- tables ---- */

#define SHOWN_CELL_BYTES OUTPUT_ESCAPED_BYTES

/** Escapes a cell's text. Returns the number of characters in the result. */
static size_t show_cell(const char *text, char shown[SHOWN_CELL_BYTES])
{
    size_t bytes = text_show(shown, SHOWN_CELL_BYTES, text, text_whole(text, strlen(text))), characters = 0;
    for (size_t i = 0; i < bytes; i++)
        characters += ((unsigned char)shown[i] & 0xc0) != 0x80;
    return characters;
}

struct table_cell *table_row(struct table *table)
{
    if (table->rows == table->room) {
        size_t room = table->room ? 2 * table->room : 8;
        struct table_cell *cells = realloc(table->cells, room * table->column_count * sizeof *cells);
        if (!cells)
            return NULL;
        table->cells = cells;
        table->room = room;
    }
    struct table_cell *row = table->cells + table->rows++ * table->column_count;
    memset(row, 0, table->column_count * sizeof *row);
    return row;
}

void table_free(struct table *table)
{
    for (size_t i = 0; i < table->rows * table->column_count; i++)
        free(table->cells[i].long_text);
    free(table->cells);
    table->cells = NULL;
    table->rows = table->room = 0;
}

static const char *cell_text(const struct table_cell *cell)
{
    return cell->long_text ? cell->long_text : cell->text;
}

static size_t total_width(const struct table *table, const size_t *widths)
{
    size_t total = 0;
    for (size_t c = 0; c < table->column_count; c++)
        total += widths[c] ? widths[c] + (total ? 2 : 0) : 0;
    return total;
}

/** Width of each column, 0 for those that are left out. */
static void choose_widths(const struct table *table, unsigned width, size_t *widths)
{
    unsigned highest = 0;
    for (size_t c = 0; c < table->column_count; c++) {
        widths[c] = strlen(table->columns[c].title);
        for (size_t r = 0; r < table->rows; r++) {
            char shown[SHOWN_CELL_BYTES];
            size_t length = show_cell(cell_text(&table->cells[r * table->column_count + c]), shown);
            if (length > widths[c] && (length < TABLE_CELL_BYTES || !table->cells[r * table->column_count + c].long_text))
                widths[c] = length;
        }
        if (table->columns[c].optional > highest)
            highest = table->columns[c].optional;
    }
    for (unsigned optional = highest; width && optional > 0 && total_width(table, widths) > width; optional--) {
        for (size_t c = 0; c < table->column_count; c++) {
            if (table->columns[c].optional == optional)
                widths[c] = 0;
        }
    }
}

static void print_cell(FILE *out, const char *text, size_t width, bool right, bool last, const char *colour)
{
    char shown[SHOWN_CELL_BYTES];
    size_t length = show_cell(text, shown);
    int blanks = (int)(width > length ? width - length : 0);
    fprintf(out, "%*s%s%s%s%*s", right ? blanks : 0, "", colour ? colour : "", shown, colour ? COLOUR_OFF : "", right || last ? 0 : blanks, "");
}

/** Row `row` of the table, its titles for row 0, without blanks at the end. */
static void print_row(const struct table *table, const size_t *widths, size_t row, FILE *out, bool colour)
{
    const struct table_cell *cells = row > 0 ? &table->cells[(row - 1) * table->column_count] : NULL;
    size_t last = 0;
    for (size_t c = 0; c < table->column_count; c++)
        last = widths[c] && (!cells || cells[c].text[0]) ? c : last;
    for (size_t c = 0; c <= last; c++) {
        const struct table_column *column = &table->columns[c];
        const char *tint = !colour ? NULL : cells ? cells[c].colour : COLOUR_BOLD;
        if (widths[c])
            print_cell(out, cells ? cell_text(&cells[c]) : column->title, widths[c], column->right, c == last, tint);
        if (widths[c] || c == last)
            fputs(c == last ? "\n" : "  ", out);
    }
}

void table_print(const struct table *table, FILE *out, unsigned width, bool colour)
{
    size_t widths[TABLE_COLUMNS_MAX];
    MC_ASSERT(table->column_count <= TABLE_COLUMNS_MAX);
    choose_widths(table, width, widths);
    for (size_t row = 0; row <= table->rows; row++)
        print_row(table, widths, row, out, colour);
}

/* ---- JSON ---- */

#define JSON_FLAGS (JSON_PRESERVE_ORDER | JSON_REAL_PRECISION(15))
#define KEY_BYTES 128u

/* A 64-bit number becomes two members when it is printed. Until then it waits in a box: a string of its digits behind a byte that no text has, since it
 * is not UTF-8. */
#define BOX "\xff"

json_t *output_json_number(uint64_t value)
{
    char text[24];
    snprintf(text, sizeof text, BOX "%" PRIu64, value);
    return json_string_nocheck(text);
}

/** The digits in the box; NULL: this is none. */
static const char *digits_of(const json_t *value)
{
    const char *text = json_string_value(value);
    return text && text[0] == BOX[0] ? text + 1 : NULL;
}

/** Is it a box, or an array that has some? */
static bool has_box(const json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++) {
        if (has_box(json_array_get(value, i)))
            return true;
    }
    return digits_of(value);
}

/** The number of a box, or its digits. */
static json_t *open_box(const char *digits, bool as_text)
{
    uint64_t number = strtoull(digits, NULL, 10);
    return as_text ? json_string(digits) : json_integer(number > INT64_MAX ? INT64_MAX : (json_int_t)number);
}

static json_t *unbox_object(json_t *object);

/** Takes the reference, and gives one to the value without boxes. An array stays the same, so that a large one is not there twice. NULL: memory is short. */
static json_t *unbox(json_t *value, bool as_text)
{
    const char *digits = digits_of(value);
    bool failed = false;
    for (size_t i = 0; i < json_array_size(value); i++)
        failed |= json_array_set_new(value, i, unbox(json_incref(json_array_get(value, i)), as_text)) != 0;
    json_t *open = failed ? NULL : digits ? open_box(digits, as_text) : json_is_object(value) ? unbox_object(value) : json_incref(value);
    json_decref(value);
    return open;
}

static json_t *unbox_object(json_t *object)
{
    json_t *open = json_object(), *member;
    const char *key;
    json_object_foreach(object, key, member) {
        char twin[KEY_BYTES];
        snprintf(twin, sizeof twin, "%s_str", key);
        bool boxes = has_box(member);
        json_t *text = boxes ? unbox(json_deep_copy(member), true) : NULL;
        int failed = json_object_set_new(open, key, unbox(json_incref(member), false));
        if (boxes)
            failed |= json_object_set_new(open, twin, text);
        if (failed) {
            json_decref(open);
            return NULL;
        }
    }
    return open;
}

/** Takes the reference, and gives one. */
static json_t *open_boxes(json_t *document)
{
    return document ? unbox(document, false) : NULL;
}

/** jansson escapes only C0. Its pieces end between characters. */
static int write_json(const char *data, size_t bytes, void *out)
{
    return output_escape(data, bytes, OUTPUT_JSON, write_stream, out);
}

static bool print_json(json_t *document, FILE *out, size_t flags)
{
    json_t *open = open_boxes(document);
    bool written = open && json_dump_callback(open, write_json, out, JSON_FLAGS | flags) == 0 && putc('\n', out) != EOF;
    json_decref(open);
    return written;
}

bool output_json(json_t *document)
{
    return print_json(document, stdout, isatty(STDOUT_FILENO) ? JSON_INDENT(2) : 0);
}

bool output_json_line(json_t *document, FILE *out)
{
    return print_json(document, out, JSON_COMPACT);
}

char *output_json_dump(json_t *document)
{
    json_t *open = open_boxes(document);
    char *text = open ? json_dumps(open, JSON_FLAGS | JSON_COMPACT) : NULL;
    json_decref(open);
    return text;
}

json_t *output_json_text(const char *text)
{
    char escaped[1024];
    json_t *string = json_string(text);
    if (string)
        return string;
    text_escape(escaped, sizeof escaped, text, strlen(text));
    return json_string(escaped);
}

json_t *output_json_bytes(const char *text, size_t bytes)
{
    json_t *string = json_stringn(text, bytes);
    size_t room = 4 * bytes + sizeof "..."; /* each byte may become \xNN */
    char *escaped = string ? NULL : malloc(room);
    if (escaped)
        string = json_stringn(escaped, text_escape(escaped, room, text, bytes));
    free(escaped);
    return string;
}

json_t *output_json_value(uint64_t value)
{
    char text[24];
    snprintf(text, sizeof text, "%" PRIu64, value);
    return json_string(text);
}
