/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/conn.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>

#include "base/text.h"
#include "client/trace.h"

struct conn *conn_open_to_node(struct mcomp_queue *queue, uint32_t node, uint32_t place)
{
    struct conn *conn = calloc(1, sizeof *conn);
    if (!conn)
        return NULL;
    conn->queue = queue;
    conn->node = node;
    conn->socket.fd = conn->probe.parked[PROCESS_HOME].socket.fd = conn->probe.parked[PROCESS_SECOND].socket.fd = -1;
    conn->timer_ns = conn->probe.check_ns = NEVER;
    TAILQ_INIT(&conn->line);
    queue->conns[place] = conn;
    queue->used_nodes[queue->used_count++] = place;
    return conn;
}

/* ---- what waits ---- */

void conn_append_decide(struct conn *conn, struct piece *piece)
{
    struct piece *last = conn->decide; /* pieces keep their places, so it may be looked at whatever it is now */
    piece->state = PIECE_WAITING;
    if (last && last != piece && last->state == PIECE_WAITING && last->kind == WIRE_OP_DECIDE && last->conn == conn) {
        TAILQ_INSERT_AFTER(&conn->line, last, piece, line);
        conn_mark_dirty(conn);
        TRACE_PIECE(piece, "waits");
    } else {
        conn_append_urgent(conn, piece);
    }
    conn->decide = piece;
}

void conn_prepend(struct conn *conn, struct piece *piece)
{
    piece->state = PIECE_WAITING;
    piece->unanswerable = false;
    TAILQ_INSERT_HEAD(&conn->line, piece, line);
    TRACE_PIECE(piece, "waits again");
}

void conn_set_timer(struct conn *conn, uint64_t at_ns)
{
    conn->timer_ns = at_ns;
    if (at_ns < conn->queue->conn_timer_ns)
        conn->queue->conn_timer_ns = at_ns;
}

bool conn_watch(struct conn *conn, uint32_t events)
{
    int epoll_fd = conn->queue->epoll_fd;
    if (epoll_fd < 0 || conn->watched == events)
        return true;
    struct epoll_event event = {.events = events, .data.ptr = conn};
    int how = events == 0 ? EPOLL_CTL_DEL : conn->watched == 0 ? EPOLL_CTL_ADD : EPOLL_CTL_MOD;
    if (epoll_ctl(epoll_fd, how, conn->socket.fd, &event) != 0)
        return false;
    conn->watched = events;
    return true;
}

void conn_response_error(const struct wire_response *response, struct err *why)
{
    char text[ERR_TEXT_BYTES / 2];
    const Mcomp__V1__Response *full = response->full;
    if (response->message)
        text_show(text, sizeof text, response->message, response->message_bytes);
    else
        snprintf(text, sizeof text, "%s", status_text(response->status));
    err_set(why, response->status, "%s", text);
    if (response->status == MCOMP_WRONG_NODE && full && full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE) {
        char address[TEXT_QUOTE_BYTES];
        err_set(why, response->status, "%s (the server says they belong to node %" PRIu32 ", %s)", text, full->wrong_node->node,
                text_quote(full->wrong_node->address, address));
    }
    why->reason = full ? (enum reason)full->reason : REASON_NONE;
}

/* ---- ends ---- */

void conn_disconnect(struct conn *conn)
{
    if (conn->socket.fd >= 0)
        conn_watch(conn, 0);
    channel_close(&conn->socket);
    conn->epoch++;
    conn->state = CONN_DOWN;
    conn->connecting.moving = conn->connecting.impersonating = conn->blocked = conn->broken = conn->farewell = false;
    conn->connecting.expects_switch = false;
    conn->refusals = 0;
    conn->connecting.unix_offer = 0;
    conn->resume_ns = 0;
    conn->timer_ns = conn->probe.check_ns = NEVER;
    conn->probe.unguarded = false;
    free(conn->sending.tail_owned);
    free(conn->receiving.frame);
    conn->sending = (struct sending){0};
    conn->receiving = (struct receiving){.held = conn->receiving.held};
}

void conn_close_parked(struct conn *conn)
{
    channel_close(&conn->probe.parked[PROCESS_HOME].socket);
    channel_close(&conn->probe.parked[PROCESS_SECOND].socket);
}

void conn_end_probe(struct conn *conn)
{
    conn_close_parked(conn);
    conn->probe.check_ns = NEVER;
    conn->probe.unguarded = conn->queue->grid->address_cache && !conn->main;
    if (conn->probe.other)
        conn_disconnect(conn->probe.other);
}

void conn_close(struct conn *conn)
{
    if (!conn)
        return;
    conn_disconnect(conn);
    conn_close_parked(conn);
    free(conn->receiving.held);
    free(conn);
}
