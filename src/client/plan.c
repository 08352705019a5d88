/* SPDX-License-Identifier: Apache-2.0 */
#include "client/operation_functions.h"

#include <inttypes.h>

/* ---- checks ---- */

enum mcomp_status plan_mark_not_done(const struct submission *submission, enum mcomp_status status,
                                     struct mcomp_error *error)
{
    if (!error)
        return status;
    error->span_count = 0;
    if (operations[submission->kind].refuse)
        operations[submission->kind].refuse(submission, error);
    else
        span_append(error, submission->address, submission->length, MCOMP_NOT_DONE);
    return status;
}

enum mcomp_status plan_check_range(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error)
{
    if (split_in_grid(grid->bytes, submission->address, submission->length))
        return MCOMP_OK;
    error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
              "%" PRIu64 " bytes at 0x%" PRIx64 " do not fit in the grid of %" PRIu64 " bytes (0x%" PRIx64 ")",
              submission->length, submission->address, grid->bytes, grid->bytes);
    return plan_mark_not_done(submission, MCOMP_OUT_OF_RANGE, error);
}

enum mcomp_status plan_check_word(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error)
{
    enum mcomp_status status = plan_check_range(grid, submission, error);
    if (status != MCOMP_OK ||
        split_on_node(&grid->segment, submission->address, submission->length) == submission->length)
        return status;
    uint32_t node = split_node(&grid->segment, submission->address);
    error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
              "the word at 0x%" PRIx64 " spans nodes %" PRIu32 " and %" PRIu32 "; it must be on a single node",
              submission->address, node, node + 1);
    return plan_mark_not_done(submission, MCOMP_INVALID_ARGUMENT, error);
}

/* ---- pieces ---- */

struct piece *plan_add_piece(struct op *op, uint32_t node)
{
    struct conn *conn = conn_get(op->queue, node);
    return conn ? piece_new(op, conn, (enum wire_op)op->kind) : NULL;
}

bool plan_range(struct op *op, const struct submission *submission)
{
    const struct split_size *size = &op->queue->grid->segment;
    uint64_t done = 0;
    while (done < submission->length) {
        uint64_t address = submission->address + done, here = split_on_node(size, address, submission->length - done);
        struct piece *piece = plan_add_piece(op, split_node(size, address));
        if (!piece)
            return false;
        piece->length = here;
        piece->range.address = address;
        piece->range.data = (uint8_t *)submission->data + done;
        conn_append(piece->conn, piece);
        done += here;
    }
    if (submission->length == 0)
        op_set_deadline(op, 0); /* nothing to send; the next run of the queue completes the operation */
    return true;
}
