/* SPDX-License-Identifier: Apache-2.0 */
/** Output side of a connection: batching, direct sends, and buffering of what the socket did not accept. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/conn/time_slices.h"

#define OUT_KEEP_BYTES 4096u /* A drained buffer larger than this is freed. */

/** Updates the buffer accounting. Call it after each change to the unsent output. */
static void account_unsent_output(struct conn *conn)
{
    size_t now = conn->out_end - conn->out_at + channel_unsent_bytes(&conn->channel);
    if (now == conn->unsent)
        return;
    buffers_account(&conn->io->server->buffers.out, conn->unsent, now);
    buffers_account(&conn->caller.tenant->buffered, conn->unsent, now);
    conn->unsent = now;
}

/* ---- waiting for the backup or journal ---- */

static void stop_awaiting(struct conn *conn)
{
    if (!conn->awaiting.waits)
        return;
    conn->awaiting.waits = false;
    LIST_REMOVE(conn, awaiting.link);
    spin_for_backup_stop(conn->io);
}

void conn_start_awaiting(struct conn *conn)
{
    if (!conn->awaiting.waits)
        LIST_INSERT_HEAD(&conn->io->awaiting, conn, awaiting.link);
    conn->awaiting.waits = true;
}

void conn_set_reply_position(struct conn *conn, size_t bytes, uint64_t position)
{
    struct awaiting *awaiting = &conn->awaiting;
    if (position == UINT64_MAX)
        return;
    awaiting->known += bytes;
    awaiting->position = MAX(position, awaiting->position);
}

/** Allows all `bytes` of pending output to be sent. */
static inline void confirm_output(struct conn *conn, size_t bytes)
{
    struct awaiting *awaiting = &conn->awaiting;
    awaiting->confirmed = bytes;
    awaiting->known = 0;
    awaiting->position = 0;
    awaiting->read_bytes = 0;
    awaiting->reads = 0;
    awaiting->binds = false;
    stop_awaiting(conn);
}

/** Returns true if the backup or journal has confirmed all `bytes` of pending output. Output before Hello needs no
 *  confirmation. */
static bool is_output_confirmed(struct conn *conn, size_t bytes)
{
    struct awaiting *awaiting = &conn->awaiting;
    struct feed *feed = conn->io->server->node.feed;
    if (!conn->caller.hello_done || bytes <= awaiting->confirmed)
        return true;
    if (!awaiting->waits || bytes != awaiting->asked) { /* more output was added since the last request */
        uint64_t position = bytes - awaiting->confirmed == awaiting->known ? awaiting->position : feed_position(feed);
        if (bytes - awaiting->confirmed == awaiting->read_bytes && feed_lease_covers(feed, position)) {
            stat_add(&conn->io->stats.leased_reads, awaiting->reads);
            confirm_output(conn, bytes);
            return true;
        }
        awaiting->ticket = group_commit_request(conn->io, position, awaiting->binds);
        awaiting->asked = bytes;
    }
    conn_start_awaiting(conn);
    if (!feed_has_confirmed(feed, &awaiting->ticket))
        return false;
    confirm_output(conn, bytes);
    return true;
}

void conn_drop_out(struct conn *conn)
{
    stop_awaiting(conn);
    buffer_cache_free(&conn->io->buffer_cache, conn->out);
    conn->out = NULL;
    conn->out_at = conn->out_end = conn->out_capacity = 0;
    account_unsent_output(conn);
}

/** Ensures that there is space for `bytes` after out_end. */
static bool grow_output_buffer(struct conn *conn, size_t bytes)
{
    if (conn->out_capacity - conn->out_end >= bytes)
        return true;
    if (conn->out_at) {
        memmove(conn->out, conn->out + conn->out_at, conn->out_end - conn->out_at);
        conn->out_end -= conn->out_at;
        conn->out_at = 0;
    }
    if (conn->out_capacity - conn->out_end >= bytes)
        return true;
    size_t capacity = conn->out_end + bytes;
    if (conn->out_capacity && capacity < conn->out_capacity * 2)
        capacity = conn->out_capacity * 2;
    if (conn->out_end == 0) {
        free(conn->out);
        conn->out = NULL;
        conn->out_capacity = 0;
    }
    uint8_t *larger = conn->out ? realloc(conn->out, capacity) : buffer_cache_alloc(&conn->io->buffer_cache, capacity);
    if (!larger) {
        conn->broken = true;
        conn_log(conn, MCOMP_RESOURCE_EXHAUSTED, "send", "out of memory for responses; closing");
        return false;
    }
    conn->out = larger;
    conn->out_capacity = capacity;
    return true;
}

static void buffer_unsent(struct conn *conn, const void *bytes, size_t count)
{
    if (count == 0 || conn->broken || !grow_output_buffer(conn, count))
        return;
    memcpy(conn->out + conn->out_end, bytes, count);
    time_slice_charge(conn->io, count);
    conn->out_end += count;
    account_unsent_output(conn);
}

uint8_t *conn_reserve(struct conn *conn, size_t bytes)
{
    struct io_thread *io = conn->io;
    MC_ASSERT(bytes <= IO_OUT_BYTES);
    if (!conn_has_unsent(conn) && IO_OUT_BYTES - io->out_used < bytes)
        conn_flush(conn);
    if (!conn_has_unsent(conn))
        return io->out + io->out_used;
    return grow_output_buffer(conn, bytes) ? conn->out + conn->out_end : NULL;
}

void conn_commit(struct conn *conn, const uint8_t *end)
{
    struct io_thread *io = conn->io;
    if (!conn_has_unsent(conn)) {
        io->out_used = (size_t)(end - io->out);
        return;
    }
    conn->out_end = (size_t)(end - conn->out);
    account_unsent_output(conn);
}

static size_t iovec_bytes(const struct iovec *parts, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += parts[i].iov_len;
    return bytes;
}

/** Sends without blocking. Returns the number of bytes accepted, or 0 if the socket is full or broken. */
static size_t send_some(struct conn *conn, struct iovec *parts, size_t count)
{
    bool awaits = conn->io->server->node.feed != NULL;
    if (__builtin_expect(awaits, 0) && !is_output_confirmed(conn, iovec_bytes(parts, count)))
        return 0;
    ssize_t n = channel_send(&conn->channel, parts, count);
    if (conn->channel.tls)
        account_unsent_output(conn);
    if (n < 0) {
        if (errno != EAGAIN && errno != EWOULDBLOCK)
            conn->broken = true;
        return 0;
    }
    if (n > 0) {
        conn->active_ns = clock_mono_ns();
        stat_add(&conn->io->stats.bytes_out, (uint64_t)n);
    }
    if (__builtin_expect(awaits, 0) && conn->awaiting.confirmed >= (size_t)n)
        conn->awaiting.confirmed -= (size_t)n;
    return (size_t)n;
}

static void send_buffered(struct conn *conn)
{
    struct iovec part = {conn->out + conn->out_at, conn->out_end - conn->out_at};
    size_t sent = send_some(conn, &part, 1);
    conn->out_at += sent;
    if (!conn->awaiting.waits)
        latency_record_deferred(conn, sent ? conn->active_ns : clock_mono_ns());
    account_unsent_output(conn);
    if (conn_has_unsent(conn))
        return;
    conn->out_at = conn->out_end = 0;
    if (conn->out_capacity > OUT_KEEP_BYTES)
        conn_drop_out(conn);
}

void conn_flush(struct conn *conn)
{
    struct io_thread *io = conn->io;
    if (conn->broken) {
        io->out_used = 0;
        return;
    }
    if (conn_has_unsent(conn)) {
        MC_ASSERT(io->out_used == 0);
        send_buffered(conn);
        return;
    }
    if (io->out_used == 0)
        return;
    struct iovec part = {io->out, io->out_used};
    size_t sent = send_some(conn, &part, 1);
    size_t left = io->out_used - sent;
    io->out_used = 0;
    buffer_unsent(conn, io->out + sent, left);
}

void conn_send_direct(struct conn *conn, const void *data, size_t bytes)
{
    struct io_thread *io = conn->io;
    MC_ASSERT(!conn_has_unsent(conn));
    struct iovec parts[2] = {{io->out, io->out_used}, {(void *)data, bytes}};
    size_t sent = conn->broken ? 0 : send_some(conn, parts, 2);
    io->out_used = 0;
    for (size_t i = 0; i < 2; i++) {
        size_t skip = MIN(sent, parts[i].iov_len);
        sent -= skip;
        buffer_unsent(conn, (const uint8_t *)parts[i].iov_base + skip, parts[i].iov_len - skip);
    }
}

void conn_append(struct conn *conn, uint8_t *bytes, size_t count)
{
    if (conn->out_end == conn->out_at) { /* nothing is buffered, so adopt the caller's buffer instead of copying */
        free(conn->out);
        conn->out = bytes;
        conn->out_at = 0;
        conn->out_end = conn->out_capacity = count;
        account_unsent_output(conn);
        return;
    }
    buffer_unsent(conn, bytes, count);
    free(bytes);
}

/* ---- replies ---- */

void conn_count(struct conn *conn, const struct wire_request *request, enum mcomp_status status, uint64_t payload_bytes)
{
    const struct reply reply = {.caller = &conn->caller, .status = status};
    execute_record_stats(&conn->io->executor, request, &reply, payload_bytes);
}

void conn_answer_error(struct conn *conn, const struct wire_request *request, enum mcomp_status status,
                       const char *text)
{
    uint8_t *out = conn_reserve(conn, REPLY_SMALL_BYTES);
    if (out)
        conn_commit(conn, reply_put_error_for(&conn->io->server->node, &conn->caller, out, request, status, text));
    conn_count(conn, request, status, 0);
}

void conn_log(struct conn *conn, enum mcomp_status code, const char *op, const char *what)
{
    if (!log_limit_allow(&conn->io->log_limit, "conn"))
        return;
    char client[OPLOG_CLIENT_TEXT_BYTES], keys[OPLOG_CLIENT_TEXT_BYTES + 64];
    snprintf(keys, sizeof keys, "client=%s code=%s", oplog_client_text(&conn->caller.client, client),
             status_name(code));
    log_line(LOG_WARN, "conn", op, keys, "%s", what);
}
