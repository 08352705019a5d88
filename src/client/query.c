/* SPDX-License-Identifier: Apache-2.0 */
/** Requests to one node in the form of generated code. */
#include <inttypes.h>

#include "client/operation_functions.h"
#include "client/submit.h"

struct query query_create(enum wire_op kind, void *message, query_taker *take, void *arg)
{
    struct query query = {.request = MCOMP__V1__REQUEST__INIT, .take = take, .arg = arg};
    query.request.op_case = (Mcomp__V1__Request__OpCase)operations[kind].op_case;
    query.request.hello = message; /* all messages of the union are pointers */
    return query;
}

enum mcomp_status query_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error)
{
    if (wanted->node < config_listed_nodes(&grid->config))
        return MCOMP_OK;
    return error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE, "node %" PRIu32 " does not exist; the last one is %" PRIu32, wanted->node,
                     config_listed_nodes(&grid->config) - 1);
}

bool query_plan(struct op *op, const struct submission *wanted)
{
    struct piece *piece = plan_add_piece(op, wanted->node);
    if (!piece)
        return false;
    op->query = wanted->query;
    piece->changes = wanted->query->changes;
    conn_append(piece->conn, piece);
    return true;
}

uint8_t *query_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    struct query *query = piece->op->query;
    query->sent_ns = clock_mono_ns();
    query->sends++;
    if (query->waited_us)
        *query->waited_us = (query->sent_ns - query->begun_ns) / 1000u;
    return piece_put_request(out, piece, timeout_ms, &query->request);
}

bool query_handle_response(struct piece *piece, const struct wire_response *response)
{
    const struct query *query = piece->op->query;
    return !query->take || query->take(query, response->full);
}
