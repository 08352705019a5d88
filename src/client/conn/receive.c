/* SPDX-License-Identifier: Apache-2.0 */
/** Receiving. Responses come into the queue's buffer, many with one system call, and are taken from there. What is left at the end is the beginning of a
 *  response, which is
 *      held    if short: copied, to be placed before the next bytes
 *      direct  if it has long data of a read: this part is copied to its place, and the rest is received there
 *      frame   otherwise: received into memory for the whole frame.
 *  What arrives behind direct data is received into the buffer by the same system call. */
#include "client/conn/receive.h"

#include <errno.h>
#include <inttypes.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>

#include "base/bytes.h"
#include "client/conn/connect.h"
#include "client/op.h"
#include "client/submit.h"
#include "net/wire/dict_response.h"
#include "net/wire/plain.h"

#define TURNS_MAX 64u             /* then other connections have their turn; the socket is still readable */
#define BEHIND_DIRECT_BYTES 1024u /* taken along behind direct data: the beginnings of the next answers, not much of their data, which would be copied */
#define DIRECT_BYTES 4096u        /* from here on the data of an incomplete answer is received into its place */
#define LONG_BYTES (64u << 10)   /* where answers are longer on average, only the beginning of one is received into the buffer: the rest would be copied */
#define LUMP_BYTES (256u << 10)  /* of a long answer that come before we are woken … */
#define PART_BYTES (32u << 10)   /* … besides those that TLS may have received of a record */
#define PEEK_BYTES 64u          /* what stands before the data of an answer to a read is shorter */

#define BEHIND_BYTES 16u        /* that can be read behind the last response, whatever they are */
#define MANY_ANSWERS 4          /* for fewer, a look at the clock for each call costs less */
_Static_assert(BEHIND_BYTES >= WIRE_SHORT_RESPONSE_BYTES && BEHIND_BYTES >= WIRE_RESPONSE_PADDING_BYTES,
               "a response may be looked at before it is all there");

enum received { RECEIVED_SOME, RECEIVED_ALL, RECEIVED_END };

/* ---- memory ---- */

/** Memory that all queues of a handle receive into, one buffer for each processor. With a buffer for each queue, the kernel and the copies into the callers'
 *  memory would miss the cache each time another queue has its turn: for reads of 4 KiB on eight queues that was 5 % of the processor time. */
struct receive_buffers {
    _Alignas(CACHE_LINE) uint8_t bytes[RECEIVE_BYTES]; /* nothing stays here */
    _Atomic bool taken;
};

/** The first buffer of a processor. */
static __attribute__((noinline)) struct receive_buffers *make_buffers(_Atomic(struct receive_buffers *) *place)
{
    struct receive_buffers *made = aligned_alloc(_Alignof(struct receive_buffers), sizeof *made), *other = NULL;
    if (!made)
        return NULL;
    atomic_init(&made->taken, false);
    if (atomic_compare_exchange_strong(place, &other, made))
        return made;
    free(made);
    return other;
}

/** The buffer of this processor, until `taken` is false again. NULL: another thread has it, or there is no memory; the queue's own does as well. */
static struct receive_buffers *take_buffers(struct mcomp *grid)
{
    _Atomic(struct receive_buffers *) *place = &grid->receive_buffers[(unsigned)sched_getcpu() % RECEIVE_BUFFER_SETS];
    struct receive_buffers *warm = atomic_load_explicit(place, memory_order_acquire);
    if (!warm)
        warm = make_buffers(place);
    return warm && !atomic_exchange_explicit(&warm->taken, true, memory_order_acquire) ? warm : NULL;
}

void receive_buffers_close(struct mcomp *grid)
{
    for (unsigned i = 0; i < RECEIVE_BUFFER_SETS; i++)
        free(atomic_load(&grid->receive_buffers[i]));
}

/* ---- what a response means for its request ---- */

/** The piece in flight that a response with this id is for. NULL: there is none, and conn->fault says so. */
static struct piece *find(struct conn *conn, uint64_t id)
{
    struct piece *piece = slots_find(&conn->queue->slots, id);
    if (piece && piece->state >= PIECE_SENT && piece->conn == conn && !piece->unanswerable)
        return piece;
    (void)conn_set_fault(conn, "response to unknown request %" PRIu64, id);
    return NULL;
}

/** The piece is not in flight any more. */
static void leave(struct conn *conn, const struct piece *piece)
{
    conn->under_way--;
    conn->under_way_bytes -= piece->length;
    conn->answered = true;
}

/** It was answered with OK, and its data is in place. Calls back. */
static void answered(struct conn *conn, struct piece *piece)
{
    leave(conn, piece);
    if (conn->refusals > 0 && conn->resume_ns <= conn->queue->now_ns)
        conn->refusals = 0;
    TRACE_PIECE(piece, "answered");
    if (piece->state == PIECE_GHOST)
        piece_free(&conn->queue->slots, piece);
    else
        piece->op->role->done(piece);
}

/** The protocol says that nothing was done if a request fails with another status. */
static bool may_be_done(enum mcomp_status status)
{
    return status == MCOMP_CANCELLED || status == MCOMP_UNKNOWN || status == MCOMP_NOT_FOUND || status == MCOMP_ALREADY_EXISTS || status == MCOMP_ABORTED ||
           status == MCOMP_INTERNAL;
}

static void take_failure(struct conn *conn, struct piece *piece, const struct wire_response *response)
{
    struct err why;
    leave(conn, piece);
    conn->extended_ns = conn->queue->now_ns;
    TRACE_PIECE(piece, status_name(response->status));
    if (piece->state == PIECE_GHOST) {
        piece_free(&conn->queue->slots, piece);
        return;
    }
    conn_response_error(response, &why);
    if (response->status == MCOMP_UNIMPLEMENTED && piece->kind != WIRE_OP_LOOK_UP)
        err_wrap(&why, why.code, "upgrade the servers first");
    if (conn->queue->grid->discovery)
        (void)conn->queue->grid->on_discovery_response(conn, response, &why);
    bool is_old = response->status == MCOMP_ABORTED && response->full && response->full->result_case == MCOMP__V1__RESPONSE__RESULT_NEW_REGION_EPOCH;
    if (is_old)
        atomic_store(&conn->queue->grid->region_epochs[conn->node], response->full->new_region_epoch->region_epoch);
    const struct role *role = piece->op->role;
    bool try_again = response->status == MCOMP_UNAVAILABLE || (response->status == MCOMP_RESOURCE_EXHAUSTED && !operations[piece->kind].exhaustion_is_final);
    if (try_again && (!role->may_wait || role->may_wait(piece))) {
        conn_prepend(conn, piece);
        conn_pause(conn, &why);
        return;
    }
    role->failed(piece, is_old || !may_be_done(response->status) ? MCOMP_NOT_DONE : MCOMP_MAYBE, &why);
}

/** The node closes the connection, and says why. Returns false. */
static bool take_closing(struct conn *conn, const struct wire_response *response)
{
    struct err why;
    bool try_again = response->status == MCOMP_RESOURCE_EXHAUSTED || response->status == MCOMP_UNAVAILABLE;
    conn_response_error(response, &why);
    if (conn->state == CONN_HELLO && response->status == MCOMP_RESOURCE_EXHAUSTED)
        conn_close_spare(conn, &why);
    if (conn->state == CONN_HELLO && response->status == MCOMP_UNAUTHENTICATED) {
        conn_refused(conn, &why);
        return false;
    }
    err_set(&conn->fault, try_again ? MCOMP_UNAVAILABLE : MCOMP_INTERNAL, "the node closed the connection: %s", why.text);
    if (response->status == MCOMP_UNAUTHENTICATED)
        conn->fault.reason = REASON_IDENTITY_REFUSED;
    if (response->status == MCOMP_RESOURCE_EXHAUSTED)
        conn->fault.reason = REASON_CONNECTIONS_FULL;
    conn->farewell = conn->state == CONN_READY && response->status == MCOMP_UNAVAILABLE;
    conn->broken = try_again; /* lost like any other: this response is valid */
    return false;
}

/** An OK response to a read or a write. */
static bool take_range(struct conn *conn, struct piece *piece, enum wire_op op, const uint8_t *data, uint64_t data_bytes)
{
    if (!piece_has_wire_op(piece, op) || (op == WIRE_OP_READ && piece->length != data_bytes))
        return conn_set_fault(conn, "response does not match its request");
    if (op == WIRE_OP_READ && piece->state == PIECE_SENT)
        bytes_copy(piece->range.data, data, data_bytes);
    answered(conn, piece);
    return true;
}

static bool answer_piece(struct conn *conn, struct piece *piece, const struct wire_response *response)
{
    const struct operation *operation = &operations[piece->kind];
    if (response->status != MCOMP_OK) {
        take_failure(conn, piece, response);
        return true;
    }
    if (response->result == WIRE_OP_READ || response->result == WIRE_OP_WRITE)
        return take_range(conn, piece, response->result, response->data, response->data_bytes);
    bool fits = response->result == (enum wire_op)operation->answer;
    if (piece->state == PIECE_SENT && !(fits && (!operation->take || operation->take(piece, response))))
        return conn_set_fault(conn, "response does not match its request");
    answered(conn, piece);
    return true;
}

/** What the response to a DECIDE says of number i of those that were joined to it. */
static bool answer_joined(struct conn *conn, struct piece *piece, const struct wire_response *response, uint32_t i)
{
    struct wire_txn_result result = {0};
    struct wire_response own = *response;
    bool told = response->txn && i < response->txn->more.bytes;
    if (response->status == MCOMP_OK && !told && piece->state == PIECE_SENT)
        return conn_set_fault(conn, "response does not match its request");
    if (told)
        result.outcome = response->txn->more.data[i];
    own.txn = &result;
    return answer_piece(conn, piece, &own);
}

static bool take_other(struct conn *conn, const uint8_t *body, size_t bytes)
{
    struct wire_response response;
    if (!wire_response_decode(&response, body, bytes, &conn->queue->receive_arena))
        return conn_set_fault(conn, "malformed message of %zu bytes", bytes);
    if (response.id == 0 && response.status != MCOMP_OK)
        return take_closing(conn, &response);
    if (conn->state == CONN_HELLO)
        return conn_handle_hello(conn, &response);
    struct piece *piece = find(conn, response.id);
    if (!piece)
        return false;
    struct piece *joined = operations[piece->kind].joins ? piece->txn.joined : NULL;
    bool good = answer_piece(conn, piece, &response);
    for (uint32_t i = 0; good && joined; i++) {
        struct piece *next = joined->next;
        joined->unanswerable = false;
        good = answer_joined(conn, joined, &response, i);
        joined = next;
    }
    return good;
}

/** One response. OK ones to reads and writes need little decoding. Calls back. false: the connection ends; it is DOWN already, or conn->fault says why. */
static bool take_answer(struct conn *conn, const uint8_t *body, size_t bytes)
{
    const uint8_t *data = NULL;
    uint64_t id, data_bytes = 0;
    enum wire_op op = conn->state == CONN_READY ? wire_response_plain(body, bytes, &id, &data, &data_bytes) : WIRE_OP_NONE;
    if (op == WIRE_OP_NONE)
        return take_other(conn, body, bytes);
    struct piece *piece = find(conn, id);
    return piece && take_range(conn, piece, op, data, data_bytes);
}

/* ---- the beginning of a response ---- */

static bool no_memory(struct conn *conn, uint64_t bytes)
{
    err_set(&conn->fault, MCOMP_RESOURCE_EXHAUSTED, "out of memory for an answer of %" PRIu64 " bytes", bytes);
    return false;
}

static bool hold(struct conn *conn, const uint8_t *bytes, size_t count)
{
    MC_ASSERT(count <= HELD_BYTES);
    if (!conn->receiving.held)
        conn->receiving.held = malloc(HELD_BYTES);
    if (!conn->receiving.held)
        return no_memory(conn, count);
    memcpy(conn->receiving.held, bytes, count);
    conn->receiving.held_bytes = count;
    return true;
}

static bool begin_direct(struct conn *conn, uint64_t id, uint64_t data_bytes, const uint8_t *data, size_t available)
{
    struct piece *piece = find(conn, id);
    if (!piece)
        return false;
    if (!piece_has_wire_op(piece, WIRE_OP_READ) || piece->length != data_bytes)
        return conn_set_fault(conn, "response with %" PRIu64 " bytes of data, which is not what was requested", data_bytes);
    conn->receiving.direct = piece;
    conn->receiving.direct_left = data_bytes - available;
    if (piece->state == PIECE_SENT)
        bytes_copy(piece->range.data, data, available);
    return true;
}

static bool begin_frame(struct conn *conn, const uint8_t *bytes, size_t available, uint64_t body)
{
    conn->receiving.frame = malloc(body);
    if (!conn->receiving.frame)
        return no_memory(conn, body);
    memcpy(conn->receiving.frame, bytes, available);
    conn->receiving.frame_at = available;
    conn->receiving.frame_bytes = body;
    return true;
}

/** header: bytes of the frame's prefix, 0 when that is not complete; body: bytes of its message. */
static bool begin(struct conn *conn, const uint8_t *bytes, size_t available, size_t header, uint64_t body)
{
    size_t there = available - header;
    if (header == 0 || body < DIRECT_BYTES || there < PEEK_BYTES)
        return hold(conn, bytes, available);
    uint64_t id, data_bytes;
    size_t data_at;
    if (conn->state == CONN_READY && wire_response_peek_read(bytes + header, there, body, &id, &data_at, &data_bytes))
        return begin_direct(conn, id, data_bytes, bytes + header + data_at, there - data_at);
    if (header + body <= HELD_BYTES)
        return hold(conn, bytes, available);
    return begin_frame(conn, bytes + header, there, body);
}

/* ---- many responses ---- */

static uint64_t frame_limit(const struct conn *conn)
{
    return conn->state == CONN_READY ? conn->max_response + FRAME_OVERHEAD_BYTES : FRAME_OVERHEAD_BYTES;
}

/** Returns the piece with this id if a caller waits for its response on this connection, otherwise NULL. */
static ALWAYS_INLINE struct piece *find_awaited(const struct conn *conn, uint64_t id)
{
    struct piece *piece = slots_find(&conn->queue->slots, id);
    return piece && piece->conn == conn && piece->state == PIECE_SENT && !piece->unanswerable ? piece : NULL;
}

/** The piece that a short response is for, if there is nothing unusual about either. */
static ALWAYS_INLINE struct piece *find_short(const struct conn *conn, const struct wire_short_response *answer)
{
    struct piece *piece = find_awaited(conn, answer->id);
    if (!piece)
        return NULL;
    if (answer->data)
        return piece->kind == WIRE_OP_READ && piece->length == answer->data_bytes ? piece : NULL;
    return piece->kind == WIRE_OP_WRITE ? piece : NULL;
}

/** answered() for a short read or write, a get or a step, when there is nothing unusual about the connection. */
static ALWAYS_INLINE void end_short(struct conn *conn, struct piece *piece)
{
    static const struct mcomp_completion good = {.status = MCOMP_OK};
    struct mcomp_queue *queue = conn->queue;
    struct op *op = piece->op;
    conn->under_way--;
    conn->under_way_bytes -= piece->length;
    if (TAILQ_FIRST(&op->pieces) != piece || TAILQ_NEXT(piece, of_op) || op->status != MCOMP_OK) {
        op->role->done(piece);
        return;
    }
    mcomp_callback callback = op->callback;
    void *arg = op->arg;
    piece_recycle(&queue->slots, piece);
    op_recycle(queue, op);
    if (--queue->pending == 0 && queue->internal == 0)
        queue->deadline_ns = queue->scan_ns = NEVER;
    queue->called_back++;
    callback(arg, &good);
}

/** Handles consecutive usual responses to gets and steps, and calls back. Returns the position of the first other or incomplete response. */
static __attribute__((noinline)) const uint8_t *take_structure_responses(struct conn *conn, const uint8_t *at, const uint8_t *end)
{
    struct wire_usual_response response;
    while (at < end && wire_decode_usual_response(at, end, &response)) {
        struct piece *piece = find_awaited(conn, response.id);
        if (!piece || piece->kind != response.request || !operations[response.request].take_usual(piece, response.result, response.end))
            break;
        at = response.end;
        end_short(conn, piece);
    }
    return at;
}

/** Where in [at, end) the responses end that may be taken in few steps. */
static const uint8_t *usual_end(const struct conn *conn, const uint8_t *at, const uint8_t *end)
{
    return conn->state == CONN_READY && conn->answered && conn->refusals == 0 && !conn->queue->trace ? end : at;
}

/** false: the connection is at its end. */
static ALWAYS_INLINE bool take_all(struct conn *conn, const uint8_t *at, const uint8_t *end)
{
    const uint8_t *usual = usual_end(conn, at, end);
    while (at < end) {
        struct wire_short_response answer;
        size_t bytes = wire_decode_short_response(at, &answer), header;
        struct piece *piece = bytes > 0 && (ptrdiff_t)bytes <= usual - at ? find_short(conn, &answer) : NULL;
        if (piece) {
            if (answer.data)
                bytes_copy_short(piece->range.data, answer.data, answer.data_bytes);
            at += bytes;
            end_short(conn, piece);
            continue;
        }
        const uint8_t *next = take_structure_responses(conn, at, usual);
        if (next != at) {
            at = next;
            continue;
        }
        uint64_t body;
        switch (wire_frame_peek(at, (size_t)(end - at), frame_limit(conn), &header, &body)) {
        case WIRE_FRAME_WHOLE:
            if (!take_answer(conn, at + header, body))
                return false;
            at += header + body;
            usual = usual_end(conn, at, end);
            break;
        case WIRE_FRAME_PART:
            return begin(conn, at, (size_t)(end - at), header, body);
        case WIRE_FRAME_BAD:
            if (body)
                return conn_set_fault(conn, "a message of %" PRIu64 " bytes exceeds the limit of %" PRIu64, body, frame_limit(conn));
            return conn_set_fault(conn, "not a valid frame");
        }
    }
    return true;
}

static bool take_answers(struct conn *conn, const uint8_t *at, size_t count)
{
    ptrdiff_t first_bytes;
    (void)wire_short_length(at, &first_bytes);
    if (first_bytes < (ptrdiff_t)count / MANY_ANSWERS) /* if they are like the first */
        submit_share_clock(conn->queue);
    bool good = take_all(conn, at, at + count);
    if (conn->queue->shared_ns)
        submit_unshare_clock(conn->queue);
    return good;
}

/* ---- system calls ---- */

static __attribute__((noinline)) ssize_t wait_and_receive(struct conn *conn, const struct iovec *iov, size_t iovs)
{
    conn->receiving.waits = false;
    ssize_t n = socket_wait_and_receive(&conn->socket, iov, iovs);
    int error = errno;
    conn->queue->now_ns = clock_mono_ns();
    errno = error;
    return n;
}

/** > 0: bytes. RECEIVED_ALL or RECEIVED_END in *how else. */
static size_t receive_into(struct conn *conn, const struct iovec *iov, size_t iovs, enum received *how)
{
    ssize_t n = __builtin_expect(conn->receiving.waits, 0) ? wait_and_receive(conn, iov, iovs) : socket_receive(&conn->socket, iov, iovs);
    if (n > 0) {
        conn->touched_ns = conn->queue->now_ns;
        size_t asked = iov[0].iov_len + (iovs > 1 ? iov[1].iov_len : 0);
        *how = (size_t)n < asked && !channel_has_buffered_input(&conn->socket) ? RECEIVED_ALL : RECEIVED_SOME;
        return (size_t)n;
    }
    *how = n < 0 && errno == EAGAIN ? RECEIVED_ALL : RECEIVED_END;
    if (*how == RECEIVED_END && !conn->broken) {
        if (n == 0)
            err_set(&conn->fault, MCOMP_UNAVAILABLE, "the node closed the connection");
        else
            err_sys(&conn->fault, errno, "connection lost");
        conn->broken = true;
    }
    return 0;
}

static enum received receive_batch(struct conn *conn)
{
    uint8_t *buffer = conn->queue->received;
    size_t held = conn->receiving.held_bytes;
    enum received how;
    if (held)
        memcpy(buffer, conn->receiving.held, held);
    bool long_ones = conn->under_way > 0 && conn->under_way_bytes >= (uint64_t)conn->under_way * LONG_BYTES;
    struct iovec iov = {buffer + held, long_ones ? BEHIND_DIRECT_BYTES : RECEIVE_BYTES - BEHIND_BYTES - held};
    size_t n = receive_into(conn, &iov, 1, &how);
    if (n == 0)
        return how;
    conn->receiving.held_bytes = 0;
    size_t before = conn->queue->called_back;
    if (!take_answers(conn, buffer, held + n))
        return RECEIVED_END;
    /* The last answer is not all here: its rest has come by now, if the node sent it with the others. Alone, it would go on as a batch of its own for good. */
    bool cut = conn->receiving.direct || conn->receiving.held_bytes > 0 || conn->receiving.frame;
    return how == RECEIVED_ALL && cut && conn->queue->called_back > before ? RECEIVED_SOME : how;
}

static enum received receive_direct(struct conn *conn)
{
    uint8_t *buffer = conn->queue->received;
    struct piece *piece = conn->receiving.direct;
    bool dropped = piece->state == PIECE_GHOST; /* the caller may use the memory again */
    struct iovec iov[2] = {{piece->range.data + piece->length - conn->receiving.direct_left, conn->receiving.direct_left}, {buffer, BEHIND_DIRECT_BYTES}};
    if (dropped)
        iov[0] = (struct iovec){buffer, conn->receiving.direct_left < RECEIVE_BYTES ? conn->receiving.direct_left : RECEIVE_BYTES};
    enum received how;
    size_t n = receive_into(conn, iov, dropped ? 1 : 2, &how);
    size_t here = n < conn->receiving.direct_left ? n : conn->receiving.direct_left;
    conn->receiving.direct_left -= here;
    if (n == 0 || conn->receiving.direct_left > 0)
        return how;
    conn->receiving.direct = NULL;
    answered(conn, piece);
    return take_answers(conn, buffer, n - here) ? how : RECEIVED_END;
}

static enum received receive_frame(struct conn *conn)
{
    enum received how;
    struct iovec iov = {conn->receiving.frame + conn->receiving.frame_at, conn->receiving.frame_bytes - conn->receiving.frame_at};
    conn->receiving.frame_at += receive_into(conn, &iov, 1, &how);
    if (conn->receiving.frame_at < conn->receiving.frame_bytes)
        return how;
    uint8_t *frame = conn->receiving.frame;
    conn->receiving.frame = NULL;
    bool ok = take_answer(conn, frame, conn->receiving.frame_bytes);
    free(frame);
    return ok ? how : RECEIVED_END;
}

/** Each time that this thread is woken costs the node's thread, too, which has enough to do with TLS. So while other answers follow, a long one comes in lumps.
 *  All of it is on its way, since a node sends to its end what it has begun, and the kernel wakes us all the same when the connection ends. */
static void set_lumps(struct conn *conn)
{
    bool lumps = conn->receiving.direct && conn->under_way > 1 && conn->socket.tls && conn->receiving.direct_left >= LUMP_BYTES + PART_BYTES;
    if (lumps != conn->receiving.lumps && socket_set_low_water(&conn->socket, lumps ? LUMP_BYTES : 1))
        conn->receiving.lumps = lumps;
}

void conn_receive_responses(struct conn *conn)
{
    enum received how = RECEIVED_SOME;
    struct mcomp_queue *queue = conn->queue;
    uint32_t epoch = conn->epoch;
    struct receive_buffers *warm = queue->polls ? NULL : take_buffers(queue->grid); /* a thread's synchronous calls have the same queue each time */
    if (warm)
        queue->received = warm->bytes;
    conn->in_receive = true;
    for (unsigned turn = 0; how == RECEIVED_SOME && (turn < TURNS_MAX || channel_has_buffered_input(&conn->socket)); turn++) {
        if (conn->receiving.frame)
            how = receive_frame(conn);
        else if (conn->receiving.direct)
            how = receive_direct(conn);
        else
            how = receive_batch(conn);
        arena_reset(&queue->receive_arena);
    }
    conn->in_receive = false;
    if (!TAILQ_EMPTY(&conn->line))
        conn_mark_dirty(conn); /* the window is open */
    if (warm) {
        queue->received = queue->own_received;
        atomic_store_explicit(&warm->taken, false, memory_order_release);
    }
    if (conn->epoch != epoch) /* refused by the node, and dealt with */
        return;
    if (how == RECEIVED_END || conn->broken) /* an invalid response leaves broken unset */
        conn_lost(conn, &conn->fault, !conn->broken);
    else
        conn_switch_to_unix(conn);
    if (__builtin_expect(conn->receiving.direct || conn->receiving.lumps, 0))
        set_lumps(conn);
}

bool conn_wait_and_receive(struct conn *conn, uint64_t most_ns)
{
    if (!conn->receiving.may_wait && !(conn->receiving.may_wait = socket_enable_blocking(&conn->socket, most_ns)))
        return false;
    if (conn->socket.tls && !channel_tls_allow_blocking(&conn->socket))
        return false;
    conn->receiving.waits = true;
    conn_receive_responses(conn);
    return true;
}
