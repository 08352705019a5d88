/* SPDX-License-Identifier: Apache-2.0 */
/** Validation and authorization of requests. Each request is checked once on arrival; later code only asserts. */
#include "server/request/execute.h"

#include <inttypes.h>

#include "core/regions/format.h"
#include "server/locks/lock_rights.h"
#include "server/names/directory_guard.h"
#include "server/names/name_rights.h"

static enum mcomp_status check_length(const struct node *node, uint64_t length, struct err *err)
{
    if (length > node->max_message)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "length %" PRIu64 " exceeds max_message, %" PRIu64 ": split the request", length,
                       node->max_message);
    return MCOMP_OK;
}

enum mcomp_status check_range(const struct node *node, const struct wire_request *request, struct err *err)
{
    enum mcomp_status code = node_check_range(node, request->address, request->length, err);
    return code == MCOMP_OK ? check_length(node, request->length, err) : code;
}

enum mcomp_status check_word(const struct node *node, const struct wire_request *request, struct err *err)
{
    return node_check_range(node, request->address, ATOMIC_WORD_BYTES, err);
}

enum mcomp_status check_restore_begin(const struct node *node UNUSED, const struct wire_request *request,
                                      struct err *err)
{
    return request->operand
               ? MCOMP_OK
               : err_set(err, MCOMP_INVALID_ARGUMENT, "restore_id 0: choose a random number, the same for all nodes");
}

enum mcomp_status check_restore_data(const struct node *node, const struct wire_request *request, struct err *err)
{
    uint64_t zeros = request->desired;
    enum mcomp_status code = check_restore_begin(node, request, err);
    if (code == MCOMP_OK)
        code = check_length(node, request->length, err);
    if (code != MCOMP_OK)
        return code;
    if (zeros > RESTORE_ZEROS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu64 " zeros; the maximum is %u: split the request", zeros,
                       RESTORE_ZEROS_MAX);
    if ((request->address | request->length | zeros) % PAGE_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "address, data and zeros of a restore must be multiples of %u",
                       PAGE_BYTES);
    return node_check_range(node, request->address, request->length + zeros, err);
}

enum mcomp_status check_restore_end(const struct node *node, const struct wire_request *request, struct err *err)
{
    Mcomp__V1__RestoreEnd__Phase phase = request->full->restore_end->phase;
    if (phase != MCOMP__V1__RESTORE_END__PHASE__PHASE_COMPLETE && phase != MCOMP__V1__RESTORE_END__PHASE__PHASE_SERVE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "phase %d is unknown to %s", (int)phase, SERVER_NAME);
    return check_restore_begin(node, request, err);
}

enum mcomp_status check_recover(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    Mcomp__V1__Recover__Choice choice = request->full->recover->choice;
    if (choice == MCOMP__V1__RECOVER__CHOICE__CHOICE_MARK && !request->full->recover->saved_file)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "saved_file is missing: the time of the mark to go back to");
    if (choice >= MCOMP__V1__RECOVER__CHOICE__CHOICE_UNSPECIFIED && choice <= MCOMP__V1__RECOVER__CHOICE__CHOICE_MARK)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "choice %d is unknown to %s", (int)choice, SERVER_NAME);
}

enum mcomp_status check_hello(const struct node *node, const struct wire_request *request, struct err *err)
{
    return wire_check_hello(node->config, node->number, request->full->hello, err);
}

enum mcomp_status check_nothing(const struct node *node UNUSED, const struct wire_request *request UNUSED,
                                struct err *err UNUSED)
{
    return MCOMP_OK;
}

enum mcomp_status check_unknown(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    if (request->is_shared_write)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the data is outside the connection's shared buffer: see HelloResult.shared_buffer_bytes");
    return err_set(err, MCOMP_UNIMPLEMENTED, "the request has no operation known to %s", SERVER_NAME);
}

/* ---- rights ---- */

/** Checks that a client that drops a region may write to all of it, because the next client that needs the space will
 *  clear it. */
static enum mcomp_status check_drop(const struct node *node, const struct rights *rights, const struct txn_item *item,
                                    struct err *err)
{
    uint64_t grid_bytes = config_grid_bytes(node->config), header = region_header_address(grid_bytes);
    struct region_entry entry = {0};
    if (item->length != REGION_ENTRY_BYTES || item->address >= header ||
        item->address + directory_extent_max_bytes() < grid_bytes || (header - item->address) % REGION_ENTRY_BYTES ||
        region_entry_decode(item->data, item->address, &entry, err) != MCOMP_OK || entry.state != REGION_DROPPED)
        return MCOMP_OK;
    enum mcomp_status code = rights_check(rights, true, entry.info.address, entry.info.address + entry.info.bytes, err);
    return code == MCOMP_OK
               ? code
               : err_wrap(err, code, "region %s stays, because its bytes would be cleared", entry.info.name);
}

static enum mcomp_status check_item(const struct node *node, const struct rights *rights, const struct txn_item *item,
                                    struct err *err)
{
    uint64_t end = item->address + item->length;
    bool read = item->kind != TXN_ITEM_WRITE, write = txn_item_changes(item); /* an add also returns the old value */
    if (!write && directory_guard_allows_read(node, rights, item->address, end))
        return MCOMP_OK;
    enum mcomp_status code = read ? rights_check(rights, false, item->address, end, err) : MCOMP_OK;
    if (code == MCOMP_OK && write)
        code = rights_check(rights, true, item->address, end, err);
    return code == MCOMP_OK && item->kind == TXN_ITEM_WRITE ? check_drop(node, rights, item, err) : code;
}

static enum mcomp_status check_items(const struct node *node, const struct rights *rights, const struct wire_txn *txn,
                                     struct err *err)
{
    bool only_writes = txn->update && txn->update->arithmetic.op == UPDATE_ASSIGN; /* it reveals nothing */
    enum mcomp_status code = MCOMP_OK;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count && code == MCOMP_OK; item++)
        code = only_writes ? rights_check(rights, true, item->address, item->address + item->length, err)
                           : check_item(node, rights, item, err);
    return code;
}

static enum mcomp_status check_admin(const struct rights *rights, const char *action, struct err *err)
{
    char who[IDENTITY_TEXT_BYTES];
    if (rights->identity.role == IDENTITY_ADMIN || rights->identity.role == IDENTITY_NODE)
        return MCOMP_OK;
    return err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s: use the certificate of an administrator",
                   identity_text(&rights->identity, who), action);
}

static enum mcomp_status check_recovery(const struct rights *rights, const struct wire_request *request,
                                        struct err *err)
{
    if (request->full->recover->choice != MCOMP__V1__RECOVER__CHOICE__CHOICE_UNSPECIFIED ||
        request->full->recover->back_round || request->full->recover->accept_journals)
        return rights_check_privilege(rights, MAY_RESTORE, "decide about lost memory", err);
    return rights_check_privilege(rights, MAY_MONITOR, "see what became of lost memory", err);
}

/** Checks the rights to the region of each part, and to the other items of a transaction. */
static enum mcomp_status check_parts(const struct node *node, const struct rights *rights,
                                     const struct wire_request *request, struct err *err)
{
    /* OpenPart checks the write right itself, if it has to create the structure. JobSelect stands in for takes. */
    bool writes = request->op == WIRE_OP_JOB_SELECT ||
                  (request->op != WIRE_OP_OPEN_PART && server_operations[request->op].flags & OP_CHANGES);
    enum mcomp_status code = MCOMP_OK;
    const Mcomp__V1__Part *part;
    for (size_t i = 0; code == MCOMP_OK && (part = wire_part_at(request, i)); i++) {
        code = rights_check(rights, false, part->address, part->address + part->length, err);
        if (code == MCOMP_OK && writes)
            code = rights_check(rights, true, part->address, part->address + part->length, err);
    }
    return code == MCOMP_OK && request->txn ? check_items(node, rights, request->txn, err) : code;
}

enum mcomp_status op_check_rights(const struct node *node, const struct rights *rights,
                                  const struct wire_request *request, struct err *err)
{
    uint64_t from = request->address, to = from + server_operations[request->op].payload(request);
    enum mcomp_status code = MCOMP_OK;
    if (lock_request_is_by_name(node, request))
        return MCOMP_OK;
    switch (server_operations[request->op].right) {
    case RIGHT_TO_CONNECT:
        return MCOMP_OK;
    case RIGHT_TO_READ:
        if (request->op == WIRE_OP_READ && directory_guard_allows_read(node, rights, from, to))
            return MCOMP_OK;
        return rights_check(rights, false, from, to, err);
    case RIGHT_TO_WRITE:
        return rights_check(rights, true, from, to, err);
    case RIGHT_TO_READ_WRITE:
        code = rights_check(rights, false, from, to, err);
        return code == MCOMP_OK ? rights_check(rights, true, from, to, err) : code;
    case RIGHT_TO_PAGES:
        to = from + request->length;
        return rights_check(rights, false, from - from % PAGE_BYTES, (to + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES,
                            err);
    case RIGHT_TO_ITEMS:
        return check_items(node, rights, request->txn, err);
    case RIGHT_TO_REGION:
        return check_parts(node, rights, request, err);
    case RIGHT_TO_NAME:
        to = config_grid_bytes(node->config);
        code = rights_check(rights, true, to - PAGE_BYTES, to, err);
        return code != MCOMP_OK && rights_have_patterns(rights) ? name_rights_deny_directory(rights, true, err) : code;
    case RIGHT_TO_MONITOR:
        return rights_check_privilege(rights, MAY_MONITOR, "see statistics and diagnosis", err);
    case RIGHT_TO_RESTORE:
        return rights_check_privilege(rights, MAY_RESTORE, "restore snapshots", err);
    case RIGHT_TO_RECOVER:
        return check_recovery(rights, request, err);
    case RIGHT_TO_MANAGE:
        return check_admin(rights, request->op == WIRE_OP_END_CLIENTS ? "end connections" : "switch copies off", err);
    }
    return err_set(err, MCOMP_PERMISSION_DENIED, "no user may use this operation");
}
