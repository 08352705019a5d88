/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/machines.h"

#include <strings.h>

#include "config/addresses.h"

uint32_t machines_find(const struct machines *machines, const char *host)
{
    for (uint32_t i = 0; i < machines->count; i++)
        if (strcasecmp(machines->host[i], host) == 0)
            return i;
    return NO_MACHINE;
}

void machines_from_hosts(struct machines *machines, const char *const *hosts, uint32_t nodes)
{
    machines->count = 0;
    machines->nodes = nodes;
    for (uint32_t side = 0; side < 2; side++) {
        for (uint32_t node = 0; node < nodes; node++) {
            const char *host = hosts[2 * node + side];
            uint32_t index = machines_find(machines, host);
            if (index == NO_MACHINE && host[0]) {
                index = machines->count++;
                snprintf(machines->host[index], CONFIG_HOST_BYTES, "%s", host);
            }
            machines->of[node][side] = index;
        }
    }
}

void machines_from_config(struct machines *machines, const struct config *config)
{
    const char *hosts[MACHINES_MAX] = {NULL};
    const uint32_t nodes = config_listed_nodes(config);
    for (uint32_t i = 0; i < 2 * nodes; i++)
        hosts[i] = config_endpoint_of(config_addresses(config, i / 2), i % 2 ? CONFIG_SECOND : CONFIG_HOME)->host;
    machines_from_hosts(machines, hosts, nodes);
}
