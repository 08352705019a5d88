/* SPDX-License-Identifier: Apache-2.0 */
/** Decides whether a request may run: the restore gate, rights, the guards of the region directory, and pacing. The
 * general path and all fast paths use only these functions. See "Admission" in docs/internals/server.md.
 *
 *  To add a rule, select it in admission_init() and enforce it in admission_check(). The fast paths decline all
 *  requests to which it applies, until admission_allows() can tell that they pass. */
#ifndef SERVER_REQUEST_ADMISSION_H
#define SERVER_REQUEST_ADMISSION_H

#include "server/journal/writer.h"
#include "server/locks/lock_rights.h"
#include "server/names/directory_guard.h"
#include "server/names/name_rights.h"
#include "server/request/execute.h"
#include "server/pacing/pacing.h"
#include "server/request/structure_guard.h"

enum admission_rule {
    RULE_RIGHTS = 1 << 0,     /* Rights by range and by name, including reader_guard.h. */
    RULE_DIRECTORY = 1 << 1,  /* See directory_guard.h. */
    RULE_STRUCTURES = 1 << 2, /* See structure_guard.h. Selected for each request, by admission_add_rules(). */
    RULE_PACING = 1 << 3,     /* See pacing.h. */
    RULE_DROPS = 1 << 4       /* The node may have missed a drop. See name_fetcher_hold_changes(). */
};

/** The admission of one request, or of one batch on a fast path. */
struct admission {
    const struct executor *executor;
    const struct caller *caller;
    uint32_t ticket;           /* Restore gate ticket, or 0 if the gate was not entered. */
    unsigned rules;            /* The set of enum admission_rule that applies to the caller. */
    struct name_access region; /* The last region that was looked up by name. Most batches use only one. */
};

/** Selects the rules for a caller. Only requests that do not access the segment may use it without the gate. */
static ALWAYS_INLINE void admission_init(struct admission *admission, const struct executor *executor,
                                         const struct caller *caller)
{
    *admission = (struct admission){.executor = executor, .caller = caller, .rules = caller->rules};
    if (caller->held_rights)
        admission->rules |= RULE_RIGHTS;
    if (directory_guard_applies(executor->node, caller))
        admission->rules |= RULE_DIRECTORY;
    if (__builtin_expect(pacing_round(executor->node), 0))
        admission->rules |= RULE_PACING;
}

/** Enters the restore gate and selects the rules. Returns false during a restore; otherwise call admission_leave(). */
static ALWAYS_INLINE bool admission_enter(struct admission *admission, const struct executor *executor,
                                          const struct caller *caller)
{
    uint32_t ticket = restore_gate_enter(executor->node->gate, executor->writer);
    if (!ticket)
        return false;
    admission_init(admission, executor, caller);
    admission->ticket = ticket;
    return true;
}

static ALWAYS_INLINE void admission_leave(const struct admission *admission)
{
    if (admission->ticket)
        restore_gate_leave(admission->executor->node->gate, admission->executor->writer, admission->ticket);
}

/* ---- the general path ---- */

/** Returns true if the request's rights depend on the name table, and so are checked before each attempt. */
static inline bool admission_is_by_name(const struct caller *caller, const struct operation *operation)
{
    return caller->has_patterns && operation->flags & OP_GUARDED && operation->right != RIGHT_TO_CONNECT;
}

/** Validates a request and checks the rights that need no restore gate. `err` gets the message for the client. */
static inline enum mcomp_status admission_validate(const struct node *node, const struct caller *caller,
                                                   const struct wire_request *request, struct err *err)
{
    const struct operation *operation = &server_operations[request->op];
    if (!caller->hello_done && !(operation->flags & OP_BEFORE_HELLO))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the first request on a connection must be Hello");
    if (caller->client.via && !(operation->flags & OP_VIA_GATEWAY))
        return err_set(err, MCOMP_PERMISSION_DENIED, RIGHTS_NOT_VIA_GATEWAY_TEXT);
    enum mcomp_status code = operation->check(node, request, err);
    if (code != MCOMP_OK || !caller->rights || admission_is_by_name(caller, operation))
        return code;
    return op_check_rights(node, caller->rights, request, err);
}

/** Selects the rules that depend on a validated request, so that other requests do not pay for them. */
static ALWAYS_INLINE void admission_add_rules(struct admission *admission, const struct wire_request *request)
{
    if (admission->caller->guarded &&
        structure_guard_may_deny(admission->executor->node, admission->caller->guarded, request))
        admission->rules |= RULE_STRUCTURES;
}

/** The result of admission_check(). It points into itself, so it must not be moved. */
struct admission_verdict {
    enum execute_result result; /* The result of a request that may not run. */
    struct executor executor;   /* Runs a request that may. Its `refusal` and `filter` are NULL or the fields below. */
    struct err refusal;
    struct directory_view view;
    struct lock_table_view locks;
};

/** Applies the rules to a validated request, before each attempt to run it. Returns false if the request was denied
 *  or deferred, and then fills the reply. May be skipped if no rules apply. */
bool admission_check(const struct admission *admission, const struct wire_request *request, struct reply *reply,
                     struct admission_verdict *verdict);

/* ---- the fast paths ---- */

enum admission_access {
    ACCESS_READ_BYTES,
    ACCESS_WRITE_BYTES,
    ACCESS_READ_STRUCTURE,
    ACCESS_CHANGE_STRUCTURE /* Needs the rights to read and to write. */
};

/** Like admission_enter(), but also returns false while the journal is failing, since only execute() can reject
 *  requests. The caller must have sent Hello, and its rights must be current. */
static ALWAYS_INLINE bool admission_enter_fast(struct admission *admission, const struct executor *executor,
                                               const struct caller *caller)
{
    return !journal_writer_refuses_changes(executor->node->journal) && admission_enter(admission, executor, caller);
}

/** Returns true if one named region, or else the caller's ranges, give it the right to all of [from, to). Set
 *  `is_raw` for an access to bytes, which reader_guard.h may restrict. */
static ALWAYS_INLINE bool admission_has_right(struct admission *admission, bool write, bool is_raw, uint64_t from,
                                              uint64_t to)
{
    const struct caller *caller = admission->caller;
    if (caller->has_patterns) {
        if (!name_access_covers(&admission->region, write, from, to))
            admission->region = name_rights_get_access(admission->executor->node, caller, from);
        if (name_access_covers(&admission->region, write, from, to) && !(is_raw && admission->region.only_entries))
            return true;
    }
    return rights_cover_range(caller->held_rights, write, from, to);
}

/** Returns true if pacing lets a write to this range of the segment run now. */
bool admission_has_slots(const struct node *node, uint64_t offset, uint64_t length) __attribute__((cold));

/** Returns true if the general path is certain to allow an access to this node's memory, without a filter. Otherwise
 *  the request must be left to execute(). With RULE_PACING, a change of a structure also needs pacing_has_slots(). */
static ALWAYS_INLINE bool admission_allows(struct admission *admission, enum admission_access access, uint64_t address,
                                           uint64_t length)
{
    unsigned pending = admission->rules;
    if (!pending)
        return true;
    const struct node *node = admission->executor->node;
    bool is_structure = access == ACCESS_READ_STRUCTURE || access == ACCESS_CHANGE_STRUCTURE;
    bool writes = access == ACCESS_WRITE_BYTES || access == ACCESS_CHANGE_STRUCTURE;
    uint64_t end = address + length;
    if (pending & RULE_RIGHTS && admission_has_right(admission, writes, !is_structure, address, end) &&
        (access != ACCESS_CHANGE_STRUCTURE || admission_has_right(admission, false, false, address, end)))
        pending ^= RULE_RIGHTS;
    /* No name covers the directory, and a user who may read it by range sees it unfiltered. */
    if (pending & RULE_DIRECTORY && (access == ACCESS_READ_BYTES || !directory_guard_is_near(node, end)))
        pending ^= RULE_DIRECTORY;
    return !pending || (pending == RULE_PACING &&
                        (access != ACCESS_WRITE_BYTES || admission_has_slots(node, address - node->base, length)));
}

/** Returns true if a Write at this offset of the segment must be left to execute(), even if admission_allows() it. */
static ALWAYS_INLINE bool admission_guards_write(const struct caller *caller, const struct request *request,
                                                 uint64_t offset, uint64_t length)
{
    return caller->guarded && structure_map_may_overlap(caller->guarded, offset, length) &&
           (request->id_bytes || !request->message.region_epoch);
}

#endif
