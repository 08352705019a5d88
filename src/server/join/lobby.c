/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/lobby.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/queue.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/signals.h"
#include "base/time_units.h"
#include "net/daemon/notify.h"
#include "net/daemon/rights.h"
#include "net/link/stream.h"
#include "net/wire/check.h"
#include "server/gateway/gateway.h"
#include "server/join/joiner.h"
#include "server/join/membership.h"
#include "server/join/responder.h"
#include "server/journal/comparison.h"
#include "server/migration/shared.h"
#include "server/server.h"

#define TICK_S .02
#define IDLE_TIMEOUT_NS UINT64_C(10000000000)
#define FAREWELL_NS UINT64_C(200000000) /* time that clients get to close their connections when the wait is over */
#define UNSENT_BYTES_MAX (1u << 20)     /* a client that leaves more responses unread is disconnected */

struct lobby_conn {
    LIST_ENTRY(lobby_conn) link;
    struct lobby *lobby;     /* borrowed */
    uint32_t rights_version; /* see rights_readmit() */
    struct stream stream;
};

/** Owned by lobby_wait(), and used only on the main loop. */
struct lobby {
    const struct member *self;
    struct ev_loop *loop;
    struct listener *listener;
    LIST_HEAD(, lobby_conn) conns; /* owned */
    uint32_t count;
    ev_timer tick;
    bool has_notified;
    bool compares; /* the process has joined, and waits for the comparison of the journals */
    uint64_t started_ns;
    uint64_t closing_ns; /* when the wait ended, or 0 */
};

/* ---- requests ---- */

static struct outgoing *build_response(uint64_t id, enum mcomp_status code, const char *text,
                                       Mcomp__V1__Response__ResultCase which, void *result)
{
    Mcomp__V1__Response response = wire_response_ok(id, which, result);
    response.status = wire_status_put(code);
    response.message = (char *)text;
    return outgoing_message(&response.base);
}

/** Returns `text`, with the reason for a wait that may be long, or empty. */
static const char *copy_reason(const struct lobby *lobby, char text[ERR_TEXT_BYTES])
{
    _Static_assert(JOIN_TEXT_BYTES <= ERR_TEXT_BYTES, "both reasons fit");
    return lobby->compares ? comparison_copy_refusal(text) : membership_copy_wait_reason(text);
}

static struct outgoing *build_refusal(const struct lobby *lobby, uint64_t id)
{
    char reason[ERR_TEXT_BYTES], text[sizeof NOT_JOINED_TEXT + ERR_TEXT_BYTES];
    Mcomp__V1__Response response = wire_response_ok(id, MCOMP__V1__RESPONSE__RESULT__NOT_SET, NULL);
    const bool is_joining = !lobby->compares && lobby->self->node >= lobby->self->config->nodes;
    snprintf(text, sizeof text, "%s%s", is_joining ? NOT_JOINED_TEXT : "", copy_reason(lobby, reason));
    if (!reason[0])
        snprintf(text, sizeof text, "node %" PRIu32 " is starting: try again", lobby->self->node);
    else if (lobby->compares)
        response.reason = MCOMP__V1__REASON_CODE__REASON_CODE_JOURNALS_DIFFER;
    response.status = wire_status_put(MCOMP_UNAVAILABLE);
    response.message = text;
    return outgoing_message(&response.base);
}

static struct outgoing *build_status(const struct lobby *lobby, uint64_t id)
{
    const struct config *config = lobby->self->config;
    char text[JOIN_TEXT_BYTES];
    Mcomp__V1__OperationCount none = MCOMP__V1__OPERATION_COUNT__INIT;
    Mcomp__V1__StatusResult status = MCOMP__V1__STATUS_RESULT__INIT;
    struct migration_status migration;
    status.read = status.write = status.fetch_add = status.compare_and_swap = status.multi = status.other =
        status.transaction = &none;
    status.grid = (char *)config->grid;
    status.node = lobby->self->node;
    status.nodes = config->nodes;
    status.segment_size = config->segment_size;
    status.server = (char *)SERVER_NAME;
    status.has_tables = status.has_idle_tracking = true;
    status.process_id = (uint64_t)getpid();
    status.uptime_ms = (clock_mono_ns() - lobby->started_ns) / NS_PER_MS;
    status.connections = lobby->count;
    status.secure = config->security.on;
    status.second_process = lobby->self->second;
    status.copy_role =
        config->copies > 1 ? MCOMP__V1__COPY_ROLE__COPY_ROLE_WAITING : MCOMP__V1__COPY_ROLE__COPY_ROLE_UNSPECIFIED;
    membership_fill_status(&status, text);
    status.joining = true;
    /* Without it, other nodes would think this server too old, and not migrate. */
    status.migration = migration_get_status(NULL, config, &migration);
    status.copy_text = config->copies > 1 ? text : status.copy_text;
    return build_response(id, MCOMP_OK, "", MCOMP__V1__RESPONSE__RESULT_NODE_STATUS, &status);
}

/** Accepts a Hello only on a node that is known not to have joined, so that clients can query its status. Anywhere else
 *  it would attract clients that should use the node's other process, or believe the node count in the response. */
static struct outgoing *build_hello(const struct lobby *lobby, uint64_t id, const Mcomp__V1__Hello *hello)
{
    const struct config *config = lobby->self->config;
    Mcomp__V1__HelloResult result = MCOMP__V1__HELLO_RESULT__INIT;
    struct err err;
    if (wire_check_hello(config, lobby->self->node, hello, &err) != MCOMP_OK)
        return build_response(id, err.code, err.text, MCOMP__V1__RESPONSE__RESULT__NOT_SET, NULL);
    if (!membership_is_new() || !hello->node_plus_one)
        return build_refusal(lobby, id);
    result.protocol_version = 1;
    result.grid = (char *)config->grid;
    result.segment_size = config->segment_size;
    result.nodes = result.node_count = config->nodes;
    result.node = lobby->self->node;
    result.max_message = config->server.max_message;
    result.max_in_flight = 1;
    result.server = (char *)SERVER_NAME;
    return build_response(id, MCOMP_OK, "", MCOMP__V1__RESPONSE__RESULT_HELLO, &result);
}

static struct outgoing *handle_client(const struct lobby_conn *conn, const uint8_t *body, size_t bytes)
{
    const struct lobby *lobby = conn->lobby;
    Mcomp__V1__Request *request = mcomp__v1__request__unpack(NULL, bytes, body);
    if (!request)
        return NULL;
    struct outgoing *out = NULL;
    if (lobby->compares)
        out = comparison_respond(request, channel_peer(&conn->stream.channel));
    else if (request->op_case == MCOMP__V1__REQUEST__OP_STATUS)
        out = build_status(lobby, request->id);
    else if (request->op_case == MCOMP__V1__REQUEST__OP_HELLO)
        out = build_hello(lobby, request->id, request->hello);
    if (!out)
        out = build_refusal(lobby, request->id);
    mcomp__v1__request__free_unpacked(request, NULL);
    return out;
}

/* ---- connections ---- */

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct lobby_conn *conn = arg;
    struct channel channel;
    if (join_is_request(body, bytes)) {
        stream_release(&conn->stream, &channel);
        join_responder_accept(&channel, body, bytes);
        return;
    }
    struct outgoing *out = conn->stream.unsent < UNSENT_BYTES_MAX ? handle_client(conn, body, bytes) : NULL;
    if (out)
        stream_send(&conn->stream, out);
    else
        stream_close(&conn->stream);
}

/** Tells the client that none of its unanswered requests was started, so that it may repeat them, and starts to close
 *  the connection. */
static void send_farewell(struct lobby_conn *conn)
{
    struct outgoing *out = build_refusal(conn->lobby, 0);
    if (out)
        stream_send(&conn->stream, out);
    stream_finish(&conn->stream);
}

/** Handles a frame that is too long to be worth receiving, such as a large write. */
static void bad_frame_cb(void *arg, const struct err *err UNUSED)
{
    send_farewell(arg);
}

static void free_conn(struct lobby_conn *conn)
{
    LIST_REMOVE(conn, link);
    conn->lobby->count--;
    stream_close(&conn->stream);
    free(conn);
}

static void ended_cb(void *arg, const struct err *err UNUSED)
{
    free_conn(arg);
}

static const struct listener_refusal *serve_cb(void *arg, struct channel *channel)
{
    static const struct stream_calls calls = {
        .frame = frame_cb, .bad = bad_frame_cb, .ended = ended_cb, .divert = gateway_divert_stream};
    static const struct listener_refusal full = {SERVER_FULL_TEXT,
                                                 "max_connections is reached: connections are being refused"};
    struct lobby *lobby = arg;
    if (lobby->count >= lobby->self->config->server.max_connections)
        return &full;
    struct lobby_conn *conn = calloc(1, sizeof *conn);
    if (!conn || !stream_open(&conn->stream, &calls, conn, lobby->loop, channel, FRAME_OVERHEAD_BYTES)) {
        free(conn);
        return &listener_no_memory;
    }
    conn->lobby = lobby;
    LIST_INSERT_HEAD(&lobby->conns, conn, link);
    lobby->count++;
    return NULL;
}

/** Listener callback that sends a refusal. May run on another thread. */
static void refuse_cb(void *arg, struct channel *channel, enum mcomp_status code, const char *reason)
{
    const struct lobby *lobby = arg;
    server_tell_refused(&(struct node){.config = lobby->self->config, .number = lobby->self->node}, channel, code,
                        reason);
}

/* ---- waiting ---- */

/** Tells the service manager that the process is up, once an attempt to join has failed or the journals differ. The
 *  manager could otherwise kill the process, or delay the snapshot process that the join waits for. */
static void notify_manager(struct lobby *lobby)
{
    char reason[ERR_TEXT_BYTES];
    if (lobby->has_notified || !copy_reason(lobby, reason)[0])
        return;
    gateway_set_joining(!lobby->compares);
    notify_ready();
    notify_long_work(true); /* until process_start() */
    lobby->has_notified = true;
}

static void tick_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct lobby *lobby = watcher->data;
    uint64_t now_ns = clock_mono_ns();
    bool is_over = (lobby->compares ? comparison_allows_serving() : membership_is_settled()) || signals_stop_pending();
    if (is_over && !lobby->closing_ns) {
        lobby->closing_ns = now_ns;
        listener_stop(lobby->listener);
    }
    for (struct lobby_conn *conn = LIST_FIRST(&lobby->conns), *next; conn; conn = next) {
        next = LIST_NEXT(conn, link);
        bool is_idle = now_ns > conn->stream.active_ns + IDLE_TIMEOUT_NS;
        if (!stream_is_open(&conn->stream) || (is_idle && conn->stream.finishing) ||
            !rights_readmit(&conn->stream.channel, &conn->rights_version, NULL) ||
            (is_over && now_ns > lobby->closing_ns + FAREWELL_NS))
            free_conn(conn);
        else if ((is_over || is_idle) && !conn->stream.finishing)
            send_farewell(conn);
    }
    if (!is_over)
        notify_manager(lobby);
    else if (lobby->count == 0)
        ev_break(loop, EVBREAK_ALL);
}

static enum mcomp_status run_lobby(struct listeners *listeners, struct ev_loop *loop, bool compares, struct err *err)
{
    struct lobby lobby = {.self = membership_self(),
                          .compares = compares,
                          .loop = loop,
                          .listener = &listeners->listener,
                          .started_ns = clock_mono_ns()};
    const struct listener_calls calls = {
        .serve = serve_cb, .admit = rights_admit, .refuse = refuse_cb, .urgent = true, .arg = &lobby};
    /* for /alive */
    enum mcomp_status code = metrics_start(listeners->metrics, lobby.self->config, lobby.self->node, loop, err);
    if (code == MCOMP_OK)
        code = listener_start(lobby.listener, &calls, loop, err);
    if (code == MCOMP_OK && !compares)
        code = joiner_start(err);
    if (code != MCOMP_OK) {
        listener_stop(lobby.listener);
        return code;
    }
    ev_timer_init(&lobby.tick, tick_cb, compares ? 0. : TICK_S, TICK_S);
    lobby.tick.data = &lobby;
    ev_timer_start(loop, &lobby.tick);
    ev_run(loop, 0);
    ev_timer_stop(loop, &lobby.tick);
    gateway_set_joining(false);
    metrics_expect_long_work(listeners->metrics);
    return signals_stop_pending() ? err_set(err, MCOMP_ABORTED, "the process was asked to stop") : MCOMP_OK;
}

enum mcomp_status lobby_wait(struct listeners *listeners, struct ev_loop *loop, struct err *err)
{
    return membership_is_settled() ? joiner_start(err) : run_lobby(listeners, loop, false, err);
}

enum mcomp_status lobby_wait_for_comparison(struct listeners *listeners, struct ev_loop *loop, struct err *err)
{
    /* The comparison starts only once the port is open, so that of two nodes that start together, one sees the other.
     */
    return comparison_is_required() ? run_lobby(listeners, loop, true, err) : MCOMP_OK;
}
