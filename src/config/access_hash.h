/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CONFIG_ACCESS_HASH_H
#define CONFIG_ACCESS_HASH_H

#include "config/config.h"

/** Returns a hash of the revocations and of the users' rights, or 0 without TLS. Adding nodes does not change it.
 *  Servers report it, so the computation must stay the same in later versions. */
uint32_t config_hash_access(const struct config *config);

#endif
