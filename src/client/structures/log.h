/* SPDX-License-Identifier: Apache-2.0 */
/** Reading of event logs, for the library, the command line and the gateway. */
#ifndef CLIENT_STRUCTURES_LOG_H
#define CLIENT_STRUCTURES_LOG_H

#include "base/err.h"
#include "mcomp_log.h"

/** Like mcomp_log_read(). The error for a gap recommends `skip_option`, such as "--skip-gaps". If that is NULL, gaps
 *  are skipped. */
MUST_CHECK enum mcomp_status log_read(struct mcomp_log *log, uint64_t after, uint32_t wait_ms, const char *skip_option,
                                      mcomp_log_visitor visitor, void *arg, uint32_t timeout_ms,
                                      struct mcomp_error *error);

/** Sets the error for a reader that needs entry `next` of a log that starts at `first`. Returns OUT_OF_RANGE. */
enum mcomp_status log_report_gap(struct mcomp_error *error, uint64_t next, uint64_t first, const char *skip_option);

#endif
