/* SPDX-License-Identifier: Apache-2.0 */
/** The readiness check of a local grid. */
#ifndef CLI_DEV_PROBE_H
#define CLI_DEV_PROBE_H

#include <stdbool.h>

#include "base/err.h"

/** Blocks until every node serves its data, with all its copies and a complete journal, and every snapshot process
 *  responds.
 *  Errors: DATA_LOSS if `stop_for_recovery` is set and a node waits for `mcomp recover`;
 *  those of the configuration; the last error of a node that is not ready within ten minutes. */
MUST_CHECK enum mcomp_status probe_wait_until_ready(const char *config_path, bool stop_for_recovery, struct err *err);

#endif
