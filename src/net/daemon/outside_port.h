/* SPDX-License-Identifier: Apache-2.0 */
/** The port on which a process accepts outside clients. It serves the same requests as the main port, but responses
 *  there contain the nodes' outside addresses. */
#ifndef NET_DAEMON_OUTSIDE_PORT_H
#define NET_DAEMON_OUTSIDE_PORT_H

#include "net/daemon/listener.h"

/** Adds the outside port to a listener that is bound to `listen_at`. Call it once, before accepting connections.
 *  Errors: INVALID_ARGUMENT if the settings leave no port for it; those of listener_bind(). */
MUST_CHECK enum mcomp_status outside_port_bind(struct listener *listener, const struct config *config,
                                               const struct config_endpoint *listen_at,
                                               const struct config_endpoint *outside, struct err *err);

/** Returns true if a connection was accepted on the outside port. Thread-safe. */
bool outside_port_has_accepted(int fd);

#endif
