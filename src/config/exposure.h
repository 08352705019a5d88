/* SPDX-License-Identifier: Apache-2.0 */
/** Decides whether a process may serve other machines: only with TLS, or with trusted_network = true. */
#ifndef CONFIG_EXPOSURE_H
#define CONFIG_EXPOSURE_H

#include "config/config.h"

static inline bool exposure_is_allowed(const struct config *config)
{
    return config->security.on || config->trusted_network;
}

/** Explains why nothing may listen on `address`, and names both remedies. Returns FAILED_PRECONDITION. */
enum mcomp_status exposure_refuse(const struct config *config, const char *address, struct err *err);

/** Predicts whether all processes of the grid would agree to start. `listen_at` replaces their own addresses unless it
 *  is NULL. Blocks on DNS, but only if exposure is not allowed. Errors: that of exposure_refuse(). */
MUST_CHECK enum mcomp_status exposure_check(const struct config *config, const struct config_endpoint *listen_at,
                                            struct err *err);

#endif
