/* SPDX-License-Identifier: Apache-2.0 */
/** Words remedies for the way in which a grid is run. */
#ifndef CLI_MACHINE_RUNNER_H
#define CLI_MACHINE_RUNNER_H

#include "base/err.h"

enum runner {
    RUNNER_UNKNOWN,
    RUNNER_SYSTEMD,
    RUNNER_COMPOSE,
    RUNNER_KUBERNETES,
    RUNNER_CONTAINER,
    RUNNER_DEV,
    RUNNER_HELM,
    RUNNERS
};

enum remedy {
    REMEDY_START_MACHINE,
    REMEDY_START_GRID,
    REMEDY_READ_LOG,
    REMEDY_FREE_DISK,
    REMEDY_REPAIR_DISK,
    REMEDY_REPAIR_LINK,
    REMEDY_REPAIR_DNS,
    REMEDY_FASTER_DISK,
    REMEDY_ADD_MEMORY,
    REMEDY_RENEW,
    REMEDY_INSTALL_CERTIFICATE,
    REMEDY_APPLY_CONFIG,
    REMEDIES
};

/** Parses StatusResult.runner. Accepts NULL. */
enum runner runner_parse(const char *name);

/** Formats a remedy for the machine `host` as an imperative clause. Returns text. */
const char *runner_format_remedy(enum runner runner, enum remedy remedy, const char *host, char text[ERR_TEXT_BYTES]);

#endif
