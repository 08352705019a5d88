/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the `user` sections: names, address ranges, quotas and certificate serial numbers. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "base/units.h"
#include "config/internal.h"

const char *users_check_name(const char *name)
{
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    size_t bytes = strlen(name);
    if (bytes == 0 || bytes > GRID_NAME_BYTES_MAX)
        return "write 1 to 64 characters";
    return name[strspn(name, allowed)] != 0 || name[0] == '.'
               ? "write letters, digits and . _ - only, without a dot in front"
               : NULL;
}

/* ---- sections ---- */

static void add_user(struct users *users, const struct reading *reading, uint32_t index, struct problems *problems)
{
    const struct section *section = &reading->sections[index];
    char quoted[TEXT_QUOTE_BYTES];
    const char *problem = section->title ? users_check_name(section->title) : NULL;
    if (!section->title) {
        problems_add(
            problems, section->line,
            "a section user needs the user's name: write user \"shop\" { names = \"shop:*\"  quota = \"1GiB\" }");
    } else if (problem) {
        problems_add(problems, section->line, "user %s is not a valid user name: %s, such as \"ana\"",
                     text_quote(section->title, quoted), problem);
    } else {
        struct config_user *user = &users->item[users->count];
        users->section[users->count++] = index;
        memcpy(user->name, section->title, strlen(section->title) + 1);
        user->line = section->line;
        user->max_names = (uint32_t)schema_find_key(SECTION_USER, "max_names")->initial;
    }
}

enum mcomp_status users_read(struct users *users, const struct reading *reading, struct problems *problems,
                             struct err *err)
{
    size_t sections = 0;
    *users = (struct users){0};
    for (size_t i = 0; i < reading->section_count; i++)
        sections += reading->sections[i].kind == SECTION_USER;
    if (sections == 0)
        return MCOMP_OK;
    users->item = calloc(sections, sizeof *users->item);
    users->section = calloc(sections, sizeof *users->section);
    if (!users->item || !users->section)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (uint32_t i = 0; i < reading->section_count; i++) {
        if (reading->sections[i].kind == SECTION_USER)
            add_user(users, reading, i, problems);
    }
    return MCOMP_OK;
}

static int compare_sections(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a, right = *(const uint32_t *)b;
    return (left > right) - (left < right);
}

struct config_user *users_find(const struct users *users, uint32_t section)
{
    const uint32_t *found =
        users->count ? bsearch(&section, users->section, users->count, sizeof section, compare_sections) : NULL;
    return found ? &users->item[found - users->section] : NULL;
}

static int compare_users(const void *a, const void *b)
{
    const struct config_user *left = a, *right = b;
    int order = strcmp(left->name, right->name);
    return order ? order : (left->line > right->line) - (left->line < right->line);
}

void users_move(struct users *users, struct config *config, struct problems *problems)
{
    if (users->count > 0)
        qsort(users->item, users->count, sizeof *users->item, compare_users);
    for (size_t i = 1; i < users->count; i++) {
        const struct config_user *one = &users->item[i - 1], *two = &users->item[i];
        if (strcmp(one->name, two->name) == 0)
            problems_add(problems, two->line,
                         "user \"%s\" is given twice, first on line %u: put the rights into one section", two->name,
                         one->line);
    }
    config->user = users->item;
    config->users = users->count;
    users->item = NULL;
    users->count = 0;
}

void users_free_one(struct config_user *user)
{
    free(user->read.item);
    free(user->write.item);
    free(user->names.item);
    free(user->read_names.item);
}

void users_free(struct users *users)
{
    for (size_t i = 0; i < users->count; i++)
        users_free_one(&users->item[i]);
    free(users->item);
    free(users->section);
    *users = (struct users){0};
}

static int compare_name(const void *name, const void *user)
{
    return strcmp(name, ((const struct config_user *)user)->name);
}

const struct config_user *config_user_find(const struct config *config, const char *name)
{
    return config->users ? bsearch(name, config->user, config->users, sizeof *config->user, compare_name) : NULL;
}

/* ---- ranges ---- */

static char *trim_text(char *text)
{
    text += strspn(text, " \t");
    size_t bytes = strlen(text);
    while (bytes > 0 && (text[bytes - 1] == ' ' || text[bytes - 1] == '\t'))
        text[--bytes] = 0;
    return text;
}

/** Parses a range such as "0..64MiB". Modifies `text`. On failure, writes the reason to `message`. */
static bool parse_range(char *text, uint64_t grid_bytes, struct config_range *range, char *message,
                        size_t message_bytes)
{
    char quoted[TEXT_QUOTE_BYTES], *dots = strstr(text, "..");
    struct err err;
    text_quote(text, quoted);
    if (!dots) {
        snprintf(message, message_bytes, "%s is not a valid range: write FROM..TO, as in 0..64MiB, or all or none",
                 quoted);
        return false;
    }
    *dots = 0;
    if (units_parse_bytes(trim_text(text), &range->from, &err) != MCOMP_OK ||
        units_parse_bytes(trim_text(dots + 2), &range->to, &err) != MCOMP_OK)
        snprintf(message, message_bytes, "%s", err.text);
    else if (range->from >= range->to)
        snprintf(message, message_bytes,
                 "%s has no address in it: write the end, which is not part of the range, after the start", quoted);
    else if (grid_bytes && range->to > grid_bytes)
        snprintf(message, message_bytes,
                 "%s ends outside the grid, which has %" PRIu64 " bytes: write a smaller end, or all", quoted,
                 grid_bytes);
    else
        return true;
    return false;
}

static int compare_ranges(const void *a, const void *b)
{
    const struct config_range *left = a, *right = b;
    return (left->from > right->from) - (left->from < right->from);
}

/** Sorts the ranges and merges those that overlap or are adjacent. */
static void merge_ranges(struct config_ranges *ranges)
{
    size_t last_index = 0;
    qsort(ranges->item, ranges->count, sizeof *ranges->item, compare_ranges);
    for (size_t i = 1; i < ranges->count; i++) {
        struct config_range *last = &ranges->item[last_index], next = ranges->item[i];
        if (next.from > last->to)
            ranges->item[++last_index] = next;
        else if (next.to > last->to)
            last->to = next.to;
    }
    ranges->count = last_index + 1;
}

static bool parse_range_list(char *text, uint64_t grid_bytes, struct config_ranges *ranges, char *message,
                             size_t message_bytes)
{
    for (char *next = text; next; ranges->count++) {
        char *part = next, *comma = strchr(next, ',');
        next = comma ? comma + 1 : NULL;
        if (comma)
            *comma = 0;
        if (!parse_range(trim_text(part), grid_bytes, &ranges->item[ranges->count], message, message_bytes))
            return false;
    }
    merge_ranges(ranges);
    return true;
}

bool users_parse_ranges(const char *text, uint64_t grid_bytes, struct config_ranges *ranges, char *message,
                        size_t message_bytes)
{
    size_t max_ranges = 1;
    for (const char *c = text; *c; c++)
        max_ranges += *c == ',';
    *ranges = (struct config_ranges){0};
    if (strcmp(text, "none") == 0)
        return true;
    char *copy = strdup(text);
    ranges->item = calloc(max_ranges, sizeof *ranges->item);
    bool valid = false;
    if (!copy || !ranges->item) {
        snprintf(message, message_bytes, "does not fit into memory");
    } else if (strcmp(text, "all") == 0) {
        ranges->item[ranges->count++] = (struct config_range){0, grid_bytes ? grid_bytes : UINT64_MAX};
        valid = true;
    } else {
        valid = parse_range_list(copy, grid_bytes, ranges, message, message_bytes);
    }
    free(copy);
    if (!valid) {
        free(ranges->item);
        *ranges = (struct config_ranges){0};
    }
    return valid;
}

/** Prints a size such as "64MiB", using the largest unit that divides it evenly. */
static void print_size(uint64_t bytes, FILE *out)
{
    static const char *const units[] = {"", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    for (; bytes > 0 && bytes % 1024 == 0 && unit < 4; unit++)
        bytes /= 1024;
    fprintf(out, "%" PRIu64 "%s", bytes, units[unit]);
}

void config_ranges_print(const struct config_ranges *ranges, uint64_t grid_bytes, FILE *out)
{
    if (ranges->count == 0)
        fputs("none", out);
    else if (grid_bytes && ranges->count == 1 && ranges->item[0].from == 0 && ranges->item[0].to >= grid_bytes)
        fputs("all", out);
    else
        for (size_t i = 0; i < ranges->count; i++) {
            fputs(i ? ", " : "", out);
            print_size(ranges->item[i].from, out);
            fputs("..", out);
            print_size(ranges->item[i].to, out);
        }
}

/* ---- quotas ---- */

/** Parses a size or "all", and rounds it down to whole pages. */
static bool parse_quota(const char *text, uint64_t *quota, char *message, size_t message_bytes)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct err err;
    if (strcmp(text, "all") == 0) {
        *quota = CONFIG_QUOTA_ALL;
        return true;
    }
    if (units_parse_bytes(text, quota, &err) != MCOMP_OK) {
        snprintf(message, message_bytes, "%.400s; for no limit, write all", err.text);
        return false;
    }
    *quota -= *quota % PAGE_BYTES;
    if (*quota == 0)
        snprintf(message, message_bytes,
                 "%s is less than one page of %u bytes: write a size such as \"2GiB\", or all for no limit",
                 text_quote(text, quoted), PAGE_BYTES);
    return *quota > 0;
}

bool users_parse_right(struct config_user *user, const struct setting *setting, uint64_t grid_bytes, char *message,
                       size_t message_bytes)
{
    void *field = (char *)user + setting->key->offset;
    if (setting->key->kind == KIND_RANGES) {
        free(((struct config_ranges *)field)->item); /* if the key is given twice */
        return users_parse_ranges(setting->value, grid_bytes, field, message, message_bytes);
    }
    if (setting->key->kind == KIND_PATTERNS) {
        free(((struct config_patterns *)field)->item);
        return patterns_parse(setting->value, field, message, message_bytes);
    }
    return setting->key->kind != KIND_QUOTA || parse_quota(setting->value, field, message, message_bytes);
}

void users_print_quota(uint64_t quota, FILE *out)
{
    if (quota == CONFIG_QUOTA_ALL)
        fputs("all", out);
    else
        print_size(quota, out);
}

void users_check_limits(const struct users *users, const struct reading *reading, struct problems *problems)
{
    const struct schema_key *names_key = schema_find_key(SECTION_USER, "names"),
                            *quota_key = schema_find_key(SECTION_USER, "quota");
    const struct schema_key *max_names_key = schema_find_key(SECTION_USER, "max_names");
    for (size_t i = 0; i < reading->setting_count;) {
        uint32_t section = reading->settings[i].section;
        const struct setting *names = NULL, *quota = NULL, *max_names = NULL;
        /* the settings of a section are adjacent */
        for (; i < reading->setting_count && reading->settings[i].section == section; i++) {
            const struct setting *setting = &reading->settings[i];
            names = setting->key == names_key ? setting : names;
            quota = setting->key == quota_key ? setting : quota;
            max_names = setting->key == max_names_key ? setting : max_names;
        }
        const struct config_user *user = users_find(users, section);
        const struct setting *limit = quota ? quota : max_names;
        if (user && names && !quota)
            problems_add(
                problems, names->line,
                "user \"%s\" has names, but no quota: add a size such as quota = \"2GiB\", or quota = \"all\" for no limit",
                user->name);
        else if (user && limit && !names)
            problems_add(
                problems, limit->line,
                "user \"%s\" has %s, which only limits the regions that match its names: add names = \"%s:*\", or remove %s",
                user->name, limit->name, user->name, limit->name);
    }
}

/* ---- serial numbers ---- */

bool users_parse_serial(const char *text, char out[CONFIG_SERIAL_BYTES])
{
    size_t count = 0, digits = 0;
    for (; *text; text++) {
        char c = *text >= 'A' && *text <= 'F' ? (char)(*text - 'A' + 'a') : *text;
        if (c == ':' && digits > 0 && text[1] != ':' && text[1])
            continue;
        if (!((c >= '0' && c <= '9') || (c >= 'a' && c <= 'f')))
            return false;
        digits++;
        if (count == 0 && c == '0')
            continue;
        if (count + 1 == CONFIG_SERIAL_BYTES)
            return false;
        out[count++] = c;
    }
    out[count] = 0;
    return count > 0;
}

bool users_parse_serials(const char *text, char out[CONFIG_REVOKED_BYTES])
{
    size_t used = 0;
    out[0] = 0;
    while (*(text += strspn(text, ", ")) != 0) {
        char one[4 * CONFIG_SERIAL_BYTES], serial[CONFIG_SERIAL_BYTES];
        size_t bytes = strcspn(text, ", ");
        if (bytes >= sizeof one)
            return false;
        memcpy(one, text, bytes);
        one[bytes] = 0;
        if (!users_parse_serial(one, serial))
            return false;
        int n = snprintf(out + used, CONFIG_REVOKED_BYTES - used, "%s ", serial);
        if (n < 0 || used + (size_t)n >= CONFIG_REVOKED_BYTES)
            return false;
        used += (size_t)n;
        text += bytes;
    }
    return true;
}
