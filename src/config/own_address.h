/* SPDX-License-Identifier: Apache-2.0 */
/** Recognizes the addresses of this machine. */
#ifndef CONFIG_OWN_ADDRESS_H
#define CONFIG_OWN_ADDRESS_H

#include "config/config.h"

/** Sets *is_local if the endpoint's host resolves to a loopback address or to that of a local interface. Returns false
 *  if the lookup fails. Blocks on DNS; thread-safe. */
MUST_CHECK bool config_check_own_address(const struct config_endpoint *endpoint, bool *is_local);

/** Returns true if the host resolves, and only to loopback addresses. Blocks on DNS; thread-safe. */
bool config_resolves_to_loopback(const struct config_endpoint *endpoint);

#endif
