/* SPDX-License-Identifier: Apache-2.0 */
/* Parses tokens into settings and sections. After an error, parsing resumes at the next line, or after the matching
 * '}'.
 *
 *    file    = { setting | section }
 *    section = WORD [ WORD | STRING ] "{" { setting } "}"
 *    setting = WORD "=" ( WORD | STRING ) */
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "config/internal.h"

#define LOOKAHEAD 3u

struct parser {
    struct lexer lexer;
    struct token ahead[LOOKAHEAD];
    size_t ahead_count;
    struct reading *reading;
    struct problems *problems;
    uint32_t section;      /* index into reading->sections, or IN_ROOT */
    uint32_t nested_depth; /* number of closing braces still expected for illegally nested sections */
    uint32_t error_line;   /* line of the last error; only one error is reported per line */
    struct problems discarded;
    bool out_of_memory;
};

static const struct token *peek(struct parser *parser, size_t index)
{
    while (parser->ahead_count <= index)
        parser->ahead[parser->ahead_count++] = lexer_next(&parser->lexer);
    return &parser->ahead[index];
}

static struct token next_token(struct parser *parser)
{
    struct token token = *peek(parser, 0);
    parser->ahead_count--;
    memmove(parser->ahead, parser->ahead + 1, parser->ahead_count * sizeof *parser->ahead);
    return token;
}

static bool is_value_token(const struct token *token)
{
    return token->kind == TOKEN_WORD || token->kind == TOKEN_STRING;
}

/** Returns the list to which an error on `line` should be added. Only the first error of a line is reported; others go
 *  to a list that is discarded. */
static struct problems *error_list(struct parser *parser, uint32_t line)
{
    bool is_new = !parser->lexer.stopped && line != parser->error_line && line != parser->lexer.refused_line;
    parser->reading->complete = false;
    parser->error_line = line;
    return is_new ? parser->problems : &parser->discarded;
}

/** Grows an array, if needed, to hold one more element. */
static bool grow_array(struct parser *parser, void **items, size_t count, size_t *capacity, size_t item_bytes)
{
    if (count < *capacity)
        return true;
    size_t more = *capacity ? *capacity * 2 : 16;
    void *bigger = realloc(*items, more * item_bytes);
    if (!bigger) {
        parser->out_of_memory = true;
        return false;
    }
    *items = bigger;
    *capacity = more;
    return true;
}

/** Error recovery: skips to the next token that starts a line or closes the section. Sections opened on the way are
 *  skipped entirely. */
static void skip_after_error(struct parser *parser)
{
    uint32_t depth = 0, open_line = 0;
    for (const struct token *next = peek(parser, 0); next->kind != TOKEN_END; next = peek(parser, 0)) {
        if (depth == 0 && (next->first || next->kind == TOKEN_CLOSE))
            return;
        if (next->kind == TOKEN_OPEN && depth++ == 0)
            open_line = next->line;
        depth -= next->kind == TOKEN_CLOSE;
        (void)next_token(parser);
    }
    if (depth > 0)
        problems_add(error_list(parser, open_line), open_line,
                     "the section that begins here is not closed: put } at its end");
}

static bool is_section(const struct token *token)
{
    return token->kind == TOKEN_WORD && schema_find_section(token->text) != SECTION_UNKNOWN;
}

/** Returns true if the expected value is missing. A value may be on a later line, so it counts as missing only if the
 *  next tokens start a setting or section, or close this one. For example, "grid =", "demo", "server {" on three lines
 *  is valid. */
static bool is_value_missing(struct parser *parser)
{
    const struct token *next = peek(parser, 0), *second = peek(parser, 1);
    if (!is_value_token(next))
        return next->kind != TOKEN_END;
    if (next->kind == TOKEN_WORD && (second->kind == TOKEN_EQUAL || second->kind == TOKEN_OPEN))
        return true;
    return is_section(next) && is_value_token(second) && !is_section(second) && peek(parser, 2)->kind == TOKEN_OPEN;
}

static void read_setting(struct parser *parser)
{
    struct reading *reading = parser->reading;
    struct token name = next_token(parser), equal = next_token(parser), value = *peek(parser, 0);
    if (value.line > equal.line && is_value_missing(parser)) {
        problems_add(error_list(parser, name.line), name.line, "%s has no value: write %s = VALUE", name.text,
                     name.text);
        return;
    }
    if (value.kind == TOKEN_END) {
        problems_add(error_list(parser, name.line), name.line,
                     "the file ends in the middle of a setting: write %s = VALUE", name.text);
        return;
    }
    if (!is_value_token(&value)) {
        problems_add(error_list(parser, value.line), value.line, "unexpected %s: write %s = VALUE", value.text,
                     name.text);
        if (value.kind == TOKEN_EQUAL)
            (void)next_token(parser);
        skip_after_error(parser);
        return;
    }
    (void)next_token(parser);
    (void)peek(parser, 0); /* makes the lexer report invalid characters after the value */
    void *items = reading->settings;
    if (!grow_array(parser, &items, reading->setting_count, &reading->setting_capacity, sizeof *reading->settings))
        return;
    reading->settings = items;
    enum schema_section kind = parser->section == IN_ROOT ? SECTION_ROOT : reading->sections[parser->section].kind;
    reading->settings[reading->setting_count++] = (struct setting){
        .key = schema_find_key(kind, name.text),
        .name = name.text,
        .name_line = name.line,
        .value = value.text,
        .line = value.line,
        .section = parser->section,
        .refused = value.refused || parser->lexer.refused_line == value.line,
    };
}

/** Parses a section header, from its name to the '{'. */
static void open_section(struct parser *parser)
{
    struct reading *reading = parser->reading;
    struct token name = next_token(parser), title = {0};
    if (is_value_token(peek(parser, 0)))
        title = next_token(parser);
    struct token open = next_token(parser);
    if (parser->section != IN_ROOT) {
        problems_add(error_list(parser, open.line), open.line,
                     "a section begins inside the one of line %u: close that with } first (sections do not nest)",
                     reading->sections[parser->section].line);
        parser->nested_depth++;
    }
    void *items = reading->sections;
    if (!grow_array(parser, &items, reading->section_count, &reading->section_capacity, sizeof *reading->sections))
        return;
    reading->sections = items;
    parser->section = (uint32_t)reading->section_count++;
    reading->sections[parser->section] = (struct section){.name = name.text,
                                                          .name_line = name.line,
                                                          .title = title.text,
                                                          .line = open.line,
                                                          .kind = schema_find_section(name.text)};
}

static void close_section(struct parser *parser)
{
    struct token close = next_token(parser);
    if (parser->section != IN_ROOT)
        parser->section = IN_ROOT;
    else if (parser->nested_depth > 0)
        parser->nested_depth--;
    else
        problems_add(error_list(parser, close.line), close.line,
                     "} closes nothing: remove it, or write the NAME { that it belongs to");
}

/** Strips the syntax of other formats from a word, as in "nodes: 3" or "[server]". Returns `plain`. */
static const char *strip_foreign_syntax(const char *word, char plain[TEXT_QUOTE_BYTES])
{
    size_t bytes = strlen(word + (*word == '['));
    snprintf(plain, TEXT_QUOTE_BYTES, "%s", word + (*word == '['));
    bytes = bytes < TEXT_QUOTE_BYTES ? bytes : TEXT_QUOTE_BYTES - 1;
    while (bytes > 1 && strchr(":]", plain[bytes - 1]))
        plain[--bytes] = 0;
    return plain;
}

/** Reports a word that is not followed by = or by {, with or without a title. */
static void reject_word(struct parser *parser)
{
    struct token name = next_token(parser);
    char quoted[TEXT_QUOTE_BYTES], plain[TEXT_QUOTE_BYTES];
    text_quote(name.text, quoted);
    strip_foreign_syntax(name.text, plain);
    if (schema_find_section(plain) != SECTION_UNKNOWN)
        problems_add(error_list(parser, name.line), name.line, "%s is a section: write %s { KEY = VALUE ... }", quoted,
                     schema_section_form(schema_find_section(plain)));
    else if (peek(parser, 0)->kind == TOKEN_END)
        problems_add(error_list(parser, name.line), name.line,
                     "the file ends in the middle of a setting: write KEY = VALUE, or NAME { ... }");
    else
        problems_add(error_list(parser, name.line), name.line,
                     "%s needs a value: write %s = VALUE; a value with spaces needs quotes", quoted, plain);
    skip_after_error(parser);
}

static void read_item(struct parser *parser)
{
    const struct token *next = peek(parser, 0);
    if (next->kind == TOKEN_CLOSE) {
        close_section(parser);
    } else if (next->kind == TOKEN_WORD) {
        const struct token *second = peek(parser, 1);
        if (second->kind == TOKEN_EQUAL)
            read_setting(parser);
        else if (second->kind == TOKEN_OPEN || (is_value_token(second) && peek(parser, 2)->kind == TOKEN_OPEN))
            open_section(parser);
        else
            reject_word(parser);
    } else {
        struct token token = next_token(parser);
        if (token.refused)
            parser->error_line = token.line;
        else if (token.kind == TOKEN_STRING)
            problems_add(
                error_list(parser, token.line), token.line,
                "a string may only follow \"=\": write keys and section names without quotes, and one value for each key");
        else
            problems_add(error_list(parser, token.line), token.line,
                         "unexpected %s: write KEY = VALUE, or NAME { ... }", token.text);
        skip_after_error(parser);
    }
}

enum mcomp_status parser_read(const char *text, size_t bytes, struct reading *reading, struct problems *problems,
                              struct err *err)
{
    struct parser parser = {.reading = reading, .problems = problems, .section = IN_ROOT};
    *reading = (struct reading){.complete = true};
    enum mcomp_status status = lexer_open(&parser.lexer, text, bytes, problems, err);
    if (status != MCOMP_OK)
        return status;
    reading->texts = parser.lexer.pool;
    bool empty = peek(&parser, 0)->kind == TOKEN_END;
    while (peek(&parser, 0)->kind != TOKEN_END && !parser.out_of_memory)
        read_item(&parser);
    uint32_t open_line = parser.section != IN_ROOT ? reading->sections[parser.section].line : 0;
    if (open_line)
        problems_add(error_list(&parser, open_line), open_line,
                     "the section that begins here is not closed: put } at its end");
    reading->complete = reading->complete && !parser.lexer.refused && !empty;
    if (empty && !parser.lexer.refused)
        problems_add(
            problems, 1,
            "the file is empty: it needs grid, segment_size, nodes and a section node I { address = \"HOST:PORT\" } for each node");
    reading->lines = parser.lexer.line - (bytes > 0 && text[bytes - 1] == parser.lexer.line_end);
    problems_free(&parser.discarded);
    if (!parser.out_of_memory)
        return MCOMP_OK;
    reading_free(reading);
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

void reading_free(struct reading *reading)
{
    free(reading->texts);
    free(reading->settings);
    free(reading->sections);
    *reading = (struct reading){0};
}

const struct setting *reading_find(const struct reading *reading, const struct schema_key *key)
{
    for (size_t i = 0; i < reading->setting_count; i++) {
        if (reading->settings[i].key == key)
            return &reading->settings[i];
    }
    return NULL;
}
