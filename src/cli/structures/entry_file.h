/* SPDX-License-Identifier: Apache-2.0 */
/** Entries of dictionaries in text files: JSON lines, one JSON object, and tables of two columns. docs/man/mcomp-dict.1 describes them. */
#ifndef CLI_STRUCTURES_ENTRY_FILE_H
#define CLI_STRUCTURES_ENTRY_FILE_H

#include <jansson.h>

#include "cli/output/out.h"
#include "mcomp_dict.h"

enum entry_format { ENTRY_JSON, ENTRY_CSV, ENTRY_CSV_SEMICOLON, ENTRY_TSV, ENTRY_BY_NAME }; /* in the order of ENTRY_FORMATS */
#define ENTRY_FORMATS "json|csv|csv-semicolon|tsv"

/** What the end of a file's name says, if the format is BY_NAME. */
enum entry_format entry_format_of(unsigned format, const char *path);

/** What the user has said about a file. */
struct entry_form {
    enum entry_format format;
    bool by_name;  /* the format is only what the name of the file suggests */
    bool header;   /* the first line of a table has names of columns */
    bool verbatim; /* fields of tables are not protected from being read as formulas: see entry_needs_apostrophe() */
    bool terminal; /* output goes to a terminal, so control characters are escaped */
    unsigned type; /* of values in tables: enum value_choice */
};

/** Returns true if a field of a table is written with an apostrophe in front, which keeps a spreadsheet from evaluating it. That is so if the text starts
 *  like a formula after any apostrophes and spaces. The reader removes one apostrophe from exactly those fields, so every text is loaded as it was. */
bool entry_needs_apostrophe(const char *text, size_t bytes);

#define ENTRY_READ_BYTES 65536u

/** One thread. Zeroed, it may be closed. */
struct entry_reader {
    int fd;             /* borrowed */
    enum entry_format format;
    enum { OBJECT_NONE, OBJECT_BEGINS, OBJECT_GOES_ON, OBJECT_ENDED } object; /* not NONE: the file is one JSON object, whose members are the entries */
    unsigned type;      /* of values in tables: enum value_choice */
    int separator;      /* of columns */
    bool verbatim;      /* as in struct entry_form */
    uint64_t doubtful;  /* apostrophes that were removed from fields without quotes, which entry_write() does not produce */
    bool separator_guessed; /* the first line has yet to show that it is the right one */
    uint64_t line;      /* where the entry begins that was read last; 1 is the first */
    uint64_t lines;     /* that have ended */
    uint64_t taken;     /* bytes read from the file */
    int sys_errno;      /* of the last read; 0: none */
    void (*idle)(void *arg); /* called before the reader waits for a pipe; NULL: nothing is. Set it after entry_reader_open() */
    void *idle_arg;
    size_t at, end;     /* of buffer: what was not looked at yet */
    uint8_t buffer[ENTRY_READ_BYTES + 1]; /* with a NUL behind what was read */
    char *text;         /* owned; the entry as it stands in the file, or its fields */
    size_t bytes, room;
    char *value;        /* owned; what had to be decoded */
    json_t *json;       /* owned; borrowed by the entry */
};

/** Begin to read. Errors: INVALID_ARGUMENT: the file is not UTF-8, or its header does not have two columns; those of read(2). The caller calls
 *  entry_reader_close() in any case. */
MUST_CHECK enum mcomp_status entry_reader_open(struct entry_reader *reader, int fd, const struct entry_form *form, struct err *err);
void entry_reader_close(struct entry_reader *reader);

/** The next entry, which lives until the next call. *more false: there is none. Errors: INVALID_ARGUMENT with the cause and the remedy, of the entry in line
 *  reader->line; those of read(2); RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status entry_read(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more, struct err *err);

/** Appends an entry, from which entry_read() makes the same one; tables keep no types and times.
 *  Errors: INVALID_ARGUMENT: the format is a table, and the key or value is not UTF-8; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status entry_write(struct out *out, const struct entry_form *form, const struct mcomp_dict_entry *entry, struct err *err);

#endif
