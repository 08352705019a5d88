/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/throttle.h"

#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

/* Limit per I/O thread for a single tenant. Further tenants get half as many, a quarter, and so on. */
#define IO_IN_FLIGHT_MAX 1024u

static struct tenant_usage *tenant_usage_of(const struct conn *conn)
{
    return &conn->caller.tenant->usage[conn->io->index];
}

/* ---- parked connections ---- */

void throttle_park(struct conn *conn, bool has_request)
{
    struct io_thread *io = conn->io;
    MC_ASSERT(!(conn->held & HELD_PARKED));
    conn->held |= HELD_PARKED;
    conn->parked_request = has_request;
    io->parked_requests += has_request;
    tenant_usage_of(conn)->parked_requests += has_request;
    TAILQ_INSERT_TAIL(&io->parked, conn, parked_link);
    io->parked_count++;
    throttle_start_reclaim_timer(io);
}

void throttle_unpark(struct conn *conn)
{
    struct io_thread *io = conn->io;
    if (!(conn->held & HELD_PARKED))
        return;
    conn->held &= (uint8_t)~HELD_PARKED;
    TAILQ_REMOVE(&io->parked, conn, parked_link);
    io->parked_count--;
    io->parked_requests -= conn->parked_request;
    tenant_usage_of(conn)->parked_requests -= conn->parked_request;
    conn->parked_request = false;
}

bool throttle_can_resume(const struct conn *conn)
{
    const struct io_thread *io = conn->io;
    return !buffers_are_full(&io->server->buffers, &conn->caller.tenant->buffered) ||
           TAILQ_FIRST(&io->large_frame_conns) == conn || io->in_flight == 0;
}

bool throttle_can_admit(const struct conn *conn)
{
    const struct io_thread *io = conn->io;
    const struct tenant_usage *part = tenant_usage_of(conn);
    if (part->parked_requests > 0 && io->resuming != conn)
        return false;
    return io->in_flight == 0 || (io->in_flight + part->in_flight < 2 * IO_IN_FLIGHT_MAX &&
                                  !buffers_are_full(&io->server->buffers, &conn->caller.tenant->buffered));
}

void throttle_start_reclaim_timer(struct io_thread *io)
{
    if (!ev_is_active(&io->reclaim_timer))
        ev_timer_again(io->loop, &io->reclaim_timer);
}

/* ---- large frames ---- */

void throttle_set_large_frame(struct conn *conn, bool large)
{
    if (large && !conn->large)
        TAILQ_INSERT_TAIL(&conn->io->large_frame_conns, conn, large_link);
    else if (!large && conn->large)
        TAILQ_REMOVE(&conn->io->large_frame_conns, conn, large_link);
    conn->large = large;
}
