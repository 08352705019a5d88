/* SPDX-License-Identifier: Apache-2.0 */
#include "config/compare.h"

#include <string.h>

#include "config/internal.h"

/** Compares a key's field in two instances of the struct that holds it. */
static bool differs(const struct schema_key *key, const void *left, const void *right)
{
    const void *a = (const char *)left + key->offset, *b = (const char *)right + key->offset;
    if (key->kind == KIND_GRID || key->kind == KIND_PATH)
        return strcmp(a, b) != 0;
    if (key->kind == KIND_BYTES || key->kind == KIND_TIME)
        return memcmp(a, b, sizeof(uint64_t)) != 0;
    return memcmp(a, b, key->kind == KIND_FLAG ? sizeof(bool) : sizeof(uint32_t)) != 0;
}

/** Returns true if a node's key adds or removes a process, or changes where the calling process should listen. */
static bool address_needs_restart(const struct schema_key *key, const struct config *running,
                                  const struct config *fresh, const struct config_self *self)
{
    enum config_process process =
        (enum config_process)(key->offset / sizeof(struct config_endpoint) % CONFIG_PROCESSES);
    if (config_listed_nodes(fresh) < config_node_count(running) || self->node >= config_listed_nodes(fresh))
        return key->required;
    if (key->offset >= offsetof(struct node_settings, outside)) {
        const struct config_node *outside = config_outside_addresses(fresh, self->node);
        const char *text = outside ? config_endpoint_of(outside, process)->text : "";
        bool keeps_port = running->outside_port_offset && text[0] && self->outside.port;
        return process == self->process && !keeps_port && strcmp(text, self->outside.text) != 0;
    }
    for (uint32_t i = 0; i < config_node_count(running); i++) {
        const struct config_endpoint *old = config_endpoint_of(&running->node[i], process);
        const struct config_endpoint *now = config_endpoint_of(&fresh->node[i], process);
        if (i == self->node && process == self->process ? strcmp(old->text, now->text) != 0 : !old->port != !now->port)
            return true;
    }
    return false;
}

static bool needs_restart(const struct schema_key *key, const struct config *running, const struct config *fresh,
                          const struct config_self *self)
{
    bool is_reloaded = key->section == SECTION_USER || key->section == SECTION_SECURITY;
    if (is_reloaded || (key->of_journal && fresh->journal.mode == CONFIG_JOURNAL_OFF))
        return false;
    return key->section == SECTION_NODE ? address_needs_restart(key, running, fresh, self)
                                        : differs(key, running, fresh);
}

bool config_list_changes(const struct config *running, const struct config *fresh, const struct config_self *self,
                         char list[ERR_TEXT_BYTES])
{
    list[0] = 0;
    for (const struct schema_key *key = schema_keys; key < schema_keys + SCHEMA_KEYS; key++) {
        size_t used = strlen(list);
        if (needs_restart(key, running, fresh, self))
            snprintf(list + used, ERR_TEXT_BYTES - used, "%s%s%s%s", used ? ", " : "",
                     schema_section_name(key->section), key->section == SECTION_ROOT ? "" : ".", key->name);
    }
    return list[0] != 0;
}
