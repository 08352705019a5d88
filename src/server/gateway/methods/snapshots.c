/* SPDX-License-Identifier: Apache-2.0 */
/** TakeSnapshot, TakeLabeledSnapshot, DeleteLabel and ListSnapshots. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/snapshot_call.h"
#include "server/gateway/token.h"
#include "snapclient/label.h"
#include "snapclient/listing.h"
#include "snapclient/take.h"
#include "storage/snapshot/file.h"

#define TAKES_PER_USER 16u
#define CHECK_INTERVAL_S 1.                  /* between two checks that the leader still responds */
#define LIST_TIMEOUT_NS UINT64_C(2000000000) /* a node that is down must not delay the list for longer */
#define PAGE_SIZE_DEFAULT 100u
#define PAGE_SIZE_MAX 1000u

/* ---- TakeSnapshot ---- */

/** A snapshot can take minutes, so the call waits for it on the loop. It uses a worker thread only to connect, to check
 *  the leader and to get the result. */
struct take_call {
    struct snapshot_call call;
    struct take take;
    char label[SNAPSHOT_NAME_BYTES];
    ev_io readable;
    ev_timer check; /* active exactly while the call waits on the loop */
    uint64_t file_bytes;
    enum mcomp_status status;
    struct err err;
};

/** Runs steps until the request has ended, or the leader has confirmed that it is still working. Runs on a worker
 *  thread. */
static void run_steps(void *arg)
{
    struct take_call *state = arg;
    struct take *take = &state->take;
    for (bool must_wait = false; !must_wait && state->status == MCOMP_OK && take->state != TAKE_DONE;) {
        bool is_check = take->state == TAKE_CHECK;
        state->status = take_step(take, 0, &state->err);
        must_wait = is_check && take->state == TAKE_WAIT;
    }
    if (take->state == TAKE_DONE)
        state->file_bytes = listing_file_bytes(&take->order, take->result->take_snapshot->file, take->timeout_ns);
}

static void fail_take(struct take_call *state)
{
    /* A label may have reached some nodes before one became unavailable. */
    if (state->take.unanswered || (state->take.label && state->take.result && state->err.code == MCOMP_UNAVAILABLE))
        rpc_mark_applied(state->call.rpc);
    else
        rpc_mark_not_applied(state->call.rpc);
    snapshot_call_fail(&state->call, &state->err);
}

static void on_steps_done(void *arg)
{
    struct take_call *state = arg;
    struct rpc *rpc = state->call.rpc;
    if (state->take.state == TAKE_DONE) {
        const Mcomp__Snapshot__V1__TakeSnapshotResult *result = state->take.result->take_snapshot;
        Mcomp__Api__V1__Snapshot snapshot = snapshot_to_message(result->file, result->header, state->file_bytes);
        Mcomp__Api__V1__TakeSnapshotResponse response = MCOMP__API__V1__TAKE_SNAPSHOT_RESPONSE__INIT;
        Mcomp__Api__V1__TakeLabeledSnapshotResponse labeled = MCOMP__API__V1__TAKE_LABELED_SNAPSHOT_RESPONSE__INIT;
        response.snapshot = labeled.snapshot = &snapshot;
        rpc_respond(rpc, state->take.label ? &labeled.base : &response.base);
    } else if (state->status != MCOMP_OK || state->call.is_stopped) {
        fail_take(state);
    } else {
        rpc_mark_applied(rpc);
        ev_io_set(&state->readable, state->take.order.channel.fd, EV_READ);
        ev_timer_set(&state->check, CHECK_INTERVAL_S, CHECK_INTERVAL_S);
        ev_io_start(rpc_loop(rpc), &state->readable);
        ev_timer_start(rpc_loop(rpc), &state->check);
    }
}

static void stop_waiting(struct take_call *state)
{
    ev_io_stop(rpc_loop(state->call.rpc), &state->readable);
    ev_timer_stop(rpc_loop(state->call.rpc), &state->check);
}

static void resume_take(struct take_call *state)
{
    stop_waiting(state);
    rpc_run_blocking(state->call.rpc, run_steps, on_steps_done, state);
}

static void on_readable(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    resume_take(watcher->data);
}

static void on_check_due(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    resume_take(watcher->data);
}

static void stop_take(void *arg)
{
    struct take_call *state = arg;
    if (ev_is_active(&state->check))
        fail_take(state);
}

static void free_take(void *arg)
{
    struct take_call *state = arg;
    stop_waiting(state);
    take_close(&state->take);
}

/** `label` may be NULL. */
static void start_take(struct rpc *rpc, const char *label)
{
    static const struct snapshot_method method = {
        .name = "TakeSnapshot", .calls_per_user = TAKES_PER_USER, .stop = stop_take, .cleanup = free_take};
    struct take_call *state = snapshot_call_create(rpc, &method, sizeof *state);
    if (!state)
        return;
    state->take = (struct take){
        .config = &state->call.config, .proxy = &state->call.proxy, .timeout_ns = SNAPSHOT_CALL_TIMEOUT_NS};
    if (label) {
        snprintf(state->label, sizeof state->label, "%s", label);
        state->take.label = state->label;
    }
    ev_init(&state->readable, on_readable);
    ev_init(&state->check, on_check_due);
    state->readable.data = state->check.data = state;
    rpc_run_blocking(rpc, run_steps, on_steps_done, state);
}

void handle_take_snapshot(struct rpc *rpc, const ProtobufCMessage *request UNUSED)
{
    start_take(rpc, NULL);
}

/** Copies the label of a request. Returns false, having failed the call, if it is not valid. */
static bool parse_label(struct rpc *rpc, char label[SNAPSHOT_NAME_BYTES], ProtobufCBinaryData field)
{
    char key[LABEL_KEY_BYTES];
    struct err err;
    if (!snapshot_copy_name(label, field))
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "label must have at most %u letters, digits, _ and -", LABEL_BYTES_MAX);
    else if (label_make_key(key, "", label, &err) != MCOMP_OK)
        rpc_fail(rpc, err.code, "%s", err.text);
    else
        return true;
    return false;
}

void handle_take_labeled_snapshot(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__TakeLabeledSnapshotRequest *request = (const void *)message;
    char label[SNAPSHOT_NAME_BYTES];
    if (parse_label(rpc, label, request->label))
        start_take(rpc, label);
}

/* ---- DeleteLabel ---- */

struct delete_call {
    struct snapshot_call call;
    char label[SNAPSHOT_NAME_BYTES];
    enum mcomp_status status;
    struct err err;
};

/** Runs on a worker thread. */
static void delete_label(void *arg)
{
    struct delete_call *state = arg;
    char file[SNAPSHOT_NAME_BYTES];
    const struct label_request request = {.config = &state->call.config,
                                          .proxy = &state->call.proxy,
                                          .timeout_ns = SNAPSHOT_CALL_TIMEOUT_NS,
                                          .label = state->label,
                                          .deletes = true};
    state->status = label_request_run(&request, file, &state->err);
}

static void on_label_deleted(void *arg)
{
    struct delete_call *state = arg;
    Mcomp__Api__V1__DeleteLabelResponse response = MCOMP__API__V1__DELETE_LABEL_RESPONSE__INIT;
    if (state->status == MCOMP_OK) {
        rpc_respond(state->call.rpc, &response.base);
        return;
    }
    if (state->status == MCOMP_NOT_FOUND || state->status == MCOMP_PERMISSION_DENIED)
        rpc_mark_not_applied(state->call.rpc);
    else
        rpc_mark_applied(state->call.rpc);
    snapshot_call_fail(&state->call, &state->err);
}

void handle_delete_label(struct rpc *rpc, const ProtobufCMessage *message)
{
    static const struct snapshot_method method = {.name = "DeleteLabel"};
    const Mcomp__Api__V1__DeleteLabelRequest *request = (const void *)message;
    char label[SNAPSHOT_NAME_BYTES];
    struct delete_call *state =
        parse_label(rpc, label, request->label) ? snapshot_call_create(rpc, &method, sizeof *state) : NULL;
    if (!state)
        return;
    memcpy(state->label, label, strlen(label) + 1);
    rpc_run_blocking(rpc, delete_label, on_label_deleted, state);
}

/* ---- ListSnapshots ---- */

struct list_call {
    struct snapshot_call call;
    size_t page_size;
    struct token after; /* the page starts after this name, which need not exist any more; empty for the first page */
    struct node_query *nodes; /* owned */
    struct file_copy *copies; /* owned; NULL if the call has failed */
    size_t count;
    struct err err;
};

/** Asks all nodes that have not responded yet. Returns true if any has a list. */
static bool query_lists(struct list_call *state, uint64_t timeout_ns)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    bool has_list = false;
    query_all_nodes(state->nodes, &state->call.config, &state->call.proxy, &request,
                    MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, timeout_ns);
    for (uint32_t i = 0; i < state->call.config.nodes; i++) {
        has_list |= state->nodes[i].response != NULL;
        exchange_close(&state->nodes[i].exchange);
    }
    if (!has_list) {
        state->err = state->nodes[0].err;
        snapshot_call_prefer_refusal(&state->call, state->nodes, &state->err);
    }
    return has_list;
}

static bool has_slow_node(const struct list_call *state)
{
    for (uint32_t i = 0; i < state->call.config.nodes; i++)
        if (state->nodes[i].err.code == MCOMP_DEADLINE_EXCEEDED)
            return true;
    return false;
}

/** Runs on a worker thread. */
static void collect_lists(void *arg)
{
    struct list_call *state = arg;
    uint64_t half_left_ns = (uint64_t)rpc_time_left_ms(state->call.rpc) * NS_PER_MS / 2;
    bool has_list = query_lists(state, MIN(half_left_ns, LIST_TIMEOUT_NS));
    if (!has_list && state->err.code != MCOMP_PERMISSION_DENIED && has_slow_node(state))
        has_list = query_lists(state, SNAPSHOT_CALL_TIMEOUT_NS);
    if (has_list && !(state->copies = listing_merge(state->nodes, state->call.config.nodes, &state->count)))
        err_set(&state->err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory: try again later");
}

/** Returns true for the first intact copy of each snapshot after the page token. */
static bool is_listed(const struct list_call *state, size_t i)
{
    const ListedFile *file = state->copies[i].file;
    return file->header && (i == 0 || strcmp(state->copies[i - 1].file->name, file->name) != 0) &&
           (!state->after.name[0] || strcmp(file->name, state->after.name) < 0) &&
           snapshot_is_name(file->name, state->call.config.grid);
}

/** Returns false if there is no memory. The message borrows the texts. */
static bool add_labels(struct rpc *rpc, Mcomp__Api__V1__Snapshot *snapshot, const ListedFile *file)
{
    if (file->n_label > 0 && !(snapshot->labels = rpc_alloc(rpc, file->n_label * sizeof *snapshot->labels)))
        return false;
    for (size_t i = 0; i < file->n_label; i++)
        snapshot->labels[snapshot->n_labels++] =
            (ProtobufCBinaryData){strlen(file->label[i]), (uint8_t *)file->label[i]};
    return true;
}

/** Returns false if there is no memory. The response borrows the texts. */
static bool add_lost_labels(const struct list_call *state, Mcomp__Api__V1__ListSnapshotsResponse *response)
{
    size_t count;
    struct lost_label *lost = listing_find_lost_labels(state->nodes, state->call.config.nodes, &count);
    response->lost_labels = lost ? rpc_alloc(state->call.rpc, (count + 1) * sizeof *response->lost_labels) : NULL;
    for (size_t i = 0; response->lost_labels && i < count; i++)
        response->lost_labels[response->n_lost_labels++] =
            (ProtobufCBinaryData){strlen(lost[i].label), (uint8_t *)lost[i].label};
    free(lost);
    return response->lost_labels != NULL;
}

static void respond_with_page(void *arg)
{
    struct list_call *state = arg;
    struct rpc *rpc = state->call.rpc;
    Mcomp__Api__V1__ListSnapshotsResponse response = MCOMP__API__V1__LIST_SNAPSHOTS_RESPONSE__INIT;
    struct token last = {.kind = TOKEN_SNAPSHOT_PAGE};
    char token_text[TOKEN_TEXT_BYTES];
    int32_t unreachable[GRID_NODES_MAX];
    if (!state->copies || state->call.is_stopped) {
        snapshot_call_fail(&state->call, &state->err);
        return;
    }
    Mcomp__Api__V1__Snapshot *page = rpc_alloc(rpc, state->page_size * sizeof *page);
    response.snapshots = rpc_alloc(rpc, state->page_size * sizeof(Mcomp__Api__V1__Snapshot *));
    if (!page || !response.snapshots || !add_lost_labels(state, &response)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    for (size_t i = 0; i < state->count; i++) {
        const ListedFile *file = state->copies[i].file;
        if (!is_listed(state, i))
            continue;
        if (response.n_snapshots == state->page_size) {
            response.next_page_token = token_format(&last, token_text);
            break;
        }
        *page = snapshot_to_message(file->name, file->header, file->bytes);
        page->abandoned = file->abandoned;
        if (!add_labels(rpc, page, file)) {
            rpc_fail_no_memory(rpc);
            return;
        }
        response.snapshots[response.n_snapshots++] = page++;
        snprintf(last.name, sizeof last.name, "%s", file->name);
    }
    response.unreachable_nodes = unreachable;
    for (uint32_t i = 0; i < state->call.config.nodes; i++)
        if (!state->nodes[i].response)
            unreachable[response.n_unreachable_nodes++] = (int32_t)i;
    rpc_respond(rpc, &response.base);
}

static void free_list(void *arg)
{
    struct list_call *state = arg;
    if (state->nodes)
        node_query_close(state->nodes, state->call.config.nodes);
    free(state->copies);
}

void handle_list_snapshots(struct rpc *rpc, const ProtobufCMessage *message)
{
    static const struct snapshot_method method = {.name = "ListSnapshots", .cleanup = free_list};
    const Mcomp__Api__V1__ListSnapshotsRequest *request = (const void *)message;
    struct token after = {0};
    if ((uint32_t)request->page_size > PAGE_SIZE_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "page_size is %d: it must be at most %u", request->page_size,
                 PAGE_SIZE_MAX);
        return;
    }
    if (request->page_token.len && !token_parse(&after, TOKEN_SNAPSHOT_PAGE, request->page_token)) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "page_token is not valid: pass the next_page_token of the previous response, or none for the first page");
        return;
    }
    struct list_call *state = snapshot_call_create(rpc, &method, sizeof *state);
    if (!state)
        return;
    state->page_size = request->page_size ? (size_t)request->page_size : PAGE_SIZE_DEFAULT;
    state->after = after;
    state->nodes = rpc_alloc(rpc, state->call.config.nodes * sizeof *state->nodes);
    if (state->nodes)
        rpc_run_blocking(rpc, collect_lists, respond_with_page, state);
    else
        rpc_fail_no_memory(rpc);
}
