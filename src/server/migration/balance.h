/* SPDX-License-Identifier: Apache-2.0 */
/** Moves structures to added nodes until those have their share, with migration = "full". Each node decides by itself,
 *  from the region directory. */
#ifndef SERVER_MIGRATION_BALANCE_H
#define SERVER_MIGRATION_BALANCE_H

#include "server/migration/engine.h"

/** Sends one part, or the structures with one name, to an added node that has too little. Call it only on the migration
 *  thread, with a current context->directory, which is out of date afterwards.
 *  Errors: NOT_FOUND if this node has nothing to send; ABORTED if it should be called again; those of
 *  migration_find_target() and migration_run(). */
MUST_CHECK enum mcomp_status balance_send(struct migration_context *context);

#endif
