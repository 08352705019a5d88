/* SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "base/log.h"
#include "server/gateway/http2/internal.h"

#define CONTINUATIONS_MAX 8u
/* nghttp2 1.67 and 1.68 count each DATA frame for a closed stream as a glitch, and by default allow only 1000. */
#define GLITCHES_PER_S 100000u

/* New in nghttp2 1.67. It is weak, because the library may be newer than the headers of this build. */
void nghttp2_option_set_glitch_rate_limit(nghttp2_option *option, uint64_t burst, uint64_t rate) __attribute__((weak));

#define STOPPING_TEXT "the node is shutting down: connect to another node"
#define FULL_TEXT "the gateway has reached server.max_connections: try again later, or use fewer channels"
#define EVICTED_TEXT \
    "the gateway has reached server.max_connections, and this user has the most: another user needs this connection"

/* ---- the loop ---- */

/** Flushes the connections that are dirty now. Those that become dirty meanwhile wait for the next iteration. */
static void flush_dirty(struct http2_server *server)
{
    const struct http2_connection *last = TAILQ_LAST(&server->dirty, connection_list);
    for (bool is_done = !last; !is_done;) {
        struct http2_connection *connection = TAILQ_FIRST(&server->dirty);
        is_done = connection == last;
        TAILQ_REMOVE(&server->dirty, connection, dirty_link);
        connection->is_dirty = false;
        connection_flush(connection);
    }
    stat_set(&server->options.stats->connections, server->slots_used);
    stat_set(&server->options.stats->buffer_bytes, server->buffered);
}

static void flush_cb(struct ev_loop *loop, ev_prepare *watcher, int events UNUSED)
{
    struct http2_server *server = watcher->data;
    server->must_iterate = false;
    flush_dirty(server);
    /* the service's own ev_prepare watchers have already run */
    if (server->must_iterate || !TAILQ_EMPTY(&server->dirty))
        ev_idle_start(loop, &server->stay_awake);
    else
        ev_idle_stop(loop, &server->stay_awake);
    if (server->drained && TAILQ_EMPTY(&server->connections)) {
        void (*drained)(void *arg) = server->drained;
        server->drained = NULL;
        drained(server->drained_arg);
    }
}

static void stay_awake_cb(struct ev_loop *loop, ev_idle *watcher, int events UNUSED)
{
    ev_idle_stop(loop, watcher);
}

static void tick_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct http2_server *server = watcher->data;
    struct http2_connection *connection;
    server->tick++;
    TAILQ_FOREACH (connection, &server->connections, link)
        connection_tick(connection);
    if (log_limit_tick(&server->log_limit, "gateway") || !TAILQ_EMPTY(&server->connections))
        ev_timer_again(loop, watcher); /* so that missed ticks are not made up for */
    else
        ev_timer_stop(loop, watcher);
}

/* ---- admission ---- */

/** Returns true if the connection can have a slot, if need be that of a user with more connections. */
static bool find_slot(struct http2_server *server, const struct http2_connection *connection)
{
    bool has_reserve = connection->caller.role == IDENTITY_ADMIN || connection->caller.role == IDENTITY_NODE;
    if (server->slots_used < server->options.max_connections + (has_reserve ? HTTP2_RESERVED_CONNECTIONS : 0))
        return true;
    struct http2_connection *victim = share_find_victim(server, connection->share);
    if (!victim)
        return false;
    connection_release_slot(victim);
    connection_go_away(victim, EVICTED_TEXT);
    victim->close_tick = server->tick + CLOSE_TICKS;
    return true;
}

/** Closes the oldest connection that is refused or has ended. Returns false if there is none. */
static bool close_lingering(struct http2_server *server)
{
    struct http2_connection *connection;
    TAILQ_FOREACH (connection, &server->connections, link) {
        if (connection->state == CONNECTION_REFUSING || connection->state == CONNECTION_LINGERING) {
            connection_close(connection);
            return true;
        }
    }
    return false;
}

/** Returns a new connection that owns the channel. Returns NULL if there is no descriptor or memory for one, after
 *  sending `code` and `reason` and closing. */
static struct http2_connection *add_connection(struct http2_server *server, struct channel channel,
                                               enum mcomp_status code, const char *reason)
{
    uint32_t limit = server->options.max_connections + HTTP2_RESERVED_CONNECTIONS + HTTP2_CLOSING_CONNECTIONS;
    struct http2_share *share =
        server->connection_count < limit || close_lingering(server) ? share_acquire(server, &channel) : NULL;
    struct http2_connection *connection = share ? connection_create(server, channel, share) : NULL;
    if (!ev_is_active(&server->timer))
        ev_timer_again(server->loop, &server->timer);
    if (connection)
        return connection;
    http2_send_refusal(&channel, code, reason);
    channel_close(&channel);
    if (share)
        share_release(share);
    return NULL;
}

void http2_server_adopt(struct http2_server *server, struct channel channel, const uint8_t *input, size_t bytes)
{
    enum mcomp_status code = server->is_draining ? MCOMP_UNAVAILABLE : MCOMP_RESOURCE_EXHAUSTED;
    const char *reason = server->is_draining ? STOPPING_TEXT : FULL_TEXT;
    struct http2_connection *connection = add_connection(server, channel, code, reason);
    if (connection && !server->is_draining && find_slot(server, connection)) {
        connection_serve(connection, input, bytes);
        return;
    }
    stat_add(&server->options.stats->refused, 1);
    if (!server->is_draining && log_limit_allow(&server->log_limit, "gateway"))
        log_line(LOG_WARN, "gateway", "accept", "", "max_connections is reached: a gRPC connection was refused");
    if (connection)
        connection_refuse(connection, code, reason, input, bytes);
}

void http2_server_refuse(struct http2_server *server, struct channel channel, const struct err *reason,
                         const uint8_t *input, size_t bytes)
{
    struct http2_connection *connection = add_connection(server, channel, reason->code, reason->text);
    stat_add(&server->options.stats->refused, 1);
    /* the listener has logged those */
    if (reason->code != MCOMP_UNAUTHENTICATED && log_limit_allow(&server->log_limit, "gateway"))
        log_err(LOG_WARN, "gateway", "accept", "", reason);
    if (connection)
        connection_refuse(connection, reason->code, reason->text, input, bytes);
}

void http2_server_check_access(struct http2_server *server)
{
    struct http2_connection *connection;
    TAILQ_FOREACH (connection, &server->connections, link)
        connection_check_access(connection);
}

/* ---- startup and shutdown ---- */

struct http2_server *http2_server_create(struct ev_loop *loop, const struct http2_options *options)
{
    struct http2_server *server = calloc(1, sizeof *server);
    if (!server)
        return NULL;
    if (nghttp2_session_callbacks_new(&server->callbacks) != 0 || nghttp2_option_new(&server->session_options) != 0) {
        nghttp2_session_callbacks_del(server->callbacks);
        free(server);
        return NULL;
    }
    request_set_callbacks(server->callbacks);
    connection_set_callbacks(server->callbacks);
    nghttp2_option_set_no_closed_streams(server->session_options, 1);
    /* see connection_count_reset() */
    nghttp2_option_set_stream_reset_rate_limit(server->session_options, 3 * HTTP2_RESETS_BURST, HTTP2_RESETS_PER_S);
    if (nghttp2_option_set_glitch_rate_limit)
        nghttp2_option_set_glitch_rate_limit(server->session_options, GLITCHES_PER_S, GLITCHES_PER_S);
    nghttp2_option_set_max_continuations(server->session_options, CONTINUATIONS_MAX);
    server->options = *options;
    server->loop = loop;
    TAILQ_INIT(&server->connections);
    TAILQ_INIT(&server->dirty);
    ev_timer_init(&server->timer, tick_cb, 0., TICK_MS / 1000.);
    ev_idle_init(&server->stay_awake, stay_awake_cb);
    ev_prepare_init(&server->flusher, flush_cb);
    ev_set_priority(&server->flusher, EV_MINPRI);
    server->timer.data = server->flusher.data = server;
    ev_prepare_start(loop, &server->flusher);
    return server;
}

void http2_server_set_service(struct http2_server *server, const struct grpc_service *service)
{
    server->options.service = *service;
}

void http2_server_drain(struct http2_server *server, void (*done)(void *arg), void *arg)
{
    struct http2_connection *connection;
    server->is_draining = true;
    server->drained = done;
    server->drained_arg = arg;
    TAILQ_FOREACH (connection, &server->connections, link)
        connection_go_away(connection, STOPPING_TEXT);
}

void http2_server_close_all(struct http2_server *server)
{
    struct http2_connection *connection;
    TAILQ_FOREACH (connection, &server->connections, link)
        connection_close_after_output(connection, STOPPING_TEXT);
}

void http2_server_free(struct http2_server *server)
{
    flush_dirty(server);
    MC_ASSERT(TAILQ_EMPTY(&server->connections) && server->buffered == 0);
    ev_timer_stop(server->loop, &server->timer);
    ev_idle_stop(server->loop, &server->stay_awake);
    ev_prepare_stop(server->loop, &server->flusher);
    nghttp2_session_callbacks_del(server->callbacks);
    nghttp2_option_del(server->session_options);
    free(server);
}
