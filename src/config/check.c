/* SPDX-License-Identifier: Apache-2.0 */
/* Settings as text → struct config; what is wrong with a single value, and what contradicts something else in the file. */
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/text.h"
#include "base/units.h"
#include "config/addresses.h"
#include "config/endpoint.h"
#include "config/internal.h"

#define LABEL_BYTES 96u

/** Where a key was given last: a second time in the same section is a problem. */
struct given {
    uint32_t line;     /* 0: not yet */
    uint32_t section;  /* index into reading->sections, or IN_ROOT */
    bool valid;
};

/** The addresses that a node may have. */
static const struct {
    const char *name;
    size_t offset; /* in struct node_settings */
} addresses[] = {{"address", offsetof(struct config_node, address)},
                 {"snapshot_address", offsetof(struct config_node, snapshot_address)},
                 {"second_address", offsetof(struct config_node, second_address)},
                 {"second_snapshot_address", offsetof(struct config_node, second_snapshot_address)},
                 {"outside_address", offsetof(struct node_settings, outside.address)},
                 {"outside_snapshot_address", offsetof(struct node_settings, outside.snapshot_address)},
                 {"outside_second_address", offsetof(struct node_settings, outside.second_address)},
                 {"outside_second_snapshot_address", offsetof(struct node_settings, outside.second_snapshot_address)}};
#define ADDRESSES (sizeof addresses / sizeof *addresses)
#define SECOND_ADDRESS 2u /* from here on, only servers need them */

struct map_node {
    struct node_settings node;
    uint32_t section;                 /* index into reading->sections */
    uint32_t line;                    /* of that; 0: the file has no such node */
    bool is_added;                    /* the section is an added_node */
    uint32_t address_line[ADDRESSES]; /* 0: not given, or not valid */
};

struct check {
    struct config *config;
    const struct reading *reading;
    struct problems *problems;
    enum check_for reader;
    bool has_capitals; /* An unknown name has capital letters. It may be a required key that was mistyped. */
    struct given given[SCHEMA_KEYS];
    uint32_t section_line[SECTION_UNKNOWN]; /* of the first section of the kind; nodes aside */
    struct map_node map[GRID_NODES_MAX];
    struct users users;
};

static size_t key_index(const struct schema_key *key)
{
    return (size_t)(key - schema_keys);
}

static const struct given *given_root(const struct check *check, const char *name)
{
    return &check->given[key_index(schema_find_key(SECTION_ROOT, name))];
}

/** "grid", "server.io_threads", "node 3 address". */
static const char *label_of(const struct check *check, const struct setting *setting, char buf[LABEL_BYTES])
{
    const struct schema_key *key = setting->key;
    if (key->section == SECTION_ROOT) {
        snprintf(buf, LABEL_BYTES, "%s", key->name);
    } else if (!schema_has_title(key->section)) {
        snprintf(buf, LABEL_BYTES, "%s.%s", schema_section_name(key->section), key->name);
    } else {
        char title[32];
        const char *text = check->reading->sections[setting->section].title;
        text_escape(title, sizeof title, text ? text : "?", text ? strlen(text) : 1);
        snprintf(buf, LABEL_BYTES, "%s %s %s", check->reading->sections[setting->section].name, title, key->name);
    }
    return buf;
}

/* ---- single values: each returns false after telling what is wrong ---- */

static bool wrong_value(struct check *check, const struct setting *setting, const char *what)
{
    char label[LABEL_BYTES], quoted[TEXT_QUOTE_BYTES];
    problems_add(check->problems, setting->line, "%s = %s %s", label_of(check, setting, label), text_quote(setting->value, quoted), what);
    return false;
}

static const char *format_bound(const struct schema_key *key, uint64_t value, char buf[UNITS_TEXT_BYTES])
{
    if (key->kind == KIND_BYTES)
        return value == INT64_MAX ? "2^63-1 bytes" : units_format_bytes(value, buf);
    if (key->kind == KIND_TIME)
        return units_format_duration(value, buf);
    snprintf(buf, UNITS_TEXT_BYTES, "%llu", (unsigned long long)value);
    return buf;
}

static bool number_in_range(struct check *check, const struct setting *setting, uint64_t value)
{
    const struct schema_key *key = setting->key;
    if (value >= key->least && value <= key->most)
        return true;
    if (value == 0 && key->zero_means)
        return true;
    char least[UNITS_TEXT_BYTES], most[UNITS_TEXT_BYTES], what[192];
    snprintf(what, sizeof what, "is out of range: write a value from %s to %s%s%s%s%s, such as %s", format_bound(key, key->least, least),
             format_bound(key, key->most, most), key->zero_means ? ", or 0 (" : "", key->zero_means ? key->zero_means : "",
             key->zero_means ? ")" : "", key->may_be_auto ? " or \"auto\"" : "", key->example);
    return wrong_value(check, setting, what);
}

static bool parse_number(struct check *check, const struct setting *setting, uint64_t *value)
{
    struct err err;
    char what[96];
    const struct schema_key *key = setting->key;
    switch (key->kind) {
    case KIND_BYTES:
        if (units_parse_bytes(setting->value, value, &err) != MCOMP_OK)
            break;
        return number_in_range(check, setting, *value);
    case KIND_TIME:
        if (units_parse_duration(setting->value, value, &err) != MCOMP_OK)
            break;
        return number_in_range(check, setting, *value);
    default:
        *value = 0;
        if (key->may_be_auto && strcmp(setting->value, "auto") == 0)
            return true;
        if (units_parse_integer(setting->value, value, NULL) == MCOMP_OK && setting->value[0] != '-')
            return number_in_range(check, setting, *value);
        snprintf(what, sizeof what, "is not a positive whole number: write %llu ... %llu%s, such as %s", (unsigned long long)key->least,
                 (unsigned long long)key->most, key->may_be_auto ? " or \"auto\"" : "", key->example);
        return wrong_value(check, setting, what);
    }
    char label[LABEL_BYTES];
    problems_add(check->problems, setting->line, "%s = %s", label_of(check, setting, label), err.text);
    return false;
}

const char *config_check_grid_name(const char *name)
{
    return users_check_name(name);
}

static bool set_grid(struct check *check, const struct setting *setting)
{
    const char *wrong = users_check_name(setting->value);
    char what[128];
    if (!wrong) {
        memcpy(check->config->grid, setting->value, strlen(setting->value) + 1);
        return true;
    }
    snprintf(what, sizeof what, "is no name for a grid: %s, such as \"demo\"", wrong);
    return wrong_value(check, setting, what);
}

static bool set_path(struct check *check, const struct setting *setting, char *out, bool given)
{
    const char *value = setting->value, *file = check->config->path;
    char what[96];
    if (!*value && !setting->key->zero_means) {
        snprintf(what, sizeof what, "names nothing: write the path of a %s, such as %s", setting->key->section == SECTION_SECURITY ? "file" : "folder",
                 setting->key->example);
        return wrong_value(check, setting, what);
    }
    bool is_odd = *value == '~' || *value == '$';
    if (is_odd && (!setting->key->may_be_literal || check->reader == CHECK_FOR_AUTHOR))
        return wrong_value(check, setting, "is not replaced by a home folder or variable: write the whole path, so that the file means the same for each "
                                           "user (put ./ before a name that begins with ~ or $)");
    if (is_odd)
        check->config->literal_paths[key_index(setting->key) / 64] |= UINT64_C(1) << key_index(setting->key) % 64;
    bool fits = given ? paths_resolve(file, value, out, CONFIG_PATH_BYTES) : paths_default(file, value, out, CONFIG_PATH_BYTES);
    /* Programs look again for what is behind these while they run, perhaps in another folder. */
    bool absolute = out == check->config->state || out == check->config->journal.directory || setting->key->section == SECTION_SECURITY;
    if (!fits || (absolute && !paths_make_absolute(out, CONFIG_PATH_BYTES)))
        return wrong_value(check, setting, "is too long: write a path that has, with the folder of this file, at most 4095 bytes");
    return true;
}

static bool set_flag(struct check *check, const struct setting *setting, bool *out)
{
    static const char *const words[] = {"false", "no", "off", "true", "yes", "on"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strcasecmp(setting->value, words[i]) == 0) {
            *out = i >= 3;
            return true;
        }
    }
    return wrong_value(check, setting, "is neither true nor false: write true or false");
}

static bool set_choice(struct check *check, const struct setting *setting, void *field)
{
    const char *const *choices = setting->key->choices;
    char what[96] = "is not one of the possible values: write ";
    for (uint32_t i = 0; choices[i]; i++) {
        if (strcmp(setting->value, choices[i]) == 0) {
            memcpy(field, &i, sizeof i);
            return true;
        }
        size_t used = strlen(what);
        snprintf(what + used, sizeof what - used, "%s%s", i ? " or " : "", choices[i]);
    }
    return wrong_value(check, setting, what);
}

static bool set_segment_size(struct check *check, const struct setting *setting, uint64_t bytes)
{
    char what[160];
    if (bytes == 0)
        return wrong_value(check, setting, "contributes nothing: write a multiple of 4096 bytes, such as \"64MiB\"");
    uint64_t below = bytes - bytes % PAGE_BYTES;
    if (bytes == below)
        return true;
    uint64_t above = below + PAGE_BYTES;
    if (below == 0)
        snprintf(what, sizeof what, "is not a multiple of %u bytes: write %llu", PAGE_BYTES, (unsigned long long)above);
    else
        snprintf(what, sizeof what, "is not a multiple of %u bytes: write %llu or %llu", PAGE_BYTES, (unsigned long long)below,
                 (unsigned long long)above);
    return wrong_value(check, setting, what);
}

static bool set_number(struct check *check, const struct setting *setting)
{
    uint64_t value;
    char *field = (char *)check->config + setting->key->offset;
    if (setting->key->offset == offsetof(struct config, segment_size)) {
        struct err err;
        if (units_parse_bytes(setting->value, &value, &err) == MCOMP_OK && value < PAGE_BYTES)
            return set_segment_size(check, setting, value); /* says more than "out of range" */
    }
    if (!parse_number(check, setting, &value))
        return false;
    if (setting->key->offset == offsetof(struct config, segment_size) && !set_segment_size(check, setting, value))
        return false;
    if (setting->key->kind == KIND_COUNT) {
        uint32_t count = (uint32_t)value;
        memcpy(field, &count, sizeof count);
    } else {
        memcpy(field, &value, sizeof value);
    }
    return true;
}

/* ---- nodes ---- */

static bool parse_node_number(const char *title, uint64_t *number)
{
    return title && title[0] != '-' && units_parse_integer(title, number, NULL) == MCOMP_OK;
}

/** The node that the section describes; NULL, without a word, if its number is wrong or it is there twice: check_section() tells that. */
static struct map_node *node_of(struct check *check, uint32_t section)
{
    uint64_t number;
    if (!parse_node_number(check->reading->sections[section].title, &number) || number >= GRID_NODES_MAX)
        return NULL;
    struct map_node *node = &check->map[number];
    return node->line && node->section == section ? node : NULL;
}

static bool set_endpoint(struct check *check, const struct setting *setting)
{
    struct err err;
    struct config_endpoint endpoint;
    bool may_be_served = check->reader == CHECK_FOR_CLIENT && setting->key->offset == offsetof(struct config_node, address);
    if ((may_be_served ? endpoint_parse_served : endpoint_parse)(&endpoint, setting->value, &err) != MCOMP_OK) {
        char label[LABEL_BYTES];
        problems_add(check->problems, setting->line, "%s = %s", label_of(check, setting, label), err.text);
        return false;
    }
    struct map_node *node = node_of(check, setting->section);
    if (!node)
        return true;
    memcpy((char *)&node->node + setting->key->offset, &endpoint, sizeof endpoint);
    for (size_t i = 0; i < ADDRESSES; i++)
        if (setting->key->offset == addresses[i].offset)
            node->address_line[i] = setting->line;
    return true;
}

static void check_node(struct check *check, const struct section *section)
{
    char quoted[TEXT_QUOTE_BYTES];
    uint64_t number;
    if (!section->title)
        problems_add(check->problems, section->line, "a node section needs the node's number: write node 0 { address = \"HOST:PORT\" }");
    else if (!parse_node_number(section->title, &number))
        problems_add(check->problems, section->line, "%s is not a node's number: write node I with I from 0 to N-1, as in node 0 { ... }",
                     text_quote(section->title, quoted));
    else if (number >= GRID_NODES_MAX)
        problems_add(check->problems, section->line, "node %s is too high a number: a grid has at most %u nodes, numbered from 0",
                     text_quote(section->title, quoted), GRID_NODES_MAX);
    else if (check->map[number].line)
        problems_add(check->problems, section->line, "node %llu is given twice, first on line %u: give each node a number of its own",
                     (unsigned long long)number, check->map[number].line);
    else
        check->map[number] = (struct map_node){.section = (uint32_t)(section - check->reading->sections), .line = section->line,
                                               .is_added = strcmp(section->name, ADDED_NODE) == 0};
}

/** Any section but a node's. */
static void check_section(struct check *check, const struct section *section)
{
    uint32_t *first = &check->section_line[section->kind];
    if (section->title)
        problems_add(check->problems, section->line, "section %s has no title: write %s { KEY = VALUE ... }", section->name, section->name);
    else if (*first)
        problems_add(check->problems, section->line, "section %s is given twice, first on line %u: put its keys into one", section->name, *first);
    else
        *first = section->line;
}

static const struct config_endpoint *address_of(const struct map_node *node, size_t which)
{
    return (const void *)((const char *)&node->node + addresses[which].offset);
}

/** Two addresses that must differ, and do not. */
static void check_pair(struct check *check, uint32_t i, size_t of_i, uint32_t j, size_t of_j)
{
    const struct map_node *a = &check->map[i], *b = &check->map[j];
    uint32_t a_line = a->address_line[of_i], b_line = b->address_line[of_j];
    const struct config_endpoint *b_end = address_of(b, of_j);
    if (!a_line || !b_line || strcmp(address_of(a, of_i)->text, b_end->text) != 0)
        return;
    char text[128];
    text_escape(text, sizeof text, b_end->text, strlen(b_end->text));
    problems_add(check->problems, b_line, "node %u %s = %s is already the %s of node %u (line %u): give each a host or a port of its own", j,
                 addresses[of_j].name, text, addresses[of_i].name, i, a_line);
}

static void check_addresses(struct check *check)
{
    size_t kinds = check->reader == CHECK_FOR_CLIENT ? SECOND_ADDRESS : ADDRESSES;
    for (uint32_t j = 0; j < GRID_NODES_MAX; j++) {
        for (uint32_t i = 0; check->map[j].line && i < j; i++)
            for (size_t pair = 0; pair < kinds * kinds; pair++)
                check_pair(check, i, pair % kinds, j, pair / kinds);
        for (size_t pair = 0; pair < kinds * kinds; pair++)
            if (pair % kinds < pair / kinds)
                check_pair(check, j, pair % kinds, j, pair / kinds);
    }
}

static void check_missing_nodes(struct check *check, uint32_t nodes, uint32_t nodes_line)
{
    uint32_t missing = 0, first = 0;
    for (uint32_t i = nodes; i-- > 0;) {
        if (!check->map[i].line) {
            missing++;
            first = i;
        }
    }
    if (missing == 1)
        problems_add(check->problems, nodes_line, "nodes = %u, but there is no node %u: add node %u { address = \"HOST:PORT\" }, or correct nodes",
                     nodes, first, first);
    else if (missing > 1)
        problems_add(check->problems, nodes_line,
                     "nodes = %u, but %u of them are missing, the first is node %u: add node %u { address = \"HOST:PORT\" } ..., or correct nodes",
                     nodes, missing, first, first);
}

static void check_added_node(struct check *check, uint32_t number, uint32_t nodes_line)
{
    uint32_t nodes = check->config->nodes, line = check->map[number].line;
    if (number < nodes)
        problems_add(check->problems, line,
                     "added_node %u is among the first %u nodes (line %u: nodes = %u): nodes does not count added nodes, so keep the value that the grid "
                     "began with, and number them from there", number, nodes, nodes_line, nodes);
    else if (number > nodes && !check->map[number - 1].line && check->reading->complete)
        problems_add(check->problems, line, "added_node %u leaves a gap, since there is no added_node %u: number the added nodes from %u on, in order",
                     number, number - 1, nodes);
}

/** Returns the number of nodes in the file, including added ones. */
static uint32_t count_listed_nodes(const struct check *check)
{
    uint32_t count = check->config->nodes;
    while (count < GRID_NODES_MAX && check->map[count].is_added)
        count++;
    return count;
}

static void check_map(struct check *check)
{
    uint32_t nodes = check->config->nodes, nodes_line = given_root(check, "nodes")->line;
    bool nodes_known = given_root(check, "nodes")->valid;
    for (uint32_t i = 0; i < GRID_NODES_MAX; i++) {
        struct map_node *node = &check->map[i];
        if (!node->line)
            continue;
        if (nodes_known && node->is_added)
            check_added_node(check, i, nodes_line);
        else if (nodes_known && i >= nodes)
            problems_add(check->problems, node->line,
                         "node %u is outside a grid of %u nodes (line %u: nodes = %u): number the nodes from 0 to %u, or correct nodes. To add it to a "
                         "grid that has data, write added_node %u instead", i, nodes, nodes_line, nodes, nodes - 1, i);
    }
    if (nodes_known && check->reading->complete && !check->has_capitals)
        check_missing_nodes(check, nodes, nodes_line);
    check_addresses(check);
}

/** Each node section must have an address; a wrong one has been told. */
static void check_node_keys(struct check *check)
{
    bool has_address[GRID_NODES_MAX] = {false};
    for (size_t i = 0; i < check->reading->setting_count; i++) {
        const struct setting *setting = &check->reading->settings[i];
        struct map_node *node = setting->key && setting->key->section == SECTION_NODE && setting->key->required ? node_of(check, setting->section) : NULL;
        if (node)
            has_address[node - check->map] = true;
    }
    for (uint32_t i = 0; i < GRID_NODES_MAX; i++) {
        if (check->map[i].line && !has_address[i] && !check->has_capitals)
            problems_add(check->problems, check->map[i].line, "node %u has no address: add address = \"HOST:PORT\"", i);
    }
}

/* ---- names that the schema does not have ---- */

/** Clients take a name that they do not know for a server's, unless it is theirs but for the case of letters. */
static bool concerns(const struct check *check, enum schema_section section, const char *name, bool is_section)
{
    if (check->reader != CHECK_FOR_CLIENT)
        return true;
    if (is_section)
        return strcasecmp(name, schema_section_name(SECTION_NODE)) == 0 || strcasecmp(name, schema_section_name(SECTION_SERVER)) == 0 ||
               strcasecmp(name, schema_section_name(SECTION_SECURITY)) == 0 || strcasecmp(name, ADDED_NODE) == 0;
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        if (schema_keys[i].client && schema_keys[i].section == section && strcasecmp(schema_keys[i].name, name) == 0)
            return true;
    }
    return false;
}

static bool has_capitals(const char *name)
{
    return strpbrk(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != NULL;
}

static void check_unknown_key(struct check *check, const struct setting *setting)
{
    enum schema_section section = setting->section == IN_ROOT ? SECTION_ROOT : check->reading->sections[setting->section].kind;
    if (section == SECTION_UNKNOWN || !concerns(check, section, setting->name, false))
        return;
    char quoted[TEXT_QUOTE_BYTES], hint[ERR_TEXT_BYTES - TEXT_QUOTE_BYTES - 64];
    check->has_capitals |= has_capitals(setting->name);
    text_quote(setting->name, quoted);
    if (section == SECTION_ROOT && schema_find_section(setting->name) != SECTION_UNKNOWN) {
        problems_add(check->problems, setting->name_line, "%s is a section: write %s { KEY = VALUE ... }", quoted,
                     schema_section_form(schema_find_section(setting->name)));
        return;
    }
    schema_suggest(section, setting->name, false, hint, sizeof hint);
    if (section == SECTION_ROOT)
        problems_add(check->problems, setting->name_line, "unknown key %s: %s", quoted, hint);
    else
        problems_add(check->problems, setting->name_line, "unknown key %s in section %s: %s", quoted, schema_section_name(section), hint);
}

static void check_unknown_section(struct check *check, const struct section *section)
{
    if (!concerns(check, SECTION_ROOT, section->name, true))
        return;
    char quoted[TEXT_QUOTE_BYTES], hint[ERR_TEXT_BYTES - TEXT_QUOTE_BYTES - 64];
    check->has_capitals |= has_capitals(section->name);
    text_quote(section->name, quoted);
    if (schema_find_key(SECTION_ROOT, section->name))
        problems_add(check->problems, section->name_line, "%s needs a value: write %s = VALUE", quoted, section->name);
    else
        problems_add(check->problems, section->name_line, "unknown section %s: %s", quoted,
                     schema_suggest(SECTION_ROOT, section->name, true, hint, sizeof hint));
}

/* ---- users ---- */

/** user: NULL if the section's name is wrong, which has been told. */
static bool set_of_user(struct check *check, const struct setting *setting, struct config_user *user)
{
    struct config_user nobody;
    uint64_t count = 0;
    user = user ? user : &nobody;
    switch (setting->key->kind) {
    case KIND_COUNT:
        if (!parse_number(check, setting, &count))
            return false;
        user->max_names = (uint32_t)count;
        return true;
    case KIND_FLAG:
        return set_flag(check, setting, (bool *)((char *)user + setting->key->offset));
    case KIND_SERIAL:
        return users_parse_serial(setting->value, user->serial) ||
               wrong_value(check, setting, "is no serial number: write the hexadecimal digits that mcomp cert list shows");
    default:
        return true; /* check_rights() parses the rest, once the size of the grid is known */
    }
}

static void check_rights(struct check *check)
{
    bool known = given_root(check, "segment_size")->valid && given_root(check, "nodes")->valid;
    uint64_t grid_bytes = known ? check->config->segment_size * count_listed_nodes(check) : 0;
    char what[ERR_TEXT_BYTES], label[LABEL_BYTES];
    for (size_t i = 0; i < check->reading->setting_count; i++) {
        const struct setting *setting = &check->reading->settings[i];
        struct config_user *user = setting->key && !setting->refused ? users_find(&check->users, setting->section) : NULL;
        if (user && !users_parse_right(user, setting, grid_bytes, what, sizeof what))
            problems_add(check->problems, setting->line, "%s: %s", label_of(check, setting, label), what);
    }
    if (check->reading->complete)
        users_check_limits(&check->users, check->reading, check->problems);
}

/** Rights that nobody checks would be worse than none. */
static void check_users(struct check *check)
{
    check_rights(check);
    if (check->users.count > 0 && !check->config->security.on)
        problems_add(check->problems, check->users.item[0].line,
                     "user \"%s\" has no effect without a section security, and everybody may do everything: add security { }, or remove the users",
                     check->users.item[0].name);
    users_move(&check->users, check->config, check->problems);
}

/* ---- the whole ---- */

static bool set_value(struct check *check, const struct setting *setting)
{
    if (setting->key->section == SECTION_USER)
        return set_of_user(check, setting, users_find(&check->users, setting->section));
    char *field = (char *)check->config + setting->key->offset;
    switch (setting->key->kind) {
    case KIND_GRID:
        return set_grid(check, setting);
    case KIND_COUNT:
    case KIND_BYTES:
    case KIND_TIME:
        return set_number(check, setting);
    case KIND_FLAG:
        return set_flag(check, setting, (bool *)field);
    case KIND_CHOICE:
        return set_choice(check, setting, field);
    case KIND_PATH:
        return set_path(check, setting, field, true);
    case KIND_ENDPOINT:
        return set_endpoint(check, setting);
    case KIND_SERIALS:
        return users_parse_serials(setting->value, field) ||
               wrong_value(check, setting, "is no list of serial numbers: write the hexadecimal digits that mcomp cert list shows, separated by commas; "
                           "for more than 64, make a new authority");
    case KIND_RANGES:
    case KIND_SERIAL:
    case KIND_PATTERNS:
    case KIND_QUOTA:
        break; /* of users */
    }
    return false;
}

static void check_setting(struct check *check, const struct setting *setting)
{
    struct given *given = &check->given[key_index(setting->key)];
    /* A second section of one kind has been told, except to clients. */
    if (given->line && (given->section == setting->section || (check->reader == CHECK_FOR_CLIENT && !schema_has_title(setting->key->section)))) {
        char label[LABEL_BYTES];
        problems_add(check->problems, setting->line, "%s is given twice, first on line %u: keep one of them",
                     label_of(check, setting, label), given->line);
        return;
    }
    bool valid = !setting->refused && set_value(check, setting);
    *given = (struct given){.line = setting->line, .section = setting->section, .valid = valid};
}

/** The same for a client and what concerns servers only: what is wrong is as good as not given. */
static void try_setting(struct check *check, const struct setting *setting)
{
    struct problems ignored = {0}, *problems = check->problems;
    check->problems = &ignored;
    check_setting(check, setting);
    check->problems = problems;
    problems_free(&ignored);
    struct given *given = &check->given[key_index(setting->key)];
    if (!given->valid)
        *given = (struct given){0};
}

static void check_items(struct check *check)
{
    const struct reading *reading = check->reading;
    for (size_t i = 0; i < reading->section_count; i++) {
        const struct section *section = &reading->sections[i];
        check->config->security.on |= section->kind == SECTION_SECURITY;
        if (section->kind == SECTION_UNKNOWN)
            check_unknown_section(check, section);
        else if (section->kind == SECTION_NODE)
            check_node(check, section);
        else if (check->reader != CHECK_FOR_CLIENT && section->kind != SECTION_USER)
            check_section(check, section);
    }
    for (size_t i = 0; i < reading->setting_count; i++) {
        const struct setting *setting = &reading->settings[i];
        uint32_t retired = setting->section == IN_ROOT ? retired_find(setting->name, setting->value) : 0;
        if (retired)
            check->config->retired |= retired;
        else if (!setting->key)
            check_unknown_key(check, setting);
        else if (check->reader == CHECK_FOR_CLIENT && !setting->key->client)
            try_setting(check, setting);
        else
            check_setting(check, setting);
    }
}

/** Values for what the file does not give. */
static void set_initial(struct check *check)
{
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const struct schema_key *key = &schema_keys[i];
        if (check->given[i].line || schema_has_title(key->section) || key->required)
            continue;
        char *field = (char *)check->config + key->offset;
        uint32_t count = (uint32_t)key->initial;
        char path[32];
        switch (key->kind) {
        case KIND_COUNT:
        case KIND_CHOICE:
            memcpy(field, &count, sizeof count);
            break;
        case KIND_BYTES:
        case KIND_TIME:
            memcpy(field, &key->initial, sizeof key->initial);
            break;
        case KIND_FLAG:
            *(bool *)field = count != 0;
            break;
        case KIND_PATH:
            snprintf(path, sizeof path, "%s", key->initial_path);
            set_path(check, &(struct setting){.key = key, .value = path, .section = IN_ROOT, .line = 1}, field, false);
            break;
        case KIND_GRID:
        case KIND_ENDPOINT:
        case KIND_RANGES:
        case KIND_SERIAL:
        case KIND_SERIALS:
        case KIND_PATTERNS:
        case KIND_QUOTA:
            break;
        }
    }
}

static void check_missing_keys(struct check *check)
{
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const struct schema_key *key = &schema_keys[i];
        if (key->section == SECTION_ROOT && key->required && !check->given[i].line)
            problems_add(check->problems, check->reading->lines, "%s is missing: add %s = %s", key->name, key->name, key->example);
    }
}

/** Cut to what makes sense for the segment, or make it half of that. */
static void settle_preserve_limit(struct check *check)
{
    struct config *config = check->config;
    uint64_t least = CONFIG_PRESERVE_PAGES_MIN * PAGE_BYTES, *limit = &config->snapshot.preserve_limit;
    if (!check->given[key_index(schema_find_key(SECTION_SNAPSHOT, "preserve_limit"))].line)
        *limit = config->segment_size / 2 > least ? config->segment_size / 2 : least;
    if (*limit > config->segment_size)
        *limit = config->segment_size;
    *limit -= *limit % PAGE_BYTES;
}

/** Tests have one machine, and need not lose a majority of three. */
static bool may_be_few(void)
{
    const char *few = getenv(CONFIG_FEW_NODES);
    return few && strcmp(few, "1") == 0;
}

/** What two copies need. A majority of the processes that decide must survive the loss of a machine. */
static void check_two_copies(struct check *check)
{
    const struct config *config = check->config;
    const struct given *nodes = given_root(check, "nodes");
    if (nodes->valid && config->nodes < 3 && !may_be_few())
        problems_add(check->problems, nodes->line,
                     "nodes = %u: copies = 2 needs at least 3 nodes, on 3 machines, since two machines cannot tell a dead partner from a broken network: write "
                     "nodes = 3 and smaller segments, or copies = 1", config->nodes);
    if (config->server.second_metrics_port != 0 && config->server.second_metrics_port == config->server.metrics_port)
        problems_add(check->problems, check->given[key_index(schema_find_key(SECTION_SERVER, "second_metrics_port"))].line,
                     "server.second_metrics_port = %u is the metrics_port, too, and a machine has processes of both kinds: write another port",
                     config->server.metrics_port);
    for (const struct map_node *node = check->map; node < check->map + GRID_NODES_MAX; node++)
        if (node->line && !node->address_line[SECOND_ADDRESS])
            problems_add(check->problems, node->line, "node %u has no second_address, which copies = 2 needs: add second_address = \"HOST:PORT\"",
                         (unsigned)(node - check->map));
}

/** Requires an outside address of every server if any process has one, since a client that uses them must reach all nodes. */
static void check_outside_addresses(struct check *check)
{
    const struct map_node *end = check->map + GRID_NODES_MAX;
    bool has_any = false;
    for (const struct map_node *node = check->map; node < end; node++)
        for (size_t i = CONFIG_PROCESSES; i < ADDRESSES; i++)
            has_any |= node->address_line[i] != 0;
    for (const struct map_node *node = check->map; has_any && node < end; node++) {
        for (enum config_process process = 0; node->line && process < CONFIG_PROCESSES; process++) {
            const char *name = addresses[CONFIG_PROCESSES + process].name;
            bool is_server = process == CONFIG_HOME || (process == CONFIG_SECOND && check->config->copies > 1);
            if (is_server && !node->address_line[CONFIG_PROCESSES + process])
                problems_add(check->problems, node->line, "node %u has no %s, but outside clients must reach every server: add %s = \"HOST:PORT\"",
                             (unsigned)(node - check->map), name, name);
        }
    }
}

/** Refuses unsafe combinations, and a journal that is too small. */
static void check_journal(struct check *check)
{
    struct config *config = check->config;
    const struct given *mode = given_root(check, "journal"), *bytes = given_root(check, "journal_size"), *loss = given_root(check, "on_loss");
    uint64_t least = config_journal_bytes_min(config->segment_size, config->server.max_message);
    if (config->journal.mode == CONFIG_JOURNAL_1S && given_root(check, "nodes")->valid && count_listed_nodes(check) > 1 && config->copies == 1 && !loss->line)
        problems_add(check->problems, mode->line,
                     "journal = \"1s\" with %u nodes needs on_loss: if one of them loses power, its journal may lack a second that the others know of. Write "
                     "on_loss = \"journal\" to let it go on with that, or on_loss = \"ask\" to decide when it happens", count_listed_nodes(check));
    if (config->on_loss == CONFIG_ON_LOSS_JOURNAL && config->journal.mode == CONFIG_JOURNAL_OFF)
        problems_add(check->problems, loss->line, "on_loss = \"journal\" needs a journal: write journal = \"1s\" or \"always\"");
    if (config->journal.mode == CONFIG_JOURNAL_1S && config->copies > 1)
        problems_add(check->problems, mode->line,
                     "journal = \"1s\" and copies = 2 cannot be combined: after a power cut, a copy that lacks the last second could overwrite the complete "
                     "one. Write journal = \"always\"");
    if (given_root(check, "segment_size")->valid && bytes->valid && config->journal.bytes < least)
        problems_add(check->problems, bytes->line,
                     "journal_size = %llu bytes do not hold the data of a node and its changes: write at least %llu, which is 5 * segment_size and room for "
                     "messages, or leave it out", (unsigned long long)config->journal.bytes, (unsigned long long)least);
    if (!bytes->line)
        config->journal.bytes = least;
}

static void check_sums(struct check *check)
{
    struct config *config = check->config;
    const struct given *size = given_root(check, "segment_size"), *nodes = given_root(check, "nodes");
    uint32_t listed = count_listed_nodes(check);
    if (size->valid && nodes->valid && config->segment_size > (uint64_t)INT64_MAX / listed)
        problems_add(check->problems, size->line,
                     "segment_size = %llu bytes on %u nodes are more than 2^63-1 bytes: write at most %llu",
                     (unsigned long long)config->segment_size, listed,
                     (unsigned long long)((uint64_t)INT64_MAX / listed / PAGE_BYTES * PAGE_BYTES));
    /* One request lies inside one segment, so that a longer limit cannot be reached. */
    if (size->valid && config->server.max_message > config->segment_size)
        config->server.max_message = config->segment_size;
    if (size->valid)
        settle_preserve_limit(check);
    const struct given *buffers = &check->given[key_index(schema_find_key(SECTION_SERVER, "max_buffers"))];
    const struct given *message = &check->given[key_index(schema_find_key(SECTION_SERVER, "max_message"))];
    uint64_t least = config->server.max_message + FRAME_OVERHEAD_BYTES;
    bool both_sound = (buffers->valid || !buffers->line) && (message->valid || !message->line);
    if (check->reader != CHECK_FOR_CLIENT && both_sound && config->server.max_buffers < least)
        problems_add(check->problems, buffers->line ? buffers->line : message->line,
                     "server.max_buffers = %llu bytes do not hold one message of server.max_message = %llu bytes: write max_buffers = %llu or more",
                     (unsigned long long)config->server.max_buffers, (unsigned long long)config->server.max_message,
                     (unsigned long long)least);
}

/** Allocates config->node, config->growth and config->address_table. Returns false if out of memory. */
static bool allocate_nodes(struct config *config, uint32_t listed)
{
    /* The array never moves, so readers need no lock. Its unused pages are never touched. */
    config->node = calloc(GRID_NODES_MAX, sizeof *config->node);
    config->growth = calloc(1, sizeof *config->growth);
    config->address_table = config_address_table_create();
    if (!config->node || !config->growth || !config->address_table)
        return false;
    atomic_init(&config->growth->listed, listed);
    atomic_init(&config->growth->joined, config->nodes);
    return true;
}

enum mcomp_status check_settings(struct config *config, const struct reading *reading, enum check_for reader, struct problems *problems, struct err *err)
{
    struct check *check = calloc(1, sizeof *check);
    if (!check)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    check->config = config; /* field by field, which leaves the unused pages of the map untouched */
    check->reading = reading;
    check->problems = problems;
    check->reader = reader;
    enum mcomp_status status = reader == CHECK_FOR_CLIENT ? MCOMP_OK : users_read(&check->users, reading, problems, err);
    check_items(check);
    set_initial(check);
    check_map(check);
    check_node_keys(check);
    if (reading->complete && !check->has_capitals)
        check_missing_keys(check);
    check_sums(check);
    if (reader != CHECK_FOR_CLIENT) {
        check_journal(check);
        check_outside_addresses(check);
        if (check->config->copies > 1)
            check_two_copies(check);
    }
    check_users(check);
    if (status == MCOMP_OK && problems->count == 0) {
        if (!allocate_nodes(config, count_listed_nodes(check)))
            status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        for (uint32_t i = 0; status == MCOMP_OK && i < config_listed_nodes(config); i++) {
            const struct node_settings *node = &check->map[i].node;
            config->node[i] = node->inside;
            if (node->outside.address.port && !config_set_addresses(config, i, true, &node->outside))
                status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        }
    }
    users_free(&check->users);
    free(check);
    return status;
}
