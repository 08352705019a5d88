/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of a configuration that change while a program runs: added nodes, the node count, and addresses. */
#include "config/config.h"

#include <stdlib.h>
#include <string.h>

#include "config/addresses.h"

void config_set_added_node(const struct config *config, uint32_t node, const struct config_node *addresses)
{
    MC_ASSERT(node >= config_node_count(config) && node <= config_listed_nodes(config) && node < GRID_NODES_MAX);
    /* an added node's own processes may already be reading it */
    if (memcmp(&config->node[node], addresses, sizeof *addresses) != 0)
        config->node[node] = *addresses;
    if (node == config_listed_nodes(config))
        atomic_store(&config->growth->listed, node + 1);
}

void config_raise_node_count(const struct config *config, uint32_t count)
{
    MC_ASSERT(count <= config_listed_nodes(config));
    uint32_t known = config_node_count(config);
    while (known < count && !atomic_compare_exchange_weak(&config->growth->joined, &known, count))
        continue;
}

void config_copy_added_nodes(const struct config *to, const struct config *from)
{
    uint32_t count = config_node_count(from);
    for (uint32_t node = config_listed_nodes(to); node < count; node++)
        config_set_added_node(to, node, &from->node[node]);
    config_raise_node_count(to, count);
}

bool config_copy_for_client(struct config *to, const struct config *from)
{
    uint32_t count = config_node_count(from);
    *to = *from;
    to->user = NULL;
    to->users = 0;
    to->address_table = NULL;
    config_follow_addresses(to, from);
    to->node = calloc(GRID_NODES_MAX, sizeof *to->node);
    to->growth = calloc(1, sizeof *to->growth);
    if (!to->node || !to->growth)
        return false;
    memcpy(to->node, from->node, count * sizeof *to->node);
    atomic_init(&to->growth->listed, count);
    atomic_init(&to->growth->joined, count);
    return true;
}

static bool reload_node(const struct config *running, uint32_t node, const struct config_node *fresh)
{
    struct config_node merged = *config_addresses(running, node);
    bool has_moved = false;
    for (enum config_process process = 0; process < CONFIG_PROCESSES; process++) {
        struct config_endpoint *old = config_endpoint_of(&merged, process);
        const struct config_endpoint *now = config_endpoint_of(fresh, process);
        if (old->port && now->port && strcmp(old->text, now->text) != 0) {
            *old = *now;
            has_moved = true;
        }
    }
    return !has_moved || config_set_addresses(running, node, false, &merged);
}

bool config_reload_addresses(const struct config *running, const struct config *fresh)
{
    if (strcmp(fresh->grid, running->grid) != 0 || fresh->segment_size != running->segment_size ||
        fresh->nodes != running->nodes)
        return true;
    for (uint32_t node = 0; node < config_listed_nodes(fresh); node++) {
        const struct config_node *outside = config_outside_addresses(fresh, node);
        if (outside && !config_set_addresses(running, node, true, outside))
            return false;
        if (node < config_node_count(running) && !reload_node(running, node, &fresh->node[node]))
            return false;
    }
    return true;
}
