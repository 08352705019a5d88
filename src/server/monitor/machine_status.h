/* SPDX-License-Identifier: Apache-2.0 */
/** What a server reports about its machine: its disks, its links to other machines, and what runs the process. */
#ifndef SERVER_MONITOR_MACHINE_STATUS_H
#define SERVER_MONITOR_MACHINE_STATUS_H

#include "config/config.h"
#include "mcomp.pb-c.h"

/** Starts threads that test the disks and links periodically, so that one that hangs delays no request. If that
 *  fails, their state stays unknown. Call it once, before other threads start. Borrows `config` until they stop. */
void machine_status_start(const struct config *config, uint32_t node, bool second, bool has_listen_option);

/** Stops those threads, without waiting for a disk. */
void machine_status_stop(void);

/** Fills `runner`, `access_hash` and the fields about disks and peers. They are valid until this thread's next call.
 * Any thread. */
void machine_status_fill(Mcomp__V1__StatusResult *status);

#endif
