/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the disks with small periodic writes, because an idle server would not notice that one has failed. The result
 *  is only reported, and never changes a role.
 *
 *  The tests run in a child process, because a thread that is stuck on a disk would keep the server from exiting. */
#ifndef SERVER_MONITOR_DISK_PROBE_H
#define SERVER_MONITOR_DISK_PROBE_H

#include "config/config.h"
#include "mcomp.pb-c.h"

/** Forks the child, if there is anything to test, and replaces it whenever it dies. Returns false if out of memory.
 * Call it once, on the main thread, before there are other threads and before the segment is mapped. */
bool disk_probe_start(const struct config *config, uint32_t node, bool second);

/** Never returns if this process was started to replace a child. Call it first in main(). */
void disk_probe_run_if_child(int argc, char **argv);

/** Kills the child, without waiting for a disk. */
void disk_probe_stop(void);

/** Fills `disk_problem` and `disk_hangs`, and clears `has_probes` while there is no child. The text is valid until this
 * thread's next call. Any thread. */
void disk_probe_fill(Mcomp__V1__StatusResult *status);

#endif
