/* SPDX-License-Identifier: Apache-2.0 */
/** Gives distinct metrics ports to the servers of one machine. */
#ifndef CONFIG_METRICS_PORT_H
#define CONFIG_METRICS_PORT_H

#include "config/config.h"

/** Returns a server's metrics port, or 0 if it has none. The first server of each kind on a host gets the configured
 *  port, and further ones the next ports above both settings. Adding nodes changes no port. Unless `is_supervised` (by
 *  `mcomp run`), all initial nodes get the configured port. */
uint32_t config_metrics_port(const struct config *config, uint32_t node, bool second, bool is_supervised);

#endif
