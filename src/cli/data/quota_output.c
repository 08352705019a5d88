/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/quota_output.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/units.h"
#include "cli/output/output.h"
#include "config/patterns.h"

const char *quota_format_use(const struct user_quota *quota, char text[QUOTA_TEXT_BYTES])
{
    char used[UNITS_TEXT_BYTES], limit[UNITS_TEXT_BYTES];
    bool is_limited = quota->quota_bytes != CONFIG_QUOTA_ALL;
    snprintf(text, QUOTA_TEXT_BYTES, "%s %s%s and %" PRIu32 " of %" PRIu32 " names",
             units_format_bytes(quota->used_bytes, used), is_limited ? "of " : "(no limit)",
             is_limited ? units_format_bytes(quota->quota_bytes, limit) : "", quota->used_names, quota->max_names);
    return text;
}

const char *quota_get_access(const struct user_quota *quota, const char *region_name)
{
    return patterns_match(&quota->names, region_name)        ? "read-write"
           : patterns_match(&quota->read_names, region_name) ? "read-only"
                                                             : NULL;
}

static void print_patterns(const char *setting, const struct config_patterns *patterns)
{
    if (patterns->count == 0)
        return;
    printf("%-12s", setting);
    for (size_t i = 0; i < patterns->count; i++)
        printf("%s%s%s", i ? ", " : "", patterns->item[i].text, patterns->item[i].is_prefix ? "*" : "");
    putchar('\n');
}

void quota_print(const struct user_quota *quota)
{
    char use[QUOTA_TEXT_BYTES];
    print_patterns("names", &quota->names);
    print_patterns("read_names", &quota->read_names);
    if (quota->names.count > 0)
        printf("quota       user %s uses %s\n", quota->user, quota_format_use(quota, use));
}

static json_t *patterns_json(const struct config_patterns *patterns)
{
    json_t *list = json_array();
    for (size_t i = 0; i < patterns->count; i++)
        json_array_append_new(list,
                              json_sprintf("%s%s", patterns->item[i].text, patterns->item[i].is_prefix ? "*" : ""));
    return list;
}

json_t *quota_json(const struct user_quota *quota)
{
    json_t *limit = quota->quota_bytes == CONFIG_QUOTA_ALL ? json_null() : output_json_number(quota->quota_bytes);
    return json_pack("{s:o, s:o, s:o, s:o, s:o, s:I, s:I}", "user", output_json_text(quota->user), "names",
                     patterns_json(&quota->names), "read_names", patterns_json(&quota->read_names), "quota_bytes",
                     limit, "used_bytes", output_json_number(quota->used_bytes), "max_names",
                     (json_int_t)quota->max_names, "used_names", (json_int_t)quota->used_names);
}
