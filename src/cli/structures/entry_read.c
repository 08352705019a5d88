/* SPDX-License-Identifier: Apache-2.0 */
/** Reading entries from text files. */
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/text.h"
#include "cli/structures/entry_file.h"
#include "cli/structures/entry_json.h"
#include "cli/structures/value.h"

#define NUMBERS_AFTER_HEADER 2u /* rows with numbers that make a first row of words look like column names */

#define ENTRY_BYTES_MAX ((size_t)100 << 20) /* Limit on an entry in the file. JSON takes up to 6 bytes for one. */
#define END_OF_FILE (-1)

static bool ends_with(const char *text, const char *end)
{
    size_t bytes = strlen(text), end_bytes = strlen(end);
    return bytes > end_bytes && strcasecmp(text + bytes - end_bytes, end) == 0;
}

enum entry_format entry_format_of(unsigned format, const char *path)
{
    if (format != ENTRY_BY_NAME)
        return (enum entry_format)format;
    return ends_with(path, ".csv")                              ? ENTRY_CSV
           : ends_with(path, ".tsv") || ends_with(path, ".tab") ? ENTRY_TSV
                                                                : ENTRY_JSON;
}

/* ---- bytes ---- */

/** Reads more input after the unconsumed bytes. Returns false at the end of the file or on error. */
static bool fill_buffer(struct entry_reader *reader)
{
    struct pollfd polled = {.fd = reader->fd, .events = POLLIN};
    ssize_t got;
    if (reader->idle && poll(&polled, 1, 0) == 0)
        reader->idle(reader->idle_arg);
    memmove(reader->buffer, reader->buffer + reader->at, reader->end - reader->at);
    reader->end -= reader->at;
    reader->at = 0;
    do
        got = read(reader->fd, reader->buffer + reader->end, ENTRY_READ_BYTES - reader->end);
    while (got < 0 && errno == EINTR);
    reader->sys_errno = got < 0 ? errno : 0;
    reader->end += (size_t)MAX(got, 0);
    reader->buffer[reader->end] = 0;
    reader->bytes_read += (uint64_t)MAX(got, 0);
    return got > 0;
}

static inline int next_byte(struct entry_reader *reader)
{
    return reader->at < reader->end || fill_buffer(reader) ? reader->buffer[reader->at++] : END_OF_FILE;
}

/** Returns the next byte without consuming it. */
static int peek_byte(struct entry_reader *reader)
{
    return reader->at < reader->end || fill_buffer(reader) ? reader->buffer[reader->at] : END_OF_FILE;
}

/** Appends bytes to reader->text and keeps it NUL-terminated. */
static enum mcomp_status append_text(struct entry_reader *reader, const void *bytes, size_t count, struct err *err)
{
    if (reader->bytes + count > ENTRY_BYTES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it is longer than 100 MiB: is a line end or a closing quote missing?");
    if (reader->bytes + count >= reader->capacity) {
        size_t capacity = 2 * (reader->bytes + count) + 256;
        char *text = realloc(reader->text, capacity);
        if (!text)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        reader->text = text;
        reader->capacity = capacity;
    }
    memcpy(reader->text + reader->bytes, bytes, count);
    reader->bytes += count;
    reader->text[reader->bytes] = 0;
    return MCOMP_OK;
}

static enum mcomp_status check_read_error(const struct entry_reader *reader, struct err *err)
{
    return reader->sys_errno ? err_sys(err, reader->sys_errno, "cannot read the file") : MCOMP_OK;
}

/* ---- tables ---- */

#define FIELDS_MAX 3u /* One more field than a valid row has. */

/** The fields of one table row. */
struct row_fields {
    size_t begin[FIELDS_MAX + 1]; /* Offsets into reader->text. Each field is NUL-terminated. */
    size_t count;                 /* Number of fields. May exceed FIELDS_MAX. */
    bool other_separator;         /* An unquoted field contains a semicolon or tab. */
};

static enum mcomp_status read_quoted(struct entry_reader *reader, int *after, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    uint64_t line = reader->lines + 1;
    for (;;) {
        int byte = next_byte(reader);
        if (byte == END_OF_FILE)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "the quote in line %" PRIu64
                           " is never closed: add the closing one, and double quotes within a field",
                           line);
        if (byte == '"' && (*after = next_byte(reader)) != '"')
            return MCOMP_OK;
        reader->lines += byte == '\n';
        const char c = (char)byte;
        status = append_text(reader, &c, 1, err);
        if (status != MCOMP_OK)
            return status;
    }
}

/** Strips the formula-protecting apostrophe from the last field in reader->text, which starts at `begin`. */
static enum mcomp_status remove_apostrophe(struct entry_reader *reader, size_t begin, bool quoted, struct err *err)
{
    char *field = reader->text + begin;
    if (reader->verbatim || *field != '\'' || !entry_needs_apostrophe(field, reader->bytes - begin))
        return MCOMP_OK;
    if (!quoted) /* entry_write() quotes such fields, so this apostrophe may be data. */
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "an apostrophe in front of = + - or @ may be part of the text, or only protect it from "
                       "spreadsheets: add --verbatim to keep it, or put the field in double quotes to drop it");
    memmove(field, field + 1, reader->bytes - begin);
    reader->bytes--;
    return MCOMP_OK;
}

/** Reads one field. Sets *end to its terminator: the separator, '\n' for any line ending, or END_OF_FILE. */
static enum mcomp_status read_field(struct entry_reader *reader, struct row_fields *fields, int *end, struct err *err)
{
    enum mcomp_status status = append_text(reader, "", 0, err);
    size_t begin = reader->bytes;
    int byte = next_byte(reader);
    bool quoted = byte == '"';
    if (quoted && status == MCOMP_OK)
        status = read_quoted(reader, &byte, err);
    for (; status == MCOMP_OK && byte != reader->separator && byte != '\n' && byte != '\r' && byte != END_OF_FILE;
         byte = next_byte(reader)) {
        const char c = (char)byte;
        if (quoted)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "there is text after the closing quote of a field: double each quote within a field");
        fields->other_separator |= byte == ';' || byte == '\t';
        status = append_text(reader, &c, 1, err);
    }
    if (status == MCOMP_OK)
        status = remove_apostrophe(reader, begin, quoted, err);
    if (byte == '\r' && peek_byte(reader) == '\n')
        reader->at++;
    *end = byte == '\r' ? '\n' : byte;
    return status;
}

/** Drops blank rows and trailing empty columns, which spreadsheets export as bare separators. */
static void drop_empty_fields(struct entry_reader *reader, struct row_fields *fields)
{
    if (reader->bytes == fields->count || (fields->count == 1 && strspn(reader->text, " \t") == reader->bytes - 1))
        fields->count = 0;
    else if (fields->count > 2 && reader->bytes - fields->begin[2] == fields->count - 2)
        fields->count = 2;
}

/** Reads the fields of the next non-empty row. fields->count is 0 at the end of the file. */
static enum mcomp_status read_fields(struct entry_reader *reader, struct row_fields *fields, struct err *err)
{
    int end;
    do {
        *fields = (struct row_fields){0};
        reader->bytes = 0;
        reader->line = reader->lines + 1;
        do {
            size_t index = MIN(fields->count, FIELDS_MAX);
            fields->begin[index] = reader->bytes;
            enum mcomp_status status = read_field(reader, fields, &end, err);
            if (status == MCOMP_OK)
                status = append_text(reader, "", 1, err);
            if (status != MCOMP_OK)
                return status;
            fields->count++;
        } while (end == reader->separator);
        fields->begin[MIN(fields->count, FIELDS_MAX)] = reader->bytes;
        reader->lines += end == '\n';
        drop_empty_fields(reader, fields);
    } while (fields->count == 0 && end == '\n');
    return check_read_error(reader, err);
}

/** Reads the next row and checks that it has two columns. fields->count is 0 at the end of the file. */
static enum mcomp_status read_columns(struct entry_reader *reader, struct row_fields *fields, struct err *err)
{
    enum mcomp_status status = read_fields(reader, fields, err);
    if (status != MCOMP_OK)
        return status;
    if (fields->count == 1)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "there is no value after the key: if the columns have another separator, specify it with --format");
    /* For example, "apple;0,3" has two columns with either separator. */
    if (reader->separator_guessed && fields->other_separator)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it has a comma, and also a semicolon or a tab: specify the column separator with "
                       "--format csv, csv-semicolon or tsv");
    if (fields->count > 2)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "there are %zu columns: select two, a key and a value, and put a field with a separator into quotes",
            fields->count);
    reader->separator_guessed = false;
    return MCOMP_OK;
}

/** Consumes a first line such as "sep=;", which declares the separator to spreadsheets. */
static void parse_separator_line(struct entry_reader *reader)
{
    static const char name[] = "sep=";
    const size_t bytes = sizeof name - 1;
    while (reader->end - reader->at < bytes + 2 && !strpbrk((const char *)reader->buffer + reader->at, "\r\n") &&
           fill_buffer(reader)) {
    }
    const char *text = (const char *)reader->buffer + reader->at;
    if (strncmp(text, name, bytes) != 0 || strspn(text + bytes, ",;\t") != 1 || strspn(text + bytes + 1, "\r\n") == 0)
        return;
    reader->separator = (uint8_t)text[bytes];
    reader->separator_guessed = false;
    reader->at += bytes + 1; /* Skipping the declaration leaves an empty line, which is ignored later. */
}

/** Chooses the separator of a .csv file if its first line has semicolons or tabs outside of quotes, but no comma.
 *  Spreadsheets save such files where numbers have a decimal comma. */
static void detect_separator(struct entry_reader *reader)
{
    bool quoted = false, comma = false, semicolon = false, tab = false;
    for (size_t i = 0; reader->at + i < reader->end || (i < ENTRY_READ_BYTES && fill_buffer(reader)); i++) {
        int byte = reader->buffer[reader->at + i];
        quoted ^= byte == '"';
        if (!quoted && (byte == '\r' || byte == '\n') && (comma || semicolon || tab))
            break;
        comma |= !quoted && byte == ',';
        semicolon |= !quoted && byte == ';';
        tab |= !quoted && byte == '\t';
    }
    if (comma || semicolon == tab)
        return;
    reader->separator = semicolon ? ';' : '\t';
    reader->separator_guessed = false;
}

/** Returns true if the field is `name`, ignoring case and surrounding spaces and quotes. */
static bool is_column_name(const char *field, const char *name)
{
    static const char padding[] = " \t\"'";
    field += strspn(field, padding);
    size_t bytes = strlen(name);
    return strncasecmp(field, name, bytes) == 0 && !field[bytes + strspn(field + bytes, padding)];
}

/** Returns true if the fields are the names of the columns for keys and values. Other names than "key" and "value"
 *  count only in the first row. */
static bool are_column_names(const struct entry_reader *reader, const char *key, const char *value)
{
    static const char *const key_names[] = {"key", "keys", "name", "id"}, *const value_names[] = {"value", "values",
                                                                                                  "val"};
    bool has_key = false, has_value = false;
    for (size_t i = 0; i < (reader->is_first_row ? sizeof key_names / sizeof *key_names : 1); i++)
        has_key |= is_column_name(key, key_names[i]);
    for (size_t i = 0; i < (reader->is_first_row ? sizeof value_names / sizeof *value_names : 1); i++)
        has_value |= is_column_name(value, value_names[i]);
    return has_key && has_value;
}

static enum mcomp_status read_header(struct entry_reader *reader, struct err *err)
{
    struct row_fields fields;
    enum mcomp_status status = read_columns(reader, &fields, err);
    if (status != MCOMP_OK || fields.count == 0)
        return status;
    const char *first = reader->text, *second = reader->text + fields.begin[1];
    if (is_column_name(second, ""))
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "the second column has no name, so this may be a title: remove all lines above the column names");
    reader->is_value_first = are_column_names(reader, second, first);
    reader->is_first_row = false;
    return MCOMP_OK;
}

/** Returns true if the field is a usual name of a column, such as "price" or "user_id". */
static bool is_usual_column_name(const char *field)
{
    static const char *const names[] = {"address", "amount",  "category", "code",  "count", "date",   "description",
                                        "email",   "id",      "item",     "key",   "keys",  "label",  "name",
                                        "price",   "product", "quantity", "score", "sku",   "status", "stock",
                                        "text",    "title",   "token",    "type",  "url",   "user",   "username",
                                        "val",     "value",   "values"};
    const char *underscore = strrchr(field, '_');
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (is_column_name(underscore ? underscore + 1 : field, names[i]))
            return true;
    return false;
}

static bool has_digit(const char *field)
{
    return strpbrk(field, "0123456789") != NULL;
}

/** Refuses a row of column names where an entry is expected. Names in any language are recognized by the rows after
 *  them, if those have numbers as values. */
static enum mcomp_status check_is_entry(struct entry_reader *reader, const struct row_fields *fields, struct err *err)
{
    const char *first = reader->text, *second = reader->text + fields->begin[1];
    if (reader->no_header)
        return MCOMP_OK;
    if (are_column_names(reader, first, second) || are_column_names(reader, second, first) ||
        (reader->is_first_row && is_usual_column_name(first) && is_usual_column_name(second)))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it looks like column names: %s, or use --no-header if all lines are entries",
                       reader->is_first_row ? "add --header" : "keep them only in the first line and use --header");
    if (reader->is_first_row)
        reader->suspect_rows = second[0] && !has_digit(first) && !has_digit(second);
    else if (reader->suspect_rows)
        reader->suspect_rows =
            has_digit(second) && !second[strspn(second, "0123456789+-., ")] ? reader->suspect_rows + 1 : 0;
    if (reader->suspect_rows > NUMBERS_AFTER_HEADER)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the values are numbers except in the first line, which looks like column names: add --header, "
                       "or use --no-header if all lines are entries");
    return MCOMP_OK;
}

static enum mcomp_status read_row(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more,
                                  struct err *err)
{
    struct row_fields fields;
    char quoted[TEXT_QUOTE_BYTES];
    enum mcomp_status status = read_columns(reader, &fields, err);
    *more = status == MCOMP_OK && fields.count > 0;
    if (!*more)
        return status;
    if (text_utf8_prefix(reader->text, reader->bytes) < reader->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, VALUE_NOT_UTF8_TEXT);
    if ((status = check_is_entry(reader, &fields, err)) != MCOMP_OK)
        return status;
    reader->is_first_row &= !reader->text[fields.begin[1]]; /* A title has only one cell. */
    const size_t *key_at = fields.begin + reader->is_value_first, *value_at = fields.begin + !reader->is_value_first;
    const char *value = reader->text + value_at[0];
    *entry = (struct mcomp_dict_entry){.key = reader->text + key_at[0], .key_bytes = key_at[1] - key_at[0] - 1};
    if (!value_parse(value, value_at[1] - value_at[0] - 1, reader->type, &entry->value))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value %s is not of the type given by --type",
                       text_quote(value, quoted));
    return MCOMP_OK;
}

/** Parses the rest of a table with a copy of the reader, so that a malformed row is found before any entry is used. A
 *  pipe cannot be read twice, so only its buffered rows are checked. */
static enum mcomp_status check_rows(struct entry_reader *reader, struct err *err)
{
    struct mcomp_dict_entry entry;
    struct entry_reader *copy = malloc(sizeof *copy);
    if (!copy)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    const off_t offset = lseek(reader->fd, 0, SEEK_CUR);
    *copy = *reader;
    copy->fd = offset < 0 ? -1 : reader->fd;
    copy->text = NULL;
    copy->capacity = 0;
    enum mcomp_status status = MCOMP_OK;
    for (bool more = true; more && status == MCOMP_OK;)
        status = read_row(copy, &entry, &more, err);
    if (offset < 0 && copy->sys_errno) /* The buffer has ended. */
        status = MCOMP_OK;
    if (status != MCOMP_OK)
        reader->line = copy->line;
    else if (offset >= 0 && lseek(reader->fd, offset, SEEK_SET) < 0)
        status = err_sys(err, errno, "cannot read the file");
    free(copy->text);
    free(copy);
    return status;
}

/* ---- JSON lines ---- */

static enum mcomp_status read_line(struct entry_reader *reader, struct err *err)
{
    reader->bytes = 0;
    reader->line = reader->lines + 1;
    while (reader->at < reader->end || fill_buffer(reader)) {
        const uint8_t *from = reader->buffer + reader->at, *end = memchr(from, '\n', reader->end - reader->at);
        size_t count = end ? (size_t)(end - from) : reader->end - reader->at;
        enum mcomp_status status = append_text(reader, from, count, err);
        reader->at += count + (end != NULL);
        if (status != MCOMP_OK)
            return status;
        if (end) {
            reader->lines++;
            return MCOMP_OK;
        }
    }
    return check_read_error(reader, err);
}

static enum mcomp_status read_json(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more,
                                   struct err *err)
{
    enum mcomp_status status;
    size_t blank;
    do {
        uint64_t lines = reader->lines;
        status = read_line(reader, err);
        blank = reader->bytes ? strspn(reader->text, " \t\r") : 0;
        *more = status == MCOMP_OK && blank < reader->bytes;
        if (status != MCOMP_OK || (!*more && reader->lines == lines)) /* End of file. */
            return status;
    } while (!*more);
    if (text_utf8_prefix(reader->text, strlen(reader->text)) < reader->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, VALUE_NOT_UTF8_TEXT);
    if (reader->text[blank] == '[')
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it begins a list: write each entry on a line of its own, as with jq -c '.[]'");
    if (reader->text[blank] == '{' && blank + 1 + strspn(reader->text + blank + 1, " \t\r") == reader->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "an entry goes on over several lines: write each on one line, as with jq -c");
    if (reader->text[blank] != '{')
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it does not begin with {\"key\": ...: if the file is a table, use --format csv or tsv");
    return entry_json_decode(reader, entry, err);
}

/* ---- one JSON object: {"ana": 1, "bob": 2} ---- */

#define BLANKS " \t\r\n"

/** Summary of the first JSON object in a file, as far as it is buffered. */
struct json_object_summary {
    const char *after; /* Points past the closing brace, or NULL if the object is incomplete. */
    unsigned names;
    bool begins_as_entry, has_other_name, has_key, has_value, has_lines;
};

static bool has_name(const char *name, const char *expected)
{
    return strncmp(name, expected, strlen(expected)) == 0 && name[strlen(expected)] == '"';
}

/** Records a member name in the summary. `name` points past the opening quote. */
static void record_name(struct json_object_summary *object, const char *name)
{
    bool is_key = has_name(name, "key") || has_name(name, "key_base64"),
         is_value = has_name(name, "value") || has_name(name, "base64");
    bool of_entry =
        is_key || is_value || has_name(name, "type") || has_name(name, "left_ms") || has_name(name, "left_ms_str");
    object->begins_as_entry |= object->names++ == 0 && of_entry;
    object->has_other_name |= !of_entry;
    object->has_key |= is_key;
    object->has_value |= is_value;
}

/** Summarizes the object whose opening brace is at `at`. */
static struct json_object_summary scan_first_object(const char *at)
{
    struct json_object_summary object = {0};
    unsigned depth = 0;
    for (bool in_string = false, name_follows = false; *at && !object.after; at++) {
        if (in_string) {
            in_string = *at != '"';
            at += *at == '\\' && at[1];
            continue;
        }
        in_string = *at == '"';
        if (in_string && name_follows)
            record_name(&object, at + 1);
        depth += *at == '{' || *at == '[';
        depth -= *at == '}' || *at == ']';
        name_follows = depth == 1 && (*at == '{' || *at == ',' || (name_follows && !in_string));
        object.has_lines |= *at == '\n';
        object.after = depth == 0 ? at + 1 : NULL;
    }
    return object;
}

/** Returns true if the file is a single object that maps keys to values, or false if it has one entry per line. Sets
 *  *known to false if more input could change the result. */
static bool is_single_json_object(const struct entry_reader *reader, bool *known)
{
    const char *text = (const char *)reader->buffer + reader->at, *begin = text + strspn(text, BLANKS);
    *known = *begin && *begin != '{';
    if (*begin != '{')
        return false;
    const struct json_object_summary object = scan_first_object(begin);
    const char *next = object.after ? object.after + strspn(object.after, BLANKS) : "";
    /* In a truncated buffer, "key" may still follow a long value. */
    bool may_have_key = object.has_key || (!object.after && !object.has_other_name);
    bool is_entry = object.begins_as_entry && (object.has_lines ? object.has_key && object.has_value : may_have_key);
    *known = (is_entry && object.after) || *next;
    return !is_entry && *next != '{'; /* A second object implies JSON lines with wrong member names. */
}

/** Skips whitespace, then consumes and returns the next byte. */
static int next_token(struct entry_reader *reader)
{
    int byte;
    do {
        byte = next_byte(reader);
        reader->lines += byte == '\n';
    } while (byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n');
    return byte;
}

static enum mcomp_status fail_incomplete(const struct entry_reader *reader, struct err *err)
{
    enum mcomp_status status = check_read_error(reader, err);
    return status == MCOMP_OK
               ? err_set(err, MCOMP_INVALID_ARGUMENT, "a closing quote or brace is missing: is the file complete?")
               : status;
}

/** Appends a JSON string, including its quotes, to reader->text. The opening quote has already been consumed. */
static enum mcomp_status append_string(struct entry_reader *reader, struct err *err)
{
    enum mcomp_status status = append_text(reader, "\"", 1, err);
    for (bool escaped = false, ended = false; status == MCOMP_OK && !ended;) {
        int byte = next_byte(reader);
        const char c = (char)byte;
        if (byte == END_OF_FILE)
            return fail_incomplete(reader, err);
        ended = byte == '"' && !escaped;
        escaped = byte == '\\' && !escaped;
        status = append_text(reader, &c, 1, err);
    }
    return status;
}

/** Appends a JSON value to reader->text, keeping whitespace only between two literals. Sets *end to the comma or brace
 *  that follows it. */
static enum mcomp_status append_value(struct entry_reader *reader, int *end, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (unsigned depth = 0; status == MCOMP_OK;) {
        bool had_space = peek_byte(reader) > 0 && strchr(BLANKS, peek_byte(reader));
        int byte = next_token(reader);
        const char c = (char)byte;
        if (byte == END_OF_FILE)
            return fail_incomplete(reader, err);
        if (had_space && !strchr("{[,:", reader->text[reader->bytes - 1]) && !strchr("}],:", byte))
            status = append_text(reader, " ", 1, err);
        if (depth == 0 && (byte == ',' || byte == '}')) {
            *end = byte;
            return MCOMP_OK;
        }
        depth += byte == '{' || byte == '[';
        depth -= depth > 0 && (byte == '}' || byte == ']');
        if (status == MCOMP_OK)
            status = byte == '"' ? append_string(reader, err) : append_text(reader, &c, 1, err);
    }
    return status;
}

#define BEFORE_KEY "{\"key\":"

/** Appends the value that follows a member's name, and closes the entry. */
static enum mcomp_status append_member_value(struct entry_reader *reader, struct err *err)
{
    int end = 0;
    if (next_token(reader) != ':')
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no colon after the key");
    enum mcomp_status status = append_text(reader, ",\"value\":", 9, err);
    if (status == MCOMP_OK)
        status = append_value(reader, &end, err);
    reader->object = end == '}' ? OBJECT_END : OBJECT_INSIDE;
    return status == MCOMP_OK ? append_text(reader, "}", 1, err) : status;
}

/** Rewrites an object member as a JSON-lines entry and decodes it. The name's opening quote has already been consumed.
 *  Errors mention the key, because the whole file may be one line. */
static enum mcomp_status decode_member(struct entry_reader *reader, struct mcomp_dict_entry *entry, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    enum mcomp_status status = append_text(reader, BEFORE_KEY, strlen(BEFORE_KEY), err);
    if (status == MCOMP_OK)
        status = append_string(reader, err);
    if (status != MCOMP_OK)
        return status;
    size_t key_end = reader->bytes - 1;
    status = append_member_value(reader, err);
    if (status == MCOMP_OK)
        status = entry_json_decode(reader, entry, err);
    if (status == MCOMP_OK)
        return status;
    reader->text[key_end] = 0;
    return err_wrap(err, status, "key %s", text_quote(reader->text + strlen(BEFORE_KEY) + 1, quoted));
}

static enum mcomp_status read_member(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more,
                                     struct err *err)
{
    bool first = reader->object == OBJECT_START;
    int byte = next_token(reader);
    if (first) /* Skip the opening brace. */
        byte = next_token(reader);
    if (first && byte == '}') {
        reader->object = OBJECT_END;
        byte = next_token(reader);
    }
    reader->bytes = 0;
    reader->line = reader->lines + 1;
    *more = reader->object != OBJECT_END;
    if (!*more && byte == END_OF_FILE)
        return check_read_error(reader, err);
    if (!*more)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is text after the end of the object: remove it");
    if (byte == END_OF_FILE)
        return fail_incomplete(reader, err);
    if (byte != '"')
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       byte == '}' ? "there is a comma before the closing brace: remove it"
                                   : "there is no key in quotes, as in {\"ana\": 1, \"bob\": 2}");
    return decode_member(reader, entry, err);
}

/* ---- entry points ---- */

enum mcomp_status entry_reader_open(struct entry_reader *reader, int fd, const struct entry_options *options,
                                    struct err *err)
{
    *reader = (struct entry_reader){.fd = fd,
                                    .format = options->format,
                                    .type = options->type,
                                    .verbatim = options->verbatim,
                                    .no_header = options->no_header,
                                    .is_first_row = true};
    while (reader->end < 4 && fill_buffer(reader)) {
    }
    /* A file that does not even begin with a character would fail with a misleading error about its syntax. */
    if (reader->end > 0 && text_utf8_prefix((const char *)reader->buffer, reader->end) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, VALUE_NOT_UTF8_TEXT);
    reader->at = value_measure_byte_order_mark(reader->buffer, reader->end);
    if (options->format == ENTRY_JSON) {
        bool known, one_object = is_single_json_object(reader, &known);
        while (!known && reader->end - reader->at < ENTRY_READ_BYTES && fill_buffer(reader))
            one_object = is_single_json_object(reader, &known);
        reader->object = one_object ? OBJECT_START : OBJECT_NONE;
        return check_read_error(reader, err);
    }
    reader->separator = options->format == ENTRY_TSV ? '\t' : options->format == ENTRY_CSV ? ',' : ';';
    reader->separator_guessed = options->by_name && options->format == ENTRY_CSV;
    parse_separator_line(reader);
    if (reader->separator_guessed)
        detect_separator(reader);
    enum mcomp_status status = options->header ? read_header(reader, err) : check_read_error(reader, err);
    return status == MCOMP_OK ? check_rows(reader, err) : status;
}

enum mcomp_status entry_read(struct entry_reader *reader, struct mcomp_dict_entry *entry, bool *more, struct err *err)
{
    if (reader->object)
        return read_member(reader, entry, more, err);
    return reader->format == ENTRY_JSON ? read_json(reader, entry, more, err) : read_row(reader, entry, more, err);
}

void entry_reader_close(struct entry_reader *reader)
{
    json_decref(reader->json);
    free(reader->value);
    free(reader->text);
}
