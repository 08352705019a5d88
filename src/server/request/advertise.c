/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/advertise.h"

#include <string.h>

#include "base/crc32c.h"
#include "config/addresses.h"

/** Returns a process's outside address if the process exists and has one, or else its inside address. */
static char *choose_address(const struct config_node *inside, const struct config_node *outside,
                            enum config_process process)
{
    bool has_both = outside && config_endpoint_of(outside, process)->port && config_endpoint_of(inside, process)->port;
    return config_endpoint_of(has_both ? outside : inside, process)->text;
}

Mcomp__V1__AddedNode advertise_node(const struct config *config, uint32_t node, bool is_outside)
{
    const struct config_node *inside = config_addresses(config, node);
    const struct config_node *outside = is_outside ? config_outside_addresses(config, node) : NULL;
    Mcomp__V1__AddedNode result = MCOMP__V1__ADDED_NODE__INIT;
    result.address = choose_address(inside, outside, CONFIG_HOME);
    result.snapshot_address = choose_address(inside, outside, CONFIG_HOME_SNAPSHOT);
    result.second_address = choose_address(inside, outside, CONFIG_SECOND);
    result.second_snapshot_address = choose_address(inside, outside, CONFIG_SECOND_SNAPSHOT);
    return result;
}

uint32_t advertise_hash(const struct config *config, bool is_outside)
{
    uint32_t hash = 0;
    for (uint32_t node = 0; node < config_node_count(config); node++) {
        const Mcomp__V1__AddedNode addresses = advertise_node(config, node, is_outside);
        hash = crc32c(hash, addresses.address, strlen(addresses.address) + 1);
        hash = crc32c(hash, addresses.second_address, strlen(addresses.second_address) + 1);
    }
    return hash ? hash : 1;
}

void advertise_location(const struct config *config, const Mcomp__V1__StatusQuery *query, bool is_outside,
                        struct advertised_location *storage, Mcomp__V1__StatusResult *result)
{
    if (!query->locate_plus_one)
        return;
    const Mcomp__V1__AddedNode own = advertise_node(config, result->node, is_outside);
    storage->message = (Mcomp__V1__NodeLocation)MCOMP__V1__NODE_LOCATION__INIT;
    storage->message.own_address = result->second_process ? own.second_address : own.address;
    storage->message.addresses_hash = advertise_hash(config, is_outside);
    if (query->locate_plus_one <= config_node_count(config)) {
        storage->addresses = advertise_node(config, query->locate_plus_one - 1, is_outside);
        storage->message.addresses = &storage->addresses;
    }
    result->location = &storage->message;
}
