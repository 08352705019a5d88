/* SPDX-License-Identifier: Apache-2.0 */
/* Warnings about settings that are valid but probably unintended. They are not errors because tests run everything on
 * one machine. */
#include <ctype.h>
#include <arpa/inet.h>
#include <string.h>

#include "base/name.h"
#include "base/text.h"
#include "config/internal.h"
#include "config/patterns.h"

#define VOTERS_MAX 5u                             /* maximum number of Raft voters; must match consensus_voters() */
#define OVERLAPS_MAX 20u                          /* maximum number of warnings about overlapping names */
#define STRUCTURE_BYTES_MIN (UINT64_C(256) << 10) /* the smallest default length that a node gives a structure */

/** Counts the nodes whose two processes have the same host name, and stores the first such node in *first. */
static uint32_t count_colocated_nodes(const struct config *config, uint32_t *first)
{
    uint32_t found = 0;
    for (uint32_t i = config_listed_nodes(config); i-- > 0;) {
        if (strcmp(config->node[i].address.host, config->node[i].second_address.host) == 0) {
            *first = i;
            found++;
        }
    }
    return found;
}

/** Returns a host that runs a majority of the voters, or NULL. */
static const char *find_majority_host(const struct config *config)
{
    uint32_t voters = config->nodes < VOTERS_MAX ? 3 : VOTERS_MAX;
    for (uint32_t i = 0; config->nodes >= voters && i < voters; i++) {
        uint32_t same = 0;
        for (uint32_t j = 0; j < voters; j++)
            same += strcmp(config->node[i].address.host, config->node[j].address.host) == 0;
        if (same > voters / 2)
            return config->node[i].address.host;
    }
    return NULL;
}

/** Returns the first node that cannot take snapshots while its second process is primary, or the number of nodes if
 *  there is none. */
static uint32_t find_node_without_second_snapd(const struct config *config)
{
    uint32_t i = 0;
    while (i < config_listed_nodes(config) &&
           (!config->node[i].snapshot_address.host[0] || config->node[i].second_snapshot_address.host[0]))
        i++;
    return i;
}

/** Counts warnings, and stores the text of the requested one. */
struct advice_collector {
    size_t requested, count;
    char *text;
};

static void PRINTF_LIKE(2, 3) add_advice(struct advice_collector *advice, const char *format, ...)
{
    if (advice->count++ != advice->requested)
        return;
    va_list args;
    va_start(args, format);
    vsnprintf(advice->text, ERR_TEXT_BYTES, format, args);
    va_end(args);
}

/** Returns the first invisible character of a text, or 0. */
static uint32_t find_invisible_char(const char *text)
{
    uint32_t code;
    for (size_t left = strlen(text), step; left > 0 && (step = text_decode(text, left, &code)) > 0;
         text += step, left -= step) {
        if (text_is_invisible(code))
            return code;
    }
    return 0;
}

static void advise_on_paths(const struct config *config, struct advice_collector *advice)
{
    for (size_t i = 0; i < SCHEMA_KEYS; i++)
        if (config->literal_paths[i / 64] >> i % 64 & 1)
            add_advice(advice, "%s.%s is %s, since ~ and $ are not replaced: write the whole path",
                       schema_section_name(schema_keys[i].section), schema_keys[i].name,
                       (const char *)config + schema_keys[i].offset);
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const char *path = (const char *)config + schema_keys[i].offset;
        uint32_t code = schema_keys[i].kind == KIND_PATH ? find_invisible_char(path) : 0;
        if (code)
            add_advice(advice,
                       "the path of %s has the invisible character U+%04X: remove it, unless it is part of the name",
                       schema_keys[i].name, code);
    }
}

static void advise_on_retired_settings(const struct config *config, struct advice_collector *advice)
{
    for (uint32_t i = 0; i < RETIRED_SETTINGS; i++) {
        const struct retired_setting *retired = &retired_settings[i];
        if (config->retired >> i & 1)
            add_advice(advice, "%s%s%s has no effect, since %s: remove the line", retired->name,
                       retired->value ? " = " : "", retired->value ? retired->value : "", retired->behaviour);
    }
}

/* ---- a server and its snapshot process ---- */

enum host_match { SAME_MACHINE, OTHER_MACHINE, UNKNOWN_MACHINE };

static bool is_loopback(const char *host)
{
    return strncmp(host, "127.", 4) == 0 || strcmp(host, "::1") == 0 || strcmp(host, "localhost") == 0;
}

static bool is_ip(const char *host)
{
    uint8_t address[16];
    return strchr(host, ':') || inet_pton(AF_INET, host, address) == 1;
}

/** Guesses from the addresses whether two hosts are the same machine. A machine may have several names: under Compose,
 *  each container has its own. */
static enum host_match compare_hosts(const char *server, const char *snapshots)
{
    if (!snapshots[0] || strcmp(server, snapshots) == 0 || (is_loopback(server) && is_loopback(snapshots)))
        return SAME_MACHINE;
    return is_ip(server) && is_ip(snapshots) ? OTHER_MACHINE : UNKNOWN_MACHINE;
}

/** Returns true if a snapshot host that differs from the server's host looks like a mistake. It does if another server
 *  runs on that host, or if some node uses one host name for both processes. */
static bool is_likely_misconfigured(const struct config *config, const char *snapshots)
{
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        const struct config_node *node = &config->node[i];
        if (strcmp(node->address.host, snapshots) == 0 || strcmp(node->address.host, node->snapshot_address.host) == 0)
            return true;
    }
    return false;
}

static void advise_on_host_pair(const struct config *config, struct advice_collector *advice, uint32_t node,
                                const struct config_endpoint *server, const struct config_endpoint *snapshots,
                                const char *second)
{
    enum host_match match = compare_hosts(server->host, snapshots->host);
    if (match == OTHER_MACHINE || (match == UNKNOWN_MACHINE && is_likely_misconfigured(config, snapshots->host)))
        add_advice(
            advice,
            "node %u has %saddress = %s and %ssnapshot_address = %s, but a snapshot process reads the memory of its server, so both must run on one machine: "
            "correct one of the addresses",
            node, second, server->text, second, snapshots->text);
}

static void advise_on_snapshot_processes(const struct config *config, struct advice_collector *advice)
{
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        const struct config_node *node = &config->node[i];
        advise_on_host_pair(config, advice, i, &node->address, &node->snapshot_address, "");
        if (config->copies > 1)
            advise_on_host_pair(config, advice, i, &node->second_address, &node->second_snapshot_address, "second_");
    }
}

/* ---- copies ---- */

static void advise_on_single_copy(const struct config *config, struct advice_collector *advice)
{
    uint32_t i = 0;
    while (i < config_listed_nodes(config) && !config->node[i].second_address.host[0])
        i++;
    if (i < config_listed_nodes(config))
        add_advice(
            advice,
            "node %u has a second_address, but there is one copy of each byte: write copies = 2, or remove second_address",
            i);
    if (config->read_lease)
        add_advice(advice,
                   "read_lease has no effect with one copy of each byte: write copies = 2, or remove read_lease");
}

static void advise_on_two_copies(const struct config *config, struct advice_collector *advice)
{
    uint32_t node = 0, pairs = count_colocated_nodes(config, &node),
             without_snapd = find_node_without_second_snapd(config);
    const char *majority = find_majority_host(config);
    if (pairs > 0)
        add_advice(
            advice,
            "node %u has address and second_address on one machine%s, so both copies are lost with it: give each node two machines",
            node, pairs > 1 ? ", and others have, too" : "");
    if (majority)
        add_advice(
            advice,
            "without %s no process can take over, since the servers that decide are then in the minority: spread the first %u nodes over more machines",
            majority, config->nodes < VOTERS_MAX ? 3 : VOTERS_MAX);
    if (without_snapd < config_listed_nodes(config))
        add_advice(
            advice,
            "node %u has no second_snapshot_address, so there are no snapshots while its second process serves it",
            without_snapd);
}

/* ---- rights by name ---- */

/** Warns if the users have write access to the same name. Returns true if so. */
static bool advise_on_shared_names(const struct config_user *a, const struct config_user *b,
                                   struct advice_collector *advice)
{
    char a_text[PATTERN_TEXT_BYTES], b_text[PATTERN_TEXT_BYTES];
    for (size_t i = 0; i < a->names.count; i++) {
        for (size_t j = 0; j < b->names.count; j++) {
            if (!patterns_overlap(&a->names.item[i], &b->names.item[j]))
                continue;
            add_advice(
                advice,
                "the names %s of user \"%s\" and %s of user \"%s\" overlap, so both can change and drop such data, and it counts against both "
                "quotas: unless they are to share it, use distinct prefixes, or read_names for one",
                patterns_format(&a->names.item[i], a_text), a->name, patterns_format(&b->names.item[j], b_text),
                b->name);
            return true;
        }
    }
    return false;
}

/** Warns of the words that have a special meaning in ranges, but not in patterns. */
static void advise_on_keywords(const struct config_user *user, const char *key, const struct config_patterns *patterns,
                               struct advice_collector *advice)
{
    const char *word = patterns->count == 1 && !patterns->item->is_prefix ? patterns->item->text : "";
    if (strcmp(word, "all") == 0 || strcmp(word, "none") == 0)
        add_advice(
            advice,
            "user \"%s\" has %s = \"%s\", which matches only the name %s: write \"*\" for all names, or remove the setting for none",
            user->name, key, word, word);
}

/** Warns of the first prefix that is longer than what a hashed name keeps. */
static void advise_on_long_prefixes(const struct config_user *user, const struct config_patterns *patterns,
                                    struct advice_collector *advice)
{
    for (size_t i = 0; i < patterns->count; i++) {
        const char *text = patterns->item[i].text;
        size_t width = !isalpha((unsigned char)*text);
        for (const char *at = text; *at; at++)
            width += *at == ':' ? 2 : 1;
        if (patterns->item[i].is_prefix && width > NAME_STEM_MAX) {
            add_advice(
                advice,
                "the pattern %s* of user \"%s\" does not match long names, of which only %u characters are stored: "
                "use a shorter prefix if the user needs such names",
                text, user->name, NAME_STEM_MAX);
            return;
        }
    }
}

static void advise_on_users(const struct config *config, struct advice_collector *advice)
{
    size_t overlaps = 0;
    for (size_t i = 0; i < config->users && advice->count <= advice->requested; i++) {
        const struct config_user *user = &config->user[i];
        advise_on_keywords(user, "names", &user->names, advice);
        advise_on_keywords(user, "read_names", &user->read_names, advice);
        advise_on_long_prefixes(user, &user->names, advice);
        advise_on_long_prefixes(user, &user->read_names, advice);
        if (user->names.count && user->quota < STRUCTURE_BYTES_MIN)
            add_advice(
                advice,
                "the quota of user \"%s\" is too small for a dictionary or queue, which takes at least 256 KiB: raise it, unless the user "
                "needs only locks and small regions",
                user->name);
        for (size_t j = i + 1; user->names.count && j < config->users && overlaps < OVERLAPS_MAX; j++)
            overlaps += advise_on_shared_names(user, &config->user[j], advice);
    }
}

bool config_advice(const struct config *config, size_t index, char text[ERR_TEXT_BYTES])
{
    struct advice_collector advice = {.requested = index, .text = text};
    advise_on_paths(config, &advice);
    advise_on_snapshot_processes(config, &advice);
    if (config->copies > 1)
        advise_on_two_copies(config, &advice);
    else
        advise_on_single_copy(config, &advice);
    advise_on_users(config, &advice);
    advise_on_retired_settings(config, &advice);
    return advice.count > index;
}
