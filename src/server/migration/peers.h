/* SPDX-License-Identifier: Apache-2.0 */
/** Checks that the grid's other servers can deal with migrations. Any of them may take over a sealed part, or run a
 *  recovery after a cutover. */
#ifndef SERVER_MIGRATION_PEERS_H
#define SERVER_MIGRATION_PEERS_H

#include "server/migration/engine.h"

/** Asks all server processes, unless they were asked recently. A process that does not respond is no obstacle, because
 *  structures must keep growing while a machine is down. Errors: FAILED_PRECONDITION if one is too old. */
MUST_CHECK enum mcomp_status peers_check_support(struct migration_context *context);

/** Checks that the node of `address` serves it, so that work does not wait a whole timeout for a node that is down or
 *  hangs. After a failure, fails without asking for some seconds. Errors: UNAVAILABLE. */
MUST_CHECK enum mcomp_status peers_probe(struct migration_context *context, uint64_t address);

/** Makes peers_probe() ask all nodes again. */
void peers_retry_now(struct migration_context *context);

#endif
