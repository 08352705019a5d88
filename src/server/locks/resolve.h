/* SPDX-License-Identifier: Apache-2.0 */
/** Translates the lock in a request to the address of its lock word, and checks the rights that depend on that address.
 *  The caller must hold the lock service's mutex until the lock manager has seen the request. */
#ifndef SERVER_LOCKS_RESOLVE_H
#define SERVER_LOCKS_RESOLVE_H

#include "server/locks/cells.h"
#include "server/request/execute.h"

/** Resolves the `lock` of a Take or Holders request, and binds a cell to the name if needed.
 *  Errors: INVALID_ARGUMENT if the client must use a region; UNAVAILABLE; FAILED_PRECONDITION if no cell is free. */
MUST_CHECK enum mcomp_status lock_resolve_name(struct lock_cells *cells, const struct executor *executor,
                                               const struct caller *caller, const struct wire_request *request,
                                               uint64_t *address, struct err *err);

/** Checks a request by address, which may be in the table. `cells` may be NULL. Errors: NOT_FOUND, PERMISSION_DENIED.
 */
MUST_CHECK enum mcomp_status lock_check_address(struct lock_cells *cells, const struct executor *executor,
                                                const struct caller *caller, const struct wire_request *request,
                                                struct err *err);

/** Returns true if the rights, which may be NULL, allow holding the lock at this address. `cells` may be NULL. */
bool lock_may_hold(const struct lock_cells *cells, const struct node *node, const struct rights *rights,
                   uint64_t address);

#endif
