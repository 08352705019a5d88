/* SPDX-License-Identifier: Apache-2.0 */
/** The addresses that a user with patterns may access, by range and by name. Except where noted, call these functions
 *  inside the restore gate, and use their result only until leaving it. */
#ifndef SERVER_NAMES_NAME_RIGHTS_H
#define SERVER_NAMES_NAME_RIGHTS_H

#include "core/regions/place.h"
#include "server/names/name_fetcher.h"
#include "server/request/execute.h"

/** A user's rights combined with a name table, for one check. Pass `rights` to rights_check(). The struct must not be
 *  moved. */
struct name_rights {
    struct rights rights; /* a copy of the user's, which consults the table */
    const struct node *node;
    const struct name_table *table;      /* NULL if the node has none */
    const struct wire_request *request;  /* NULL unless the check is for whole pages */
    const struct wire_request *filtered; /* NULL unless the request will pass lock_rights_filter() for `lock_table` */
    struct region_span lock_table;
    bool is_denied;   /* the table did not allow an address on this node */
    bool write;       /* the access that was denied */
    uint64_t address; /* the first address that was denied */
};

/** `table` may be NULL. All arguments are borrowed. */
void name_rights_init(struct name_rights *check, const struct node *node, const struct rights *rights,
                      const struct name_table *table);

/** Returns true if the user may read all of [from, to), by name or by range. */
bool name_rights_may_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Returns true if the user may write all of [from, to), by name or by range, as far as the node last knew. Needs no
 *  restore gate. */
bool name_rights_could_write(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Fails with PERMISSION_DENIED, for a request that accesses the directory in a way that patterns do not allow. Needs
 *  no restore gate. */
enum mcomp_status name_rights_deny_directory(const struct rights *rights, bool write, struct err *err);

/** Returns what the caller's patterns allow in the region at `address`. For the fast paths. */
static inline struct name_access name_rights_get_access(const struct node *node, const struct caller *caller,
                                                        uint64_t address)
{
    return name_table_get_access(name_fetcher_get_table(node->names), caller->held_rights->user, address);
}

#endif
