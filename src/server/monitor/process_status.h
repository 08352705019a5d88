/* SPDX-License-Identifier: Apache-2.0 */
/** The status that a server process reports whether or not it serves its node: its certificates, its state directory,
 * and its contact with the council. Thread-safe. */
#ifndef SERVER_MONITOR_PROCESS_STATUS_H
#define SERVER_MONITOR_PROCESS_STATUS_H

#include <stdbool.h>

#include "base/reason.h"
#include "mcomp.pb-c.h"

/** Publishes the council's size, and why this process knows no leader. `problem` is empty if it knows one. */
void process_status_set_council(uint32_t members, enum reason reason, const char *problem);

/** Publishes the path of the file which records that this process has started with an old disk, or an empty string. */
void process_status_set_old_disk_marker(const char *path);

/** Publishes whether the last write of the state file failed. */
void process_status_set_state_unsafe(bool is_unsafe);

/** Fills the fields about TLS, the state directory and the council. Their text is valid until this thread's next call.
 */
void process_status_fill(Mcomp__V1__StatusResult *status);

#endif
