/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps migrations from waiting for nodes that do not respond. */
#ifndef SERVER_MIGRATION_PEERS_H
#define SERVER_MIGRATION_PEERS_H

#include "server/migration/engine.h"

/** Checks that the node of `address` serves it, so that work does not wait a whole timeout for a node that is down or
 *  hangs. After a failure, fails without asking for some seconds. Errors: UNAVAILABLE. */
MUST_CHECK enum mcomp_status peers_probe(struct migration_context *context, uint64_t address);

/** Makes peers_probe() ask all nodes again, and wait longer for those that have failed, since they may only be slow. */
void peers_retry_now(struct migration_context *context);

#endif
