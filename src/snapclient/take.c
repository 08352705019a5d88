/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/take.h"

#include "base/clock.h"
#include "storage/snapshot/labels.h"

#define MOVES_MAX 8u

static void free_response(exchange_response **response)
{
    mcomp__snapshot__v1__response__free_unpacked(*response, NULL);
    *response = NULL;
}

void take_close(struct take *take)
{
    exchange_close(&take->order);
    exchange_close(&take->watch);
    free_response(&take->round);
    free_response(&take->result);
}

/** Starts over with another leader. `leader` is GRID_NODES_MAX if it is not known. */
static enum mcomp_status change_leader(struct take *take, uint32_t leader)
{
    take_close(take);
    take->moves++;
    take->leader = leader;
    take->state = leader < config_node_count(take->config) ? TAKE_FOLLOW_LEADER : TAKE_FIND_LEADER;
    return MCOMP_OK;
}

/** Returns true if the leading node has two snapshot processes, which can swap roles. */
static bool has_two_processes(const struct take *take)
{
    return take->config->node[take->watch.node].second_snapshot_address.host[0] != 0;
}

static enum mcomp_status handle_connection_error(struct take *take, enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE && has_two_processes(take) && take->moves < MOVES_MAX
               ? change_leader(take, GRID_NODES_MAX)
               : status;
}

static bool names_other_leader(const struct take *take, const exchange_response *response)
{
    return response->status != MCOMP__SNAPSHOT__V1__STATUS__STATUS_OK &&
           response->result_case == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_TAKE_SNAPSHOT &&
           (response->take_snapshot->leader != take->order.node || has_two_processes(take));
}

static enum mcomp_status connect_to_leader(struct take *take, struct err *err)
{
    enum mcomp_status status =
        take->state == TAKE_FOLLOW_LEADER
            ? exchange_open(&take->watch, take->config, take->proxy, take->leader, exchange_deadline(take->timeout_ns),
                            err)
            : exchange_open_leader(&take->watch, take->config, take->proxy, take->timeout_ns, &take->round, err);
    if (status == MCOMP_OK)
        take->state = TAKE_REQUEST;
    return status;
}

static enum mcomp_status send_request(struct take *take, struct err *err)
{
    Mcomp__Snapshot__V1__TakeSnapshot message = MCOMP__SNAPSHOT__V1__TAKE_SNAPSHOT__INIT;
    Mcomp__Snapshot__V1__Label label = MCOMP__SNAPSHOT__V1__LABEL__INIT;
    label.name = (char *)take->label;
    exchange_request request = take->label
                                   ? exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_LABELED, &label)
                                   : exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_TAKE_SNAPSHOT, &message);
    uint64_t deadline_ns = exchange_deadline(take->timeout_ns);
    enum mcomp_status status =
        exchange_open(&take->order, take->config, take->proxy, take->watch.node, deadline_ns, err);
    if (status != MCOMP_OK)
        return status;
    take->unanswered++;
    take->state = TAKE_WAIT;
    return exchange_send(&take->order, &request, deadline_ns, err);
}

static enum mcomp_status receive_result(struct take *take, uint64_t wait_ns, struct err *err)
{
    enum mcomp_status status = exchange_receive(&take->order, clock_mono_ns() + wait_ns, &take->result, err);
    if (status == MCOMP_DEADLINE_EXCEEDED) {
        take->state = TAKE_CHECK;
        return MCOMP_OK;
    }
    if (status != MCOMP_OK)
        return handle_connection_error(take, status);
    take->unanswered--;
    if (take->moves < MOVES_MAX && names_other_leader(take, take->result))
        return change_leader(take, take->result->take_snapshot->leader);
    status = exchange_judge(&take->order, take->result, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_TAKE_SNAPSHOT, err);
    if (status == MCOMP_OK)
        take->state = TAKE_DONE;
    if (status == MCOMP_UNIMPLEMENTED && take->label)
        err_append(err, ": " LABELS_UPGRADE_TEXT);
    return status;
}

static enum mcomp_status poll_round(struct take *take, struct err *err)
{
    free_response(&take->round);
    take->state = TAKE_WAIT;
    return handle_connection_error(
        take, exchange_ask_round(&take->watch, false, exchange_deadline(take->timeout_ns), &take->round, err));
}

enum mcomp_status take_step(struct take *take, uint64_t wait_ns, struct err *err)
{
    switch (take->state) {
    case TAKE_FIND_LEADER:
    case TAKE_FOLLOW_LEADER:
        return connect_to_leader(take, err);
    case TAKE_REQUEST:
        return send_request(take, err);
    case TAKE_WAIT:
        return receive_result(take, wait_ns, err);
    case TAKE_CHECK:
        return poll_round(take, err);
    case TAKE_DONE:
        break;
    }
    return MCOMP_OK;
}
