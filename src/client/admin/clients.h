/* SPDX-License-Identifier: Apache-2.0 */
/** The list of a node's connections, with the fields for which the public struct mcomp_client has no room. */
#ifndef CLIENT_ADMIN_CLIENTS_H
#define CLIENT_ADMIN_CLIENTS_H

#include <stdbool.h>

#include "mcomp_look.h"

/** A connection's relation to the gRPC gateway, as in message ConnectedClient. */
struct client_origin {
    bool is_grpc;
    char via[24];
};

/** Like mcomp_node_clients(), and also fills the same number of `origins`, unless that is NULL. */
MCOMP_MUST_CHECK enum mcomp_status clients_list(struct mcomp *grid, uint32_t node, uint64_t after,
                                                struct mcomp_client *list, struct client_origin *origins,
                                                size_t capacity, size_t *count, uint32_t timeout_ms,
                                                struct mcomp_error *error);

#endif
