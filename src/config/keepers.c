/* SPDX-License-Identifier: Apache-2.0 */
#include "config/keepers.h"

#include <string.h>

#include "config/addresses.h"

#define KEEPERS_MIN 3u

static bool is_home(const struct config *config, uint32_t node, const char *host)
{
    return strcmp(config_addresses(config, node)->address.host, host) == 0;
}

static bool is_first_on_machine(const struct config *config, uint32_t node)
{
    for (uint32_t i = 0; i < node; i++)
        if (is_home(config, i, config_addresses(config, node)->address.host))
            return false;
    return true;
}

bool config_keeps_snapshots(const struct config *config, const char *host)
{
    uint32_t left = config->snapshot.copies < KEEPERS_MIN ? KEEPERS_MIN : config->snapshot.copies + 1;
    for (uint32_t node = 0; node < config_listed_nodes(config) && left > 0; node++) {
        if (is_home(config, node, host))
            return true;
        left -= is_first_on_machine(config, node);
    }
    /* If too few machines have home processes, the others are needed as well. */
    return left > 0 || strcmp(config_addresses(config, 0)->second_address.host, host) == 0;
}

uint32_t config_snapshot_deputy(const struct config *config)
{
    const struct config_node *leader = config_addresses(config, 0);
    for (uint32_t node = 1; !config->snapshot.shared && node < config_node_count(config); node++)
        if (!is_home(config, node, leader->address.host) && !is_home(config, node, leader->second_address.host))
            return node;
    return 0;
}
