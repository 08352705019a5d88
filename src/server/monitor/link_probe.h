/* SPDX-License-Identifier: Apache-2.0 */
/** Tests periodically whether this process can resolve and connect to the servers on other machines. A takeover needs
 *  links and names that are unused until then. The result is only reported, and never changes a role.
 *
 *  Most tests are only a TCP handshake. One peer at a time also gets a link_exchange.h, so that the cost of those does
 *  not grow with the grid. The snapshot processes' ports get the handshake too, since a firewall may block only them.
 */
#ifndef SERVER_MONITOR_LINK_PROBE_H
#define SERVER_MONITOR_LINK_PROBE_H

#include "config/config.h"
#include "mcomp.pb-c.h"

/** Starts the probe's thread. Borrows `config` until link_probe_stop(). Returns false on failure. Call it once. */
bool link_probe_start(const struct config *config, uint32_t node, bool second);

/** Stops the thread, if it was started, without waiting for the network. */
void link_probe_stop(void);

/** Fills the lists of failing peers, which are valid until this thread's next call. Any thread. */
void link_probe_fill(Mcomp__V1__StatusResult *status);

#endif
