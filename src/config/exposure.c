/* SPDX-License-Identifier: Apache-2.0 */
#include "config/exposure.h"

#include "config/addresses.h"
#include "config/own_address.h"

enum mcomp_status exposure_refuse(const struct config *config, const char *address, struct err *err)
{
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "without TLS, every machine that reaches %s could read and change all data: add a section security "
                   "(see mcomp cert --help) or, if you trust them all, the line trusted_network = true to %s",
                   address, config->path);
}

/** Returns true if the process binds this outside address itself, instead of a router or proxy forwarding it. */
static bool binds_outside_address(const struct config *config, const struct config_endpoint *outside)
{
    bool is_local;
    return outside->port && !config->outside_port_offset && config_check_own_address(outside, &is_local) && is_local;
}

/** Returns an address at which other machines could reach the process, or NULL. */
static const struct config_endpoint *find_public_address(const struct config *config, uint32_t node,
                                                         enum config_process process,
                                                         const struct config_endpoint *listen_at)
{
    const struct config_endpoint *own = config_endpoint_of(&config->node[node], process);
    const struct config_node *outside = config_outside_addresses(config, node);
    if (!own->port)
        return NULL;
    if (!config_resolves_to_loopback(listen_at ? listen_at : own))
        return listen_at ? listen_at : own;
    const struct config_endpoint *other = outside ? config_endpoint_of(outside, process) : NULL;
    return other && binds_outside_address(config, other) && !config_resolves_to_loopback(other) ? other : NULL;
}

enum mcomp_status exposure_check(const struct config *config, const struct config_endpoint *listen_at, struct err *err)
{
    enum config_process end = config->copies > 1 ? CONFIG_PROCESSES : CONFIG_SECOND;
    for (uint32_t node = 0; !exposure_is_allowed(config) && node < config_listed_nodes(config); node++) {
        for (enum config_process process = 0; process < end; process++) {
            const struct config_endpoint *address = find_public_address(config, node, process, listen_at);
            if (address)
                return exposure_refuse(config, address->text, err);
        }
    }
    return MCOMP_OK;
}
