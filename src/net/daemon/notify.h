/* SPDX-License-Identifier: Apache-2.0 */
/** The two protocols of a service manager: readiness (sd_notify(3)) and socket activation (sd_listen_fds(3)). */
#ifndef NET_DAEMON_NOTIFY_H
#define NET_DAEMON_NOTIFY_H

#include <stdbool.h>

/** Set by `mcomp run` for its children: the number of a connected socket, which takes the place of $NOTIFY_SOCKET. */
#define NOTIFY_FD_VARIABLE "MCOMP_NOTIFY_FD"

/** Sends "READY=1" to $NOTIFY_SOCKET, if that is set. Only the first call has an effect. Blocks while the service manager is too busy to receive it. */
void notify_ready(void);

/** Send another state, e.g. "STOPPING=1". Does not wait, and failures are ignored: it is only a courtesy. */
void notify_send(const char *state);

/** What stands still until the work is done is no hung process: no "WATCHDOG=1" is expected from when it begins until it ends. */
void notify_long_work(bool begins);

/** Number of listening sockets that were handed to this process from descriptor 3 on; 0 if none. Clears the variables. */
int notify_listen_fds(void);

/** How often the service manager wants to hear "WATCHDOG=1", in seconds, or it ends the process; 0: it does not. */
double notify_watchdog_s(void);

#define NOTIFY_LISTEN_FD 3 /* the first */

#endif
