/* SPDX-License-Identifier: Apache-2.0 */
/** RestoreSnapshot, which has the directory's node run a restore job with the caller's rights. Each request to that
 *  node is one step on a worker thread. */
#include <stdio.h>
#include <string.h>

#include "base/time_units.h"
#include "client/call.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/snapshot_call.h"
#include "server/restore_jobs/restore_spec.h"

#define REQUEST_TIMEOUT_MS 60000u

struct restore_call {
    struct rpc *rpc;
    Mcomp__V1__RestoreSpec spec;
    uint64_t job; /* 0 until it is prepared. */
    enum mcomp_status status;
    struct mcomp_error error;
    bool is_done;
    struct job_outcome {
        enum mcomp_status status;
        bool has_changed;
        char message[ERR_TEXT_BYTES], file[SNAPSHOT_NAME_BYTES];
        uint64_t cut_utc_ns;
        size_t table_count;
        int64_t rows[RESTORE_TABLES_MAX];
    } outcome;
};

static bool take_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct restore_call *call = query->arg;
    const Mcomp__V1__RestoreResult *result = response->restore;
    struct job_outcome *outcome = &call->outcome;
    if (!result->job || result->n_rows > RESTORE_TABLES_MAX ||
        (result->done && result->status < MCOMP__V1__STATUS__STATUS_OK))
        return false;
    call->job = result->job;
    call->is_done = result->done;
    if (!result->done)
        return true;
    *outcome = (struct job_outcome){.status = (enum mcomp_status)(result->status - 1),
                                    .has_changed = result->changed,
                                    .cut_utc_ns = result->cut_utc_ns};
    snprintf(outcome->message, sizeof outcome->message, "%s", result->message);
    snprintf(outcome->file, sizeof outcome->file, "%s", result->file);
    for (; outcome->table_count < result->n_rows; outcome->table_count++)
        outcome->rows[outcome->table_count] = (int64_t)result->rows[outcome->table_count];
    return true;
}

/** Runs on a worker thread. */
static void send_request(void *arg)
{
    struct restore_call *call = arg;
    struct mcomp *grid = rpc_grid(call->rpc);
    Mcomp__V1__Restore request = MCOMP__V1__RESTORE__INIT;
    request.prepare = call->job ? NULL : &call->spec;
    request.run = call->job;
    call->status = call_node(grid, WIRE_OP_RESTORE, mcomp_nodes(grid) - 1, &request, take_result, call,
                             MIN(rpc_time_left_ms(call->rpc), REQUEST_TIMEOUT_MS), &call->error);
}

static void respond(struct restore_call *call)
{
    struct job_outcome *outcome = &call->outcome;
    Mcomp__Api__V1__RestoreSnapshotResponse response = MCOMP__API__V1__RESTORE_SNAPSHOT_RESPONSE__INIT;
    Mcomp__Api__V1__Snapshot snapshot = snapshot_to_message(outcome->file, NULL, 0);
    if (outcome->status != MCOMP_OK) {
        if (!outcome->has_changed)
            rpc_mark_not_applied(call->rpc);
        /* A timeout of the job is not the caller's deadline. */
        rpc_fail(call->rpc, outcome->status == MCOMP_DEADLINE_EXCEEDED ? MCOMP_UNAVAILABLE : outcome->status, "%s",
                 outcome->message);
        return;
    }
    snapshot.time_ms = (int64_t)(outcome->cut_utc_ns / NS_PER_MS);
    response.snapshot = &snapshot;
    response.n_rows = outcome->table_count;
    response.rows = outcome->rows;
    response.warning = (ProtobufCBinaryData){strlen(outcome->message), (uint8_t *)outcome->message};
    rpc_respond(call->rpc, &response.base);
}

static const char *get_advice(const struct restore_call *call)
{
    return call->spec.whole_grid ? ". If the nodes now refuse requests, repeat the restore" : "";
}

/** Converts the error of a request that waited for the job. NOT_FOUND would suggest that the snapshot is missing. */
static void explain_unknown_outcome(struct restore_call *call)
{
    struct mcomp_error *error = &call->error;
    const size_t length = strlen(error->text);
    snprintf(error->text + length, sizeof error->text - length, "; its outcome is unknown%s", get_advice(call));
    if (error->status == MCOMP_NOT_FOUND)
        error->status = MCOMP_UNKNOWN;
}

static void continue_call(void *arg)
{
    struct restore_call *call = arg;
    if (call->is_done && call->outcome.status == MCOMP_CANCELLED) {
        /* The node has stopped before the job changed anything, so its successor gets a new job. */
        call->job = 0;
        call->is_done = false;
        rpc_mark_not_applied(call->rpc);
    }
    if (call->status != MCOMP_OK) {
        if (call->job)
            explain_unknown_outcome(call);
        rpc_fail_with(call->rpc, &call->error, call->job ? MCOMP_MAYBE : MCOMP_NOT_DONE);
    } else if (call->is_done) {
        respond(call);
    } else if (rpc_is_interrupted(call->rpc)) {
        rpc_fail(call->rpc, MCOMP_UNAVAILABLE, "the call was interrupted before the restore ended%s", get_advice(call));
    } else {
        if (call->job)
            rpc_mark_applied(call->rpc);
        rpc_run_blocking(call->rpc, send_request, continue_call, call);
    }
}

/** Sets *text to a field as a C string. If that contains a NUL or memory is short, fails the call and returns false.
 *  *text is then untouched, since it may have been freed with the call. */
static bool copy_text(struct rpc *rpc, ProtobufCBinaryData field, char **text)
{
    if (field.len > 0 && memchr(field.data, 0, field.len)) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "a name must not contain NUL");
        return false;
    }
    char *copy = rpc_alloc(rpc, field.len + 1);
    if (!copy) {
        rpc_fail_no_memory(rpc);
        return false;
    }
    if (field.len > 0)
        memcpy(copy, field.data, field.len);
    *text = copy;
    return true;
}

void handle_restore_snapshot(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__RestoreSnapshotRequest *request = (const void *)message;
    if (request->n_tables > RESTORE_TABLES_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "a restore has at most %u tables: divide them among several",
                 RESTORE_TABLES_MAX);
        return;
    }
    struct restore_call *call = rpc_alloc(rpc, sizeof *call);
    Mcomp__V1__RestoreTable *tables = rpc_alloc(rpc, (request->n_tables + 1) * sizeof *tables);
    Mcomp__V1__RestoreTable **list = rpc_alloc(rpc, (request->n_tables + 1) * sizeof(Mcomp__V1__RestoreTable *));
    if (!call || !tables || !list || !rpc_reserve_response(rpc, sizeof call->outcome + 1024)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    mcomp__v1__restore_spec__init(&call->spec);
    call->spec.whole_grid = request->whole_grid;
    call->spec.weight_type = (Mcomp__V1__TableFormat__WeightType)request->weight_type; /* The numbers agree. */
    call->spec.request_timeout_ms = REQUEST_TIMEOUT_MS;
    call->spec.n_tables = request->n_tables;
    call->spec.tables = list;
    if (!copy_text(rpc, request->name, &call->spec.snapshot))
        return;
    for (size_t i = 0; i < request->n_tables; i++) {
        mcomp__v1__restore_table__init(list[i] = &tables[i]);
        if (!copy_text(rpc, request->tables[i]->source, &tables[i].source) ||
            !copy_text(rpc, request->tables[i]->target, &tables[i].target))
            return;
    }
    rpc_run_blocking(rpc, send_request, continue_call, call);
}
