/* SPDX-License-Identifier: Apache-2.0 */
/** Authorizes the requests of a user with patterns against the name table, and chooses how to refuse them. */
#ifndef SERVER_NAMES_NAME_CHECK_H
#define SERVER_NAMES_NAME_CHECK_H

#include "core/regions/place.h"
#include "server/request/execute.h"

enum name_verdict {
    NAME_ALLOWED,
    NAME_REFUSED,
    NAME_REFUSED_IF_NEW, /* unless it is a transaction with a recorded result, or a Release whose ticket exists */
    NAME_MUST_WAIT       /* for the fetch in reply->wait */
};

/** Checks a validated request inside the restore gate, before each attempt to run it. A refusal's status and message
 *  are in *err. */
enum name_verdict name_check_request(const struct executor *executor, const struct wire_request *request,
                                     struct region_span lock_table, struct reply *reply, struct err *err);

#endif
