/* SPDX-License-Identifier: Apache-2.0 */
/** One HTTP/2 connection: its socket, its timeouts, and the ways in which it ends. */
#include <linux/sockios.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>

#include "base/clock.h"
#include "base/keep_alive.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "net/daemon/rights.h"
#include "server/gateway/http2/internal.h"

/* Flow control does not limit memory: reservations do. */
#define STREAM_WINDOW_BYTES (GRPC_MESSAGE_BYTES_MAX + 1 + GRPC_PREFIX_BYTES)
#define CONNECTION_WINDOW_BYTES (64 << 20)
#define QUEUED_FRAMES_MAX (4u * HTTP2_STREAMS_MAX) /* Input waits while more frames than this cannot be written. */
#define BATCHES_MAX 8u /* output batches in one flush, so that other connections get their turn */
#define KEEPALIVE_S 900
/* The final GOAWAY follows after this time, even if the peer does not answer the PING. */
#define NOTICE_NS 250000000u
#define REFUSING_NS 500000000u /* time allowed for the first calls of a refused client to arrive */
#define TRIM_NS 1000000000u    /* TLS buffers are released after this much idle time. */
#define HOLD_NS 1000000000u    /* A held rejection is sent after this much silence, or this long before the deadline. */
#define SHORTAGE_NS 2000000000u /* replaces stall_timeout for unread responses while memory is short */

static void log_closing(struct http2_connection *connection, enum mcomp_status code, const char *reason)
{
    char client[OPLOG_CLIENT_TEXT_BYTES], keys[OPLOG_CLIENT_TEXT_BYTES + 16];
    struct err err;
    if (!log_limit_allow(&connection->server->log_limit, "gateway"))
        return;
    snprintf(keys, sizeof keys, "client=%s", oplog_client_text(&connection->user.client, client));
    err_set(&err, code, "%s", reason);
    log_err(LOG_WARN, "gateway", "close", keys, &err);
}

static void set_watcher(struct http2_connection *connection, ev_io *watcher, bool active)
{
    if (active && !ev_is_active(watcher))
        ev_io_start(connection->server->loop, watcher);
    else if (!active)
        ev_io_stop(connection->server->loop, watcher);
}

/* ---- ending ---- */

void connection_release_slot(struct http2_connection *connection)
{
    if (connection->has_slot) {
        connection->share->connections--;
        connection->server->slots_used--;
    }
    connection->has_slot = false;
}

static void drop_unsent(struct http2_connection *connection)
{
    share_subtract(connection, connection->unsent_end);
    free(connection->unsent);
    connection->unsent = NULL;
    connection->unsent_at = connection->unsent_end = 0;
}

static void end_session(struct http2_connection *connection)
{
    /* Cancelling one call may finish others, and so free their streams. Each stream therefore moves to the end of the
     * list before it is closed. */
    for (uint32_t left = connection->stream_count; left > 0 && !TAILQ_EMPTY(&connection->streams); left--) {
        struct grpc_stream *stream = TAILQ_FIRST(&connection->streams);
        TAILQ_REMOVE(&connection->streams, stream, link);
        TAILQ_INSERT_TAIL(&connection->streams, stream, link);
        stream_close_transport(stream);
    }
    nghttp2_session_del(connection->session);
    connection->session = NULL;
    connection->server->refusing -= connection->refusal != NULL;
    free(connection->refusal);
    connection->refusal = NULL;
    drop_unsent(connection);
    connection_release_slot(connection);
    connected_users_remove(&connection->user);
    set_watcher(connection, &connection->writer, false);
}

void connection_close(struct http2_connection *connection)
{
    if (connection->state == CONNECTION_CLOSED)
        return;
    connection->state = CONNECTION_CLOSED;
    end_session(connection);
    set_watcher(connection, &connection->reader, false);
    channel_close(&connection->channel);
    connection->server->connection_count--;
    connection_mark_dirty(connection);
}

/** Returns true if a shutdown need not wait for the peer to close, because its kernel has acknowledged all output. */
static bool can_skip_linger(const struct http2_connection *connection)
{
    int unacknowledged;
    return connection->server->is_draining && ioctl(connection->channel.fd, SIOCOUTQ, &unacknowledged) == 0 &&
           unacknowledged == 0;
}

/** Ends the session, and closes the connection once the peer has had time to read our last frames. */
static void connection_linger(struct http2_connection *connection)
{
    connection->state = CONNECTION_LINGERING;
    end_session(connection);
    connection->close_tick = connection->server->tick + CLOSE_TICKS;
    set_watcher(connection, &connection->reader, true);
    if (can_skip_linger(connection) || channel_shutdown(&connection->channel) < 0)
        connection_close(connection);
    else
        channel_trim(&connection->channel);
}

/** Queues the final GOAWAY. It covers every stream that nghttp2 has passed to us, so clients repeat no call that was
 *  started. */
static void submit_goaway(struct http2_connection *connection, uint32_t error_code, const char *reason)
{
    int32_t last = nghttp2_session_get_last_proc_stream_id(connection->session);
    if (nghttp2_submit_goaway(connection->session, NGHTTP2_FLAG_NONE, last, error_code, (const uint8_t *)reason,
                              strlen(reason)) != 0)
        connection->close_tick = connection->server->tick + 1;
    connection->state = CONNECTION_DRAINING;
    connection_mark_dirty(connection);
}

void connection_go_away(struct http2_connection *connection, const char *reason)
{
    if (connection->state != CONNECTION_OPEN)
        return;
    connection->state = CONNECTION_NOTIFIED;
    connection->state_tick = connection->server->tick;
    connection->goaway_reason = reason;
    (void)nghttp2_submit_shutdown_notice(connection->session); /* if this fails, the final GOAWAY still follows */
    connection_mark_dirty(connection);
}

/* This limit comes before nghttp2's own. That one queues a GOAWAY without telling us, so we would go on to start calls
 * that the client then repeats. */
void connection_count_reset(struct http2_connection *connection)
{
    static const char reason[] =
        "the client cancels more than 10000 calls a second on one connection: cancel fewer, or use more connections";
    const uint64_t cost_ns = NS_PER_S / HTTP2_RESETS_PER_S;
    uint64_t now_ns = clock_mono_ns();
    connection->resets_paid_ns = MAX(connection->resets_paid_ns, now_ns) + cost_ns;
    if (connection->resets_paid_ns - now_ns <= HTTP2_RESETS_BURST * cost_ns || connection->state == CONNECTION_DRAINING)
        return;
    log_closing(connection, MCOMP_RESOURCE_EXHAUSTED, reason);
    submit_goaway(connection, NGHTTP2_ENHANCE_YOUR_CALM, reason);
}

/* ---- output ---- */

static ssize_t send_cb(nghttp2_session *session UNUSED, const uint8_t *data, size_t bytes, int flags UNUSED, void *arg)
{
    struct http2_server *server = ((struct http2_connection *)arg)->server;
    size_t space = sizeof server->out - server->out_used, count = MIN(bytes, space);
    memcpy(server->out + server->out_used, data, count);
    server->out_used += count;
    server->is_out_full = count < bytes;
    return count > 0 ? (ssize_t)count : NGHTTP2_ERR_WOULDBLOCK;
}

static int send_data_cb(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *header, size_t bytes,
                        nghttp2_data_source *source UNUSED, void *arg)
{
    struct http2_server *server = ((struct http2_connection *)arg)->server;
    struct grpc_stream *stream = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (!stream) /* it was reset while this frame waited */
        return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    server->is_out_full = HTTP2_FRAME_HEADER_BYTES + bytes > sizeof server->out - server->out_used;
    if (server->is_out_full)
        return NGHTTP2_ERR_WOULDBLOCK;
    memcpy(server->out + server->out_used, header, HTTP2_FRAME_HEADER_BYTES);
    stream_take_output(stream, server->out + server->out_used + HTTP2_FRAME_HEADER_BYTES, bytes);
    server->out_used += HTTP2_FRAME_HEADER_BYTES + bytes;
    return 0;
}

void connection_set_callbacks(nghttp2_session_callbacks *callbacks)
{
    nghttp2_session_callbacks_set_send_callback(callbacks, send_cb);
    nghttp2_session_callbacks_set_send_data_callback(callbacks, send_data_cb);
}

/** Returns the number of bytes that the socket has taken, or -1 if the connection is lost. */
static ssize_t send_some(struct http2_connection *connection, uint8_t *data, size_t bytes)
{
    ssize_t n = channel_send(&connection->channel, &(struct iovec){data, bytes}, 1);
    if (n > 0)
        connection->output_tick = connection->server->tick;
    return n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK) ? 0 : n;
}

/** Writes one batch of frames with one system call, and saves what the socket does not take. Returns false if the
 *  connection is lost. */
static bool write_batch(struct http2_connection *connection)
{
    struct http2_server *server = connection->server;
    server->out_used = 0;
    server->is_out_full = false;
    if (nghttp2_session_send(connection->session) != 0)
        return false;
    ssize_t n = server->out_used > 0 ? send_some(connection, server->out, server->out_used) : 0;
    if (n < 0 || (size_t)n == server->out_used)
        return n >= 0;
    connection->unsent = malloc(server->out_used - (size_t)n);
    if (!connection->unsent)
        return false;
    connection->unsent_end = server->out_used - (size_t)n;
    connection->output_tick = server->tick;
    memcpy(connection->unsent, server->out + n, connection->unsent_end);
    share_add(connection, connection->unsent_end);
    return true;
}

/** Writes output until there is none, the socket is full, or other connections are due. Returns false if the connection
 *  is lost. */
static bool write_output(struct http2_connection *connection)
{
    bool has_more = true;
    if (connection->unsent) {
        ssize_t n = send_some(connection, connection->unsent + connection->unsent_at,
                              connection->unsent_end - connection->unsent_at);
        if (n < 0)
            return false;
        connection->unsent_at += (size_t)n;
        if (connection->unsent_at == connection->unsent_end)
            drop_unsent(connection);
    }
    for (unsigned i = 0; i < BATCHES_MAX && has_more && !connection->unsent; i++) {
        if (!write_batch(connection))
            return false;
        has_more = connection->server->is_out_full;
    }
    set_watcher(connection, &connection->writer, has_more || connection->unsent);
    return true;
}

static void abort_with(struct http2_connection *connection, uint32_t error_code, enum mcomp_status code,
                       const char *reason)
{
    log_closing(connection, code, reason);
    submit_goaway(connection, error_code, reason);
    if (write_output(connection))
        connection_linger(connection);
    else
        connection_close(connection);
}

void connection_close_after_output(struct http2_connection *connection, const char *reason)
{
    if (connection->state < CONNECTION_DRAINING)
        submit_goaway(connection, NGHTTP2_NO_ERROR, reason);
    if (connection->session && write_output(connection)) /* closing with unread input would reset the connection */
        (void)!recv(connection->channel.fd, connection->server->in, HTTP2_IN_BYTES, MSG_DONTWAIT);
    connection_close(connection);
}

static void writer_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    connection_mark_dirty(watcher->data);
}

static void report_drained(struct http2_connection *connection)
{
    struct http2_server *server = connection->server;
    for (struct grpc_stream *stream; (stream = TAILQ_FIRST(&connection->drained)) != NULL;) {
        TAILQ_REMOVE(&connection->drained, stream, state_link);
        stream->is_drained = false;
        server->must_iterate = true;
        server->options.service.drained(stream->service_state);
    }
}

static void flush_session(struct http2_connection *connection)
{
    nghttp2_session *session = connection->session;
    if (connection->state == CONNECTION_NOTIFIED && connection->has_acknowledged_notice)
        submit_goaway(connection, NGHTTP2_NO_ERROR, connection->goaway_reason);
    request_start_queued(connection);
    if (!write_output(connection)) {
        connection_close(connection);
        return;
    }
    if (!ev_is_active(&connection->writer) && !nghttp2_session_want_read(session) &&
        !nghttp2_session_want_write(session)) {
        connection_linger(connection);
        return;
    }
    report_drained(connection);
    bool may_read =
        !ev_is_active(&connection->writer) || nghttp2_session_get_outbound_queue_size(session) <= QUEUED_FRAMES_MAX;
    set_watcher(connection, &connection->reader, may_read);
    /* the socket does not signal what TLS has already read */
    if (may_read && channel_has_buffered_input(&connection->channel)) {
        ev_feed_event(connection->server->loop, &connection->reader, EV_READ);
        connection->server->must_iterate = true;
    }
}

void connection_flush(struct http2_connection *connection)
{
    if (connection->session)
        flush_session(connection);
    if (connection->state != CONNECTION_CLOSED || connection->stream_count > 0 || connection->is_dirty)
        return;
    TAILQ_REMOVE(&connection->server->connections, connection, link);
    share_release(connection->share);
    free(connection);
}

/* ---- input ---- */

void connection_check_access(struct http2_connection *connection)
{
    struct err err;
    if (!connection->session)
        return;
    if (atomic_load_explicit(&connection->user.must_close, memory_order_relaxed))
        abort_with(connection, NGHTTP2_CANCEL, MCOMP_CANCELLED, "an administrator closed the connection");
    else if (!rights_readmit(&connection->channel, &connection->rights_version, &err))
        abort_with(connection, http2_refusal_code(err.code), err.code, err.text);
}

static void process_input(struct http2_connection *connection, const uint8_t *input, size_t bytes)
{
    connection->active_tick = connection->server->tick;
    connection_mark_dirty(connection);
    ssize_t result = nghttp2_session_mem_recv(connection->session, input, bytes);
    if (result >= 0)
        return;
    char reason[ERR_TEXT_BYTES];
    snprintf(reason, sizeof reason, "the client does not follow HTTP/2 or its limits: %s",
             result == NGHTTP2_ERR_CALLBACK_FAILURE ? "a request has far more than 16 KiB of headers"
                                                    : nghttp2_strerror((int)result));
    abort_with(connection, result == NGHTTP2_ERR_BAD_CLIENT_MAGIC ? NGHTTP2_PROTOCOL_ERROR : NGHTTP2_ENHANCE_YOUR_CALM,
               MCOMP_INVALID_ARGUMENT, reason);
}

static void process_refused_input(struct http2_connection *connection, const uint8_t *input, size_t bytes)
{
    if (!refusal_process(connection->refusal, &connection->channel, input, bytes))
        connection_close(connection);
    else if (channel_has_buffered_input(&connection->channel))
        ev_feed_event(connection->server->loop, &connection->reader, EV_READ);
}

/** Closes the connection if this process was paused for long. Callers have retried the unread requests elsewhere, and
 *  their idempotency records may have expired since, so they would be applied twice. */
static void close_after_pause(struct http2_connection *connection)
{
    if (!connection->session || clock_coarse_ns() - connection->ticked_ns < PAUSE_NS_MAX)
        return;
    log_closing(connection, MCOMP_UNAVAILABLE, "this server was paused for minutes, so unread requests are outdated");
    connection_close(connection);
}

static void reader_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct http2_connection *connection = watcher->data;
    uint8_t *in = connection->server->in;
    close_after_pause(connection);
    connection_check_access(connection);
    if (connection->state == CONNECTION_CLOSED)
        return;
    bool discards = connection->state == CONNECTION_LINGERING; /* without decrypting */
    ssize_t n = discards ? recv(connection->channel.fd, in, HTTP2_IN_BYTES, MSG_DONTWAIT)
                         : channel_recv(&connection->channel, in, HTTP2_IN_BYTES);
    if (n > 0 && connection->session)
        process_input(connection, in, (size_t)n);
    else if (n > 0 && connection->refusal)
        process_refused_input(connection, in, (size_t)n);
    else if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR))
        connection_close(connection);
}

/* ---- opening ---- */

struct http2_connection *connection_create(struct http2_server *server, struct channel channel,
                                           struct http2_share *share)
{
    struct http2_connection *connection = malloc(sizeof *connection);
    if (!connection)
        return NULL;
    *connection = (struct http2_connection){.server = server,
                                            .share = share,
                                            .channel = channel,
                                            .active_tick = server->tick,
                                            .rights_version = atomic_load(&rights_version) - 1};
    if (channel_peer(&channel))
        connection->caller = *channel_peer(&channel);
    oplog_client_set(&connection->user.client, channel.fd);
    TAILQ_INIT(&connection->streams);
    TAILQ_INIT(&connection->queued);
    TAILQ_INIT(&connection->drained);
    ev_io_init(&connection->reader, reader_cb, channel.fd, EV_READ);
    ev_io_init(&connection->writer, writer_cb, channel.fd, EV_WRITE);
    connection->reader.data = connection->writer.data = connection;
    TAILQ_INSERT_TAIL(&server->connections, connection, link);
    server->connection_count++;
    return connection;
}

static bool start_session(struct http2_connection *connection)
{
    static const nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, HTTP2_STREAMS_MAX},
                                                      {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, STREAM_WINDOW_BYTES},
                                                      {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, HTTP2_HEADER_BYTES_MAX}};
    const struct http2_server *server = connection->server;
    nghttp2_session *session;
    if (nghttp2_session_server_new2(&session, server->callbacks, connection, server->session_options) != 0)
        return false;
    connection->session = session;
    return nghttp2_submit_settings(session, NGHTTP2_FLAG_NONE, settings, sizeof settings / sizeof *settings) == 0 &&
           nghttp2_session_set_local_window_size(session, NGHTTP2_FLAG_NONE, 0, CONNECTION_WINDOW_BYTES) == 0;
}

void connection_serve(struct http2_connection *connection, const uint8_t *input, size_t bytes)
{
    struct oplog_client client = connection->user.client;
    int on = 1;
    if (!start_session(connection)) {
        connection_close(connection);
        return;
    }
    /* these two calls cannot fail on TCP */
    (void)setsockopt(connection->channel.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)enable_tcp_keepalive(connection->channel.fd, KEEPALIVE_S);
    connection->ticked_ns = clock_coarse_ns();
    connection->has_slot = true;
    connection->share->connections++;
    connection->server->slots_used++;
    client.who = connection->channel.tls ? connected_users_assign_number(&connection->caller) : 0;
    snprintf(connection->user.program, sizeof connection->user.program, "gRPC");
    connection->user.is_grpc = true;
    connected_users_add(&connection->user, &client);
    connection_mark_dirty(connection);
    connection_check_access(connection); /* rights may have been reloaded since the handshake */
    if (connection->session && bytes > 0)
        process_input(connection, input, bytes);
}

void connection_refuse(struct http2_connection *connection, enum mcomp_status code, const char *reason,
                       const uint8_t *input, size_t bytes)
{
    struct http2_server *server = connection->server;
    if (!server->is_draining && server->refusing < HTTP2_CLOSING_CONNECTIONS)
        connection->refusal = refusal_start(&connection->channel, code, reason);
    if (!connection->refusal) {
        http2_send_refusal(&connection->channel, code, reason);
        connection_linger(connection);
        return;
    }
    server->refusing++;
    connection->state = CONNECTION_REFUSING;
    connection->state_tick = server->tick;
    set_watcher(connection, &connection->reader, true);
    process_refused_input(connection, input, bytes);
}

/* ---- timeouts ---- */

/** Returns how long output may stay unread. That is less if memory is short and this user holds a large part of it. */
static uint64_t unread_timeout_ns(const struct http2_connection *connection)
{
    const struct http2_server *server = connection->server;
    bool must_yield =
        server->tick < server->shortage_tick && connection->share->bytes > server->options.max_buffers / 8;
    return must_yield && server->options.stall_timeout_ns > SHORTAGE_NS ? SHORTAGE_NS
                                                                        : server->options.stall_timeout_ns;
}

static void check_held_rejection(struct grpc_stream *stream)
{
    if (has_expired(stream->connection->server, stream->progress_tick, HOLD_NS) ||
        (stream->deadline_ns && clock_mono_ns() + HOLD_NS >= stream->deadline_ns))
        stream_release_rejection(stream);
}

/** Fails the requests that have stalled. Returns a stream whose response has stalled, or NULL. */
static struct grpc_stream *check_streams(struct http2_connection *connection, uint64_t unread_ns)
{
    const struct http2_server *server = connection->server;
    struct grpc_stream *stream;
    TAILQ_FOREACH (stream, &connection->streams, link) {
        /* A stream of requests may stay open for long before its first message. */
        bool is_stalled = stream->state == STREAM_RECEIVING && (!stream->takes_stream || stream->prefix_used > 0) &&
                          has_expired(server, stream->progress_tick, server->options.stall_timeout_ns);
        bool has_output = !stream->is_closed && (stream->state == STREAM_FINISHED || !STAILQ_EMPTY(&stream->output));
        if (is_stalled)
            stream_reject(stream, "200", MCOMP_DEADLINE_EXCEEDED,
                          "the rest of the request did not arrive within server.stall_timeout: send it again");
        else if (stream->held_http_status)
            check_held_rejection(stream);
        else if (has_output && has_expired(server, stream->progress_tick, unread_ns))
            return stream;
    }
    return NULL;
}

/** Makes the client reconnect once its certificate has expired. Its calls get some time to finish. */
static void check_certificate_expiry(struct http2_connection *connection)
{
    static const char reason[] = "the client's certificate has expired: make a new one with 'mcomp cert'";
    int64_t over_s =
        connection->channel.tls ? (int64_t)ev_now(connection->server->loop) - connection->caller.not_after_s : 0;
    if (over_s > RIGHTS_EXPIRY_GRACE_S)
        abort_with(connection, http2_refusal_code(MCOMP_UNAUTHENTICATED), MCOMP_UNAUTHENTICATED, reason);
    else if (over_s > 0)
        connection_go_away(connection, reason);
}

static void tick_session(struct http2_connection *connection)
{
    const struct http2_server *server = connection->server;
    uint64_t idle_ns = server->options.idle_timeout_ns, unread_ns = unread_timeout_ns(connection);
    if (connection->unsent && has_expired(server, connection->output_tick, unread_ns)) {
        log_closing(connection, MCOMP_DEADLINE_EXCEEDED, "the client does not read its responses");
        connection_close(connection);
        return;
    }
    for (struct grpc_stream *stream; (stream = check_streams(connection, unread_ns)) != NULL;)
        stream_reset(stream, NGHTTP2_CANCEL);
    if (connection->state == CONNECTION_NOTIFIED && has_expired(server, connection->state_tick, NOTICE_NS))
        submit_goaway(connection, NGHTTP2_NO_ERROR, connection->goaway_reason);
    if (idle_ns && connection->stream_count == 0 && has_expired(server, connection->active_tick, idle_ns))
        connection_go_away(connection, "the connection has been idle for server.idle_timeout");
    if (connection->channel.tls && has_expired(server, connection->active_tick, TRIM_NS))
        channel_trim(&connection->channel);
    stat_set(&connection->user.requests, connection->running);
    traffic_update_rates(&connection->user.meter, &connection->user.traffic, clock_mono_ns());
    check_certificate_expiry(connection);
}

void connection_tick(struct http2_connection *connection)
{
    close_after_pause(connection);
    connection->ticked_ns = clock_coarse_ns();
    connection_check_access(connection);
    bool is_overdue = connection->close_tick && connection->server->tick >= connection->close_tick;
    if (is_overdue || (connection->state == CONNECTION_LINGERING && can_skip_linger(connection))) {
        connection_close(connection);
    } else if (connection->session) {
        tick_session(connection);
    } else if (connection->refusal && has_expired(connection->server, connection->state_tick, REFUSING_NS)) {
        refusal_send_goaway(connection->refusal, &connection->channel);
        connection_linger(connection);
    }
}
