/* SPDX-License-Identifier: Apache-2.0 */
/** Sending: what waits becomes a batch of frames, which is sent with one system call. Headers and short data are in the queue's batch buffer; long data is
 *  sent from the caller's memory. What the socket does not take waits again, so that it can still be withdrawn. Only the rest of a frame that the socket
 *  took in part must follow. */
#include "client/conn/send.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include "base/bytes.h"
#include "client/trace.h"
#include "net/wire/plain.h"

#define BATCH_IOVECS 64u            /* pieces of one send, when their data is sent from the caller's memory */
#define BATCH_DATA_BYTES (1u << 20) /* no more data in one send: what the socket does not take is encoded again */
#define WINDOW_BYTES (16u << 20)    /* under way on a connection, both directions; more waits. One piece is always allowed */
#define WINDOW_PIECES 20480u        /* the same, counted; ghosts included. A node lets 16384 wait for locks, and a release must get past them */

struct batch {
    struct iovec iov[BATCH_IOVECS];
    size_t iovs;
    size_t bytes; /* of all iovecs */
    size_t rest;  /* of these, of conn's rest */
    struct piece *first; /* still chained as they were in the line, the last one with NULL */
    bool owned; /* some piece has memory of its own */
    uint64_t end_ns; /* of the last piece, and how long that is from now: mostly the next one has the same */
    uint32_t left_ms;
    struct wire_timeout timeout; /* the same */
};

static ALWAYS_INLINE void add_bytes(struct batch *batch, const uint8_t *bytes, size_t count)
{
    struct iovec *last = batch->iovs ? &batch->iov[batch->iovs - 1] : NULL;
    batch->bytes += count;
    if (last && (const uint8_t *)last->iov_base + last->iov_len == bytes)
        last->iov_len += count;
    else
        batch->iov[batch->iovs++] = (struct iovec){(void *)bytes, count};
}

/* ---- the next request ---- */

static void out_of_memory(const struct piece *piece)
{
    if (piece->op->role->out_of_memory)
        piece->op->role->out_of_memory(piece->op);
}

/** What waits right behind this piece goes with it, if it can: one request is less work for the node than many. */
static void join(struct conn *conn, struct piece *first)
{
    struct piece **end = &first->txn.joined, *piece;
    *end = NULL;
    for (uint32_t i = 0; i < JOINED_MAX; i++) {
        piece = TAILQ_NEXT(first, line);
        if (!piece || !operations[first->kind].joins(first, piece))
            return;
        TAILQ_REMOVE(&conn->line, piece, line);
        piece->state = PIECE_SENT;
        piece->unanswerable = true;
        piece->txn.joined = NULL; /* it may have led others before */
        piece->next = NULL;
        conn->under_way++;
        *end = piece;
        end = &piece->next;
        TRACE_PIECE(piece, "sent with the one before");
    }
}

/** The front piece in the size of one request, with all that can go with it. It stays in its place. NULL: nothing may be sent for now. */
static struct piece *make_request(struct conn *conn, struct piece *piece)
{
    uint64_t bytes = piece_request_bytes(piece, conn->max_message);
    if (conn->under_way > 0 && conn->under_way_bytes + bytes > WINDOW_BYTES)
        return NULL;
    if (bytes == piece->length) {
        if (operations[piece->kind].joins)
            join(conn, piece);
        return piece;
    }
    struct piece *front = piece_split(piece, bytes);
    if (!front) {
        out_of_memory(piece);
        return NULL;
    }
    TAILQ_INSERT_BEFORE(piece, front, line);
    TAILQ_REMOVE(&conn->line, piece, line);
    TAILQ_INSERT_TAIL(&conn->line, piece, line); /* the others come before the rest of it */
    return front;
}

/* ---- encoding ---- */

/** Milliseconds from now on, rounded up; 0 = no bound. */
static uint32_t time_left_ms(uint64_t end_ns, uint64_t now_ns)
{
    if (end_ns == NEVER)
        return 0;
    if (end_ns <= now_ns)
        return 1;
    uint64_t ms = (end_ns - now_ns + 999999u) / 1000000u;
    return ms > UINT32_MAX ? UINT32_MAX : (uint32_t)ms;
}

static void set_end(struct batch *batch, uint64_t end_ns, uint64_t now_ns)
{
    batch->end_ns = end_ns;
    batch->left_ms = time_left_ms(end_ns, now_ns);
    batch->timeout = wire_timeout(batch->left_ms);
}

static inline bool is_range(const struct piece *piece)
{
    return piece->kind == WIRE_OP_READ || piece->kind == WIRE_OP_WRITE;
}

/** Returns true for the frequent requests, which are never joined with others and expire with their operation. */
static inline bool is_simple(const struct piece *piece)
{
    return is_range(piece) || piece->kind == WIRE_OP_DICT_GET || piece->kind == WIRE_OP_EXECUTE_STEPS;
}

/** Returns the end of what stands in the batch; more may be in piece->behind. */
static ALWAYS_INLINE uint8_t *put_range(uint8_t *at, struct piece *piece, const struct batch *batch)
{
    uint64_t address = piece->range.address, length = piece->length;
    if (piece->kind == WIRE_OP_READ)
        return wire_put_short_read(at, piece->id, &batch->timeout, address, length);
    if (length >= WIRE_LONG_DATA_MIN && length <= WIRE_LONG_DATA_MAX)
        return piece_put_data(wire_put_long_write(at, piece->id, &batch->timeout, address, length), piece);
    if (length > WIRE_SHORT_DATA_BYTES)
        return piece_put_data(wire_put_write_header(at, piece->id, batch->left_ms, address, length), piece);
    at = wire_put_short_write(at, piece->id, &batch->timeout, address, length);
    bytes_copy_short(at, piece->range.data, length);
    return at + length;
}

/** Take all pieces before this one off the line; NULL: all there are. Returns the first. */
static struct piece *take_before(struct pieces *line, struct piece *piece)
{
    struct piece *first = TAILQ_FIRST(line);
    if (first == piece)
        return NULL;
    if (piece)
        *piece->line.tqe_prev = NULL;
    *(piece ? &piece->line.tqe_prev : &line->tqh_last) = &TAILQ_FIRST(line);
    TAILQ_FIRST(line) = piece;
    return first;
}

/** Add what waits to the batch. Most are short reads and writes, which are encoded in place. */
static void fill(struct conn *conn, struct batch *batch)
{
    struct mcomp_queue *queue = conn->queue;
    const uint8_t *from = queue->batch, *limit = queue->batch + (BATCH_BYTES - REST_BYTES);
    uint8_t *at = queue->batch, *end;
    struct piece *piece, *next = TAILQ_FIRST(&conn->line);
    while ((piece = next) && at <= limit && conn->under_way < WINDOW_PIECES) {
        uint64_t end_ns = piece->op->deadline_ns;
        if (!is_simple(piece) || piece->length > MESSAGE_BYTES_MIN || conn->under_way_bytes > WINDOW_BYTES - MESSAGE_BYTES_MIN) {
            if (!(piece = make_request(conn, piece)))
                break;
            next = piece;
            end_ns = piece->op->role->end_ns ? piece->op->role->end_ns(piece) : piece->op->deadline_ns;
        }
        if (end_ns != batch->end_ns)
            set_end(batch, end_ns, queue->now_ns);
        piece->behind_bytes = 0;
        end = is_range(piece) ? put_range(at, piece, batch) : operations[piece->kind].encode(at, piece, batch->left_ms);
        if (!end) {
            out_of_memory(piece);
            break;
        }
        piece->batch_at = (uint32_t)(at - queue->batch);
        piece->batch_bytes = (uint32_t)(end - at);
        at = end;
        if (piece->behind_bytes > 0) {
            if (at > from)
                add_bytes(batch, from, (size_t)(at - from));
            add_bytes(batch, piece->behind, piece->behind_bytes);
            from = at;
            batch->owned |= piece->owned;
            if (batch->iovs + 2 > BATCH_IOVECS || batch->bytes >= BATCH_DATA_BYTES)
                limit = NULL; /* no more */
        }
        piece->state = PIECE_SENT;
        conn->under_way++;
        conn->under_way_bytes += piece->length;
        next = TAILQ_NEXT(piece, line);
    }
    if (at > from)
        add_bytes(batch, from, (size_t)(at - from));
    batch->first = take_before(&conn->line, next);
    for (piece = queue->trace ? batch->first : NULL; piece; piece = TAILQ_NEXT(piece, line))
        TRACE_PIECE(piece, "sent");
}

static void begin_batch(struct conn *conn, struct batch *batch)
{
    batch->iovs = 0;
    batch->bytes = 0;
    batch->first = NULL;
    batch->owned = false;
    set_end(batch, NEVER, 0);
    if (conn->sending.rest_at < conn->sending.rest_end)
        add_bytes(batch, conn->sending.rest + conn->sending.rest_at, conn->sending.rest_end - conn->sending.rest_at);
    if (conn->sending.tail_bytes > 0)
        add_bytes(batch, conn->sending.tail_data, conn->sending.tail_bytes);
    batch->rest = batch->bytes;
    if (batch->bytes < BATCH_DATA_BYTES && conn->state == CONN_READY && conn->queue->now_ns >= conn->resume_ns)
        fill(conn, batch);
}

/* ---- after sending ---- */

/** The socket took so many bytes of the rest. */
static void rest_sent(struct conn *conn, size_t sent)
{
    size_t head = conn->sending.rest_end - conn->sending.rest_at;
    if (sent < head) {
        conn->sending.rest_at += sent;
        return;
    }
    conn->sending.rest_at = conn->sending.rest_end = 0;
    sent -= head;
    if (sent < conn->sending.tail_bytes) {
        conn->sending.tail_data += sent;
        conn->sending.tail_bytes -= sent;
        return;
    }
    free(conn->sending.tail_owned);
    conn->sending.tail_owned = NULL;
    conn->sending.tail_data = NULL;
    conn->sending.tail_bytes = 0;
    if (conn->sending.partly)
        conn->sending.partly->unanswerable = false;
    conn->sending.partly = NULL;
}

/** The socket took the first `sent` bytes of this piece's frame and no more. */
static void keep_rest(struct conn *conn, struct piece *piece, size_t sent)
{
    const uint8_t *head = conn->queue->batch + piece->batch_at;
    size_t head_sent = sent < piece->batch_bytes ? sent : piece->batch_bytes;
    conn->sending.partly = piece;
    piece->unanswerable = true;
    conn->sending.rest_at = 0;
    conn->sending.rest_end = piece->batch_bytes - head_sent;
    memcpy(conn->sending.rest, head + head_sent, conn->sending.rest_end);
    conn->sending.tail_bytes = piece->behind_bytes - (sent - head_sent);
    conn->sending.tail_data = conn->sending.tail_bytes ? piece->behind + (sent - head_sent) : NULL;
    if (piece->owned)
        conn->sending.tail_owned = (uint8_t *)piece->behind;
    piece->owned = false;
}

/** Put a piece back among those that wait: behind `before`, or in front. Returns it. */
static struct piece *put_back_one(struct conn *conn, struct piece *piece, struct piece *before)
{
    piece->unanswerable = false;
    piece->state = PIECE_WAITING;
    conn->under_way--;
    conn->under_way_bytes -= piece->length;
    piece_release_frame(piece);
    if (before)
        TAILQ_INSERT_AFTER(&conn->line, before, piece, line);
    else
        TAILQ_INSERT_HEAD(&conn->line, piece, line);
    TRACE_PIECE(piece, "waits again");
    return piece;
}

/** Put the rest of a batch back to the front of what waits, in order. */
static void put_back(struct conn *conn, struct piece *piece)
{
    for (struct piece *before = NULL, *next; piece; piece = next) {
        next = TAILQ_NEXT(piece, line);
        before = put_back_one(conn, piece, before);
        for (struct piece *joined = operations[piece->kind].joins ? piece->txn.joined : NULL; joined; joined = joined->next)
            before = put_back_one(conn, joined, before);
    }
}

/** The socket took `sent` bytes, fewer than the batch has. */
static void settle(struct conn *conn, struct batch *batch, size_t sent)
{
    if (sent < batch->rest) {
        rest_sent(conn, sent);
        put_back(conn, batch->first);
        return;
    }
    if (batch->rest > 0)
        rest_sent(conn, batch->rest);
    sent -= batch->rest;
    for (struct piece *piece = batch->first, *next; piece; piece = next) {
        next = TAILQ_NEXT(piece, line);
        size_t bytes = (size_t)piece->batch_bytes + piece->behind_bytes;
        if (sent == 0) {
            put_back(conn, piece);
            return;
        }
        if (sent < bytes) {
            keep_rest(conn, piece, sent);
            put_back(conn, next);
            return;
        }
        sent -= bytes;
        piece_release_frame(piece);
    }
}

static void all_sent(struct conn *conn, struct batch *batch)
{
    if (batch->rest > 0)
        rest_sent(conn, batch->rest);
    for (struct piece *piece = batch->owned ? batch->first : NULL; piece; piece = TAILQ_NEXT(piece, line))
        piece_release_frame(piece);
}

static void break_off(struct conn *conn)
{
    conn->broken = true;
    conn_set_timer(conn, 0);
}

void conn_send(struct conn *conn)
{
    while (!conn->blocked && !conn->broken) {
        struct batch batch;
        begin_batch(conn, &batch);
        if (batch.bytes == 0)
            return;
        ssize_t n = channel_send(&conn->socket, batch.iov, batch.iovs);
        if (n >= 0 && (size_t)n == batch.bytes) {
            all_sent(conn, &batch);
            if (TAILQ_EMPTY(&conn->line))
                return;
            continue;
        }
        int error = errno;
        settle(conn, &batch, n < 0 ? 0 : (size_t)n);
        if (n >= 0 || error == EAGAIN) {
            conn->blocked = true;
            if (conn_watch(conn, EPOLLIN | EPOLLOUT))
                return;
            error = errno;
        }
        err_sys(&conn->fault, error, "send");
        break_off(conn);
    }
}

void conn_send_first(struct conn *conn, const Mcomp__V1__Request *request)
{
    MC_ASSERT(!conn_has_partial_frame(conn) && wire_message_frame_bytes(&request->base) <= sizeof conn->sending.rest);
    conn->sending.rest_end = (size_t)(wire_put_message(conn->sending.rest, &request->base) - conn->sending.rest);
    conn_mark_dirty(conn);
}

void conn_send_last(struct conn *conn, Mcomp__V1__Request *request)
{
    uint8_t bytes[WIRE_HEADER_BYTES];
    request->id = ID_HELLO;
    const struct iovec iov = {bytes, (size_t)(wire_put_message_within(bytes, sizeof bytes, &request->base) - bytes)};
    if (conn->state != CONN_READY || conn->broken || conn->blocked || conn_has_partial_frame(conn))
        return;
    if (channel_send(&conn->socket, &iov, 1) < 0)
        conn->broken = true;
}

void conn_copy_unsent(struct conn *conn, const struct piece *piece)
{
    if (conn->sending.partly != piece || conn->sending.tail_bytes == 0 || conn->sending.tail_owned)
        return;
    conn->sending.tail_owned = malloc(conn->sending.tail_bytes);
    if (!conn->sending.tail_owned) {
        err_set(&conn->fault, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the rest of a request that timed out while being sent");
        conn->sending.tail_data = NULL;
        conn->sending.tail_bytes = 0;
        break_off(conn);
        return;
    }
    memcpy(conn->sending.tail_owned, conn->sending.tail_data, conn->sending.tail_bytes);
    conn->sending.tail_data = conn->sending.tail_owned;
}
