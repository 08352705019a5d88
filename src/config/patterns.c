/* SPDX-License-Identifier: Apache-2.0 */
#include "config/patterns.h"

#include <string.h>

#define DIGITS "0123456789"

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

const char *patterns_strip_prefix(const char *region_name)
{
    static const char *const prefixes[] = {"dict/", "jobs/", "log/"};
    const char *rest = skip_numbered_prefix(region_name, "migration/");
    if ((rest && !*rest) || strcmp(region_name, "mcomp/placeholder") == 0)
        return NULL;
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++) {
        if ((rest = skip_prefix(region_name, prefixes[i])))
            return rest;
    }
    rest = skip_numbered_prefix(region_name, "dict-");
    return rest && *rest == '/' ? rest + 1 : region_name;
}

static bool pattern_matches(const struct config_pattern *pattern, const char *name)
{
    for (const char *expected = pattern->text; *expected; expected++) {
        bool is_escape = name[0] == '.' && name[1] == '-';
        if (*expected != (is_escape ? ':' : *name))
            return false;
        name += is_escape ? 2 : 1;
    }
    return pattern->is_prefix || !*name;
}

bool patterns_match(const struct config_patterns *patterns, const char *region_name)
{
    const char *name = patterns->count ? patterns_strip_prefix(region_name) : NULL;
    for (size_t i = 0; name && i < patterns->count; i++) {
        if (pattern_matches(&patterns->item[i], name))
            return true;
    }
    return false;
}

bool config_has_patterns(const struct config *config)
{
    for (size_t i = 0; i < config->users; i++) {
        if (config->user[i].names.count || config->user[i].read_names.count)
            return true;
    }
    return false;
}
