/* SPDX-License-Identifier: Apache-2.0 */
/** The steps of a restore. Beginning and end are queries that nobody else keeps; the data goes as writes do. */
#include <inttypes.h>
#include <stdlib.h>

#include "client/op.h"
#include "client/submit.h"
#include "mcomp_recover.h"

/* ---- beginning and end ---- */

struct step {
    struct query query;
    union {
        Mcomp__V1__RestoreBegin begin;
        Mcomp__V1__RestoreEnd end;
    };
    mcomp_callback callback; /* the caller's */
    void *arg;
};

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct step *step = arg;
    mcomp_callback callback = step->callback;
    void *callers = step->arg;
    free(step);
    callback(callers, completion);
}

/** A copy of *given lives until it is answered. */
static enum mcomp_status submit_step(struct mcomp_queue *queue, enum wire_op kind, uint32_t node, const struct step *given,
                                     Mcomp__V1__Request__OpCase op_case, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct step *step = malloc(sizeof *step);
    if (!step)
        return error_memory(error);
    *step = *given;
    step->query = query_create(kind, &step->begin, NULL, NULL);
    step->query.request.op_case = op_case;
    struct submission wanted = {.kind = kind, .node = node, .query = &step->query};
    enum mcomp_status status = submit_async(queue, &wanted, timeout_ms, complete, step, error);
    if (status != MCOMP_OK)
        free(step);
    return status;
}

enum mcomp_status mcomp_queue_restore_nodes(struct mcomp_queue *queue, uint32_t node, const struct mcomp_restore *restore, uint32_t node_count, int lost,
                                            uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    Mcomp__V1__Request__OpCase op_case = lost ? MCOMP__V1__REQUEST__OP_RESTORE_LOST : MCOMP__V1__REQUEST__OP_RESTORE_BEGIN;
    struct step step = {.begin = MCOMP__V1__RESTORE_BEGIN__INIT, .callback = callback, .arg = arg};
    step.begin.restore_id = restore->id;
    step.begin.file = restore->file;
    step.begin.round = restore->round;
    step.begin.node_count = node_count;
    return submit_step(queue, WIRE_OP_RESTORE_BEGIN, node, &step, op_case, timeout_ms, error);
}

enum mcomp_status mcomp_queue_restore_begin(struct mcomp_queue *queue, uint32_t node, const struct mcomp_restore *restore, uint32_t timeout_ms,
                                            mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return mcomp_queue_restore_nodes(queue, node, restore, 0, 0, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_restore_lost(struct mcomp_queue *queue, uint32_t node, const struct mcomp_restore *restore, uint32_t timeout_ms,
                                           mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return mcomp_queue_restore_nodes(queue, node, restore, 0, 1, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_restore_end(struct mcomp_queue *queue, uint32_t node, uint64_t restore_id, enum mcomp_restore_phase phase,
                                          uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct step step = {.end = MCOMP__V1__RESTORE_END__INIT, .callback = callback, .arg = arg};
    step.end.restore_id = restore_id;
    step.end.phase = (Mcomp__V1__RestoreEnd__Phase)phase;
    return submit_step(queue, WIRE_OP_RESTORE_END, node, &step, MCOMP__V1__REQUEST__OP_RESTORE_END, timeout_ms, error);
}

/* ---- data ---- */

enum mcomp_status restore_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error)
{
    struct submission whole = *wanted;
    uint64_t zeros = wanted->desired;
    whole.length = zeros > UINT64_MAX - wanted->length ? UINT64_MAX : wanted->length + zeros;
    enum mcomp_status status = plan_check_range(grid, &whole, error);
    if (status != MCOMP_OK || (whole.length > 0 && split_on_node(&grid->segment, whole.address, whole.length) == whole.length))
        return status;
    status = error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                       "%" PRIu64 " bytes of data and %" PRIu64 " zeros at 0x%" PRIx64 " must be on a single node", wanted->length, zeros, wanted->address);
    return plan_mark_not_done(wanted, status, error);
}

bool restore_plan(struct op *op, const struct submission *wanted)
{
    struct piece *piece = plan_add_piece(op, split_node(&op->queue->grid->segment, wanted->address));
    if (!piece)
        return false;
    op->restore_id = wanted->operand;
    piece->length = wanted->length;
    piece->range.address = wanted->address;
    piece->range.data = wanted->data;
    piece->range.zeros = wanted->desired;
    conn_append(piece->conn, piece);
    return true;
}

uint8_t *restore_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    if (!piece->has_crc)
        piece->crc32c = wire_restore_crc(piece->range.address, piece->range.zeros, piece->range.data, piece->length);
    piece->has_crc = true;
    const struct wire_restore_data data = {
        .restore_id = piece->op->restore_id, .address = piece->range.address, .zeros = piece->range.zeros, .crc32c = piece->crc32c};
    out = wire_put_restore_data_header(out, piece->id, timeout_ms, &data, piece->length);
    return piece->length > 0 ? piece_put_data(out, piece) : out;
}

enum mcomp_status mcomp_queue_restore_data(struct mcomp_queue *queue, uint64_t restore_id, uint64_t address, const void *data, size_t length,
                                           uint64_t zeros, uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_RESTORE_DATA,
                                .address = address,
                                .length = length,
                                .data = (void *)data, /* not changed */
                                .operand = restore_id,
                                .desired = zeros};
    return submit_async(queue, &wanted, timeout_ms, callback, arg, error);
}
