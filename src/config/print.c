/* SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>
#include <string.h>

#include "base/crc32c.h"
#include "base/units.h"
#include "config/addresses.h"
#include "config/first_nodes.h"
#include "config/internal.h"
#include "config/patterns.h"

/** "60 s", "1500 ms": exact, unlike units_format_duration(). */
static void print_time(FILE *out, uint64_t nanoseconds)
{
    static const struct {
        uint64_t size;
        const char *name;
    } units[] = {{UINT64_C(3600000000000), "h"}, {UINT64_C(60000000000), "min"}, {1000000000, "s"}, {1000000, "ms"}, {1000, "us"}, {1, "ns"}};
    size_t i = 0;
    while (nanoseconds % units[i].size != 0)
        i++;
    fprintf(out, "%llu %s", (unsigned long long)(nanoseconds / units[i].size), units[i].name);
}

static void print_bytes(FILE *out, uint64_t bytes)
{
    char text[UNITS_TEXT_BYTES];
    units_format_bytes(bytes, text);
    if (bytes < 1024)
        fprintf(out, "%s", text);
    else
        fprintf(out, "%s (%llu bytes)", text, (unsigned long long)bytes);
}

static void print_value(const struct config *config, const struct schema_key *key, FILE *out)
{
    const char *field = (const char *)config + key->offset;
    uint64_t number = 0;
    uint32_t count = 0;
    switch (key->kind) {
    case KIND_COUNT:
        memcpy(&count, field, sizeof count);
        if (count == 0 && key->may_be_auto)
            fputs("auto", out);
        else if (count == 0 && key->zero_means)
            fprintf(out, "0 (%s)", key->zero_means);
        else if (key->note)
            fprintf(out, "%u (%s)", count, key->note);
        else
            fprintf(out, "%u", count);
        return;
    case KIND_BYTES:
    case KIND_TIME:
        memcpy(&number, field, sizeof number);
        if (number == 0 && key->zero_means)
            fprintf(out, "0 (%s)", key->zero_means);
        else if (key->kind == KIND_BYTES)
            print_bytes(out, number);
        else
            print_time(out, number);
        return;
    case KIND_CHOICE:
        memcpy(&count, field, sizeof count);
        fprintf(out, "%s", key->choices[count]);
        return;
    case KIND_FLAG:
        fprintf(out, "%s", *(const bool *)field ? "true" : "false");
        return;
    case KIND_PATH:
    case KIND_GRID:
    case KIND_SERIALS:
        fprintf(out, "%s", *field ? field : key->zero_means ? key->zero_means : "");
        return;
    case KIND_ENDPOINT:
    case KIND_RANGES:
    case KIND_SERIAL:
    case KIND_PATTERNS:
    case KIND_QUOTA:
        break; /* in the tables of nodes and users */
    }
}

static bool is_shown(const struct config *config, const struct schema_key *key)
{
    return !schema_has_title(key->section) && (key->section != SECTION_SECURITY || config->security.on) && (!key->of_two || config->copies > 1) &&
           (!key->of_journal || config->journal.mode != CONFIG_JOURNAL_OFF) && (!key->of_outside || config_outside_addresses(config, 0));
}

bool config_value(const struct config *config, size_t index, struct config_value *value)
{
    const struct schema_key *key = schema_keys;
    for (; key < schema_keys + SCHEMA_KEYS; key++)
        if (is_shown(config, key) && index-- == 0)
            break;
    if (key == schema_keys + SCHEMA_KEYS)
        return false;
    const char *field = (const char *)config + key->offset;
    uint32_t count = 0;
    *value = (struct config_value){.section = schema_section_name(key->section), .name = key->name, .is_time = key->kind == KIND_TIME,
                                   .is_flag = key->kind == KIND_FLAG};
    if (key->kind == KIND_PATH || key->kind == KIND_GRID || key->kind == KIND_SERIALS) {
        value->text = field;
    } else if (key->kind == KIND_FLAG) {
        value->number = *(const bool *)field;
    } else if (key->kind == KIND_BYTES || key->kind == KIND_TIME) {
        memcpy(&value->number, field, sizeof value->number);
    } else {
        memcpy(&count, field, sizeof count);
        value->number = count;
        value->text = key->kind == KIND_CHOICE ? key->choices[count] : count == 0 && key->may_be_auto ? "auto" : NULL;
    }
    return true;
}

/** With copies = 2. */
static void print_seconds(const struct config *config, FILE *out)
{
    int address_bytes = (int)strlen("second_address"), snapshot_bytes = (int)strlen("second_snapshot_address");
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        int a = (int)strlen(config->node[i].second_address.text), s = (int)strlen(config->node[i].second_snapshot_address.text);
        address_bytes = a > address_bytes ? a : address_bytes;
        snapshot_bytes = s > snapshot_bytes ? s : snapshot_bytes;
    }
    fprintf(out, "\n%4s  %-*s  %-*s  %s\n", "node", address_bytes, "second_address", snapshot_bytes, "second_snapshot_address", "shared memory");
    for (uint32_t i = 0; i < config_listed_nodes(config); i++)
        fprintf(out, "%4u  %-*s  %-*s  /mcomp.%s.%u.second\n", i, address_bytes, config->node[i].second_address.text, snapshot_bytes,
                config->node[i].second_snapshot_address.text[0] ? config->node[i].second_snapshot_address.text : "-", config->grid, i);
}

static void print_nodes(const struct config *config, FILE *out)
{
    int address_bytes = (int)strlen("address"), snapshot_bytes = (int)strlen("snapshot_address");
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        int a = (int)strlen(config->node[i].address.text), s = (int)strlen(config->node[i].snapshot_address.text);
        address_bytes = a > address_bytes ? a : address_bytes;
        snapshot_bytes = s > snapshot_bytes ? s : snapshot_bytes;
    }
    fprintf(out, "\n%4s  %-*s  %-*s  %-18s  %-18s  %s\n", "node", address_bytes, "address", snapshot_bytes, "snapshot_address", "first byte",
            "last byte", "shared memory");
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        const struct config_node *node = &config->node[i];
        uint64_t first = config->segment_size * i;
        fprintf(out, "%4u  %-*s  %-*s  0x%-16llx  0x%-16llx  /mcomp.%s.%u%s\n", i, address_bytes, node->address.text, snapshot_bytes,
                node->snapshot_address.text[0] ? node->snapshot_address.text : "-", (unsigned long long)first,
                (unsigned long long)(first + config->segment_size - 1), config->grid, i, i < config->nodes ? "" : "  (added)");
    }
}

static void print_outside_addresses(const struct config *config, FILE *out)
{
    fprintf(out, "\nnode  for outside clients\n");
    for (uint32_t i = 0; i < config_listed_nodes(config) && config_outside_addresses(config, i); i++) {
        for (enum config_process process = 0; process < CONFIG_PROCESSES; process++) {
            const struct config_endpoint *endpoint = config_endpoint_of(config_outside_addresses(config, i), process);
            if (endpoint->port)
                fprintf(out, "%4u  outside_%-23s  %s\n", i, config_address_keys[process], endpoint->text);
        }
    }
}

/** Prints nothing for a user without patterns, so that the hashes of such files stay as earlier releases computed them. */
static void print_name_rights(const struct config_user *user, FILE *out)
{
    if (user->names.count) {
        fputs("names ", out);
        patterns_print(&user->names, out);
        fputs("; quota ", out);
        users_print_quota(user->quota, out);
        fprintf(out, "; max_names %u; ", user->max_names);
    }
    if (user->read_names.count) {
        fputs("read_names ", out);
        patterns_print(&user->read_names, out);
        fputs("; ", out);
    }
}

static void print_users(const struct config *config, FILE *out)
{
    int name_bytes = (int)strlen("user");
    for (size_t i = 0; i < config->users; i++) {
        int bytes = (int)strlen(config->user[i].name);
        name_bytes = bytes > name_bytes ? bytes : name_bytes;
    }
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (i == 0)
            fprintf(out, "\n%-*s  %s\n", name_bytes, "user", "rights");
        fprintf(out, "%-*s  ", name_bytes, user->name);
        print_name_rights(user, out);
        fputs("read ", out);
        config_ranges_print(&user->read, config->segment_size * config_listed_nodes(config), out);
        fputs("; write ", out);
        config_ranges_print(&user->write, config->segment_size * config_listed_nodes(config), out);
        fprintf(out, "; snapshots %s; monitor %s%s%s\n", user->snapshots ? "yes" : "no", user->monitor ? "yes" : "no",
                user->serial[0] ? "; only the certificate " : "", user->serial);
    }
}

/** Returns true if the key counts in the hashes. Most keys count only if the file gives them, so that new keys do not change a file's hash. */
static bool is_hashed(const struct reading *reading, const struct schema_key *key)
{
    const struct setting *setting = reading_find(reading, key);
    return !key->is_unhashed && (key->is_always_hashed || (setting && !retired_find(setting->name, setting->value)));
}

/** Prints only the keys that count in the hashes, or all keys if `reading` is NULL. */
static void print_settings(const struct config *config, const struct reading *reading, FILE *out)
{
    int name_bytes = reading || config->copies < 2 ? 24 : 27; /* hashes depend on it */
    fprintf(out, "%-*s %s\n", name_bytes, "file", config->path);
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const struct schema_key *key = &schema_keys[i];
        if (!is_shown(config, key) || (reading && !is_hashed(reading, key)))
            continue;
        char name[64];
        snprintf(name, sizeof name, "%s%s%s", schema_section_name(key->section), key->section == SECTION_ROOT ? "" : ".", key->name);
        fprintf(out, "%-*s ", name_bytes, name);
        print_value(config, key, out);
        fprintf(out, "\n");
    }
    if (!config->security.on && !reading)
        fprintf(out, "%-*s none: anyone who can connect to the ports may do everything\n", name_bytes, "security");
    fprintf(out, "%-*s ", name_bytes, "whole grid");
    print_bytes(out, config->segment_size * config_listed_nodes(config));
    fprintf(out, "\n");
}

static void print(const struct config *config, const struct reading *reading, FILE *out)
{
    print_settings(config, reading, out);
    print_nodes(config, out);
    if (config->copies > 1 && (!reading || reading_find(reading, schema_find_key(SECTION_ROOT, "copies"))))
        print_seconds(config, out);
    if (config_outside_addresses(config, 0))
        print_outside_addresses(config, out);
    print_users(config, out);
}

void config_print(const struct config *config, FILE *out)
{
    print(config, NULL, out);
}

void config_print_without_nodes(const struct config *config, FILE *out)
{
    print_settings(config, NULL, out);
    print_users(config, out);
}

/** 0: out of memory. */
static uint32_t hash(const struct config *config, const struct reading *reading)
{
    char *text = NULL;
    size_t bytes = 0;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return 0;
    print(config, reading, out);
    if (fclose(out) != 0) {
        free(text);
        return 0;
    }
    const char *settings = strchr(text, '\n'); /* behind the line that names the file */
    uint32_t value = settings ? crc32c(0, settings, bytes - (size_t)(settings - text)) : 0;
    free(text);
    return value;
}

void print_hashes(struct config *config, const struct reading *reading)
{
    struct config *other = malloc(sizeof *other);
    if (!other)
        return;
    *other = *config;
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const struct schema_key *key = &schema_keys[i];
        if (key->kind != KIND_PATH)
            continue;
        const struct setting *setting = reading_find(reading, key);
        const char *value = setting ? setting->value : key->initial_path;
        /* It fitted before, or comes out cut, which does no harm here. */
        (void)!paths_resolve("", value, (char *)other + key->offset, CONFIG_PATH_BYTES);
    }
    config->hash = hash(other, reading);
    other->security.on = false;
    other->users = 0;
    other->growth = NULL;
    other->address_table = NULL;
    other->node = calloc(config->nodes, sizeof *other->node);
    for (uint32_t i = 0; other->node && i < config->nodes; i++) /* only which processes and ports exist */
        for (enum config_process process = 0; process < CONFIG_PROCESSES; process++)
            if (config_endpoint_of(&config->node[i], process)->port)
                config_endpoint_of(&other->node[i], process)->text[0] = config_outside_addresses(config, i) ? '2' : '1';
    config->hash_start = other->node ? hash(other, reading) + config->outside_port_offset : 0;
    free(other->node);
    free(other);
}
