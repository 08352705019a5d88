/* SPDX-License-Identifier: Apache-2.0 */
/** Diagnoses a node without having it connect to all others. */
#ifndef CLIENT_ADMIN_DIAGNOSE_H
#define CLIENT_ADMIN_DIAGNOSE_H

#include "base/err.h"
#include "mcomp_look.h"

/** Like mcomp_node_diagnose(), but the node probes only `count` peers, or all if that is 0 or its server is too old. */
MUST_CHECK enum mcomp_status diagnose_with_peers(struct mcomp *grid, uint32_t node, const uint32_t *peers, size_t count,
                                                 struct mcomp_diagnosis *diagnosis, uint32_t timeout_ms,
                                                 struct mcomp_error *error);

#endif
