/* SPDX-License-Identifier: Apache-2.0 */
/** Limits the time for which a daemon may hang while it stops or changes its role.
 *
 *  The main thread names each stage, and another thread counts the time without progress. After a few seconds, the
 *  process is stalled, and lets its partner take over. Later it logs the stage and exits with status 1, but only if it
 *  is stopping or dispensable. Its shared memory stays.
 *
 *  Time does not count while the process is suspended, or while any of its threads runs, waits for a CPU, or uses a
 *  disk that answers. */
#ifndef NET_DAEMON_DEADLINE_H
#define NET_DAEMON_DEADLINE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

/* ---- for the main thread ---- */

/** Starts the thread, which runs until the process exits. Signals must be blocked. From now on, SIGTERM and SIGINT
 *  start the deadline even if the main thread never reads them. Errors: those of eventfd(2) and pthread_create(3). */
MUST_CHECK enum mcomp_status deadline_start(struct err *err);

/** Starts the deadline of the shutdown. A further SIGTERM or SIGINT ends the process as soon as it is stalled. */
void deadline_begin_exit(void);

/** These two enclose a change of role. They may be nested. */
void deadline_begin_change(void);
void deadline_end_change(void);

/** Enters a stage in which the main thread waits for others. `stage` is a literal such as "stopping the workers". */
void deadline_enter_wait(const char *stage);

/** Enters a stage that makes progress whenever the main thread runs. */
void deadline_enter_work(const char *stage);

/** Sets the time without progress after which the current stage is stalled. */
void deadline_set_stall_limit(uint32_t seconds);

/** Reports progress within the current stage. */
void deadline_report_progress(void);

/* ---- for any thread ---- */

/** Set it while the node's other process serves without this one. */
void deadline_set_dispensable(bool is_dispensable);

/** Returns true while the process must not hold up a takeover. */
bool deadline_is_stalled(void);

#endif
