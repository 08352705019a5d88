/* SPDX-License-Identifier: Apache-2.0 */
/** One request of a connection: checked, and answered or handed on. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/priority.h"
#include "base/text.h"
#include "config/addresses.h"
#include "net/daemon/oplog_line.h"
#include "snapd/conn.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/labels/labeler.h"
#include "snapd/round/director.h"
#include "snapd/round/member.h"

typedef Mcomp__Snapshot__V1__Request Request;

#define LEASE_MS_MAX 10000u

static enum mcomp_status check_freeze(const struct config *config, const Mcomp__Snapshot__V1__Freeze *freeze, struct err *err)
{
    if (freeze->segment_size != config->segment_size || freeze->nodes != config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the leader's grid has %" PRIu32 " nodes with %" PRIu64 " bytes each, this node's has %" PRIu32 " with %" PRIu64
                       ": give all nodes the same mcomp.cfg",
                       freeze->nodes, freeze->segment_size, config->nodes, config->segment_size);
    if (freeze->round == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no round 0");
    if (freeze->lease_ms < 1 || freeze->lease_ms > LEASE_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a lease of %" PRIu32 " ms is out of range: 1 to %u", freeze->lease_ms, LEASE_MS_MAX);
    return MCOMP_OK;
}

static enum mcomp_status check_pull(const struct conn *conn, const Mcomp__Snapshot__V1__Pull *pull, struct err *err)
{
    if (pull->offset % SNAPSHOT_CHUNK_BYTES != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "offset %" PRIu64 " is not a multiple of %u", pull->offset, SNAPSHOT_CHUNK_BYTES);
    if (pull->max_bytes == 0 || pull->max_bytes > EXCHANGE_PULL_BYTES || pull->max_bytes % SNAPSHOT_CHUNK_BYTES != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu32 " bytes cannot be pulled at once: a multiple of %u, at most %u", pull->max_bytes,
                       SNAPSHOT_CHUNK_BYTES, EXCHANGE_PULL_BYTES);
    if (conn->conns->held + pull->max_bytes > CONNS_HELD_MAX)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node's buffers are full of captured pages that clients have not taken");
    return MCOMP_OK;
}

static enum mcomp_status check_copy(const struct snapd *snapd, const Mcomp__Snapshot__V1__Copy *copy, struct err *err)
{
    if (!snapshot_is_name(copy->name, snapd->config->grid) || !copy->header ||
        (copy->differential && !snapshot_is_name(copy->differential->base_name, snapd->config->grid)))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "this is not a snapshot of the grid");
    if (copy->node >= config_node_count(snapd->config) || copy->node == snapd->node)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "no file can be copied from node %" PRIu32 " to this one", copy->node);
    return MCOMP_OK;
}

static enum mcomp_status check_offer(const struct snapd *snapd, const Mcomp__Snapshot__V1__Offer *offer, struct err *err)
{
    if (!snapshot_is_name(offer->name, snapd->config->grid))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "this is not a snapshot of the grid");
    if (offer->node >= config_node_count(snapd->config) || offer->node == snapd->node)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "no file can be copied from this node to node %" PRIu32, offer->node);
    return MCOMP_OK;
}

static enum mcomp_status check_pull_file(const struct conn *conn, const Mcomp__Snapshot__V1__PullFile *pull, struct err *err)
{
    uint64_t time_ns;
    struct snapshot_ranges ranges;
    if (!snapshot_ranges_from_request(pull, &ranges))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "range_start, range_end: give up to %u ranges that are ascending, disjoint and not empty",
                       SNAPSHOT_PULL_RANGES_MAX);
    if (!snapshot_is_name(pull->name, conn->conns->snapd->config->grid) && !snapshot_is_time(pull->name, &time_ns))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "this is not a snapshot of the grid");
    return MCOMP_OK;
}

/** Which right an operation takes. In the order of the protocol, like the switch below. Errors: PERMISSION_DENIED. */
static enum mcomp_status check_rights(const struct rights *rights, const Request *request, struct err *err)
{
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_FREEZE:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_CUT:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_UNFREEZE:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_END:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_COPY:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_MARK:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_SYNC_LABELS:
        return rights_check_privilege(rights, MAY_BE_NODE, "lead a snapshot", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL:
        return rights_check_privilege(rights, MAY_SNAPSHOT, "use labels of snapshots", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_LABELED:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_SNAPSHOT:
        return rights_check_privilege(rights, MAY_SNAPSHOT, "take snapshots", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST:
        return rights_check_privilege(rights, MAY_SNAPSHOT, "list snapshots", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY:
        return rights_check_privilege(rights, (enum privilege)(MAY_SNAPSHOT | MAY_MONITOR), "take snapshots, or see their status", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE:
        return rights_check_privilege(rights, MAY_FETCH, "fetch snapshots", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_OFFER:
        return rights_check_privilege(rights, MAY_FETCH, "copy snapshots", err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP__NOT_SET:
        return MCOMP_OK; /* it is not known, which is told later */
    default:
        return err_set(err, MCOMP_PERMISSION_DENIED, "no user may use this operation");
    }
}

/** Returns true if the request is allowed after Impersonate. One that this version does not know is, so that it gets UNIMPLEMENTED. */
static bool is_allowed_via_gateway(const Request *request)
{
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_SNAPSHOT:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_LABELED:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP__NOT_SET:
        return true;
    default:
        return false;
    }
}

static enum mcomp_status authorize(const struct conn *conn, const Request *request, struct err *err)
{
    if (conn->via && !is_allowed_via_gateway(request))
        return err_set(err, MCOMP_PERMISSION_DENIED, RIGHTS_NOT_VIA_GATEWAY_TEXT);
    return conn->rights ? check_rights(conn->rights, request, err) : MCOMP_OK;
}

static void read_mark(const Mcomp__Snapshot__V1__Mark *mark, struct task *task)
{
    task->mark = mark->number;
    task->step = mark->step;
    task->lease_ms = mark->lease_ms;
    task->node_count = mark->node_count;
    task->time_ns = mark->time_ns;
    task->shift_ns = mark->shift_ns;
    task->measured = mark->measured;
    task->idle = mark->idle;
    if (mark->seen.len == sizeof task->seen)
        memcpy(task->seen, mark->seen.data, sizeof task->seen);
}

/** Like take_operation(), for the operations on labels. Refuses any other as unknown. */
static enum mcomp_status take_label_operation(struct task *task, const Request *request, struct err *err)
{
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_LABELED:
        task->op = TASK_TAKE_SNAPSHOT;
        if (label_check_name(request->take_labeled->name, err) != MCOMP_OK)
            return err->code;
        return label_make_key(task->label, task->user, request->take_labeled->name, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL:
        task->op = TASK_RESOLVE_LABEL;
        return label_make_key(task->label, task->user, request->resolve_label->name, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL:
        task->op = TASK_DELETE_LABEL;
        return label_make_key(task->label, task->user, request->delete_label->name, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_SYNC_LABELS:
        task->op = TASK_SYNC_LABELS;
        return MCOMP_OK;
    default:
        return err_set(err, MCOMP_UNIMPLEMENTED, "the request has no operation known to this version");
    }
}

/** Copy what the operation says to the task. Errors: what is wrong with it. */
static enum mcomp_status take_operation(const struct conn *conn, struct task *task, const Request *request, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_FREEZE:
        code = check_freeze(conn->conns->snapd->config, request->freeze, err);
        task->op = TASK_FREEZE;
        task->round = request->freeze->round;
        task->lease_ms = request->freeze->lease_ms;
        task->node_count = request->freeze->node_count;
        return code;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_CUT:
        task->op = TASK_CUT;
        task->round = request->cut->round;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_UNFREEZE:
        task->op = TASK_UNFREEZE;
        task->round = request->unfreeze->round;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL:
        code = check_pull(conn, request->pull, err);
        task->op = TASK_PULL;
        task->round = request->pull->round;
        task->offset = request->pull->offset;
        task->bytes = request->pull->max_bytes;
        task->base_round = request->pull->base_round;
        task->differential = request->pull->differential;
        return code;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_END:
        task->op = TASK_END;
        task->round = request->end->round;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_SNAPSHOT:
        task->op = TASK_TAKE_SNAPSHOT;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST:
        task->op = TASK_LIST;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY: /* with the newest file: the others are answered at once */
        task->op = TASK_NEWEST;
        return MCOMP_OK;
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_COPY:
        task->op = TASK_COPY;
        return check_copy(conn->conns->snapd, request->copy, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_OFFER:
        task->op = TASK_OFFER;
        return check_offer(conn->conns->snapd, request->offer, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE:
        task->op = TASK_PULL_FILE;
        return check_pull_file(conn, request->pull_file, err);
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_MARK:
        task->op = TASK_MARK;
        read_mark(request->mark, task);
        return MCOMP_OK;
    default:
        return take_label_operation(task, request, err);
    }
}

/** The task is on its way from here on, with the request if its thread wants to read that itself; else *request stays the caller's. */
static void hand_over(struct conn *conn, const struct task *model, Request **request)
{
    struct snapd *snapd = conn->conns->snapd;
    struct task *task = malloc(sizeof *task);
    if (!task) {
        conn_answer(conn, exchange_answer((*request)->id, MCOMP_RESOURCE_EXHAUSTED, "the snapshot process is out of memory"));
        return;
    }
    *task = *model;
    task->conn = conn;
    task->client = conn->number;
    task->id = (*request)->id;
    conn->flight[conn->tasks++] = task;
    conn->pull_bytes += task->bytes;
    if (task->op == TASK_FREEZE)
        conn->froze = true;
    if (task->op < TASK_TAKE_SNAPSHOT)
        priority_background(task->op == TASK_PULL && !atomic_load(&snapd->hurries)); /* its answer is a lot to send; anything else is urgent */
    if (task->label[0]) {
        labeler_put(snapd->labeler, task);
    } else if (task->op >= TASK_COPY) {
        task->request = *request;
        *request = NULL;
        if (task->op == TASK_PULL_FILE)
            task_list_put(&conn->conns->file_pulls, task);
        else
            files_submit_task(snapd->files, task);
    } else if (task->op >= TASK_TAKE_SNAPSHOT) {
        director_put(snapd->director, task);
    } else {
        member_put(snapd->member, task);
    }
}

/** Whether only the process that acts for the node may answer. Files and labels are there whoever serves the node. */
static bool is_of_node(const Request *request)
{
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_SYNC_LABELS:
        return false;
    default:
        return true;
    }
}

/** The node's other snapshot process acts for it, so whoever asks has to look for that one. */
static void send_away(struct conn *conn, uint64_t id)
{
    const struct snapd *snapd = conn->conns->snapd;
    const struct config_node *node = config_addresses(snapd->config, snapd->node);
    const char *other = snapd->second ? node->snapshot_address.text : node->second_snapshot_address.text;
    char text[EXCHANGE_TEXT_BYTES_MAX];
    struct segment_found found;
    bool is_missing = segment_find(snapd->config->grid, snapd_memory(snapd), &found, NULL) == MCOMP_OK && !found.exists;
    int used = snprintf(text, sizeof text,
                        is_missing ? "this snapshot process finds no segment of node %" PRIu32 " (" SEGMENT_MISSING_TEXT "); "
                                   : "the server beside this snapshot process does not serve node %" PRIu32 " now; ", snapd->node);
    snprintf(text + used, sizeof text - (size_t)used,
             other[0] ? "the one at %s may act for it" : "its other process does, and has no second_snapshot_address%s", other);
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    response.id = id;
    response.status = exchange_status_put(MCOMP_UNAVAILABLE);
    response.message = text;
    response.reason = REASON_STANDBY;
    conn_answer(conn, outgoing_message(&response.base));
    conn_finish(conn);
}

/** As the operation log calls it. */
static const char *operation_name(const Request *request)
{
    switch (request->op_case) {
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE:
        return "fetch-snapshot";
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_SNAPSHOT:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_LABELED:
        return "take-snapshot";
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL:
        return "delete-label";
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL:
    case MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST:
        return "list-snapshots";
    default:
        return "snapshot"; /* a step of one */
    }
}

/** A file is fetched in many parts, and has one line in the operation log. */
static void note_fetch(struct conn *conn, const char *name)
{
    if (strcmp(conn->fetched, name) == 0)
        return;
    snprintf(conn->fetched, sizeof conn->fetched, "%s", name);
    conn_log_operation(conn, "fetch-snapshot", name, MCOMP_OK);
}

static enum mcomp_status check_grid(const struct config *config, const Request *request, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (strcmp(request->grid, config->grid) == 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION, "this is the grid \"%s\", not %s", config->grid, text_quote(request->grid, quoted));
}

/** Turns a gateway's connection into a connection of its caller. A refusal closes it, since further requests would run with the node's rights. */
static void impersonate(struct conn *conn, const Request *request)
{
    const Mcomp__Snapshot__V1__Impersonate *user = request->impersonate;
    struct rights *rights = NULL;
    struct err err;
    enum mcomp_status code = check_grid(conn->conns->snapd->config, request, &err);
    if (code == MCOMP_OK && conn->is_used)
        code = err_set(&err, MCOMP_FAILED_PRECONDITION, "Impersonate must be the first request on a connection");
    if (code == MCOMP_OK)
        code = rights_impersonate(&rights, conn->rights, user->identity, user->serial, user->expiry_s, &err);
    if (code == MCOMP_OK) {
        rights_free(conn->rights);
        conn->rights = rights;
        conn->via = rights ? (uint16_t)(VIA_NODE_0 + rights->via.node) : VIA_UNKNOWN_NODE;
    }
    if (conn->rights)
        conn_log_operation(conn, code == MCOMP_OK ? "log-in" : "refuse", NULL, code);
    conn_answer(conn, exchange_answer(request->id, code, code == MCOMP_OK ? "" : err.text));
    if (code != MCOMP_OK)
        conn_finish(conn);
}

/** Answer *request, or hand it on, which may take it: then it is NULL. */
static void run(struct conn *conn, Request **taken)
{
    const Request *request = *taken;
    struct snapd *snapd = conn->conns->snapd;
    struct err err;
    if (request->op_case == MCOMP__SNAPSHOT__V1__REQUEST__OP_IMPERSONATE) {
        impersonate(conn, request);
        return;
    }
    if (check_grid(snapd->config, request, &err) != MCOMP_OK) {
        conn_answer(conn, exchange_answer(request->id, MCOMP_FAILED_PRECONDITION, err.text));
        return;
    }
    if (authorize(conn, request, &err) != MCOMP_OK) {
        conn_answer(conn, exchange_answer(request->id, MCOMP_PERMISSION_DENIED, err.text));
        conn_log_operation(conn, operation_name(request), NULL, MCOMP_PERMISSION_DENIED);
        return;
    }
    conn->of_node |= is_of_node(request);
    if (is_of_node(request) && !snapd_acts(snapd)) {
        send_away(conn, request->id);
        return;
    }
    if (request->op_case == MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY && !request->round_query->newest) {
        conn_answer(conn, board_answer(&snapd->board, request->id, NULL, 0));
        return;
    }
    struct task task = {0};
    if (conn->rights && conn->rights->identity.role == IDENTITY_USER)
        snprintf(task.user, sizeof task.user, "%s", conn->rights->identity.name);
    enum mcomp_status code = take_operation(conn, &task, request, &err);
    if (code == MCOMP_OK && task.op == TASK_PULL_FILE && !request->pull_file->header)
        note_fetch(conn, request->pull_file->name);
    if (code != MCOMP_OK)
        conn_answer(conn, exchange_answer(request->id, code, err.text));
    else
        hand_over(conn, &task, taken);
}

/** Catches up with added nodes before a request that depends on them: a copy may come from one, and a file may have data that a user's range excludes. */
static void follow_node_count(const struct conn *conn, const Request *request)
{
    uint32_t count;
    struct err err;
    if ((request->op_case == MCOMP__SNAPSHOT__V1__REQUEST__OP_COPY || request->op_case == MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE ||
         request->op_case == MCOMP__SNAPSHOT__V1__REQUEST__OP_OFFER) &&
        snapd_follow_node_count(conn->conns->snapd, &count, &err) != MCOMP_OK)
        log_err(LOG_DEBUG, "conn", "nodes", "", &err);
}

void conn_request(struct conn *conn, const uint8_t *body, size_t bytes)
{
    Request *request = mcomp__snapshot__v1__request__unpack(NULL, bytes, body);
    if (!request && is_tls_client_hello(body, bytes)) {
        conn_log(conn, MCOMP_UNAUTHENTICATED, "decode", CHANNEL_NO_TLS_TEXT);
        conn_answer(conn, exchange_answer(0, MCOMP_UNAUTHENTICATED, CHANNEL_NO_TLS_TEXT));
        return;
    }
    if (!request) {
        conn_answer(conn, exchange_answer(0, MCOMP_INVALID_ARGUMENT, "the frame is not a valid Request of package mcomp.snapshot.v1"));
        return;
    }
    follow_node_count(conn, request);
    if (conn_refresh_rights(conn))
        run(conn, &request);
    else
        stream_close(&conn->stream);
    mcomp__snapshot__v1__request__free_unpacked(request, NULL);
}
