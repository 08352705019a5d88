/* SPDX-License-Identifier: Apache-2.0 */
/** Fast path for dictionary gets, puts and adds, which are the most frequent requests on structures, and for log
 *  appends.
 *
 *  It executes only requests that have the usual form, are permitted, and meet no conflict. It leaves all others
 *  untouched for execute(). Both paths use the logic in src/core/structures, so the results are the same.
 *
 *  The region's header and table are read once per batch and validated by the sequence numbers of their stripes. So a
 *  get takes no permit, and a change takes only that of its block. The data of later requests is prefetched, because
 *  cache misses dominate the cost. */
#ifndef SERVER_STRUCTURES_DICT_FAST_PATH_H
#define SERVER_STRUCTURES_DICT_FAST_PATH_H

#include "net/wire/key.h"
#include "server/request/execute.h"

#define DICT_FAST_PATH_MAX 32u

/** Executes as many leading requests as the fast path can handle, and returns their number. `count` is at most
 *  DICT_FAST_PATH_MAX. keys[i] is valid if requests[i].has_key, which must hold for the first. The client must have
 *  sent Hello, and its rights must be current. Advances reply->at past the replies, and sets reply->position to the
 *  journal position that they must wait for, or to UINT64_MAX for all records so far. */
unsigned dict_fast_path_execute(const struct executor *executor, const struct request *requests,
                                const struct wire_key_request *keys, unsigned count, struct reply *reply);

#endif
