/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/admission.h"

#include "base/clock.h"
#include "base/time_units.h"
#include "server/locks/cells.h"
#include "server/names/name_check.h"
#include "server/names/name_fetcher.h"
#include "server/pacing/cost.h"
#include "server/request/reader_guard.h"
#include "storage/segment/capture/budget.h"

static bool deny(const struct wire_request *request, struct reply *reply, struct admission_verdict *verdict,
                 enum mcomp_status status, const char *text)
{
    verdict->result = reply_fail(verdict->executor.node, request, reply, status, text);
    return false;
}

/** Defers a request whose guard could not read the directory. Returns false if the conflict is already over. */
static bool try_defer(struct reply *reply, struct admission_verdict *verdict, enum segment_outcome outcome)
{
    verdict->result = reply_defer(reply, outcome);
    return verdict->result != EXECUTED_WAIT ||
           segment_last_conflict(verdict->executor.node->segment, &reply->wait.line.number, &reply->wait.line.writes);
}

static bool check_names(const struct wire_request *request, struct reply *reply, struct admission_verdict *verdict)
{
    bool knows_table = cells_find_span(verdict->executor.node->lock_cells, &verdict->locks.table);
    enum name_verdict result =
        name_check_request(&verdict->executor, request, verdict->locks.table, reply, &verdict->refusal);
    if (!knows_table && result != NAME_ALLOWED && result != NAME_MUST_WAIT)
        return deny(request, reply, verdict, MCOMP_UNAVAILABLE,
                    "nothing was done, because the region directory was busy; try again");
    switch (result) {
    case NAME_ALLOWED:
        return true;
    case NAME_REFUSED_IF_NEW:
        verdict->executor.refusal = &verdict->refusal;
        return true;
    case NAME_MUST_WAIT:
        verdict->result = EXECUTED_WAIT;
        return false;
    default:
        return deny(request, reply, verdict, verdict->refusal.code, verdict->refusal.text);
    }
}

static bool check_directory(const struct wire_request *request, struct reply *reply, struct admission_verdict *verdict)
{
    for (;;) {
        enum segment_outcome outcome =
            directory_guard_check(&verdict->executor, reply->caller, request, &verdict->view, &verdict->refusal);
        if (outcome == SEGMENT_DONE)
            break;
        if (outcome == SEGMENT_UNDONE)
            return deny(request, reply, verdict, verdict->refusal.code, verdict->refusal.text);
        if (try_defer(reply, verdict, outcome))
            return false;
    }
    if (verdict->view.is_needed)
        verdict->executor.filter = &verdict->view.filter;
    return true;
}

typedef enum segment_outcome guard_function(const struct executor *executor, const struct caller *caller,
                                            const struct wire_request *request, struct err *err);

/** Applies a guard that reads the headers of structures. */
static bool check_structures(guard_function *guard, const struct wire_request *request, struct reply *reply,
                             struct admission_verdict *verdict)
{
    for (;;) {
        enum segment_outcome outcome = guard(&verdict->executor, reply->caller, request, &verdict->refusal);
        if (outcome == SEGMENT_DONE)
            return true;
        if (outcome == SEGMENT_UNDONE)
            break;
        /* A Prepare must not wait for a lock, since that could close a deadlock across nodes. */
        if (outcome != SEGMENT_BUSY && (request->op == WIRE_OP_PREPARE || request->op == WIRE_OP_PREPARE_STEPS)) {
            (void)err_set(&verdict->refusal, MCOMP_UNAVAILABLE, STRUCTURE_GUARD_BUSY_TEXT);
            break;
        }
        if (try_defer(reply, verdict, outcome))
            return false;
    }
    if (!(server_operations[request->op].flags & OP_CLIENT))
        return deny(request, reply, verdict, verdict->refusal.code, verdict->refusal.text);
    verdict->executor.refusal = &verdict->refusal; /* A repeated transaction keeps its recorded result. */
    return true;
}

bool admission_has_slots(const struct node *node, uint64_t offset, uint64_t length)
{
    uint32_t round = pacing_round(node);
    return !round || pacing_has_slots(node, budget_count_slots(node->segment, round, offset, length));
}

/** Returns how long the client allows the request to wait for a job or for a compare. */
static uint32_t requested_wait_ms(const struct wire_request *request)
{
    if (request->txn)
        return request->txn->wait_ms;
    return request->op == WIRE_OP_EXECUTE_STEPS ? request->full->execute_steps->wait_ms : 0;
}

static bool check_pacing(const struct wire_request *request, struct reply *reply, struct admission_verdict *verdict)
{
    const struct node *node = verdict->executor.node;
    struct retained_request *retained = reply->grow ? reply->retained : NULL;
    uint32_t round = pacing_round(node);
    if (!round || (retained && retained->paced.is_admitted))
        return true;
    if (reply->caller->is_migration && pacing_exempts_migration(node))
        return true;
    /* Another write has woken this request, and that one was paced. Other requests may be in line behind it. */
    if (retained && (retained->waiter.fifo || wait_kind_polls_pages(retained->waiter.wait.kind)))
        return true;
    if (!reply->grow && pacing_is_slow_to_count(node, request)) {
        verdict->result = EXECUTED_WORKER;
        return false;
    }
    uint32_t slots = pacing_count_slots(node, round, request);
    if (pacing_has_slots(node, slots)) {
        if (retained)
            pacing_promise_slots(node->pacing, &retained->paced, slots);
        return true;
    }
    if (requested_wait_ms(request) && !reply->wait.until_ns) /* The delay counts toward that wait. */
        reply->wait.until_ns = clock_mono_ns() + requested_wait_ms(request) * NS_PER_MS;
    reply->wait.kind = WAIT_SLOTS;
    reply->wait.slots = slots;
    verdict->result = EXECUTED_WAIT;
    return false;
}

/** Lets a change of a structure wait until the node has learned of the drops that it missed, but for at most half of
 *  its timeout. */
static bool check_drops(const struct wire_request *request, struct reply *reply, struct admission_verdict *verdict)
{
    const struct node *node = verdict->executor.node;
    const struct operation *operation = &server_operations[request->op];
    if (operation->right != RIGHT_TO_REGION || !(operation->flags & OP_CHANGES) || request->op == WIRE_OP_OPEN_PART)
        return true;
    if (!reply->grow) { /* Only a retained request has a deadline. */
        verdict->result = EXECUTED_WORKER;
        return !name_fetcher_is_overdue(node->names, clock_mono_ns());
    }
    const struct retained_request *retained = reply->retained;
    if (retained->waiter.fifo) /* Other requests may be in line behind it. */
        return true;
    uint64_t notifications = waiting_drop_notifications(node->waiting);
    uint64_t due_ns = name_fetcher_hold_changes(node->names);
    uint64_t halfway_ns = retained->received_ns / 2 + retained->deadline_ns / 2;
    if (retained->deadline_ns && halfway_ns < due_ns)
        due_ns = halfway_ns;
    if (due_ns <= clock_mono_ns())
        return true;
    reply->wait.kind = WAIT_DROPS;
    reply->wait.drops = (struct drops_wait){.notifications = notifications, .retry_ns = due_ns};
    verdict->result = EXECUTED_WAIT;
    return false;
}

bool admission_check(const struct admission *admission, const struct wire_request *request, struct reply *reply,
                     struct admission_verdict *verdict)
{
    verdict->executor = *admission->executor;
    if (lock_request_is_by_name(verdict->executor.node, request))
        return true;
    /* admission_validate() has checked all other rights. */
    bool is_by_name = admission_is_by_name(reply->caller, &server_operations[request->op]);
    if (is_by_name && !check_names(request, reply, verdict))
        return false;
    if (is_by_name && !verdict->executor.refusal && !check_structures(reader_guard_check, request, reply, verdict))
        return false;
    if (admission->rules & RULE_DIRECTORY && !verdict->executor.refusal && !check_directory(request, reply, verdict))
        return false;
    if (admission->rules & RULE_STRUCTURES && !verdict->executor.refusal &&
        !check_structures(structure_guard_check, request, reply, verdict))
        return false;
    if (is_by_name)
        verdict->executor.filter =
            lock_rights_filter(&verdict->locks, reply->caller->held_rights, request, verdict->executor.filter);
    if (admission->rules & RULE_DROPS && !verdict->executor.refusal && !check_drops(request, reply, verdict))
        return false;
    return !(admission->rules & RULE_PACING) || verdict->executor.refusal || check_pacing(request, reply, verdict);
}
