/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/failover_probe.h"

#include <poll.h>

#include "base/time_units.h"
#include "client/conn/connect.h"
#include "client/conn/receive.h"
#include "client/conn/send.h"

#define PING_AFTER_NS 400000000u
#define SWITCH_TIMEOUTS 4u /* head start after a shutdown notice, in connect timeouts */

/* ---- pinging the unresponsive process ---- */

/** Sends a StatusQuery as a ping. Any response shows that the process is alive. */
static void send_ping(struct conn *conn)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__StatusQuery status = MCOMP__V1__STATUS_QUERY__INIT;
    conn->probe.asked_ns = conn->queue->now_ns;
    if (conn_has_partial_frame(conn))
        return; /* the socket has not even accepted the previous frame */
    struct piece *piece = piece_new_detached(conn, WIRE_OP_STATUS);
    if (!piece)
        return;
    request.id = piece->id;
    request.op_case = MCOMP__V1__REQUEST__OP_STATUS;
    request.status = &status;
    conn_send_first(conn, &request);
    conn->under_way++;
    TRACE(conn->queue, "node %u: not responding; probing it", (unsigned)conn->node);
}

static bool is_ping_unanswered(const struct conn *conn)
{
    return conn->probe.asked_ns > conn->touched_ns;
}

/* ---- periodic check ---- */

void failover_probe_arm(struct conn *conn)
{
    if (!conn->probe.unguarded)
        return;
    conn->probe.unguarded = false;
    conn_schedule_probe(conn, conn->queue->now_ns + PING_AFTER_NS);
}

static bool is_connecting(const struct conn *conn)
{
    return conn->state != CONN_DOWN && conn->state != CONN_READY;
}

/** Returns true if the other process should still be probed. */
static bool needs_probe(const struct conn *conn)
{
    return is_connecting(conn) || (conn->state == CONN_READY && conn->under_way > 0 && is_ping_unanswered(conn));
}

/** Returns true if a connection is slow to set up only because one side is busy, so that probes would just add TLS
 *  handshakes to its work. Either its process has recently advanced a handshake of this handle, or the next step is the
 *  client's. */
static bool is_setup_advancing(const struct conn *conn)
{
    uint64_t active_ns = conn_last_activity_ns(conn);
    struct pollfd socket = {.fd = conn->socket.fd, .events = conn->state == CONN_CONNECTING ? POLLOUT : POLLIN};
    return (active_ns && conn->queue->now_ns < active_ns + PING_AFTER_NS) || poll(&socket, 1, 0) > 0;
}

/** After a shutdown notice, no probe starts while the client connects to the new primary. Returns the time at which
 *  that grace period expires, or 0 if there was no notice. */
static uint64_t switch_deadline_ns(const struct conn *conn)
{
    if (!conn_expects_switch(conn))
        return 0;
    /* counted from the old connection's last use, since an idle one may have had the notice for hours */
    return conn->touched_ns + (uint64_t)conn->queue->grid->connect_timeout_ms * SWITCH_TIMEOUTS * NS_PER_MS;
}

static void start_probe(struct conn *conn)
{
    if (!conn->probe.other)
        conn->probe.other = conn_open_to_node(conn->queue, conn->node, GRID_NODES_MAX + conn->node);
    struct conn *probe = conn->probe.other;
    if (!probe || probe->state != CONN_DOWN || probe->timer_ns != NEVER)
        return; /* out of memory, or the probe is already running */
    probe->main = conn;
    TRACE(conn->queue, "node %u: looking for its other process", (unsigned)conn->node);
    conn_start(probe, true);
}

uint64_t failover_probe_check(struct conn *conn)
{
    uint64_t now = conn->queue->now_ns, next = now + PING_AFTER_NS;
    if (conn->probe.check_ns > now)
        return conn->probe.check_ns;
    conn->probe.check_ns = NEVER;
    if (conn->state == CONN_READY && conn->under_way == 0) {
        conn->probe.unguarded = true;
        return NEVER;
    }
    if (conn->state == CONN_READY && now < conn->touched_ns + PING_AFTER_NS)
        next = conn->touched_ns + PING_AFTER_NS;
    else if (conn->state == CONN_READY && !socket_is_idle(&conn->socket))
        /* The response has arrived, but the application has not run the queue to read it. */
        TRACE(conn->queue, "node %u: an answer waits", (unsigned)conn->node);
    else if (conn->state == CONN_READY && !is_ping_unanswered(conn))
        send_ping(conn);
    else if (now < switch_deadline_ns(conn))
        next = switch_deadline_ns(conn);
    else if (is_connecting(conn) && is_setup_advancing(conn))
        next = now + HEAD_START_NS;
    else
        start_probe(conn);
    conn_schedule_probe(conn, next);
    return next;
}

/* ---- failing over ---- */

/** Abandons the old connection, in whatever state. May run user callbacks. */
static void abandon_connection(struct conn *conn)
{
    struct err reason;
    if (conn->state == CONN_READY && !socket_is_idle(&conn->socket))
        conn_receive_responses(conn); /* process the responses that have already arrived */
    if (conn->state == CONN_READY) {
        err_set(&reason, MCOMP_UNAVAILABLE, "it stopped responding, and the node's other process has taken over");
        conn_lost(conn, &reason, false);
    }
    if (conn->state != CONN_DOWN) /* a callback may have started a new connection */
        conn_disconnect(conn);
}

void failover_probe_advance(struct conn *probe)
{
    struct conn *conn = probe->main;
    if (probe->state == CONN_READY) {
        abandon_connection(conn);
        TRACE(conn->queue, "node %u: its other process serves it", (unsigned)conn->node);
        conn_replace_socket(conn, probe);
    } else if (needs_probe(conn)) {
        conn_start(probe, false);
    } else if (conn->state == CONN_READY) {
        conn_close_parked(conn); /* the process has resumed */
    } else if (conn->state == CONN_DOWN && conn->queue->grid->security) {
        conn_cancel_backoff(conn); /* it backed off during the probe's handshake */
    }
}
