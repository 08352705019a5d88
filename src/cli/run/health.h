/* SPDX-License-Identifier: Apache-2.0 */
/** Liveness and readiness of `mcomp run`.
 *
 *  The supervisor sends a report to each connection on an abstract Unix socket. The socket's name follows from the
 *  configuration's path and the host, but not from the file's content, so a broken file fails no liveness probe. */
#ifndef CLI_RUN_HEALTH_H
#define CLI_RUN_HEALTH_H

#include "cli/run/process.h"
#include "mcomp.h"

enum health_state { HEALTH_ELSEWHERE, HEALTH_DOWN, HEALTH_STARTING, HEALTH_STARTED, HEALTH_LEAVING };

/** Whether health_check_settled() has ever succeeded. It reports that to the supervisor with SIGUSR1. */
enum health_settling { HEALTH_SETTLING_UNKNOWN, HEALTH_UNSETTLED, HEALTH_SETTLED };

struct health_report {
    uint8_t state[DAEMONS_MAX]; /* enum health_state, indexed like process_get_daemon() */
    uint8_t settling;           /* enum health_settling */
};

/** Identifies one `mcomp run` on this machine. */
struct run_instance {
    const char *config_path;
    const char *host; /* as for placement_update() */
};

/** Opens the non-blocking listening socket. Errors: ALREADY_EXISTS if the instance is running; system errors. */
MUST_CHECK enum mcomp_status health_listen(const struct run_instance *instance, int *fd, struct err *err);

/** Sends the report to the next pending connection. Never blocks. */
void health_respond(int listen_fd, const struct health_report *report);

/** Fetches the supervisor's report. Errors: UNAVAILABLE if it is not running or does not respond in time. */
MUST_CHECK enum mcomp_status health_fetch(const struct run_instance *instance, uint32_t timeout_ms,
                                          struct health_report *report, struct err *err);

/** Sends the supervisor SIGHUP or SIGTERM, and waits until the daemons that this stops have exited.
 *  Errors: NOT_FOUND for SIGHUP if it is not running; UNAVAILABLE if it does not respond; those of kill(2). */
MUST_CHECK enum mcomp_status health_signal(const struct run_instance *instance, int number, uint32_t timeout_ms,
                                           struct err *err);

/** Checks that all daemons of the report have started, and that each server passes health_check_server(). With TLS,
 *  it uses the nodes' certificates, and changes the environment for that. */
MUST_CHECK enum mcomp_status health_check_ready(const struct run_instance *instance, const struct health_report *report,
                                                uint32_t timeout_ms, struct err *err);

/** Like health_fetch() and health_check_ready(), until it has succeeded once for this supervisor. From then on, it
 *  accepts a primary whose backup is missing, so that only the machine at fault fails the check. */
MUST_CHECK enum mcomp_status health_check_settled(const struct run_instance *instance, uint32_t timeout_ms,
                                                  struct err *err);

/** Checks that the server that `grid` reaches for a node has its data, is in sync with any other copy, and has a
 *  complete journal if one is configured. Errors: UNAVAILABLE; those of the calls. */
MUST_CHECK enum mcomp_status health_check_server(struct mcomp *grid, const struct config *config, uint32_t node,
                                                 uint32_t timeout_ms, struct err *err);

#endif
