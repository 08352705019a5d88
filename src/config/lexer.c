/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a configuration file into words, strings and the punctuation = { }; see docs/reference/configuration.md.
 * Invalid text is reported and skipped, and lexing continues. */
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "config/internal.h"

#define BYTE_ORDER_MARK "\xef\xbb\xbf"
#define NO_BREAK_SPACE "\xc2\xa0"

static bool is_word_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || (c && strchr("_-.:/%[]~@", c));
}

static bool looking_at(const struct lexer *lexer, const char *prefix)
{
    size_t bytes = strlen(prefix);
    return (size_t)(lexer->end - lexer->at) >= bytes && memcmp(lexer->at, prefix, bytes) == 0;
}

static void add_problem(struct lexer *lexer, uint32_t line, const char *text)
{
    lexer->refused = true;
    problems_add(lexer->problems, line, "%s", text);
}

enum mcomp_status lexer_open(struct lexer *lexer, const char *text, size_t bytes, struct problems *problems,
                             struct err *err)
{
    /* A token's text is never longer than its source, plus one byte for the terminating NUL. */
    *lexer = (struct lexer){
        .at = text, .end = text + bytes, .line = 1, .first = true, .problems = problems, .pool = malloc(2 * bytes + 1)};
    if (!lexer->pool)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    lexer->free = lexer->pool;
    lexer->line_end = bytes > 0 && !memchr(text, '\n', bytes) ? '\r' : '\n';
    if (looking_at(lexer, BYTE_ORDER_MARK))
        lexer->at += strlen(BYTE_ORDER_MARK);
    return MCOMP_OK;
}

/* ---- blanks and comments ---- */

static void skip_line(struct lexer *lexer)
{
    const char *end = memchr(lexer->at, lexer->line_end, (size_t)(lexer->end - lexer->at));
    lexer->at = end ? end : lexer->end;
}

static void skip_long_comment(struct lexer *lexer)
{
    uint32_t first_line = lexer->line;
    for (lexer->at += 2; lexer->at < lexer->end; lexer->at++) {
        if (looking_at(lexer, "*/")) {
            lexer->at += 2;
            return;
        }
        lexer->line += *lexer->at == lexer->line_end;
    }
    add_problem(lexer, first_line, "the comment that begins here is not closed: put */ at its end");
}

/** Skips white space and comments. */
static void skip_blanks(struct lexer *lexer)
{
    while (lexer->at < lexer->end) {
        if (*lexer->at == lexer->line_end) {
            lexer->line++;
            lexer->first = true;
            lexer->at++;
        } else if (strchr(" \t\r", *lexer->at) && *lexer->at) {
            lexer->at++;
        } else if (looking_at(lexer, NO_BREAK_SPACE)) {
            lexer->at += strlen(NO_BREAK_SPACE);
        } else if (*lexer->at == '#' || looking_at(lexer, "//")) {
            skip_line(lexer);
        } else if (looking_at(lexer, "/*")) {
            skip_long_comment(lexer);
        } else {
            return;
        }
    }
}

/* ---- invalid characters ---- */

/** Reports the invalid character at lexer->at (at most once per line) and skips it. After a byte that is not text it
 *  stops lexing, because the rest of a file in another encoding would only repeat the same error. */
static void reject_character(struct lexer *lexer)
{
    size_t bytes = text_char_bytes(lexer->at, (size_t)(lexer->end - lexer->at));
    uint32_t code;
    (void)text_decode(lexer->at, (size_t)(lexer->end - lexer->at), &code);
    char shown[16], text[160];
    text_escape(shown, sizeof shown, lexer->at, bytes ? bytes : 1);
    if (bytes == 0) {
        snprintf(text, sizeof text, "byte %s is not text: save the file as plain UTF-8", shown);
        add_problem(lexer, lexer->line, text);
        lexer->stopped = true;
        lexer->at = lexer->end;
        return;
    }
    if (text_is_invisible(code))
        snprintf(text, sizeof text,
                 "unexpected character U+%04X, which cannot be seen: remove it, or type a space in its place", code);
    else if ((code >= 0x2018 && code <= 0x201f) || code == 0xab || code == 0xbb || code == '`')
        snprintf(text, sizeof text, "unexpected character %s: write plain quotes, as in \"64MiB\"", shown);
    else if (code == ',' || code == ';')
        snprintf(
            text, sizeof text,
            "unexpected character %s: remove it, since spaces and lines separate settings; a value that has one needs quotes",
            shown);
    else
        snprintf(
            text, sizeof text,
            "unexpected character %s: write KEY = VALUE or NAME { ... }, and a value with other characters in quotes",
            shown);
    if (lexer->refused_line != lexer->line)
        add_problem(lexer, lexer->line, text);
    lexer->refused_line = lexer->line;
    lexer->at += bytes;
}

/* ---- tokens ---- */

/** Validates the character at lexer->at, inside a string delimited by `quote`. Returns an error message or NULL, and
 *  sets *bytes to its length. */
static const char *check_string_char(const struct lexer *lexer, char quote, size_t *bytes)
{
    const char *in = lexer->at;
    *bytes = *in == '\t' ? 1 : text_char_bytes(in, (size_t)(lexer->end - in));
    if (*bytes == 0) {
        *bytes = 1;
        return "a string holds a byte that is not text: write plain UTF-8 text";
    }
    char next = in + 1 < lexer->end ? in[1] : 0;
    if (*in == '\\') {
        bool known = next == '\\' || next == quote;
        *bytes = known ? 2 : 1;
        return known
                   ? NULL
                   : "unknown escape in a string: write \\\\ for a backslash, and a backslash before the quote that is to stand in it";
    }
    if (*in == '$' && next == '{')
        return "variables like ${NAME} are not replaced: write the value itself, so that the file means the same on each machine";
    return NULL;
}

static void read_string(struct lexer *lexer, struct token *token)
{
    char quote = *lexer->at++;
    const char *problem = NULL;
    while (lexer->at < lexer->end && *lexer->at != quote && *lexer->at != '\n' && *lexer->at != '\r') {
        size_t bytes;
        const char *found = check_string_char(lexer, quote, &bytes);
        problem = problem ? problem : found;
        bool escape = bytes == 2 && *lexer->at == '\\';
        memcpy(lexer->free, lexer->at + escape, bytes - escape);
        lexer->free += bytes - escape;
        lexer->at += bytes;
    }
    bool closed = lexer->at < lexer->end && *lexer->at == quote;
    lexer->at += closed;
    if (!closed && !problem)
        problem = quote == '"' ? "string not closed: put a \" at its end, on the same line"
                               : "string not closed: put a ' at its end, on the same line";
    if (problem)
        add_problem(lexer, token->line, problem);
    token->kind = TOKEN_STRING;
    token->refused = problem != NULL;
}

static void read_word(struct lexer *lexer, struct token *token)
{
    while (lexer->at < lexer->end && is_word_char(*lexer->at) && !looking_at(lexer, "/*"))
        *lexer->free++ = *lexer->at++;
    token->kind = TOKEN_WORD;
}

struct token lexer_next(struct lexer *lexer)
{
    static const char marks[] = "={}";
    static const enum token_kind kinds[] = {TOKEN_EQUAL, TOKEN_OPEN, TOKEN_CLOSE};
    for (;;) {
        skip_blanks(lexer);
        struct token token = {
            .kind = TOKEN_END, .text = lexer->free, .source = lexer->at, .line = lexer->line, .first = lexer->first};
        if (lexer->at == lexer->end)
            return token;
        char c = *lexer->at;
        const char *mark = c ? strchr(marks, c) : NULL;
        if (mark) {
            token.kind = kinds[mark - marks];
            *lexer->free++ = c;
            lexer->at++;
        } else if (c == '"' || c == '\'') {
            read_string(lexer, &token);
        } else if (is_word_char(c)) {
            read_word(lexer, &token);
        } else {
            reject_character(lexer);
            continue;
        }
        *lexer->free++ = 0;
        lexer->first = false;
        return token;
    }
}
