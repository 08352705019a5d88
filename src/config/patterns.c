/* SPDX-License-Identifier: Apache-2.0 */
#include "config/patterns.h"

#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "base/text.h"
#include "config/internal.h"

#define DIGITS "0123456789"
#define RESTORE_ID_DIGITS 16u
#define NAME_CHARS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ" DIGITS "._-/:"
#define BLANKS " \t"
#define STORED_BYTES_MAX (sizeof((struct config_pattern *)0)->text - 1)

/** Returns the text after `prefix`, or NULL if it does not start with that. */
static const char *skip_prefix(const char *text, const char *prefix)
{
    size_t bytes = strlen(prefix);
    return strncmp(text, prefix, bytes) == 0 ? text + bytes : NULL;
}

/** Returns the text after `prefix` and at least one digit, or NULL. */
static const char *skip_numbered_prefix(const char *text, const char *prefix)
{
    const char *number = skip_prefix(text, prefix);
    size_t digits = number ? strspn(number, DIGITS) : 0;
    return digits ? number + digits : NULL;
}

static const char *skip_structure_prefix(const char *region_name)
{
    static const char *const prefixes[] = {"dict/", "jobs/", "log/"};
    const char *rest;
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++) {
        if ((rest = skip_prefix(region_name, prefixes[i])))
            return rest;
    }
    rest = skip_numbered_prefix(region_name, "dict-");
    return rest && *rest == '/' ? rest + 1 : region_name;
}

bool patterns_is_restore_name(const char *region_name)
{
    const char *name = skip_structure_prefix(region_name), *id = skip_prefix(name, "restoring-");
    id = id ? id : skip_prefix(name, "replaced-");
    return id && strspn(id, DIGITS "abcdef") == RESTORE_ID_DIGITS &&
           !id[RESTORE_ID_DIGITS + strspn(id + RESTORE_ID_DIGITS, "_")];
}

static bool is_temporary_suffix(const char *text)
{
    const char *digits = skip_prefix(text, PATTERN_TEMPORARY_INFIX);
    return digits && strspn(digits, DIGITS "abcdef") == PATTERN_TEMPORARY_DIGITS && !digits[PATTERN_TEMPORARY_DIGITS];
}

bool patterns_is_derived_name(const char *region_name)
{
    const char *suffix = strrchr(region_name, '.');
    return suffix && is_temporary_suffix(suffix);
}

const char *patterns_strip_prefix(const char *region_name)
{
    const char *rest = skip_numbered_prefix(region_name, "migration/");
    if ((rest && !*rest) || strcmp(region_name, "mcomp/placeholder") == 0 || strcmp(region_name, "mcomp/locks") == 0 ||
        patterns_is_restore_name(region_name))
        return NULL;
    return skip_structure_prefix(region_name);
}

static bool pattern_matches(const struct config_pattern *pattern, const char *name)
{
    for (const char *expected = pattern->text; *expected; expected++) {
        bool is_escape = name[0] == '.' && name[1] == '-';
        if (*expected != (is_escape ? ':' : *name))
            return false;
        name += is_escape ? 2 : 1;
    }
    return pattern->is_prefix || !*name || is_temporary_suffix(name);
}

/** Like pattern_matches(), but ignores what the encoding of a name has added: a first letter, and everything from the
 *  marker on. The marker starts with '_', so most requests need not look for it. */
static bool pattern_matches_stored(const struct config_pattern *pattern, const char *name)
{
    char stem[MCOMP_REGION_NAME_BYTES];
    bool matches = pattern_matches(pattern, name);
    if (matches && !pattern->is_prefix)
        return true;
    bool may_differ = *name == NAME_ADDED_LETTER || (matches && strchr(pattern->text, '_'));
    return may_differ && name_get_stem(name, stem) ? pattern_matches(pattern, stem) : matches;
}

bool patterns_match_stripped(const struct config_patterns *patterns, const char *name)
{
    for (size_t i = 0; name && i < patterns->count; i++) {
        if (pattern_matches_stored(&patterns->item[i], name))
            return true;
    }
    return false;
}

bool patterns_match(const struct config_patterns *patterns, const char *region_name)
{
    return patterns->count && patterns_match_stripped(patterns, patterns_strip_prefix(region_name));
}

bool patterns_include(const struct config_patterns *patterns, const struct config_pattern *pattern)
{
    for (size_t i = 0; i < patterns->count; i++) {
        if ((patterns->item[i].is_prefix || !pattern->is_prefix) && pattern_matches(&patterns->item[i], pattern->text))
            return true;
    }
    return false;
}

bool patterns_overlap(const struct config_pattern *a, const struct config_pattern *b)
{
    return (a->is_prefix && skip_prefix(b->text, a->text)) || (b->is_prefix && skip_prefix(a->text, b->text)) ||
           strcmp(a->text, b->text) == 0;
}

const char *patterns_format(const struct config_pattern *pattern, char text[PATTERN_TEXT_BYTES])
{
    snprintf(text, PATTERN_TEXT_BYTES, "%s%s", pattern->text, pattern->is_prefix ? "*" : "");
    return text;
}

void patterns_print(const struct config_patterns *patterns, FILE *out)
{
    char text[PATTERN_TEXT_BYTES];
    for (size_t i = 0; i < patterns->count; i++)
        fprintf(out, "%s%s", i ? ", " : "", patterns_format(&patterns->item[i], text));
}

bool config_has_patterns(const struct config *config)
{
    for (size_t i = 0; i < config->users; i++) {
        if (config->user[i].names.count || config->user[i].read_names.count)
            return true;
    }
    return false;
}

/* ---- parsing ---- */

/** `at` is the first character that no name has. If it is a `*` that was meant to end the pattern, returns the
 *  character after it. */
static const char *find_bad_character(const char *at)
{
    return *at == '*' && !strchr(NAME_CHARS, at[1]) ? at + 1 : at;
}

/** Explains why the character at `at` cannot be in a pattern. */
static void describe_bad_character(const char *item, const char *at, char *message, size_t message_bytes)
{
    char quoted[TEXT_QUOTE_BYTES];
    uint32_t code = 0;
    text_quote(item, quoted);
    if (*at == '*')
        snprintf(message, message_bytes,
                 "%s has a * before its end: write a name, or the start of names and then *, as in \"shop:*\"", quoted);
    else if (strchr(BLANKS, *at))
        snprintf(message, message_bytes, "%s contains a space: separate patterns with commas, as in \"shop:*, cart\"",
                 quoted);
    else if (text_decode(at, strlen(at), &code) && text_is_invisible(code))
        snprintf(message, message_bytes, "%s contains the invisible character U+%04X: remove it", quoted, code);
    else
        snprintf(message, message_bytes,
                 "%s is not a valid pattern: use letters, digits and . _ - / : only, and perhaps a * at the end",
                 quoted);
}

/** Parses one item of the list, which has no blanks at its ends. */
static bool parse_pattern(const char *item, struct config_pattern *pattern, char *message, size_t message_bytes)
{
    char quoted[TEXT_QUOTE_BYTES], suggestion[TEXT_QUOTE_BYTES];
    size_t bytes = strspn(item, NAME_CHARS), stored_bytes = bytes, length = 0;
    const char *stripped = patterns_strip_prefix(item);
    pattern->is_prefix = strcmp(item + bytes, "*") == 0;
    for (size_t i = 0; i < bytes; i++)
        stored_bytes += item[i] == ':';
    text_quote(item, quoted);
    if (!*item) {
        snprintf(
            message, message_bytes,
            "a pattern is empty: remove the extra comma or the setting, or write patterns such as \"shop:*, cart\"");
    } else if (item[bytes] && !pattern->is_prefix) {
        describe_bad_character(item, find_bad_character(item + bytes), message, message_bytes);
    } else if (stored_bytes > STORED_BYTES_MAX) {
        snprintf(message, message_bytes,
                 "%s is longer than any name: use up to %zu characters, where a colon counts as two", quoted,
                 STORED_BYTES_MAX);
    } else if (!stripped) {
        snprintf(message, message_bytes, "%s is a region of the servers, which no user can have: remove it", quoted);
    } else if (stripped != item) {
        snprintf(
            message, message_bytes,
            "%s starts with the prefix of a structure, but a pattern applies to dictionaries, queues and logs alike: write %s",
            quoted, text_quote(*stripped && *stripped != '*' ? stripped : "shop:*", suggestion));
    } else {
        for (size_t i = 0; i < bytes; i++) {
            bool is_escape = item[i] == '.' && item[i + 1] == '-';
            pattern->text[length++] = is_escape ? ':' : item[i];
            i += is_escape;
        }
        pattern->text[length] = 0;
        return true;
    }
    return false;
}

/** Like patterns_parse(), but modifies `text`, and needs enough room in `patterns`. */
static bool parse_pattern_list(char *text, struct config_patterns *patterns, char *message, size_t message_bytes)
{
    for (char *next = text; next; patterns->count++) {
        char *item = next + strspn(next, BLANKS), *end = item + strcspn(item, ",");
        next = *end ? end + 1 : NULL;
        while (end > item && strchr(BLANKS, end[-1]))
            end--;
        *end = 0;
        if (!parse_pattern(item, &patterns->item[patterns->count], message, message_bytes))
            return false;
    }
    return true;
}

bool patterns_parse(const char *text, struct config_patterns *patterns, char *message, size_t message_bytes)
{
    size_t items = 1;
    for (const char *c = text; *c; c++)
        items += *c == ',';
    char *copy = strdup(text);
    *patterns = (struct config_patterns){.item = calloc(items, sizeof *patterns->item)};
    if (!copy || !patterns->item)
        snprintf(message, message_bytes, "does not fit into memory");
    bool valid = copy && patterns->item && parse_pattern_list(copy, patterns, message, message_bytes);
    free(copy);
    if (!valid) {
        free(patterns->item);
        *patterns = (struct config_patterns){0};
    }
    return valid;
}
