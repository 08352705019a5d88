/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps removed entries from users who may only read a structure by name.
 *
 *  A dictionary, queue or log does not zero the space that it frees. So such a user gets its entries only from the
 *  operations on structures. As raw bytes, it may read only what has no keys or values, and what clients use to name
 *  and count structures: the first page, and the header of each block.
 *
 *  Call these functions inside the restore gate, for callers with patterns. Thread-safe. */
#ifndef SERVER_REQUEST_READER_GUARD_H
#define SERVER_REQUEST_READER_GUARD_H

#include "server/request/execute.h"

/** Returns true if the guard restricts the user's reads somewhere in the addresses [from, to). */
bool reader_guard_applies(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Checks an authorized request. Returns SEGMENT_DONE if it may run, SEGMENT_UNDONE and fills *err if it is denied, and
 *  otherwise the reason why a header cannot be read now. */
MUST_CHECK enum segment_outcome reader_guard_check(const struct executor *executor, const struct caller *caller,
                                                   const struct wire_request *request, struct err *err);

#endif
