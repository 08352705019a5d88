/* SPDX-License-Identifier: Apache-2.0 */
/** What this process knows about the version of its node's other process, across changes of their roles. Thread-safe.
 */
#ifndef SERVER_REPLICATION_PARTNER_VERSION_H
#define SERVER_REPLICATION_PARTNER_VERSION_H

#include "config/config.h"

/** Records what the partner has reported in a replication handshake. */
void partner_set_current(bool is_current);

/** Returns true if the grid has one copy, or the partner's last handshake showed version 0.5 or later. */
bool partner_is_current(const struct config *config);

/** Returns true if the partner's last handshake showed an earlier version. */
bool partner_is_outdated(void);

#endif
