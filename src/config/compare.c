/* SPDX-License-Identifier: Apache-2.0 */
#include "config/compare.h"

#include <string.h>

#include "config/internal.h"

/** Compares a key's field in two instances of the struct that holds it. */
static bool differs(const struct schema_key *key, const void *left, const void *right)
{
    const void *a = (const char *)left + key->offset, *b = (const char *)right + key->offset;
    if (key->kind == KIND_ENDPOINT)
        return strcmp(((const struct config_endpoint *)a)->text, ((const struct config_endpoint *)b)->text) != 0;
    if (key->kind == KIND_GRID || key->kind == KIND_PATH)
        return strcmp(a, b) != 0;
    if (key->kind == KIND_BYTES || key->kind == KIND_TIME)
        return memcmp(a, b, sizeof(uint64_t)) != 0;
    return memcmp(a, b, key->kind == KIND_FLAG ? sizeof(bool) : sizeof(uint32_t)) != 0;
}

static bool needs_restart(const struct schema_key *key, const struct config *running, const struct config *fresh)
{
    bool is_reloaded = key->section == SECTION_USER || key->section == SECTION_SECURITY;
    if (is_reloaded || (key->of_journal && fresh->journal.mode == CONFIG_JOURNAL_OFF))
        return false;
    if (key->section != SECTION_NODE)
        return differs(key, running, fresh);
    for (uint32_t i = 0; i < config_node_count(running); i++)
        if (i >= config_listed_nodes(fresh) || differs(key, &running->node[i], &fresh->node[i]))
            return true;
    return false;
}

bool config_list_changes(const struct config *running, const struct config *fresh, char list[ERR_TEXT_BYTES])
{
    list[0] = 0;
    for (const struct schema_key *key = schema_keys; key < schema_keys + SCHEMA_KEYS; key++) {
        size_t used = strlen(list);
        if (needs_restart(key, running, fresh))
            snprintf(list + used, ERR_TEXT_BYTES - used, "%s%s%s%s", used ? ", " : "",
                     schema_section_name(key->section), key->section == SECTION_ROOT ? "" : ".", key->name);
    }
    return list[0] != 0;
}
