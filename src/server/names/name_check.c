/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/name_check.h"

#include <inttypes.h>

#include "server/request/lock_service.h"
#include "server/structures/dict_message.h"
#include "server/structures/dictionary.h"

/** One check of a user's rights by range and by name. */
struct check {
    struct rights rights;               /* a copy of the user's, which consults the table */
    const struct node *node;
    const struct name_table *table;     /* NULL if the node has none */
    const struct wire_request *request; /* NULL unless the check is for whole pages */
    bool is_denied;                     /* the table did not allow an address on this node */
    bool write;                         /* the access that was denied */
    uint64_t address;                   /* the first address that was denied */
};

/* ---- checking ---- */

/** Returns true if [from, to) is the unused rest of a page that the user has a region in. A Map covers whole pages, and a Watch reveals when they change, but
 *  neither returns those bytes. Other requests get no right to them: a client that places regions by itself may use them before the table knows. */
static bool is_padding(const struct check *check, uint64_t from, uint64_t to)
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

/** Returns the end of the run of addresses from `from` on that no granting region holds, but at most the end of that page. */
static uint64_t find_end_of_gap(const struct name_table *table, uint64_t from)
{
    uint64_t end = (from / PAGE_BYTES + 1) * PAGE_BYTES;
    for (size_t i = 0; table && i < table->grant_count && table->grant[i].from < end; i++) {
        if (table->grant[i].from > from)
            return table->grant[i].from;
    }
    return end;
}

enum mcomp_status name_check_deny_directory(const struct rights *rights, bool write, struct err *err)
{
    char identity[IDENTITY_TEXT_BYTES];
    identity_text(&rights->identity, identity);
    if (!write)
        return err_set(err, MCOMP_PERMISSION_DENIED, "%s may access the region directory only with plain reads and compares", identity);
    return err_set(err, MCOMP_PERMISSION_DENIED, "%s may not change the region directory itself: to create, grow or drop regions with rights by name, upgrade "
                   "this program", identity);
}

/** Implements rights.check_by_name. */
static enum mcomp_status check_by_name(void *arg, bool write, uint64_t from, uint64_t to, struct err *err)
{
    struct check *check = arg;
    char identity[IDENTITY_TEXT_BYTES];
    while ((from = name_table_find_denied(check->table, check->rights.user, write, from, to)) < to) {
        uint64_t end = check->request ? find_end_of_gap(check->table, from) : to;
        if (!is_padding(check, from, end))
            break;
        from = end;
    }
    if (from >= to)
        return MCOMP_OK;
    uint64_t grid_bytes = config_grid_bytes(check->node->config);
    if (from < grid_bytes && from >= grid_bytes - directory_bytes_for(check->node->size))
        return name_check_deny_directory(&check->rights, write, err);
    identity_text(&check->rights.identity, identity);
    check->is_denied = from - check->node->base < check->node->size;
    check->write = write;
    check->address = from;
    return err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s 0x%" PRIx64 "..0x%" PRIx64 ": that is not within a region that matches its %s", identity,
                   write ? "write" : "read", from, to, write ? "names" : "names or read_names");
}

static void begin_check(struct check *check, const struct node *node, const struct rights *rights, const struct name_table *table)
{
    *check = (struct check){.rights = *rights, .node = node, .table = table};
    check->rights.check_by_name = check_by_name;
    check->rights.check_arg = check;
}

bool name_check_may_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    struct check check;
    struct err ignored;
    begin_check(&check, node, rights, name_fetcher_get_table(node->names));
    return rights_check(&check.rights, false, from, to, &ignored) == MCOMP_OK;
}

bool name_check_could_write(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    struct check check;
    struct err ignored;
    begin_check(&check, node, rights, name_fetcher_lock_table(node->names));
    bool may = rights_check(&check.rights, false, from, to, &ignored) == MCOMP_OK && rights_check(&check.rights, true, from, to, &ignored) == MCOMP_OK;
    name_fetcher_unlock_table(node->names);
    return may;
}

/* ---- refusing ---- */

/** Returns true if the denied address is in a region that the user may read. No newer table could allow the write, since the region would have to be dropped
 *  first, which reaches the table before its memory is reused. */
static bool is_read_only(const struct check *check)
{
    return check->write && name_table_get_access(check->table, check->rights.user, check->address).to;
}

/** Returns the part of a structure in which the denied address is, if the request names it with its id. */
static const Mcomp__V1__Part *find_denied_part(const struct check *check, const struct wire_request *request)
{
    if (server_operations[request->op].right != RIGHT_TO_REGION)
        return NULL;
    const Mcomp__V1__Items *items = request->txn ? wire_steps(request->full) : NULL;
    for (size_t i = 0; i < (items ? items->n_steps : 1); i++) {
        const Mcomp__V1__Part *part = items ? items->steps[i]->part : wire_part_of(request->full);
        if (part->id && check->address - part->address < part->length)
            return part;
    }
    return NULL;
}

/** Returns NOT_FOUND if the client must look the structure up again, or OK if the user may read it and it is still there. */
static enum mcomp_status check_part_exists(const struct executor *executor, const struct check *check, const Mcomp__V1__Part *part, struct err *err)
{
    struct structure_ref structure = structure_ref_from_part(executor->node, part);
    structure.kind = DICTIONARY_ANY;
    struct check reading;
    struct dict dict;
    struct err ignored;
    begin_check(&reading, check->node, &check->rights, check->table);
    bool may_read = rights_check(&reading.rights, false, part->address, part->address + part->length, &ignored) == MCOMP_OK;
    enum segment_outcome outcome = may_read ? dictionary_read_header(executor, &structure, &dict, &ignored) : SEGMENT_UNDONE;
    if (outcome == SEGMENT_UNDONE)
        return err_set(err, MCOMP_NOT_FOUND, "the structure is no longer there: look its name up, and open it again");
    return outcome == SEGMENT_DONE ? MCOMP_OK : err_set(err, MCOMP_UNAVAILABLE, "nothing was done, because the memory was busy; try again");
}

/** Explains why a region whose name matches the user's patterns gives it no access. */
static void explain_region(const struct check *check, const struct listed_region *region, struct err *err)
{
    const char *name = region->entry.info.name;
    if (!rights_match_name(&check->rights, check->write, name))
        (void)rights_deny_name(&check->rights, true, "change", name, err);
    else if (region->entry.is_suspect)
        (void)err_set(err, MCOMP_PERMISSION_DENIED, REGION_SUSPECT_FORMAT, name, name);
    else
        (void)err_set(err, MCOMP_PERMISSION_DENIED, "region %s gives no rights by name, because it overlaps another region, or because no pattern matches it "
                      "in the mcomp.cfg of node %" PRIu32 ": run 'mcomp doctor'", name, check->node->config->nodes - 1);
}

/** Chooses the status with which clients do the right thing: they look a name up again after NOT_FOUND, and give up after PERMISSION_DENIED. The choice depends
 *  only on regions that the user may see. On entry, *err has the general refusal. */
static void choose_refusal(const struct executor *executor, const struct check *check, const struct wire_request *request, struct err *err)
{
    const struct listed_region *region = name_table_find_region(check->table, check->address, check->address + 1);
    const Mcomp__V1__Part *part = find_denied_part(check, request);
    if (region && !rights_match_name(&check->rights, false, region->entry.info.name))
        region = NULL;
    bool is_in_use = region && region->entry.state == REGION_IN_USE;
    if (check->table->listing.version == 0) {
        (void)err_set(err, MCOMP_PERMISSION_DENIED, "rights by name need a newer server on node %" PRIu32 ", which holds the region directory: upgrade it",
                      check->node->config->nodes - 1);
    } else if (part && !(is_in_use && !region->grants_rights) && check_part_exists(executor, check, part, err) != MCOMP_OK) {
        return;
    } else if (is_in_use) {
        explain_region(check, region, err);
    } else if (request->op == WIRE_OP_TAKE) {
        (void)err_set(err, MCOMP_NOT_FOUND, "no region that matches the user's names has a lock at 0x%" PRIx64 ": look its name up again", check->address);
    } else if (region && request->region_epoch) {
        (void)err_set(err, MCOMP_NOT_FOUND, "region %s was dropped", region->entry.info.name);
    }
}

static enum name_verdict wait_for_fetch(const struct node *node, struct reply *reply)
{
    reply->wait.kind = WAIT_NAMES;
    reply->wait.fetch = name_fetcher_request(node->names, NAME_FETCH_FOR_ACCESS);
    return NAME_MUST_WAIT;
}

/** Decides whether an OpenPart, which needs only the right to read, may also create or lengthen the structure. It gets here again on its worker. */
static enum name_verdict check_open_part_writes(struct check *check, const struct wire_request *request, struct reply *reply, struct err *err)
{
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    if (!reply->grow || !(open->dict || open->jobs || open->log || open->min_bytes))
        return NAME_ALLOWED;
    bool may_write = rights_check(&check->rights, true, request->address, request->address + request->length, err) == MCOMP_OK;
    reply->retained->caller.may_create = may_write;
    if (may_write || !check->is_denied || is_read_only(check))
        return NAME_ALLOWED;
    if (!reply->caller->awaited_fetch)
        return wait_for_fetch(check->node, reply);
    return name_fetcher_get_result(check->node->names, reply->caller->awaited_fetch, NAME_FETCH_FOR_ACCESS, err) == MCOMP_OK ? NAME_ALLOWED : NAME_REFUSED;
}

enum name_verdict name_check_request(const struct executor *executor, const struct wire_request *request, struct reply *reply, struct err *err)
{
    const struct node *node = executor->node;
    const struct caller *caller = reply->caller;
    struct check check;
    begin_check(&check, node, caller->held_rights, name_fetcher_get_table(node->names));
    check.request = server_operations[request->op].right == RIGHT_TO_PAGES ? request : NULL;
    if (op_check_rights(node, &check.rights, request, err) == MCOMP_OK)
        return request->op == WIRE_OP_OPEN_PART ? check_open_part_writes(&check, request, reply, err) : NAME_ALLOWED;
    if (!check.is_denied)
        return NAME_REFUSED;
    if (request->op == WIRE_OP_RELEASE && lock_service_has_ticket(node->locks, caller, request))
        return NAME_ALLOWED; /* the client may forget a lock that it has lost with its region */
    if (!is_read_only(&check)) {
        if (!caller->awaited_fetch)
            return wait_for_fetch(node, reply);
        if (name_fetcher_get_result(node->names, caller->awaited_fetch, NAME_FETCH_FOR_ACCESS, err) != MCOMP_OK)
            return NAME_REFUSED;
        if (!check.table) {
            (void)err_set(err, MCOMP_UNAVAILABLE, "nothing was done, because the node is renewing its rights by name; try again");
            return NAME_REFUSED;
        }
    }
    choose_refusal(executor, &check, request, err);
    return err->code == MCOMP_UNAVAILABLE ? NAME_REFUSED : NAME_REFUSED_IF_NEW;
}
