/* SPDX-License-Identifier: Apache-2.0 */
#include "config/edit.h"

#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "config/internal.h"

#define ANY_NODE UINT32_MAX

/** Positions in the text; NULL if not found. */
struct location {
    const char *value, *value_end;
    const char *body_end;    /* after the last token before the closing brace */
    const char *section_end; /* after the closing brace */
};

static bool has_number(const char *title, uint32_t node)
{
    uint64_t number;
    return node == ANY_NODE || (units_parse_integer(title, &number, NULL) == MCOMP_OK && number == node);
}

/** Finds the last matching section, and the key's value in it. Returns false if there is no such section. */
static bool locate(const char *text, enum schema_section kind, uint32_t node, const char *key, struct location *found)
{
    struct problems problems = {0};
    struct lexer lexer;
    bool is_inside = false;
    *found = (struct location){0};
    if (lexer_open(&lexer, text, strlen(text), &problems, NULL) != MCOMP_OK)
        return false;
    for (;;) {
        const char *previous_end = lexer.at;
        struct token name = lexer_next(&lexer);
        if (name.kind == TOKEN_END)
            break;
        if (name.kind == TOKEN_CLOSE) {
            if (is_inside) {
                found->body_end = previous_end;
                found->section_end = lexer.at;
            }
            is_inside = false;
            continue;
        }
        struct token second = lexer_next(&lexer), last = second.kind == TOKEN_OPEN ? second : lexer_next(&lexer);
        if (last.kind == TOKEN_OPEN) {
            is_inside =
                schema_find_section(name.text) == kind && (kind != SECTION_NODE || has_number(second.text, node));
        } else if (is_inside && strcmp(name.text, key) == 0) {
            found->value = last.source;
            found->value_end = lexer.at;
        }
    }
    free(lexer.pool);
    problems_free(&problems);
    return found->section_end != NULL;
}

/** Replaces the range [from, to) of the text. */
static bool PRINTF_LIKE(4, 5) replace_range(char **text, const char *from, const char *to, const char *format, ...)
{
    char *middle, *result;
    va_list args;
    va_start(args, format);
    int bytes = vasprintf(&middle, format, args);
    va_end(args);
    if (bytes < 0)
        return false;
    bytes = asprintf(&result, "%.*s%s%s", (int)(from - *text), *text, middle, to);
    free(middle);
    if (bytes < 0)
        return false;
    free(*text);
    *text = result;
    return true;
}

bool config_edit_set(char **text, const char *section, uint32_t node, const char *key, const char *value)
{
    struct location found;
    if (!locate(*text, schema_find_section(section), node, key, &found))
        return false;
    return found.value ? replace_range(text, found.value, found.value_end, "\"%s\"", value)
                       : replace_range(text, found.body_end, found.body_end, " %s = \"%s\"", key, value);
}

bool config_edit_add_node(char **text, const char *lines)
{
    const char *line_end = strstr(*text, "\r\n") ? "\r\n" : strchr(*text, '\r') && !strchr(*text, '\n') ? "\r" : "\n";
    struct location found;
    if (!locate(*text, SECTION_NODE, ANY_NODE, "", &found))
        return false;
    /* Comments on the section's last line stay with it. */
    const char *at = found.section_end + strspn(found.section_end, " \t");
    for (const char *end; strncmp(at, "/*", 2) == 0 && (end = strstr(at + 2, "*/"));)
        at = end + 2 + strspn(end + 2, " \t");
    if (*at == '#' || strncmp(at, "//", 2) == 0)
        at += strcspn(at, line_end);
    for (size_t offset = (size_t)(at - *text); *lines; lines += *lines == '\n') {
        size_t bytes = strcspn(lines, "\n");
        if (!replace_range(text, *text + offset, *text + offset, "%s%.*s", line_end, (int)bytes, lines))
            return false;
        offset += strlen(line_end) + bytes;
        lines += bytes;
    }
    return true;
}
