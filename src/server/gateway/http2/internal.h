/* SPDX-License-Identifier: Apache-2.0 */
/** Declarations private to this directory.
 *
 *  Events only change state, queue frames in nghttp2 and mark the connection as dirty. Once for each iteration of the
 *  loop, the server writes the output of the dirty connections, and frees those that are finished. */
#ifndef SERVER_GATEWAY_HTTP2_INTERNAL_H
#define SERVER_GATEWAY_HTTP2_INTERNAL_H

#include <nghttp2/nghttp2.h>
#include <sys/queue.h>

#include "base/log_limit.h"
#include "base/time_units.h"
#include "server/conn/connected_users.h"
#include "server/gateway/http2/server.h"

#define HTTP2_STREAMS_MAX 1024u
#define HTTP2_HEADER_BYTES_MAX 16384u
/* nghttp2's defaults, 1000 and 33, would disconnect clients and proxies that cancel many calls. */
#define HTTP2_RESETS_BURST 10000u
#define HTTP2_RESETS_PER_S 10000u
#define HTTP2_FRAME_HEADER_BYTES 9u
#define HTTP2_IN_BYTES (128u << 10)
#define HTTP2_OUT_BYTES (128u << 10)
#define GRPC_PREFIX_BYTES 5u /* before each message: the compression flag and the length */
#define GRPC_PATH_BYTES 128u

/* Timeouts count ticks of a timer, so that the time in which this process did not run is not held against its
 * callers. */
#define TICK_MS 250u
#define PAUSE_NS_MAX UINT64_C(120000000000) /* between ticks; well below the default ttl_ms of an idempotency key */
#define CLOSE_TICKS 8u /* time allowed for a peer to read our last frames, or to finish its calls after an eviction */

#define HTTP2_NO_MEMORY_TEXT \
    "the gateway's buffers are full: try again later, make fewer large calls at a time, or raise server.max_buffers"

TAILQ_HEAD(stream_list, grpc_stream);

/** What one user holds: the user of a certificate, or an IP address without TLS. It is freed with its last
 *  connection. */
struct http2_share {
    LIST_ENTRY(http2_share) link;
    uint32_t refs;
    uint32_t connections; /* number of connections that hold a slot */
    uint64_t bytes;
    struct stream_list receiving; /* ordered by progress_tick */
    char name[IDENTITY_TEXT_BYTES];
};

/** A response message with its prefix. */
struct grpc_output {
    STAILQ_ENTRY(grpc_output) link;
    size_t bytes, sent;
    uint8_t data[];
};

enum stream_state {
    STREAM_RECEIVING, /* the first message is incomplete */
    STREAM_QUEUED,    /* it is complete, but the connection has HTTP2_STREAMS_MAX calls running */
    STREAM_RUNNING,   /* the service has the stream */
    STREAM_FINISHED   /* the status is known */
};

/** One call. It is freed when nghttp2 has closed it and the service does not have it. */
struct grpc_stream {
    TAILQ_ENTRY(grpc_stream) link; /* in connection->streams */
    /* in share->receiving if RECEIVING, in connection->queued if QUEUED, in connection->drained if `is_drained` */
    TAILQ_ENTRY(grpc_stream) state_link;
    struct http2_connection *connection;
    int32_t id;
    enum stream_state state;
    bool is_closed;  /* by nghttp2, or with the connection */
    bool is_drained; /* the service is about to be told */
    void *service_state;
    uint64_t progress_tick; /* when the request or the response last advanced */
    size_t charged;         /* by the service */
    size_t reserved;        /* bytes reserved for the next response, beyond the initial reservation */

    /* the request */
    char path[GRPC_PATH_BYTES]; /* empty if it is too long */
    size_t header_bytes;
    bool is_post, is_grpc, has_encoding, has_bad_timeout;
    bool takes_stream;
    bool has_ended;       /* the client has sent END_STREAM */
    bool has_message;     /* the request `message` of a unary call is complete */
    uint64_t deadline_ns; /* monotonic, or 0 */
    uint8_t prefix[GRPC_PREFIX_BYTES], prefix_used;
    uint8_t *message; /* owned; NULL until the prefix is complete */
    size_t message_bytes, message_used;

    /* the response */
    bool has_headers; /* they have been submitted, so the status goes into trailers */
    bool is_deferred; /* nghttp2 waits for output */
    STAILQ_HEAD(, grpc_output) output;
    enum mcomp_status status;
    bool not_applied;
    char *status_text;            /* owned, percent-encoded; may be NULL */
    const char *held_http_status; /* set while a rejection waits for the end of the request */
};

enum connection_state {
    CONNECTION_OPEN,
    CONNECTION_NOTIFIED, /* the first GOAWAY is queued. Streams that were already on their way are still accepted */
    CONNECTION_DRAINING, /* the final GOAWAY is queued */
    CONNECTION_REFUSING, /* it has no session, and fails all calls */
    /* the session is over. Input is discarded until the peer closes, so that it can read our last frames */
    CONNECTION_LINGERING,
    CONNECTION_CLOSED /* it is freed once the service has finished its streams */
};

struct http2_connection {
    TAILQ_ENTRY(http2_connection) link, dirty_link;
    struct http2_server *server;
    struct http2_share *share;
    struct channel channel;
    struct identity caller;
    uint32_t rights_version; /* version of the rights at the caller's last access check */
    struct connected_user user;
    nghttp2_session *session;      /* owned; NULL from REFUSING on */
    struct http2_refusal *refusal; /* owned; NULL unless REFUSING */
    enum connection_state state;
    bool is_dirty;
    bool has_slot; /* it counts against max_connections */
    bool has_user_agent;
    bool has_acknowledged_notice; /* the peer has answered the PING that follows the first GOAWAY */
    const char *goaway_reason;    /* a literal */
    ev_io reader, writer;
    uint64_t ticked_ns;      /* coarse time of the last tick, or of the start of the session */
    uint64_t active_tick;    /* last input, or end of a stream */
    uint64_t output_tick;    /* when `unsent` last advanced */
    uint64_t state_tick;     /* when it became NOTIFIED or REFUSING */
    uint64_t close_tick;     /* when it is closed at the latest, or 0 */
    uint64_t resets_paid_ns; /* monotonic; when the stream resets so far would be over at the allowed rate */
    uint8_t *unsent;         /* owned; [unsent_at, unsent_end) is output that the socket has not taken */
    size_t unsent_at, unsent_end;
    struct stream_list streams, queued, drained;
    uint32_t stream_count, running;
};

struct http2_server {
    struct http2_options options;
    struct ev_loop *loop;
    nghttp2_session_callbacks *callbacks;
    nghttp2_option *session_options;
    TAILQ_HEAD(connection_list, http2_connection) connections, dirty;
    LIST_HEAD(, http2_share) shares;
    uint32_t connection_count, slots_used, refusing;
    uint64_t buffered;
    uint64_t tick;
    uint64_t shortage_tick; /* until then, memory counts as short */
    ev_timer timer;         /* runs while there are connections */
    ev_prepare flusher;
    ev_idle stay_awake;
    bool must_iterate; /* the current flush has created work for the next iteration of the loop */
    bool is_draining;
    void (*drained)(void *arg);
    void *drained_arg;
    struct log_limit log_limit;
    size_t out_used;
    bool is_out_full; /* nghttp2 has more frames than fit into `out` */
    uint8_t in[HTTP2_IN_BYTES], out[HTTP2_OUT_BYTES];
};

static inline void connection_mark_dirty(struct http2_connection *connection)
{
    if (!connection->is_dirty)
        TAILQ_INSERT_TAIL(&connection->server->dirty, connection, dirty_link);
    connection->is_dirty = true;
}

/** Returns true if at least `timeout_ns` have passed since `tick`. */
static inline bool has_expired(const struct http2_server *server, uint64_t tick, uint64_t timeout_ns)
{
    return server->tick > tick && (server->tick - tick - 1) * TICK_MS * NS_PER_MS >= timeout_ns;
}

/** Returns the error code of a GOAWAY that refuses a connection for this reason. */
static inline uint32_t http2_refusal_code(enum mcomp_status code)
{
    return code == MCOMP_UNAUTHENTICATED      ? NGHTTP2_INADEQUATE_SECURITY
           : code == MCOMP_RESOURCE_EXHAUSTED ? NGHTTP2_ENHANCE_YOUR_CALM
                                              : NGHTTP2_NO_ERROR;
}

/* ---- shares.c ---- */

/** Finds or creates the share of a channel's peer, and takes a reference. Returns NULL if out of memory. */
struct http2_share *share_acquire(struct http2_server *server, const struct channel *channel);
void share_release(struct http2_share *share);

/** Returns true if the connection's user may allocate `bytes` more. */
bool share_has_space(const struct http2_connection *connection, size_t bytes);

/** Counts memory against the connection's user, whether or not there is space. */
void share_add(struct http2_connection *connection, size_t bytes);
void share_subtract(struct http2_connection *connection, size_t bytes);

/** Returns the connection that must make way for one of `newcomer`, or NULL if no other user has enough connections. */
struct http2_connection *share_find_victim(const struct http2_server *server, const struct http2_share *newcomer);

/* ---- refusal.c ---- */

/** Sends SETTINGS, so that the client starts its calls. Returns NULL if out of memory. Free the result with free(). */
struct http2_refusal *refusal_start(struct channel *channel, enum mcomp_status code, const char *reason);

/** Fails the calls that the input begins. Returns false if the client does not read the answers. */
MUST_CHECK bool refusal_process(struct http2_refusal *refusal, struct channel *channel, const uint8_t *input,
                                size_t bytes);

void refusal_send_goaway(const struct http2_refusal *refusal, struct channel *channel);

/* ---- stream.c ---- */

/** Returns NULL if out of memory. The stream is counted against its user's share, even if that is used up. */
struct grpc_stream *stream_create(struct http2_connection *connection, int32_t id);

/** Counts memory against the stream's user. If there is no space, stalled requests are failed first, except
 *  those of users who hold less. */
MUST_CHECK bool stream_claim_memory(struct grpc_stream *stream, size_t bytes);

/** Frees the request message, and prepares for the next. */
void stream_drop_message(struct grpc_stream *stream);

/** Moves the stream to another state, and to the list of that state. */
void stream_set_state(struct grpc_stream *stream, enum stream_state state);

/** Answers a stream that the service has not seen, and never will. `http_status` is a literal of three digits.
 *  While the client is still sending its message, the input is discarded and the answer is held back. */
void stream_reject(struct grpc_stream *stream, const char *http_status, enum mcomp_status status, const char *format,
                   ...) PRINTF_LIKE(4, 5);

/** Sends the answer that stream_reject() has held back, if any. */
void stream_release_rejection(struct grpc_stream *stream);

/** Discards the stream's output and sends RST_STREAM. The service is told at once. May free the stream. */
void stream_reset(struct grpc_stream *stream, uint32_t error_code);

/** Records that nothing more can be sent or received, and tells the service. May free the stream. */
void stream_close_transport(struct grpc_stream *stream);

/** Copies the next `bytes` of output, which nghttp2 has been offered. */
void stream_take_output(struct grpc_stream *stream, uint8_t *to, size_t bytes);

/* ---- request.c ---- */

/** Sets the callbacks that receive requests. Their user data is the connection. */
void request_set_callbacks(nghttp2_session_callbacks *callbacks);

/** Starts queued streams, as far as the connection's limit allows. */
void request_start_queued(struct http2_connection *connection);

/* ---- connection.c ---- */

/** Sets the callbacks that collect output. */
void connection_set_callbacks(nghttp2_session_callbacks *callbacks);

/** Creates a connection that owns the channel and the reference to the share. Returns NULL, and takes neither, if out
 *  of memory. */
struct http2_connection *connection_create(struct http2_server *server, struct channel channel,
                                           struct http2_share *share);

/** Starts the session of a new connection, and processes the input that has been read so far. */
void connection_serve(struct http2_connection *connection, const uint8_t *input, size_t bytes);

/** Refuses a new connection, whose input so far is given. */
void connection_refuse(struct http2_connection *connection, enum mcomp_status code, const char *reason,
                       const uint8_t *input, size_t bytes);

/** Starts a graceful shutdown. `reason` is sent to the peer. Does nothing if one has been started. */
void connection_go_away(struct http2_connection *connection, const char *reason);

/** Counts a stream reset, and accepts no further streams if they come too fast. May be called from nghttp2's
 *  callbacks. */
void connection_count_reset(struct http2_connection *connection);

/** Closes the socket at once, and cancels the streams. */
void connection_close(struct http2_connection *connection);

/** Sends the final GOAWAY, and as much output as the socket takes. Then closes the connection. */
void connection_close_after_output(struct http2_connection *connection, const char *reason);

void connection_release_slot(struct http2_connection *connection);

/** Aborts the connection if its user has lost all rights, or an administrator has asked to close it. */
void connection_check_access(struct http2_connection *connection);

/** Writes the output, makes the callbacks that are due, and frees the connection if it is finished. */
void connection_flush(struct http2_connection *connection);

/** Enforces the timeouts. */
void connection_tick(struct http2_connection *connection);

#endif
