/* SPDX-License-Identifier: Apache-2.0 */
/** Decides which event logs get their whole capacity before they need it. No I/O; thread-safe. */
#ifndef SERVER_NAMES_LOG_BUDGET_H
#define SERVER_NAMES_LOG_BUDGET_H

#include "config/config.h"
#include "core/regions/directory.h"

/** Returns true while logs hold less than an eighth of the node, and of each quota for which the name counts. */
bool log_budget_allows(const struct config *config, const struct region_directory *directory, uint32_t node,
                       const char *region_name);

static inline bool region_is_log_name(const char *name)
{
    return strncmp(name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0;
}

#endif
