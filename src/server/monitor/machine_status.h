/* SPDX-License-Identifier: Apache-2.0 */
/** What a server reports about its machine: the free disk space, and what runs the process. */
#ifndef SERVER_MONITOR_MACHINE_STATUS_H
#define SERVER_MONITOR_MACHINE_STATUS_H

#include "config/config.h"
#include "mcomp.pb-c.h"

/** Starts a thread that measures the disks periodically, so that a file system that hangs delays no request.
 *  If that fails, the disk space stays unknown. Call it once, before other threads start. */
void machine_status_start(const struct config *config);

/** Stops that thread, without waiting for a disk. */
void machine_status_stop(void);

/** Fills `runner` and the disk fields. Their text is valid until the process exits. Any thread. */
void machine_status_fill(Mcomp__V1__StatusResult *status);

#endif
