/* SPDX-License-Identifier: Apache-2.0 */
/** Reads and writes dictionary entries as text: JSON lines, a single JSON object, or a two-column table. See
 *  docs/man/mcomp-dict.1. */
#ifndef CLI_STRUCTURES_ENTRY_FILE_H
#define CLI_STRUCTURES_ENTRY_FILE_H

#include <jansson.h>

#include "cli/output/out.h"
#include "mcomp_dict.h"

/* The first four are in the same order as in ENTRY_FORMATS. */
enum entry_format { ENTRY_JSON, ENTRY_CSV, ENTRY_CSV_SEMICOLON, ENTRY_TSV, ENTRY_BY_NAME };
#define ENTRY_FORMATS "json|csv|csv-semicolon|tsv"

/** Returns `format`, or the format implied by the file extension if `format` is ENTRY_BY_NAME. */
enum entry_format entry_format_of(unsigned format, const char *path);

/** File format options from the command line. */
struct entry_options {
    enum entry_format format;
    bool by_name;   /* The format was inferred from the file extension. */
    bool header;    /* The first line of a table holds column names. */
    bool no_header; /* All lines of a table are entries, even those that look like column names. */
    bool verbatim;  /* Do not protect table fields from being read as formulas. See entry_needs_apostrophe(). */
    bool terminal;  /* Output goes to a terminal, so escape control characters. */
    unsigned type;  /* Type of the values in a table, an enum value_choice. */
};

/** Returns true if a table field needs a leading apostrophe to keep spreadsheets from evaluating it, that is, if it
 *  starts like a formula after any apostrophes and spaces. The reader strips one apostrophe from exactly those fields,
 *  so all strings round-trip. */
bool entry_needs_apostrophe(const char *text, size_t bytes);

#define ENTRY_READ_BYTES 65536u

/** Streaming parser for entry files. Not thread-safe. A zeroed reader may be closed. */
struct entry_reader {
    int fd; /* Borrowed. */
    enum entry_format format;
    /* Parser state if the file is a single JSON object. */
    enum { OBJECT_NONE, OBJECT_START, OBJECT_INSIDE, OBJECT_END } object;
    unsigned type;          /* Type of the values in a table, an enum value_choice. */
    int separator;          /* Column separator. */
    bool verbatim;          /* See struct entry_options. */
    bool no_header;         /* See struct entry_options. */
    unsigned suspect_rows;  /* Rows so far, if the first has only words and the others have numbers; otherwise 0. */
    bool is_first_row;      /* The next row of a table is its first, apart from titles. */
    bool is_value_first;    /* The header puts the values before the keys. */
    bool separator_guessed; /* The separator is a guess that the first line has not confirmed yet. */
    uint64_t line;          /* Line number, from 1, on which the last entry started. */
    uint64_t lines;         /* Number of complete lines read. */
    uint64_t bytes_read;    /* Bytes read from the file. */
    int sys_errno;          /* errno from the last read, or 0. */
    /* Optional callback, run before the reader blocks on a pipe. Set it after entry_reader_open(). */
    void (*idle)(void *arg);
    void *idle_arg;
    size_t at, end;                       /* Unconsumed range of `buffer`. */
    uint8_t buffer[ENTRY_READ_BYTES + 1]; /* Input buffer, always NUL-terminated. */
    char *text;                           /* Owned. Raw text of the current entry, or its fields. */
    size_t bytes, capacity;
    char *value;  /* Owned. The current value, if it had to be re-encoded. */
    json_t *json; /* Owned. Parsed JSON that the current entry points into. */
};

/** Initializes the reader. Checks all rows of a table in advance, or for a pipe those that have already arrived. The
 *  caller must call entry_reader_close() even on failure.
 *  Errors: INVALID_ARGUMENT if the file is not UTF-8; those of entry_read(). */
MUST_CHECK enum mcomp_status entry_reader_open(struct entry_reader *reader, int fd, const struct entry_options *options,
                                               struct err *err);
void entry_reader_close(struct entry_reader *reader);

/** Reads the next entry, which is valid until the next call. Sets *more to false at the end of the file.
 *  Errors: INVALID_ARGUMENT if the entry in line reader->line is malformed, with the cause and a remedy; those of
 *  read(2); RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status entry_read(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more,
                                        struct err *err);

/** Writes an entry so that entry_read() reproduces it. Tables do not preserve types and expiry times.
 *  Errors: INVALID_ARGUMENT if the format is a table and the key or value is not UTF-8; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status entry_write(struct out *out, const struct entry_options *options,
                                         const struct mcomp_dict_entry *entry, struct err *err);

#endif
