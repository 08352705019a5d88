/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves host names without blocking, for handles whose queue runs on a server's event loop (impersonation.h).
 *
 *  The process remembers the last addresses of each name, also while the name does not resolve, and refreshes them on a
 *  short-lived thread whenever they are asked for. Each name has its own thread, so one that hangs delays no other.
 *  Nobody waits for a thread: a connection just tries again after its backoff. */
#ifndef CLIENT_CONN_RESOLVER_H
#define CLIENT_CONN_RESOLVER_H

#include "config/config.h"

#define RESOLVER_ADDRESSES_MAX 8u

/** Like config_resolve(), but never blocks. Sets *is_stale if the name service has not confirmed the addresses lately,
 *  and otherwise leaves it. Thread-safe. Errors: UNAVAILABLE if no address is known yet; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status resolver_find(const struct config_endpoint *endpoint, struct sockaddr_storage *out,
                                           socklen_t *out_len, size_t max, size_t *count, bool *is_stale,
                                           struct err *err);

#endif
