/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/name_rights.h"

#include <inttypes.h>

#include "server/locks/lock_rights.h"
#include "server/names/directory/extent.h"

/** Returns true if [from, to) is the unused rest of a page that the user has a region in. A Map covers whole pages, and
 *  a Watch reveals when they change, but neither returns those bytes. Other requests get no right to them: a client
 *  that places regions by itself may use them before the table knows. */
static bool is_padding(const struct name_rights *check, uint64_t from, uint64_t to)
{
    const struct wire_request *request = check->request;
    const struct config_user *user = check->rights.user;
    if (!request || !check->table || name_table_find_region(check->table, from, to))
        return false;
    if (request->op == WIRE_OP_WATCH && from < request->address + request->length && request->address < to)
        return false;
    return (from % PAGE_BYTES && name_table_get_access(check->table, user, from - 1).to) ||
           (to % PAGE_BYTES && name_table_get_access(check->table, user, to).to);
}

/** Returns the end of the run of addresses from `from` on that no granting region holds, but at most the end of that
 *  page. */
static uint64_t find_end_of_gap(const struct name_table *table, uint64_t from)
{
    uint64_t end = (from / PAGE_BYTES + 1) * PAGE_BYTES;
    for (size_t i = 0; table && i < table->grant_count && table->grant[i].from < end; i++) {
        if (table->grant[i].from > from)
            return table->grant[i].from;
    }
    return end;
}

enum mcomp_status name_rights_deny_directory(const struct rights *rights, bool write, struct err *err)
{
    char identity[IDENTITY_TEXT_BYTES];
    identity_text(&rights->identity, identity);
    if (!write)
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "%s may access the region directory only with plain reads and compares", identity);
    return err_set(
        err, MCOMP_PERMISSION_DENIED,
        "%s may not change the region directory itself: to create, grow or drop regions with rights by name, upgrade "
        "this program",
        identity);
}

/** Implements rights.check_by_name. */
static enum mcomp_status check_by_name(void *arg, bool write, uint64_t from, uint64_t to, struct err *err)
{
    struct name_rights *check = arg;
    char identity[IDENTITY_TEXT_BYTES];
    if (check->filtered && lock_rights_are_deferred(check->lock_table, check->filtered, write, from, to))
        return MCOMP_OK;
    while ((from = name_table_find_denied(check->table, check->rights.user, write, from, to)) < to) {
        uint64_t end = check->request ? find_end_of_gap(check->table, from) : to;
        if (!is_padding(check, from, end))
            break;
        from = end;
    }
    if (from >= to)
        return MCOMP_OK;
    uint64_t grid_bytes = config_grid_bytes(check->node->config);
    uint64_t start = check->node->base + check->node->size == grid_bytes
                         ? directory_extent_find_start(check->node)
                         : grid_bytes - directory_bytes_for(check->node->size);
    if (from < grid_bytes && from >= start)
        return name_rights_deny_directory(&check->rights, write, err);
    identity_text(&check->rights.identity, identity);
    check->is_denied = from - check->node->base < check->node->size;
    check->write = write;
    check->address = from;
    return err_set(err, MCOMP_PERMISSION_DENIED,
                   "%s may not %s 0x%" PRIx64 "..0x%" PRIx64 ": that is not within a region that matches its %s",
                   identity, write ? "write" : "read", from, to, write ? "names" : "names or read_names");
}

void name_rights_init(struct name_rights *check, const struct node *node, const struct rights *rights,
                      const struct name_table *table)
{
    *check = (struct name_rights){.rights = *rights, .node = node, .table = table};
    check->rights.check_by_name = check_by_name;
    check->rights.check_arg = check;
}

bool name_rights_may_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    struct name_rights check;
    struct err ignored;
    name_rights_init(&check, node, rights, name_fetcher_get_table(node->names));
    return rights_check(&check.rights, false, from, to, &ignored) == MCOMP_OK;
}

bool name_rights_could_write(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    struct name_rights check;
    struct err ignored;
    name_rights_init(&check, node, rights, name_fetcher_lock_table(node->names));
    bool may = rights_check(&check.rights, false, from, to, &ignored) == MCOMP_OK &&
               rights_check(&check.rights, true, from, to, &ignored) == MCOMP_OK;
    name_fetcher_unlock_table(node->names);
    return may;
}
