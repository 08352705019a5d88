/* SPDX-License-Identifier: Apache-2.0 */
/** Rights to the lock table. A user with patterns has the rights that each cell's name gives it. Since a cell can get
 *  another name at any time, admission lets such requests through, and they are checked as they run: lock requests by
 *  the lock service, and reads and fences by a filter. Thread-safe. */
#ifndef SERVER_LOCKS_LOCK_RIGHTS_H
#define SERVER_LOCKS_LOCK_RIGHTS_H

#include "core/regions/lock_table.h"
#include "core/regions/place.h"
#include "net/daemon/rights.h"
#include "net/wire/wire.h"
#include "server/request/node.h"
#include "storage/segment/txn/transaction.h"

/** What one request may see of the lock table. */
struct lock_table_view {
    struct segment_filter filter;
    const struct segment_filter *inner; /* applies outside the table; may be NULL */
    const struct rights *rights;
    struct region_span table;
};

/** Returns true for a lock request that identifies its lock by name, or its ticket alone. The lock service checks its
 * rights. */
static inline bool lock_request_is_by_name(const struct node *node, const struct wire_request *request)
{
    return (request->op == WIRE_OP_TAKE || request->op == WIRE_OP_RELEASE || request->op == WIRE_OP_HOLDERS) &&
           request->address == lock_by_name_address(config_grid_bytes(node->config));
}

/** Returns true if the rights, which may be NULL, allow watching, or with `write` taking, a lock of this name anywhere
 *  in `span`. */
bool lock_rights_allow(const struct rights *rights, bool write, const char *name, struct region_span span);

/** Returns true if [from, to) is within the lock words of one cell. */
bool lock_rights_is_in_cell(struct region_span table, uint64_t from, uint64_t to);

/** Returns true if this access of the request is checked as it runs. The request then needs lock_rights_filter(). */
bool lock_rights_are_deferred(struct region_span table, const struct wire_request *request, bool write, uint64_t from,
                              uint64_t to);

/** Returns the filter for a request: that of `view` if it accesses the table, and otherwise `inner`. The caller has set
 *  view->table. */
const struct segment_filter *lock_rights_filter(struct lock_table_view *view, const struct rights *rights,
                                                const struct wire_request *request, const struct segment_filter *inner);

#endif
