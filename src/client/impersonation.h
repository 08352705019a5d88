/* SPDX-License-Identifier: Apache-2.0 */
/** Handles with which a node acts for a user: the per-user clients of the gRPC gateway.
 *
 *  Such a handle connects with the node's certificate, and sends Impersonate on each connection before any other
 *  request, so the nodes apply the user's rights. It never reads memory directly, and its queues never block on a host
 *  name. */
#ifndef CLIENT_IMPERSONATION_H
#define CLIENT_IMPERSONATION_H

#include "client/handle.h"
#include "net/tls/context.h"

#define IMPERSONATION_URI_BYTES (GRID_NAME_BYTES_MAX + IDENTITY_NAME_BYTES_MAX + 16u)

/** The fields of the Impersonate request, for servers and snapshot processes alike. They are empty without TLS.
 *  Constant. */
struct impersonation {
    char identity[IMPERSONATION_URI_BYTES];
    char serial[2 * IDENTITY_SERIAL_BYTES_MAX + 1];
    uint64_t expiry_s;
};

/** Returns the request for a user, which the caller frees with free(), or NULL if out of memory. */
struct impersonation *impersonation_create(const struct identity *user);

/** Opens a handle with the rights of `user`, whose role is IDENTITY_NONE if `security` is NULL. Does not block, and
 *  copies `config` and `user`. `security` is the node's context, and must outlive the handle. Close the handle with
 *  mcomp_close(). Defined in grid.c.
 *  Errors: PERMISSION_DENIED if `user` is a node; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status grid_open_as(struct mcomp **grid, const struct config *config,
                                          struct tls_context *security, const struct identity *user,
                                          const struct mcomp_options *options, struct mcomp_error *error);

#endif
