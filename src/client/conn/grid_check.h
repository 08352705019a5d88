/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a handle from combining nodes of two grids that have the same name and size, by the rules in
 *  docs/reference/writing-a-client.md, "Telling grids apart". */
#ifndef CLIENT_CONN_GRID_CHECK_H
#define CLIENT_CONN_GRID_CHECK_H

#include "client/handle.h"
#include "mcomp.pb-c.h"

/** Returns NULL if out of memory. */
struct grid_check *grid_check_open(const struct mcomp *grid);

/** Cancels a running comparison, and waits for it. Accepts NULL. */
void grid_check_close(struct grid_check *check);

/** Checks that the process which sent `hello` belongs to the same grid as the nodes that were admitted before. `hello`
 *  must match the configuration. Thread-safe, and never blocks.
 *  Errors: FAILED_PRECONDITION; UNAVAILABLE while a thread compares the nodes. */
MUST_CHECK enum mcomp_status grid_check_admit(struct grid_check *check, const Mcomp__V1__HelloResult *hello,
                                              bool is_second_process, struct err *err);

#endif
