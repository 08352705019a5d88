/* SPDX-License-Identifier: Apache-2.0 */
/** Addresses as mcomp.cfg and command lines have them. */
#ifndef CONFIG_ENDPOINT_H
#define CONFIG_ENDPOINT_H

#include "base/err.h"
#include "config/config.h"

/** Parse "192.0.2.1:7100", "[2001:db8::1]:7100" or "host.example:7100". Resolves nothing. The result is normalised (IPv6 in its shortest
 *  form, names in small letters and without a dot at the end), so that equal addresses have equal texts. Any thread.
 *  Errors: INVALID_ARGUMENT; the text quotes the input and says what would be right. */
MUST_CHECK enum mcomp_status endpoint_parse(struct config_endpoint *endpoint, const char *text, struct err *err);

/** The same for the nodes of a grid that `mcomp serve` shows, which may also be in a folder of this machine: /run/past:7300. The host is then the path, and
 *  each port a Unix socket with its number as its name (config_resolve()). */
MUST_CHECK enum mcomp_status endpoint_parse_served(struct config_endpoint *endpoint, const char *text, struct err *err);

/** The same for an address to listen at, which may also be all of this machine: 0.0.0.0:7100 or [::]:7100. */
MUST_CHECK enum mcomp_status endpoint_parse_listen(struct config_endpoint *endpoint, const char *text, struct err *err);

/** Returns true if the endpoint's host is localhost or a loopback address. */
bool endpoint_is_loopback(const struct config_endpoint *endpoint);

/** Returns true if both endpoints have the same host, or both are on loopback. */
bool endpoint_is_same_machine(const struct config_endpoint *a, const struct config_endpoint *b);

#endif
