/* SPDX-License-Identifier: Apache-2.0 */
/** Rereads mcomp.cfg for added_node sections that were appended while a daemon runs. Daemons take addresses only from
 *  their own file, never from a peer. */
#ifndef NET_DAEMON_ADDED_NODES_H
#define NET_DAEMON_ADDED_NODES_H

#include "config/config.h"

/** Reads the current addresses of node `number` from the file that `config` came from. `self` is the caller's node, for
 *  messages. Blocks on file I/O. Errors: FAILED_PRECONDITION if the file lacks the node, or now describes another grid;
 *  those of config_load(). */
MUST_CHECK enum mcomp_status added_nodes_read(const struct config *config, uint32_t self, uint32_t number,
                                              struct config_node *addresses, struct err *err);

/** Updates `config` with the file's addresses for the nodes from its node count up to `count`, so that the count can be
 *  raised. The addresses of node `self` stay, since the caller is bound to them. Callers must serialize this with
 *  raising the count. Errors: as added_nodes_read(). */
MUST_CHECK enum mcomp_status added_nodes_load(const struct config *config, uint32_t self, uint32_t count,
                                              struct err *err);

#endif
