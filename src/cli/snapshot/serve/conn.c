/* SPDX-License-Identifier: Apache-2.0 */
#include <poll.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "cli/snapshot/serve/internal.h"
#include "base/peer_user.h"

#define UNSENT_MAX (16u << 20) /* bytes that a client has not taken: then its requests wait */
#define FINISH_NS 2000000000u  /* how long we wait for a client to read our last words */
#define STALL_NS 30000000000u  /* half a frame, or answers that are not taken, are waited for so long */

static struct serve_thread *thread_of(const struct serve_conn *conn)
{
    return conn->node->thread;
}

static void free_conn(struct serve_conn *conn)
{
    *(conn->prev ? &conn->prev->next : &thread_of(conn)->first) = conn->next;
    if (conn->next)
        conn->next->prev = conn->prev;
    conn->node->connections--;
    free(conn);
}

/** NULL: memory is short, and the client would wait for ever. */
static void answer(struct serve_conn *conn, struct outgoing *out)
{
    if (out) {
        stream_send(&conn->stream, out);
        return;
    }
    stream_close(&conn->stream);
    conn->stopped = true;
}

static void settle(struct serve_conn *conn)
{
    if (!conn->stream.finishing)
        stream_pause(&conn->stream, conn->stream.unsent >= UNSENT_MAX);
}

/* ---- the stream's calls ---- */

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct serve_conn *conn = arg;
    answer(conn, serve_answer(conn, body, bytes));
    arena_reset(&thread_of(conn)->arena);
    if (conn->hello_done)
        conn->stream.frame_limit = FRAME_OVERHEAD_BYTES + (size_t)thread_of(conn)->serve->config.server.max_message;
    settle(conn);
}

static void bad_cb(void *arg, const struct err *err)
{
    struct serve_conn *conn = arg;
    conn->node->errors++;
    answer(conn, serve_answer_error(0, err->code, err->text));
    conn->finish_ns = clock_mono_ns();
    stream_finish(&conn->stream);
}

static void ended_cb(void *arg, const struct err *err UNUSED)
{
    struct serve_conn *conn = arg;
    conn->stopped = true;
    free_conn(conn);
}

static void sent_cb(void *arg)
{
    settle(arg);
}

static const struct stream_calls stream_calls = {.frame = frame_cb, .bad = bad_cb, .ended = ended_cb, .sent = sent_cb};

/* ---- life ---- */

const struct listener_refusal *serve_conn_open(void *arg, struct channel *channel)
{
    static const struct listener_refusal full = {"too many connections to this node: try again later",
                                                 "too many connections to a node of the snapshot: further ones are being refused"};
    struct serve_node *node = arg;
    if (node->connections >= SERVE_CONNECTIONS_MAX)
        return &full;
    struct serve_conn *conn = calloc(1, sizeof *conn);
    if (!conn)
        return &listener_no_memory;
    if (!stream_open(&conn->stream, &stream_calls, conn, node->thread->loop, channel, FRAME_OVERHEAD_BYTES)) {
        free(conn);
        return &listener_no_memory;
    }
    conn->node = node;
    conn->next = node->thread->first;
    if (conn->next)
        conn->next->prev = conn;
    node->thread->first = conn;
    node->connections++;
    node->accepted++;
    if (node->thread->serve->checks_user && peer_user_id(conn->stream.channel.fd) != geteuid()) {
        struct err err;
        (void)err_set(&err, MCOMP_PERMISSION_DENIED,
                      "'mcomp serve' serves only the user who started it, on the same machine: start it with --public to share the snapshot");
        /* The user of a closed socket is unknown, but that client is not waiting for anything. */
        node->errors -= poll(&(struct pollfd){conn->stream.channel.fd, POLLRDHUP, 0}, 1, 0) > 0;
        bad_cb(conn, &err);
    }
    return NULL;
}

void serve_conn_refuse(void *arg UNUSED, struct channel *channel, enum mcomp_status code, const char *why)
{
    struct outgoing *out = serve_answer_error(0, code, why);
    if (out)
        (void)channel_send(channel, out->part, 1);
    free(out);
}

static bool is_over(const struct serve_conn *conn, uint64_t now_ns)
{
    const struct stream *stream = &conn->stream;
    if (conn->stopped)
        return true;
    if (stream->finishing)
        return now_ns > conn->finish_ns + FINISH_NS;
    return now_ns > stream->active_ns + STALL_NS && (stream_has_part(stream) || stream->unsent > 0);
}

void serve_conns_tick(struct serve_thread *thread)
{
    uint64_t now_ns = clock_mono_ns();
    for (struct serve_conn *conn = thread->first, *next; conn; conn = next) {
        next = conn->next;
        stream_trim(&conn->stream);
        if (!is_over(conn, now_ns))
            continue;
        stream_close(&conn->stream);
        free_conn(conn);
    }
}

void serve_conns_close(struct serve_thread *thread)
{
    while (thread->first) {
        stream_close(&thread->first->stream);
        free_conn(thread->first);
    }
}
