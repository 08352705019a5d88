/* SPDX-License-Identifier: Apache-2.0 */
/** Checks on a thread of its own whether other server processes accept connections.
 *
 *  A primary opens its connections to the council and to its backup itself, so these do not show whether clients can
 *  reach it. A probe is only a TCP handshake. The kernel answers that, so an overloaded process does not fail it. */
#ifndef SERVER_COUNCIL_PROBE_H
#define SERVER_COUNCIL_PROBE_H

#include "config/config.h"
#include "core/council/table.h"

struct port_probe;

/** Starts the thread. `config` is borrowed. Errors: those of eventfd(2) and pthread_create(3). */
MUST_CHECK enum mcomp_status port_probe_start(struct port_probe **probe, const struct config *config, struct err *err);

/** Returns true if the last few probes of the process have failed. A process is probed only while this is called for it
 *  several times a second. Does not block. */
bool port_probe_is_closed(struct port_probe *probe, uint32_t node, enum council_side side);

/** Stops the thread, without waiting for the network or DNS, and frees the probe. Accepts NULL. */
void port_probe_stop(struct port_probe *probe);

#endif
