/* SPDX-License-Identifier: Apache-2.0 */
/** Prometheus metrics for the region directory's entries and for users' quotas. */
#ifndef SERVER_NAMES_QUOTA_METRICS_H
#define SERVER_NAMES_QUOTA_METRICS_H

#include <stdio.h>

#include "core/regions/directory.h"

/** Writes the metrics for a copy of the directory. Holds no lock while it computes and writes, so it delays no request.
 *  Thread-safe. */
void quota_metrics_put(FILE *out, const struct region_directory *directory);

#endif
