/* SPDX-License-Identifier: Apache-2.0 */
/** Makes the names in the lock table behave as regions. A name gets an alias, a directory entry for its cell,
 * when a client opens it or tries to create it. Call these functions on the directory's node, inside the restore gate.
 *
 *  They return SEGMENT_UNDONE with an error in `err`, or the reason why the request must be deferred. */
#ifndef SERVER_LOCKS_ALIASES_H
#define SERVER_LOCKS_ALIASES_H

#include "client/regions/listing.h"
#include "server/request/execute.h"

/** Call before each attempt of a transaction. If it would give a bound name a second lock, creates its alias, which
 * makes its compare of the directory's header fail. */
MUST_CHECK enum segment_outcome lock_aliases_guard(const struct executor *executor, const struct wire_txn *txn,
                                                   struct err *err);

/** Creates the name's alias if it is bound, and if the rights, which may be NULL, allow taking its lock. */
MUST_CHECK enum segment_outcome lock_aliases_open(const struct executor *executor, const struct rights *rights,
                                                  const char *name, struct err *err);

/** Adds the bound names that the rights allow to see to a listing, which stays sorted by address. Once names can lose
 *  their cells, adds only those in use. Unless `name` is empty, adds only that one, if the rights do not allow creating
 *  its alias. Returns BUSY if the directory no longer has the listing's `header`, and UNDONE if out of memory. */
MUST_CHECK enum segment_outcome lock_aliases_list(const struct executor *executor, const struct rights *rights,
                                                  const char *name, const uint8_t header[REGION_HEADER_BYTES],
                                                  struct region_listing *listing);

#endif
