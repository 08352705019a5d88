/* SPDX-License-Identifier: Apache-2.0 */
/** The supervisor of `mcomp run`, which keeps this machine's daemons running.
 *
 *  It never touches their data, and never gives up on one. Only a signal or the watchdog stops a daemon: no change of
 *  the configuration, of DNS or of another daemon does. */
#ifndef CLI_RUN_SERVICE_H
#define CLI_RUN_SERVICE_H

#include "cli/run/health.h"

#define SERVICE_LISTEN_BYTES (CONFIG_HOST_BYTES + 8)

/** Formats HOST:PORT, with brackets for an IPv6 address that has none. Returns `text`. */
const char *service_format_listen(const char *host, uint16_t port, char text[SERVICE_LISTEN_BYTES]);

/** Runs the daemons until SIGTERM or SIGINT, and returns when all have exited. They listen on the host of
 *  `listen_at`, or on their own addresses if that is NULL. The caller must be single-threaded, and must exit
 * afterwards. Errors, only before any daemon has started: those of the configuration, exposure_check(),
 * process_find_programs() and health_listen(). */
MUST_CHECK enum mcomp_status service_run(const struct run_instance *instance, const struct config_endpoint *listen_at,
                                         struct err *err);

#endif
