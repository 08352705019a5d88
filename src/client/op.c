/* SPDX-License-Identifier: Apache-2.0 */
#include "client/op.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "client/conn/connect.h"
#include "client/conn/send.h"
#include "client/trace.h"

#define OPS_CHUNK 64u
#define TIMERS_MAX 4096u /* a queue with fewer operations scans them all */

/** The first failure of an operation, and what is known of its parts. */
struct failure {
    struct err why;
    uint32_t node; /* to blame, or MCOMP_NO_NODE */
    struct span_notes notes;
};

/* ---- memory ---- */

bool ops_grow(struct mcomp_queue *queue)
{
    struct op *chunk = chunks_grow(&queue->op_chunks, OPS_CHUNK * sizeof *chunk);
    for (size_t i = OPS_CHUNK; chunk && i-- > 0;) {
        chunk[i].queue = queue;
        chunk[i].next_free = queue->free_ops;
        queue->free_ops = &chunk[i];
    }
    return chunk;
}

void op_free_details(struct op *op)
{
    if (op->failure)
        span_notes_free(&op->failure->notes);
    free(op->failure);
    op->failure = NULL;
    free(op->multi);
    op->multi = NULL;
}

struct op *op_at(const struct mcomp_queue *queue, size_t i)
{
    return i < (size_t)queue->op_chunks.count * OPS_CHUNK ? (struct op *)queue->op_chunks.at[i / OPS_CHUNK] + i % OPS_CHUNK : NULL;
}

struct op *op_internal(struct mcomp_queue *queue, const struct role *role)
{
    struct op *op = op_new(queue, role, WIRE_OP_NONE);
    if (!op)
        return NULL;
    op->callback = NULL;
    op->deadline_ns = NEVER;
    queue->internal++;
    return op;
}

void op_set_timer(struct op *op, uint64_t at_ns)
{
    struct mcomp_queue *queue = op->queue;
    if (!queue->timers && queue->op_chunks.count > TIMERS_MAX / OPS_CHUNK)
        queue->timers = calloc(TIMERS_MAX, sizeof(struct op *));
    if (!op_is_timer(op)) {
        if (!queue->timers || queue->timer_count == TIMERS_MAX) {
            op_set_deadline(op, at_ns);
            return;
        }
        op->timer_index = queue->timer_count;
        queue->timers[queue->timer_count++] = op;
    }
    op->deadline_ns = at_ns;
    queue->deadline_ns = earlier(queue->deadline_ns, at_ns);
}

/* ---- the end ---- */

void op_withdraw_piece(struct piece *piece)
{
    struct conn *conn = piece->conn;
    if (piece->state == PIECE_WAITING) {
        TRACE_PIECE(piece, "withdrawn");
        TAILQ_REMOVE(&conn->line, piece, line);
        conn_mark_dirty(conn); /* it may have been what the others waited for */
        piece_drop(piece);
        return;
    }
    MC_ASSERT(piece->state == PIECE_SENT);
    TRACE_PIECE(piece, "a ghost");
    TAILQ_REMOVE(&piece->op->pieces, piece, of_op);
    piece->state = PIECE_GHOST;
    piece->op = NULL;
    conn_copy_unsent(conn, piece);
}

void op_drop(struct op *op)
{
    while (!TAILQ_EMPTY(&op->pieces))
        op_withdraw_piece(TAILQ_FIRST(&op->pieces));
    op_free(op);
}

void op_end_internal(struct op *op)
{
    op->queue->internal--;
    op_drop(op);
}

void op_record_failure(struct op *op, const struct conn *conn, const struct err *why)
{
    if (op->status != MCOMP_OK)
        return;
    op->status = (uint8_t)why->code;
    op->failure = calloc(1, sizeof *op->failure);
    if (!op->failure)
        return;
    op->failure->why = *why;
    op->failure->node = conn ? conn->node : MCOMP_NO_NODE;
    if (conn)
        err_wrap(&op->failure->why, why->code, "node %" PRIu32 " (%s)", conn->node, conn_address(conn));
}

struct mcomp_error *op_error(const struct op *op)
{
    enum mcomp_status status = (enum mcomp_status)op->status;
    struct mcomp_error *error = &op->queue->error;
    if (op->failure)
        error_from(error, op->failure->node, &op->failure->why);
    else
        error_set(error, status, 0, MCOMP_NO_NODE, "%s (out of memory for details)", status_text(status));
    return error;
}

/* ---- operations that end with their last piece ---- */

static struct mcomp_error *full_error(struct op *op)
{
    struct failure *failure = op->failure;
    const struct span_range *ranges = op->multi ? op->multi->ranges : &op->range;
    size_t count = op->multi ? op->multi->range_count : 1;
    struct mcomp_error *error = op_error(op);
    if (failure)
        span_build(error, ranges, count, &failure->notes);
    else
        span_build_all(error, ranges, count, MCOMP_MAYBE);
    return error;
}

static ALWAYS_INLINE void finish(struct op *op)
{
    op_finish(op, __builtin_expect(op->status == MCOMP_OK, 1) ? NULL : full_error(op));
}

static void note_outcome(const struct piece *piece, enum mcomp_outcome outcome)
{
    const struct op *op = piece->op;
    if (!op->failure || piece->length == 0)
        return;
    if (piece->was_lost)
        outcome = MCOMP_MAYBE;
    if (!op->multi) {
        span_add(&op->failure->notes, piece->range.address - op->range.address, piece->length,
                 operations[piece->kind].changes ? outcome : MCOMP_NOT_DONE);
        return;
    }
    struct split_slice slice = piece_slice(piece);
    struct split_part part;
    while (split_take_part(op->multi->parts, &slice, &part))
        span_add(&op->failure->notes, part.at, part.length, part.write ? outcome : MCOMP_NOT_DONE); /* no data of its reads has come */
}

static void done(struct piece *piece)
{
    struct op *op = piece->op;
    piece_drop(piece);
    if (TAILQ_EMPTY(&op->pieces))
        finish(op);
}

static void failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *why)
{
    op_record_failure(piece->op, piece->conn, why);
    note_outcome(piece, outcome);
    done(piece);
}

static void out_of_memory(struct op *op)
{
    struct err why;
    err_set(&why, MCOMP_RESOURCE_EXHAUSTED, "out of memory while sending");
    op_record_failure(op, NULL, &why);
    op_set_deadline(op, 0);
}

static void on_time(struct op *op, bool cancelled)
{
    struct piece *piece;
    while ((piece = TAILQ_FIRST(&op->pieces))) {
        if (op->status == MCOMP_OK) {
            struct err why;
            if (cancelled)
                err_set(&why, MCOMP_CANCELLED, "cancelled before the operation was complete");
            else
                conn_describe_timeout(piece, op->timeout_ms, &why);
            op_record_failure(op, cancelled ? NULL : piece->conn, &why);
        }
        note_outcome(piece, piece->state == PIECE_WAITING ? MCOMP_NOT_DONE : MCOMP_MAYBE);
        op_withdraw_piece(piece);
    }
    finish(op);
}

const struct role role_plain = {.done = done, .failed = failed, .out_of_memory = out_of_memory, .on_time = on_time};
