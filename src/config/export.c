/* SPDX-License-Identifier: Apache-2.0 */
/* Exports the configuration for an older release. The output has only the settings that this release knows, in a form
 * that all its parsers accept: no comments from the original, no characters that any of them rejects, and each value in
 * its simplest notation. */
#include <inttypes.h>
#include <string.h>

#include "base/text.h"
#include "base/units.h"
#include "config/endpoint.h"
#include "config/internal.h"

struct quantity_unit {
    uint64_t size;
    const char *name;
};

/** Writes a quantity such as "64MiB", using the largest unit that divides it evenly. */
static void write_quantity(FILE *out, uint64_t value, const struct quantity_unit *units)
{
    while (units->size > 1 && (value == 0 || value % units->size != 0))
        units++;
    fprintf(out, "\"%" PRIu64 "%s\"", value / units->size, units->name);
}

static void write_quoted(FILE *out, const char *path)
{
    fputc('"', out);
    for (; *path; path++)
        fprintf(out, *path == '"' || *path == '\\' ? "\\%c" : "%c", *path);
    fputc('"', out);
}

/** Writes the value of a setting, which must already be validated. */
static void write_value(FILE *out, const struct config *config, const struct setting *setting)
{
    static const struct quantity_unit bytes[] = {
        {UINT64_C(1) << 40, "TiB"}, {1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}, {1, ""}};
    static const struct quantity_unit times[] = {{UINT64_C(3600000000000), "h"},
                                                 {UINT64_C(60000000000), "min"},
                                                 {1000000000, "s"},
                                                 {1000000, "ms"},
                                                 {1000, "us"},
                                                 {1, "ns"}};
    const char *field = (const char *)config + setting->key->offset;
    struct config_endpoint endpoint;
    uint64_t number = 0;
    uint32_t choice;
    switch (setting->key->kind) {
    case KIND_COUNT:
        (void)!units_parse_integer(setting->value, &number, NULL);
        fprintf(out, "%" PRIu64, number);
        return;
    case KIND_BYTES:
        (void)!units_parse_bytes(setting->value, &number, NULL);
        write_quantity(out, number, bytes);
        return;
    case KIND_TIME:
        (void)!units_parse_duration(setting->value, &number, NULL);
        write_quantity(out, number, times);
        return;
    case KIND_FLAG:
        if (setting->key->section == SECTION_USER)
            write_quoted(out, setting->value);
        else
            fputs(*(const bool *)field ? "true" : "false", out);
        return;
    case KIND_CHOICE:
        memcpy(&choice, field, sizeof choice);
        fprintf(out, "\"%s\"", setting->key->choices[choice]);
        return;
    case KIND_GRID:
    case KIND_PATH:
        write_quoted(out, setting->value);
        return;
    case KIND_ENDPOINT:
        (void)!endpoint_parse(&endpoint, setting->value, NULL);
        write_quoted(out, endpoint.text);
        return;
    case KIND_RANGES:
    case KIND_SERIAL:
    case KIND_SERIALS:
    case KIND_PATTERNS:
    case KIND_QUOTA:
        write_quoted(out, setting->value);
        return;
    }
}

/** Returns true if the snapshot directory must be written explicitly, because version 0.1 always defaults to the one
 *  next to the file. */
static bool needs_directory(const struct config *config, const struct reading *reading)
{
    char old_default[CONFIG_PATH_BYTES];
    return !reading_find(reading, schema_find_key(SECTION_SNAPSHOT, "directory")) &&
           paths_resolve(config->path, "snapshots", old_default, sizeof old_default) &&
           strcmp(old_default, config->snapshot.directory) != 0;
}

/** Writes the lines that make version 0.`minor` behave like this one, as far as it can. */
static void write_safe_lines(FILE *out, const struct reading *reading, uint32_t minor)
{
    for (size_t i = 0; i < RETIRED_SETTINGS; i++) {
        const struct retired_setting *retired = &retired_settings[i];
        const struct schema_key *key = schema_find_key(SECTION_ROOT, retired->name);
        if (retired->since <= minor && minor < CONFIG_MINOR && !(key && reading_find(reading, key)))
            fprintf(out, "%s\n", retired->safe_line);
    }
}

/** Writes the settings of one section, or the top-level settings for IN_ROOT. */
static void write_settings(FILE *out, const struct config *config, const struct reading *reading, uint32_t section,
                           uint32_t minor)
{
    const char *indent = section == IN_ROOT ? "" : "    ";
    for (size_t i = 0; i < reading->setting_count; i++) {
        const struct setting *setting = &reading->settings[i];
        if (setting->section != section || !setting->key) /* no key: it is retired */
            continue;
        if (setting->key->since > minor) {
            fprintf(out, "%s# without %s\n", indent, setting->name);
            continue;
        }
        fprintf(out, "%s%s = ", indent, setting->name);
        write_value(out, config, setting);
        fputc('\n', out);
    }
}

/** Returns true if version 0.`minor` knows at least one key of the section. */
static bool is_section_known(enum schema_section section, uint32_t minor)
{
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        if (schema_keys[i].section == section && schema_keys[i].since <= minor)
            return true;
    }
    return false;
}

/** Returns a path setting that version 0.1 would reject because it contains a tab, or NULL. */
static const struct setting *find_path_with_tab(const struct reading *reading)
{
    for (size_t i = 0; i < reading->setting_count; i++) {
        const struct setting *setting = &reading->settings[i];
        if (setting->key && setting->key->kind == KIND_PATH && setting->key->since <= 1 && strchr(setting->value, '\t'))
            return setting;
    }
    return NULL;
}

enum mcomp_status export_write(FILE *out, const struct config *config, const struct reading *reading, uint32_t minor,
                               struct err *err)
{
    const struct setting *tab = minor == 1 ? find_path_with_tab(reading) : NULL;
    if (tab)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "line %u: version 0.1 does not accept a path with a tab in it: give %s another one", tab->line,
                       tab->name);
    if (minor == 1 && config->security.on)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "programs of version 0.1 have no TLS, and a grid with a section security accepts no connections without it: use later programs there");
    bool directory = minor == 1 && needs_directory(config, reading);
    fprintf(out, "# for mcomp 0.%u\n", minor);
    write_settings(out, config, reading, IN_ROOT, minor);
    write_safe_lines(out, reading, minor);
    for (uint32_t i = 0; i < reading->section_count; i++) {
        const struct section *section = &reading->sections[i];
        uint64_t node = 0;
        if (!is_section_known(section->kind, minor) || (minor < 4 && strcmp(section->name, ADDED_NODE) == 0)) {
            fprintf(out, "\n# without %s\n", section->name);
            continue;
        }
        fprintf(out, "\n%s ", section->name);
        if (section->kind == SECTION_NODE && units_parse_integer(section->title, &node, NULL) == MCOMP_OK)
            fprintf(out, "%" PRIu64 " ", node);
        else if (section->kind == SECTION_USER)
            fprintf(out, "\"%s\" ", section->title);
        fputs("{\n", out);
        write_settings(out, config, reading, i, minor);
        if (section->kind == SECTION_SNAPSHOT && directory) {
            fprintf(out, "    directory = \"%s\"\n", config->snapshot.directory);
            directory = false;
        }
        fputs("}\n", out);
    }
    if (directory)
        fprintf(out, "\nsnapshot {\n    directory = \"%s\"\n}\n", config->snapshot.directory);
    return MCOMP_OK;
}
