/* SPDX-License-Identifier: Apache-2.0 */
/** What commands print: terminals, colours, tables, JSON. */
#ifndef CLI_OUTPUT_OUTPUT_H
#define CLI_OUTPUT_OUTPUT_H

#include <jansson.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/text.h"

#define COLOUR_OFF "\033[0m"
#define COLOUR_BOLD "\033[1m"
#define COLOUR_DIM "\033[2m"
#define COLOUR_RED "\033[31m"
#define COLOUR_GREEN "\033[32m"
#define COLOUR_YELLOW "\033[33m"

/** True when fd is a terminal that takes colours, and the user has not set NO_COLOR (to anything but the empty string). */
bool output_has_colour(int fd);

/** Columns of the terminal at fd; $COLUMNS or 80 when it does not say. */
unsigned output_width(int fd);

/** "1234", "12.3 k", "4.56 M", "7.89 G": a count in at most three digits behind 9999. Returns buf. */
#define OUTPUT_COUNT_BYTES 32u
const char *output_count(uint64_t count, char buf[OUTPUT_COUNT_BYTES]);

/** "1 byte", "4096 bytes", "5000000 bytes (4.768 MiB)": exact, and readable. Returns buf. */
#define OUTPUT_BYTES_BYTES 64u
const char *output_bytes(uint64_t bytes, char buf[OUTPUT_BYTES_BYTES]);

/* ---- text from users, files and nodes ---- */

/** A string as it may be printed within a line: see text_reveal(). The result lives until the end of the enclosing block. */
#define OUTPUT_ESCAPED(text) text_reveal((char[OUTPUT_ESCAPED_BYTES]){0}, OUTPUT_ESCAPED_BYTES, (text))
#define OUTPUT_ESCAPED_BYTES 4608u

/** Like OUTPUT_ESCAPED(), for a stored name. Needs base/name.h. */
#define OUTPUT_NAME(stored) OUTPUT_ESCAPED(NAME_SHOWN(stored))

enum output_escaping {
    OUTPUT_COLUMN, /* unsafe and invalid bytes, and backslashes, become \xNN: one column of a line, from which the bytes can be recovered */
    OUTPUT_LINES,  /* the same, but line feeds, tabs and backslashes stay: for reading on a terminal */
    OUTPUT_JSON    /* for valid JSON: unsafe characters in its strings become \uNNNN, which means the same */
};

/** Receives output piece by piece. Returns 0 on success, like jansson's json_dump_callback_t. */
typedef int output_sink(const char *data, size_t bytes, void *arg);

/** Passes data of any length to the sink, with what text_is_unsafe() names escaped. Returns 0, or the sink's first other result. */
int output_escape(const char *data, size_t bytes, enum output_escaping how, output_sink *sink, void *arg);

/** The same for a stream. Returns false if a write failed. */
bool output_put_escaped(FILE *out, const char *data, size_t bytes, enum output_escaping how);

/* ---- tables ---- */

#define TABLE_COLUMNS_MAX 20u
#define TABLE_CELL_BYTES 96u

struct table_column {
    const char *title;
    bool right;        /* numbers stand at the right */
    unsigned optional; /* 0: always shown; else left out on a narrow terminal, the highest number first */
};

/** A table in memory: columns as wide as their widest cell. Zero-initialised but for columns and column_count. */
struct table {
    const struct table_column *columns; /* borrowed */
    size_t column_count;
    size_t rows, room;
    struct table_cell {
        char text[TABLE_CELL_BYTES];
        char *long_text;    /* owned; if not NULL, it is shown instead of `text` */
        const char *colour; /* NULL: none */
    } *cells;               /* owned; rows · column_count */
};

/** A new row of empty cells; NULL when memory is short. */
struct table_cell *table_row(struct table *table);
void table_free(struct table *table);

/** Print; width 0 = as wide as it gets. Columns stand two spaces apart. Unsafe characters in cells are escaped. */
void table_print(const struct table *table, FILE *out, unsigned width, bool colour);

/* ---- JSON ---- */

/** One document to standard output: indented on a terminal, else on one line. Takes the reference; NULL (memory was short) prints nothing and
 *  gives false, and so does a failed write. */
bool output_json(json_t *document);

/** The same on one line in any case, for commands that print one after the other. */
bool output_json_line(json_t *document, FILE *out);

/** The same as a text, which the caller frees. NULL: memory is short. */
char *output_json_dump(json_t *document);

/** An unsigned 64-bit number: an address, size, time or counter. Many readers of JSON keep 53 bits of a number only, so the member "address" with such a
 *  number is printed together with another, "address_str", which has it as a decimal string; likewise a member with an array of them.
 *  Numbers of at most 32 bits are json_integer(). Only the functions above can print it. */
json_t *output_json_number(uint64_t value);

/** A text; what is not UTF-8 is escaped. */
json_t *output_json_text(const char *text);

/** The same for a user's key or value, which may have NULs and any length. */
json_t *output_json_bytes(const char *text, size_t bytes);

/** A 64-bit value of the grid, as a decimal string and nothing else. */
json_t *output_json_value(uint64_t value);

#endif
