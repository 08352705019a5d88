/* SPDX-License-Identifier: Apache-2.0 */
/** The addresses that a server reports to a client. They depend on whether it connected to the outside port. */
#ifndef SERVER_REQUEST_ADVERTISE_H
#define SERVER_REQUEST_ADVERTISE_H

#include "config/config.h"
#include "net/wire/wire.h"

/** Returns the addresses of a listed node. The strings are borrowed from the configuration. */
Mcomp__V1__AddedNode advertise_node(const struct config *config, uint32_t node, bool is_outside);

/** Returns NodeLocation.addresses_hash. */
uint32_t advertise_hash(const struct config *config, bool is_outside);

/** Storage for StatusResult.location. */
struct advertised_location {
    Mcomp__V1__NodeLocation message;
    Mcomp__V1__AddedNode addresses;
};

/** Sets result->location if the query requests it. result->node and result->second_process must be set. */
void advertise_location(const struct config *config, const Mcomp__V1__StatusQuery *query, bool is_outside,
                        struct advertised_location *storage, Mcomp__V1__StatusResult *result);

#endif
