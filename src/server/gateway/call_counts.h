/* SPDX-License-Identifier: Apache-2.0 */
/** Counts the gateway's finished calls, by method and status. */
#ifndef SERVER_GATEWAY_CALL_COUNTS_H
#define SERVER_GATEWAY_CALL_COUNTS_H

#include <stdint.h>

#include "mcomp_status.h"

struct method;

/** Counts a call. `method` is NULL for a path that the gateway does not serve. For the gateway's thread only. */
void call_counts_add(const struct method *method, enum mcomp_status status);

/** Calls `visit` for each count that is not 0. `method` is "package.Service/Method", or "unknown". Thread-safe. */
void call_counts_visit(void (*visit)(void *arg, const char *method, enum mcomp_status status, uint64_t count),
                       void *arg);

#endif
