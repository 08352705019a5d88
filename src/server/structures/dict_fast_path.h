/* SPDX-License-Identifier: Apache-2.0 */
/** The short way of gets, puts and adds, which are most of the requests about dictionaries, and of appends to logs.
 *
 *  It executes what has the usual form, is allowed, and meets nothing in its way. All else is left to execute(), with nothing done. What both do is the same:
 *  src/core/structures works it out.
 *
 *  The head of the dictionary and the table are looked at once for all requests of a batch. As long as their stripes stand still, that is what they say: so a
 *  get takes no permit, and a change only that of its block. And while the next requests are looked at, the processor fetches what they will touch, which
 *  takes longer at random addresses than all else. */
#ifndef SERVER_STRUCTURES_DICT_FAST_PATH_H
#define SERVER_STRUCTURES_DICT_FAST_PATH_H

#include "net/wire/key.h"
#include "server/request/execute.h"

#define DICT_FAST_PATH_MAX 32u

/** Execute the requests at the front of up to DICT_FAST_PATH_MAX, of which those that are one of `keys` have has_key. The first has, the caller is greeted,
 *  and its rights are new. Returns how many were executed. The replies end at reply->at. */
unsigned dict_fast_path_execute(const struct executor *with, const struct request *requests, const struct wire_key *keys, unsigned count, struct reply *reply);

#endif
