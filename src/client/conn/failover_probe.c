/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/failover_probe.h"

#include "client/conn/connect.h"
#include "client/conn/receive.h"
#include "client/conn/send.h"

#define SILENCE_NS 400000000u

/* ---- asking the process that is silent ---- */

/** Send a StatusQuery. Whatever the response says, it shows that the process is there. */
static void ask(struct conn *conn)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__StatusQuery status = MCOMP__V1__STATUS_QUERY__INIT;
    conn->probe.asked_ns = conn->queue->now_ns;
    if (conn_has_rest(conn))
        return; /* the socket has not even taken what was sent before */
    struct piece *piece = piece_new_ghost(conn, WIRE_OP_STATUS);
    if (!piece)
        return;
    request.id = piece->id;
    request.op_case = MCOMP__V1__REQUEST__OP_STATUS;
    request.status = &status;
    conn_send_first(conn, &request);
    conn->under_way++;
    TRACE(conn->queue, "node %u: silent, so it is asked", (unsigned)conn->node);
}

static bool was_asked_in_vain(const struct conn *conn)
{
    return conn->probe.asked_ns > conn->touched_ns;
}

/* ---- looking ---- */

void failover_probe_guard(struct conn *conn)
{
    if (!conn->probe.unguarded)
        return;
    conn->probe.unguarded = false;
    conn_look_at(conn, conn->queue->now_ns + SILENCE_NS);
}

static bool is_connecting(const struct conn *conn)
{
    return conn->state != CONN_DOWN && conn->state != CONN_READY;
}

/** Whether the other process is to be tried. */
static bool is_wanted(const struct conn *conn)
{
    return is_connecting(conn) || (conn->state == CONN_READY && conn->under_way > 0 && was_asked_in_vain(conn));
}

static void send_out(struct conn *conn)
{
    if (!conn->probe.other)
        conn->probe.other = conn_open(conn->queue, conn->node, conn->queue->grid->config.nodes + conn->node);
    struct conn *probe = conn->probe.other;
    if (!probe || probe->state != CONN_DOWN || probe->timer_ns != NEVER)
        return; /* no memory, or it is on its way */
    probe->main = conn;
    TRACE(conn->queue, "node %u: looking for its other process", (unsigned)conn->node);
    conn_start(probe, true);
}

uint64_t failover_probe_look(struct conn *conn)
{
    uint64_t now = conn->queue->now_ns, next = now + SILENCE_NS;
    if (conn->probe.look_ns > now)
        return conn->probe.look_ns;
    conn->probe.look_ns = NEVER;
    if (conn->state == CONN_READY && conn->under_way == 0) {
        conn->probe.unguarded = true;
        return NEVER;
    }
    if (conn->state == CONN_READY && now < conn->touched_ns + SILENCE_NS)
        next = conn->touched_ns + SILENCE_NS;
    else if (conn->state == CONN_READY && !socket_is_silent(&conn->socket))
        TRACE(conn->queue, "node %u: an answer waits", (unsigned)conn->node); /* this queue was not run in time to take it */
    else if (conn->state == CONN_READY && !was_asked_in_vain(conn))
        ask(conn);
    else
        send_out(conn);
    conn_look_at(conn, next);
    return next;
}

/* ---- taking over ---- */

/** The old connection is lost, whatever state it was in. Calls back. */
static void give_up(struct conn *conn)
{
    struct err why;
    if (conn->state == CONN_READY && !socket_is_silent(&conn->socket))
        conn_receive(conn); /* responses that have arrived count */
    if (conn->state == CONN_READY) {
        err_set(&why, MCOMP_UNAVAILABLE, "it fell silent, and the node's other process has taken over");
        conn_lost(conn, &why, false);
    }
    if (conn->state != CONN_DOWN) /* callbacks may have it connect anew */
        conn_disconnect(conn);
}

void failover_probe_turn(struct conn *probe)
{
    struct conn *conn = probe->main;
    if (probe->state == CONN_READY) {
        give_up(conn);
        TRACE(conn->queue, "node %u: its other process serves it", (unsigned)conn->node);
        conn_take_over(conn, probe);
    } else if (is_wanted(conn)) {
        conn_start(probe, false);
    }
}
