/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/name_check.h"

#include <inttypes.h>

#include "core/structures/messages.h"
#include "server/names/name_rights.h"
#include "server/structures/dict_message.h"
#include "server/structures/dictionary.h"

/** Returns true if the denied address is in a region that the user may read. No newer table could allow the write,
 *  since the region would have to be dropped first, which reaches the table before its memory is reused. */
static bool is_read_only(const struct name_rights *check)
{
    return check->write && name_table_get_access(check->table, check->rights.user, check->address).to;
}

/** Returns the part of a structure in which the denied address is, if the request names it with its id. */
static const Mcomp__V1__Part *find_denied_part(const struct name_rights *check, const struct wire_request *request)
{
    if (server_operations[request->op].right != RIGHT_TO_REGION)
        return NULL;
    const Mcomp__V1__Part *part;
    for (size_t i = 0; (part = wire_part_at(request, i)); i++) {
        if (part->id && check->address - part->address < part->length)
            return part;
    }
    return NULL;
}

/** Returns NOT_FOUND if the client must look the structure up again, or OK if the user may read it and it is still
 *  there. */
static enum mcomp_status check_part_exists(const struct executor *executor, const struct name_rights *check,
                                           const Mcomp__V1__Part *part, struct err *err)
{
    struct structure_ref structure = structure_ref_from_part(executor->node, part);
    structure.kind = DICTIONARY_ANY;
    struct name_rights reading;
    struct dict dict;
    struct err ignored;
    name_rights_init(&reading, check->node, &check->rights, check->table);
    bool may_read =
        rights_check(&reading.rights, false, part->address, part->address + part->length, &ignored) == MCOMP_OK;
    enum segment_outcome outcome =
        may_read ? dictionary_read_header(executor, &structure, &dict, &ignored) : SEGMENT_UNDONE;
    if (outcome == SEGMENT_UNDONE)
        return err_set(err, MCOMP_NOT_FOUND, "the structure is no longer there: look its name up, and open it again");
    return outcome == SEGMENT_DONE
               ? MCOMP_OK
               : err_set(err, MCOMP_UNAVAILABLE, "nothing was done, because the memory was busy; try again");
}

/** Explains why a region whose name matches the user's patterns gives it no access. */
static void explain_region(const struct name_rights *check, const struct listed_region *region, struct err *err)
{
    const char *name = region->entry.info.name;
    if (!rights_match_name(&check->rights, check->write, name))
        (void)rights_deny_name(&check->rights, true, "change", name, err);
    else if (region->entry.is_suspect)
        (void)err_set(err, MCOMP_PERMISSION_DENIED, REGION_SUSPECT_FORMAT, name, name);
    else
        (void)err_set(
            err, MCOMP_PERMISSION_DENIED,
            "region %s gives no rights by name, because it overlaps another region, or because no pattern matches it "
            "in the mcomp.cfg of node %" PRIu32 ": run 'mcomp doctor'",
            name, check->node->config->nodes - 1);
}

/** Chooses the status with which clients do the right thing: they look a name up again after NOT_FOUND, and give up
 *  after PERMISSION_DENIED. The choice depends only on regions that the user may see. On entry, *err has the general
 *  refusal. */
static void choose_refusal(const struct executor *executor, const struct name_rights *check,
                           const struct wire_request *request, struct err *err)
{
    const struct listed_region *region = name_table_find_region(check->table, check->address, check->address + 1);
    const Mcomp__V1__Part *part = find_denied_part(check, request);
    if (region && !rights_match_name(&check->rights, false, region->entry.info.name))
        region = NULL;
    bool is_in_use = region && region->entry.state == REGION_IN_USE;
    if (check->table->listing.version == 0) {
        (void)err_set(err, MCOMP_PERMISSION_DENIED,
                      "rights by name need a newer server on node %" PRIu32
                      ", which holds the region directory: upgrade it",
                      check->node->config->nodes - 1);
    } else if (part && !(is_in_use && !region->grants_rights) &&
               check_part_exists(executor, check, part, err) != MCOMP_OK) {
        return;
    } else if (is_in_use) {
        explain_region(check, region, err);
    } else if (request->op == WIRE_OP_TAKE) {
        (void)err_set(err, MCOMP_NOT_FOUND,
                      "no region that matches the user's names has a lock at 0x%" PRIx64 ": look its name up again",
                      check->address);
    } else if (region && request->region_epoch) {
        (void)err_set(err, MCOMP_NOT_FOUND, "region %s was dropped", region->entry.info.name);
    }
}

/** Requests a fetch, and lets the request wait for it. A node that is cut off from the directory refuses at once
 *  instead: its fetches take seconds to fail, so clients would time out without learning the cause. They retry after
 *  UNAVAILABLE. */
static enum name_verdict wait_for_fetch(const struct node *node, struct reply *reply, struct err *err)
{
    uint64_t fetch = name_fetcher_request(node->names, NAME_FETCH_FOR_ACCESS);
    if (name_fetcher_check_cut_off(node->names, err) != MCOMP_OK)
        return NAME_REFUSED;
    reply->wait.kind = WAIT_NAMES;
    reply->wait.fetch = fetch;
    return NAME_MUST_WAIT;
}

/** Fails with UNAVAILABLE unless a fetch has succeeded since the request arrived. Otherwise leaves *err unchanged. */
static enum mcomp_status check_table_is_current(const struct name_rights *check, uint64_t fetch, struct err *err)
{
    enum mcomp_status code = name_fetcher_get_result(check->node->names, fetch, NAME_FETCH_FOR_ACCESS, err);
    if (code == MCOMP_OK && !check->table)
        return err_set(err, MCOMP_UNAVAILABLE,
                       "nothing was done, because the node is renewing its rights by name; try again");
    return code;
}

/** Decides whether an OpenPart, which needs only the right to read, may also create or lengthen the structure. It gets
 *  here again on its worker. */
static enum name_verdict check_open_part_writes(struct name_rights *check, const struct wire_request *request,
                                                struct reply *reply, struct err *err)
{
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    if (!reply->grow || !(open_part_may_create(open) || open->min_bytes || open->maintenance || open->keep))
        return NAME_ALLOWED;
    bool may_write =
        rights_check(&check->rights, true, request->address, request->address + request->length, err) == MCOMP_OK;
    reply->retained->caller.may_create = may_write;
    if (may_write || !check->is_denied || is_read_only(check))
        return NAME_ALLOWED;
    if (!reply->caller->awaited_fetch)
        return wait_for_fetch(check->node, reply, err);
    return name_fetcher_get_result(check->node->names, reply->caller->awaited_fetch, NAME_FETCH_FOR_ACCESS, err) ==
                   MCOMP_OK
               ? NAME_ALLOWED
               : NAME_REFUSED;
}

enum name_verdict name_check_request(const struct executor *executor, const struct wire_request *request,
                                     struct region_span lock_table, struct reply *reply, struct err *err)
{
    const struct node *node = executor->node;
    const struct caller *caller = reply->caller;
    struct name_rights check;
    name_rights_init(&check, node, caller->held_rights, name_fetcher_get_table(node->names));
    check.request = server_operations[request->op].right == RIGHT_TO_PAGES ? request : NULL;
    check.filtered = request;
    check.lock_table = lock_table;
    if (op_check_rights(node, &check.rights, request, err) == MCOMP_OK)
        return request->op == WIRE_OP_OPEN_PART ? check_open_part_writes(&check, request, reply, err) : NAME_ALLOWED;
    if (!check.is_denied)
        return NAME_REFUSED;
    if (!is_read_only(&check) && !caller->awaited_fetch)
        return wait_for_fetch(node, reply, err);
    if (is_read_only(&check) || check_table_is_current(&check, caller->awaited_fetch, err) == MCOMP_OK)
        choose_refusal(executor, &check, request, err);
    bool is_transaction = server_operations[request->op].flags & OP_CLIENT;
    return request->op == WIRE_OP_RELEASE || (is_transaction && err->code != MCOMP_UNAVAILABLE) ? NAME_REFUSED_IF_NEW
                                                                                                : NAME_REFUSED;
}
