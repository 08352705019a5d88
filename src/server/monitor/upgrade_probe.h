/* SPDX-License-Identifier: Apache-2.0 */
/** Finds out whether all servers of the grid accept updates in their journals. Until they do, each journal stays
 *  readable by mcomp 0.9, so an upgrade that is half done can be abandoned without a further step. */
#ifndef SERVER_MONITOR_UPGRADE_PROBE_H
#define SERVER_MONITOR_UPGRADE_PROBE_H

#include "config/config.h"

/** Borrows `config` until upgrade_probe_stop(). Call it once. */
void upgrade_probe_init(const struct config *config, uint32_t node, bool second);

/** Stops the thread, if it was started, without waiting for the network. */
void upgrade_probe_stop(void);

/** Returns true if every other process has responded, and its last response had StatusResult.logs_updates. The first
 *  call starts the thread that asks them, so other grids have no such traffic. Any thread; it never blocks. */
bool upgrade_probe_has_passed(void);

#endif
