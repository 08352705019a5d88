/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/time_slices.h"

#include "server/conn/conn.h"

#define CONN_OF(item) ((struct conn *)(void *)((char *)(item) - offsetof(struct conn, turn)))

void turns_begin(struct io_thread *io)
{
    io->turn_look = ev_iteration(io->loop);
    io->turn_end = turns_moved(io) + TURN_BYTES;
}

bool turns_end(struct io_thread *io)
{
    if (io->turn_look == ev_iteration(io->loop))
        return true;
    turns_begin(io);
    return false;
}

/** Serves queued connections for one slice before each poll. */
static void serve_cb(struct ev_loop *loop, ev_prepare *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    struct fair_item *item = NULL;
    turns_begin(io);
    while (!turns_are_over(io) && (item = fair_take(&io->turns)) != NULL) {
        turns_count(io, TURN_EVENT_BYTES);
        io->serve_turn(CONN_OF(item));
    }
    if (io->turns.first)
        return;
    ev_prepare_stop(loop, &io->serve_turns);
    ev_idle_stop(loop, &io->stay_awake);
}

static void stay_awake_cb(struct ev_loop *loop UNUSED, ev_idle *watcher UNUSED, int events UNUSED)
{
}

void turns_open(struct io_thread *io, void (*serve)(struct conn *conn))
{
    io->serve_turn = serve;
    ev_prepare_init(&io->serve_turns, serve_cb);
    ev_idle_init(&io->stay_awake, stay_awake_cb);
    io->serve_turns.data = io;
}

void turns_queue(struct conn *conn)
{
    struct io_thread *io = conn->io;
    if (conn->held & HELD_QUEUED)
        return;
    conn->held |= HELD_QUEUED;
    fair_put(&io->turns, &conn->caller.tenant->part[io->index].turns, &conn->turn);
    ev_prepare_start(io->loop, &io->serve_turns);
    ev_idle_start(io->loop, &io->stay_awake); /* keep polling, but without blocking */
}

bool turns_has_queued(const struct conn *conn)
{
    return conn->held & HELD_QUEUED || conn->caller.tenant->part[conn->io->index].turns.first;
}
