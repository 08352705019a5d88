/* SPDX-License-Identifier: Apache-2.0 */
/** Authorizes the requests of a user with patterns against the name table. Except where noted, call these functions inside the restore gate, and use their
 *  result only until leaving it. */
#ifndef SERVER_NAMES_NAME_CHECK_H
#define SERVER_NAMES_NAME_CHECK_H

#include "server/names/name_fetcher.h"
#include "server/request/execute.h"

enum name_verdict {
    NAME_ALLOWED,
    NAME_REFUSED,
    NAME_REFUSED_IF_NEW, /* a transaction that has already run gets its recorded result instead */
    NAME_MUST_WAIT       /* for the fetch in reply->wait */
};

/** Checks a validated request, before each attempt to run it. A refusal's status and message are in *err. */
enum name_verdict name_check_request(const struct executor *executor, const struct wire_request *request, struct reply *reply, struct err *err);

/** Returns true if the user may read all of [from, to), by name or by range. */
bool name_check_may_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Returns true if the user may write all of [from, to), by name or by range, as far as the node last knew. Needs no restore gate. */
bool name_check_could_write(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Fails with PERMISSION_DENIED, for a request that accesses the directory in a way that patterns do not allow. Needs no restore gate. */
enum mcomp_status name_check_deny_directory(const struct rights *rights, bool write, struct err *err);

/** Returns what the caller's patterns allow in the region at `address`. For the fast paths. */
static inline struct name_access name_check_get_access(const struct node *node, const struct caller *caller, uint64_t address)
{
    return name_table_get_access(name_fetcher_get_table(node->names), caller->held_rights->user, address);
}

#endif
