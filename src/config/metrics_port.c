/* SPDX-License-Identifier: Apache-2.0 */
#include "config/metrics_port.h"

#include <string.h>

static const char *host_of(const struct config *config, uint32_t node, bool second)
{
    return second ? config->node[node].second_address.host : config->node[node].address.host;
}

static bool needs_spare_port(const struct config *config, uint32_t node, bool second, bool is_supervised)
{
    for (uint32_t earlier = 0; (node >= config->nodes || is_supervised) && earlier < node; earlier++)
        if (strcmp(host_of(config, earlier, second), host_of(config, node, second)) == 0)
            return true;
    return false;
}

uint32_t config_metrics_port(const struct config *config, uint32_t node, bool second, bool is_supervised)
{
    const uint32_t configured[] = {config->server.metrics_port, config->server.second_metrics_port};
    if (!configured[second] || !needs_spare_port(config, node, second, is_supervised))
        return configured[second];
    uint32_t port = configured[configured[1] > configured[0]];
    for (uint32_t i = 0; i <= 2 * node + second && port < UINT16_MAX; i++)
        port += strcmp(host_of(config, i / 2, i % 2), host_of(config, node, second)) == 0 &&
                needs_spare_port(config, i / 2, i % 2, is_supervised);
    return port;
}
